//! Errors of loading TLS files and of opening listeners.

use std::path::PathBuf;

/// Why the TLS files or settings cannot be used. The texts name the file and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]")]
    HalfPair { key: String, cert: String },
    /// Like [`Self::HalfPair`], for the client certificate of outgoing connections.
    #[error(
        "ClientKeyFile and ClientCertFile must both be present or both absent: key: {key}, cert: {cert}"
    )]
    HalfClientPair { key: String, cert: String },
    #[error(
        "KeyFile and CertFile are not presented: a TLS listener needs a certificate and its key"
    )]
    NoCertificate,
    #[error("cannot read {what} {path}: {source}; check the path and that this user may read it")]
    Read { what: &'static str, path: PathBuf, source: std::io::Error },
    #[error("{what} {path}: {detail}")]
    Content { what: &'static str, path: PathBuf, detail: String },
    #[error(
        "the key in {key} does not belong to the certificate in {cert}: specify a matching pair, \
         or issue a new certificate and key"
    )]
    KeyMismatch { key: PathBuf, cert: PathBuf },
    #[error(
        "private key {key} has mode {mode:04o}: every user of this machine can access it; \
         expected 0600 or 0640: {chmod}, or set --allow-loose-modes=true if the \
         mode cannot be changed",
        chmod = etcd_base::files::Account::of_server().chmod_instruction(key)
    )]
    LooseMode { key: PathBuf, mode: u32 },
    /// The certificate has expired or is not valid yet. Only a reload fails on this; a start merely
    /// warns, as etcd does.
    #[error(
        "the certificate in {path} is not valid now: {detail}; the previously loaded \
        certificate stays in use"
    )]
    NotValidNow { path: PathBuf, detail: String },
    #[error("min version ({min}) is greater than max version ({max})")]
    Versions { min: &'static str, max: &'static str },
    #[error(
        "AllowedCN and AllowedHostname are mutually exclusive (cn={cn:?}, hostname={hostname:?})"
    )]
    AllowedBoth { cn: String, hostname: String },
    #[error(
        "client certificates cannot be verified: no trusted CA file is given and the system has no CA \
         bundle; set --trusted-ca-file"
    )]
    NoRoots,
    #[error("TLS set-up refused: {0}")]
    Setup(String),
}

#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error(
        "socket {number} ({name:?}) from the service manager cannot be used: {source}; declare \
         it with ListenStream="
    )]
    NoSocket { number: usize, name: String, source: std::io::Error },
    /// A socket inherited from systemd matches no configured listen URL.
    #[error(
        "socket {number} ({name:?}) at {address}, passed by the service manager, matches no \
         listen URL: bind the socket to the address of a listen URL, or use the URL's port and \
         set FileDescriptorName=client or peer"
    )]
    Unclaimed { number: usize, name: String, address: String },
    #[error("listen {network} {address}: bind: {}", of_bind(source))]
    Bind { network: &'static str, address: String, source: std::io::Error },
    #[error(
        "listen tcp {address}: lookup failed: {source}; use an IP address or fix the name's resolution"
    )]
    Resolve { address: String, source: std::io::Error },
    #[error("listen unix {path}: the file exists and is not a socket; move it away")]
    NotASocket { path: PathBuf },
    #[error("listen unix {path}: bind: address already in use; another process listens on it")]
    InUse { path: PathBuf },
    #[error(
        "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with HTTPS scheme"
    )]
    NoCredentials { url: String },
}

/// Describes a bind error; `EADDRINUSE` gets Go's wording, which operators search for.
fn of_bind(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            "address already in use; stop the process that uses the port, or choose another port"
                .to_owned()
        }
        _ => error.to_string(),
    }
}
