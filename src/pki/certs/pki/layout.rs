//! The paths inside a PKI directory.
//!
//! A compromised server can plant files in its own directory, so commands sign only with the CAs in
//! the issuer's directory. They renew a certificate of the server's directory only if its signature
//! is valid and its key is there, and take entries from the server's CRLs only if those are signed.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::certs::issue::Purpose;
use crate::certs::{CertError, Key, Owner};
use etcd_base::files::{FileText, Resolved};
use etcd_base::types::certificate::is_role_mark;
use etcd_base::types::hex::hex;
use etcd_base::types::pki_files::{CLIENT_PORT, PEER_PORT, PortFiles};

/// One of the two issuing CAs. They are separate so that a client certificate can never pass for a
/// member's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Signs the server and client certificates of client ports.
    Client,
    /// Signs the peer certificates of members.
    Peer,
}

impl Side {
    pub const ALL: [Self; 2] = [Self::Client, Self::Peer];

    const fn files(self) -> PortFiles {
        match self {
            Self::Client => CLIENT_PORT,
            Self::Peer => PEER_PORT,
        }
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
        }
    }
}

impl Purpose {
    /// The issuing CA for certificates of this purpose.
    pub const fn side(self) -> Side {
        match self {
            Self::Server | Self::Client => Side::Client,
            Self::Peer => Side::Peer,
        }
    }
}

/// The paths of a certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The PEM file with the certificate, followed by that of its CA.
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// Replaces the extension `.key` or `.csr` by `ending`, keeping a suffix such as `.insecure`.
pub fn sibling(path: &Path, ending: &str) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    for old in [".key", ".csr"] {
        if let Some((stem, suffix)) = name.rsplit_once(old) {
            return path.with_file_name(format!("{stem}.{ending}{suffix}"));
        }
    }
    path.with_file_name(format!("{name}.{ending}"))
}

pub use etcd_base::types::certificate::ADMIN;

/// The file name suffix of a throwaway PKI, which must not be mistaken for a real one.
pub const INSECURE: &str = ".insecure";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    dir: PathBuf,
    /// The directory with `ca/` and the originals of the CA certificates and CRLs. That is `dir`,
    /// unless the issuer has a directory of its own.
    issuer_dir: PathBuf,
    /// Appended to every file name in the PKI directory: empty or [`INSECURE`].
    suffix: &'static str,
}

impl Layout {
    /// The paths in the PKI directory `dir`; file names get [`INSECURE`] if the root CA's has it.
    ///
    /// If `DIR-issuer` exists, the CAs are kept there, unless they still are in `dir` alone. It is
    /// found by its name, because the server can write to `dir` and so could redirect a link.
    pub fn of(dir: &Path) -> Self {
        let own = Self::unseparated(dir);
        own.separated().filter(|separate| separate.has_ca() || !own.has_ca()).unwrap_or(own)
    }

    /// The paths as the files in `dir` alone suggest them.
    pub(super) fn unseparated(dir: &Path) -> Self {
        let plain = Self { dir: dir.to_owned(), issuer_dir: dir.to_owned(), suffix: "" };
        let marked = plain.clone().insecure();
        if !plain.root().exists() && marked.root().exists() { marked } else { plain }
    }

    /// This directory with its CAs in `DIR-issuer`; `None` if there is no such directory. The CAs
    /// there decide the suffix.
    pub fn separated(&self) -> Option<Self> {
        let mut name = self.dir.file_name()?.to_owned();
        name.push("-issuer");
        let issuer_dir = self.dir.with_file_name(name);
        let separate = issuer_dir.is_dir().then(|| Self { issuer_dir, ..self.clone() })?;
        let candidates = ["", INSECURE].map(|suffix| Self { suffix, ..separate.clone() });
        Some(candidates.into_iter().find(Self::has_ca).unwrap_or(separate))
    }

    /// Where CA keys go that are new to this machine: to `DIR-issuer` if it exists, whatever the
    /// server has put into its own directory.
    #[must_use]
    pub fn for_new_cas(&self) -> Self {
        self.separated().unwrap_or_else(|| self.clone())
    }

    /// The root certificate to pass on to others: the issuer's if it has one, since the server can
    /// replace its own copy.
    pub fn original_root(&self) -> PathBuf {
        if self.has_ca() { self.of_issuer().root() } else { self.root() }
    }

    /// The directory with the CAs, as a PKI directory of its own.
    #[must_use]
    pub fn of_issuer(&self) -> Self {
        self.in_dir(&self.issuer_dir)
    }

    /// Whether the CAs are kept in a directory of the issuer's own.
    pub fn is_separated(&self) -> bool {
        self.issuer_dir != self.dir
    }

    /// Whether this user can see the key of an issuing CA.
    pub fn has_ca(&self) -> bool {
        Side::ALL.into_iter().any(|side| self.ca_key(side).is_file())
    }

    /// The directory that a certificate file belongs to; those of clients are in a subdirectory.
    pub fn around(file: &Path) -> Self {
        let parent = etcd_base::files::parent(file);
        Self::of(parent.parent().filter(|_| parent.ends_with("clients")).unwrap_or(parent))
    }

    /// The paths in another PKI directory that uses the same file name suffix.
    #[must_use]
    pub fn in_dir(&self, dir: &Path) -> Self {
        Self { dir: dir.to_owned(), issuer_dir: dir.to_owned(), suffix: self.suffix }
    }

    #[must_use]
    pub fn insecure(self) -> Self {
        Self { suffix: INSECURE, ..self }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn suffix(&self) -> &'static str {
        self.suffix
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}{}", self.suffix))
    }

    /// The root CA's certificate, which clients trust.
    pub fn root(&self) -> PathBuf {
        self.file("ca.crt")
    }

    /// An issuing CA's certificate, which a listener trusts.
    pub fn ca(&self, side: Side) -> PathBuf {
        self.file(side.files().ca)
    }

    /// An issuing CA's CRL.
    pub fn revocations(&self, side: Side) -> PathBuf {
        self.file(side.files().revocations)
    }

    /// The private directory with the CAs' keys and records.
    pub fn ca_dir(&self) -> PathBuf {
        self.issuer_dir.join("ca")
    }

    /// The root CA's key, needed only to create issuing CAs.
    pub fn root_key(&self) -> PathBuf {
        self.of_issuer().file("ca/root.key")
    }

    pub fn ca_key(&self, side: Side) -> PathBuf {
        self.of_issuer().file(&format!("ca/{}-ca.key", side.as_str()))
    }

    /// The directory with a copy of every issued certificate.
    pub fn issued_dir(&self) -> PathBuf {
        self.ca_dir().join("issued")
    }

    /// The recorded copy of the certificate with this serial number.
    pub fn issued(&self, serial: &[u8]) -> PathBuf {
        self.issued_dir().join(format!("{}.crt", hex(serial)))
    }

    /// The issuer service's own server certificate, or its client certificate for the cluster.
    pub(crate) fn issuer_pair(&self, purpose: Purpose) -> Files {
        match purpose {
            Purpose::Client => self.of_issuer().files("ca/issuer/client"),
            Purpose::Server | Purpose::Peer => self.of_issuer().files("ca/issuer/server"),
        }
    }

    /// The file that names the issuer which renews this machine's certificates.
    pub fn issuer(&self) -> PathBuf {
        self.file("issuer.json")
    }

    /// The file in which the server records that this machine is a member (`--member-file`).
    pub fn member_file(&self) -> PathBuf {
        self.dir.join("member.json")
    }

    /// The client certificate with which root's `etcdctl` and the backup units connect.
    pub fn admin(&self) -> Files {
        self.pair(Purpose::Client, ADMIN)
    }

    pub fn clients_dir(&self) -> PathBuf {
        self.dir.join("clients")
    }

    /// The directory with the certificates prepared for other machines.
    pub fn nodes_dir(&self) -> PathBuf {
        self.dir.join("nodes")
    }

    /// This machine's server or peer certificate, or the client certificate `name`.
    pub fn pair(&self, purpose: Purpose, name: &str) -> Files {
        match purpose {
            Purpose::Server | Purpose::Peer => {
                let port = purpose.side().files();
                Files { certificate: self.file(port.certificate), key: self.file(port.key) }
            }
            Purpose::Client => self.files(&format!("clients/{name}")),
        }
    }

    /// The files `stem.crt` and `stem.key`, relative to the PKI directory.
    pub fn files(&self, stem: &str) -> Files {
        Files {
            certificate: self.file(&format!("{stem}.crt")),
            key: self.file(&format!("{stem}.key")),
        }
    }

    /// All existing leaf certificates (this machine's, clients', other machines'), each with its
    /// relative path without `.crt`.
    pub fn leaves(&self) -> Vec<(String, Files)> {
        let mut stems = ["server".to_owned(), "peer".to_owned()].to_vec();
        stems.extend(self.stems_in("clients"));
        let mut nodes = Vec::new();
        for entry in std::fs::read_dir(self.nodes_dir()).into_iter().flatten().flatten() {
            let node = entry.file_name().to_string_lossy().into_owned();
            nodes.extend(["server", "peer"].map(|role| format!("nodes/{node}/{role}")));
        }
        nodes.sort_unstable();
        stems.extend(nodes);
        let pairs = stems.into_iter().map(|stem| {
            let files = self.files(&stem);
            (stem, files)
        });
        pairs.filter(|(_, files)| files.certificate.is_file()).collect()
    }

    /// Fails if this user cannot enter a directory, whose certificates [`Self::leaves`] would miss.
    pub fn check_readable(&self) -> Result<(), CertError> {
        let nodes = std::fs::read_dir(self.nodes_dir())
            .into_iter()
            .flatten()
            .flatten()
            .map(|node| node.path());
        for path in
            [self.dir.clone(), self.clients_dir(), self.nodes_dir()].into_iter().chain(nodes)
        {
            match std::fs::read_dir(path.join(".")) {
                Err(source)
                    if !matches!(source.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
                {
                    return Err(CertError::Read { path, source });
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn stems_in(&self, dir: &str) -> Vec<String> {
        let end = format!(".crt{}", self.suffix);
        let entries = std::fs::read_dir(self.dir.join(dir)).into_iter().flatten().flatten();
        let mut stems: Vec<String> = entries
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter_map(|name| name.strip_suffix(&end).map(|stem| format!("{dir}/{stem}")))
            .collect();
        stems.sort_unstable();
        stems
    }
}

impl Layout {
    /// Reads a private key that is to be certified or copied. Where the server must not see the CA
    /// keys, a key in its directory must be its own: it could have linked one of those there.
    pub fn read_leaf_key(&self, path: &Path) -> Result<Option<Key>, CertError> {
        let is_guarded = self.is_separated() && path.starts_with(&self.dir);
        let owner = if is_guarded { Owner::of(&self.dir)? } else { None };
        let Some(owner) = owner else { return Key::read(path) };
        let what = path.display().to_string();
        let to_error = |source| CertError::Read { path: path.to_owned(), source };
        let file = match Resolved::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(to_error)?,
        };
        if file.metadata().map_err(to_error)?.uid() != owner.uid {
            let detail = format!(
                "the path does not belong to the owner of {}; check whether somebody replaced it \
                 with a link; if nobody did, correct the file's owner",
                self.dir.display()
            );
            return Err(CertError::Content { what, detail });
        }
        let text = FileText::read(file).map_err(to_error)?.lossy();
        Key::from_pem(&what, &text).map(Some)
    }
}

/// Checks that a name is usable both as a file name and as a common name (at most 64 characters,
/// RFC 5280).
pub fn check_name(name: &str) -> Result<(), CertError> {
    let to_error = |detail| Err(CertError::Name { name: name.to_owned(), detail });
    if name.is_empty() || name.chars().count() > 64 {
        return to_error("the name must have 1 to 64 characters");
    }
    if name.starts_with(['.', '-']) {
        return to_error("the name must not begin with a dot or a dash");
    }
    if name.contains(|letter: char| letter == '/' || letter.is_control()) {
        return to_error("the name must not contain a slash or control characters");
    }
    // A name may become a SAN.
    if is_role_mark(name) {
        return to_error("the name would state a role, which only --role does");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn siblings_keep_their_suffix() {
        assert_eq!(sibling(Path::new("/a/server.key"), "csr"), Path::new("/a/server.csr"));
        assert_eq!(sibling(Path::new("/a/b.csr.insecure"), "crt"), Path::new("/a/b.crt.insecure"));
        assert_eq!(sibling(Path::new("/a/request"), "crt"), Path::new("/a/request.crt"));
    }
}
