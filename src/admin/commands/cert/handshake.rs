//! Inspects a server by making a TLS handshake with it.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;

use crate::cert::context;
use crate::commands::args::Args;
use crate::commands::flags::{CACERT, TIMEOUT};
use crate::error::CommandError;
use etcd_base::types::url::{Scheme, Url};
use etcd_config::{Tls, TlsLimits};
use etcd_net::transport::{
    HandshakeFailure, Material, ProbeResult, TlsError, connect_tcp, probe, speaks_plaintext,
};

/// Timeout for connecting, and again for the handshake, without `--timeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) enum Probe {
    Unreachable(io::Error),
    Reached(ProbeResult),
}

/// The client certificate and timeout for handshakes.
pub(super) struct Prober {
    material: Option<Material>,
    timeout: Duration,
}

impl Prober {
    /// Creates a TLS handshake prober that presents the client certificate and key in `given`
    /// (`--cert`, `--key`), or those in `pair` if neither flag is set.
    pub(super) fn with(
        args: &Args,
        given: [Option<&str>; 2],
        pair: Option<(&Path, &Path)>,
    ) -> Result<Self, CommandError> {
        let (cert, key) = match given {
            [None, None] => {
                (pair.map(|pair| pair.0.to_owned()), pair.map(|pair| pair.1.to_owned()))
            }
            _ => (given[0].map(Into::into), given[1].map(Into::into)),
        };
        let tls = Tls { cert_file: cert, key_file: key, ..Tls::default() };
        let material = Material::load(&tls, &TlsLimits::default());
        let material = material.map_err(|error| CommandError::Failed(error.to_string()))?;
        let timeout = args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?;
        Ok(Self { material: Some(material), timeout })
    }

    /// Creates a TLS handshake prober that presents no client certificate.
    pub(super) fn anonymous(args: &Args) -> Result<Self, CommandError> {
        Ok(Self { material: None, timeout: args.duration(&TIMEOUT, DEFAULT_TIMEOUT)? })
    }

    pub(super) fn has_certificate(&self) -> bool {
        self.material.as_ref().is_some_and(|material| material.certificate().is_some())
    }

    /// The client's certificate chain, reread from its file; empty if that fails.
    pub(super) fn certificates(&self) -> Vec<etcd_pki::certs::CertificateInfo> {
        let certificate = self.material.as_ref().and_then(Material::certificate);
        certificate.and_then(|(path, _)| context::certificates(path).ok()).unwrap_or_default()
    }

    /// Connects and makes a handshake with `name` as SNI.
    pub(super) fn probe(&self, url: &Url, name: &str) -> Result<Probe, CommandError> {
        let name = ServerName::try_from(name.to_owned()).map_err(|_| {
            CommandError::Usage(format!("{name:?} is neither a host name nor an address"))
        })?;
        context::block_on(async {
            let stream = match self.connect(url).await {
                Ok(stream) => stream,
                Err(error) => return Ok(Probe::Unreachable(error)),
            };
            let result = probe(stream, name, self.material.as_ref(), self.timeout).await;
            let mut result = result.map_err(|error| CommandError::Failed(error.to_string()))?;
            // Some servers react to a ClientHello on a plaintext port by closing the connection.
            if result.chain.is_empty()
                && result.fault == Some(HandshakeFailure::Closed)
                && let Ok(stream) = self.connect(url).await
                && speaks_plaintext(stream, self.timeout).await
            {
                result.fault = Some(HandshakeFailure::Plaintext);
            }
            Ok(Probe::Reached(result))
        })?
    }

    async fn connect(&self, url: &Url) -> io::Result<TcpStream> {
        let address = url.address();
        let connecting = tokio::time::timeout(self.timeout, connect_tcp(&address));
        connecting.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }
}

/// Loads a certificate and its key as the server would, with the same errors.
pub(super) fn load_pair(certificate: &Path, key: &Path) -> Result<Material, TlsError> {
    let cert_file = Some(certificate.to_owned());
    let key_file = Some(key.to_owned());
    Material::load(&Tls { cert_file, key_file, ..Tls::default() }, &TlsLimits::default())
}

/// Parses `https://host:port` or `host:port`.
pub(super) fn url(word: &str) -> Result<Url, CommandError> {
    let text = if word.contains("://") { word.to_owned() } else { format!("https://{word}") };
    let url = Url::parse(&text).map_err(|error| CommandError::Usage(error.to_string()))?;
    if url.scheme.is_unix() {
        let hint = "is a Unix socket; certificates are checked over TCP";
        return Err(CommandError::Usage(format!("{word} {hint}")));
    }
    Ok(url)
}

pub(super) fn is_https(url: &Url) -> bool {
    url.scheme == Scheme::Https
}

/// Describes a connection error, and suggests a fix.
pub(super) fn explain(error: &io::Error, url: &Url) -> (String, String) {
    let address = &url.authority;
    match error.kind() {
        io::ErrorKind::ConnectionRefused => (
            format!("{address} refuses connections: nothing listens there"),
            "start the server, and compare the address with its --listen-client-urls: a server \
             that listens on 127.0.0.1 is unreachable from other machines"
                .to_owned(),
        ),
        io::ErrorKind::TimedOut => (
            format!("{address} does not respond"),
            "check firewalls between this machine and the server, and whether the \
             server's machine is up"
                .to_owned(),
        ),
        _ if url.host().parse::<IpAddr>().is_err() => (
            format!("{address}: {error}"),
            "the host name may not resolve on this machine: try the IP address".to_owned(),
        ),
        _ => (format!("{address}: {error}"), "check the network to that machine".to_owned()),
    }
}

/// Parses the certificate chain that the server presented.
pub(super) fn chain(
    result: &ProbeResult,
    url: &Url,
) -> Result<Vec<etcd_pki::certs::CertificateInfo>, CommandError> {
    let what = url.to_string();
    let read = |der: &Vec<u8>| etcd_pki::certs::CertificateInfo::from_der(&what, der);
    result.chain.iter().map(read).collect::<Result<_, _>>().map_err(Into::into)
}

/// The file that `--cacert` names, or the directory's `ca.crt` if it exists.
pub(super) fn cacert(args: &Args) -> Result<Option<std::path::PathBuf>, CommandError> {
    if let Some(path) = args.get(&CACERT) {
        return context::absolute(path).map(Some);
    }
    let root = args.layout()?.root();
    Ok(root.is_file().then_some(root))
}
