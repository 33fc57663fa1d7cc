//! Diagnostics for `etcd cert verify`: a TLS handshake that records what a server presents and
//! demands without trusting it, and a separate check of a certificate chain.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::client::ResolvesClientCert;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, Error as RustlsError, SignatureScheme,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Name;

use super::certificate_errors::{address_as_name, describe, hosts_in};
use super::chain::{Purpose, Roots};
use super::handshake_errors::{CertificateAlert, of_alert, of_incompatibility, of_rustls};
use super::provider;
use super::system_roots;
use super::verify::{NoVerification, delegate_signature_checks};
use crate::transport::Material;
use crate::transport::error::TlsError;
use etcd_base::types::tls_settings::TlsLimits;

/// The HTTP/2 connection preface followed by an empty SETTINGS frame (RFC 9113, section 3.4).
pub(crate) const CLIENT_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// What [`probe`] learnt from a TLS handshake.
#[derive(Clone, Debug, Default)]
pub struct ProbeResult {
    /// The server's certificates in DER, leaf first; set even if the handshake failed afterwards.
    pub chain: Vec<Vec<u8>>,
    /// The negotiated protocol version: `TLS 1.3` or `TLS 1.2`.
    pub version: Option<&'static str>,
    /// The IANA name of the negotiated cipher suite.
    pub suite: Option<String>,
    /// The negotiated ALPN protocol, such as `h2`.
    pub alpn: Option<String>,
    pub requests_certificate: bool,
    /// The CA subjects in the server's CertificateRequest; empty if it lists none.
    pub accepted_cas: Vec<String>,
    /// Why the handshake failed, or why the server closed the connection right after it.
    pub fault: Option<HandshakeFailure>,
}

/// Why a TLS handshake failed, from the client's point of view.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeFailure {
    #[error("the server's response was not TLS")]
    Plaintext,
    #[error("the server closed the connection without an alert")]
    Closed,
    #[error("the server did not respond in time")]
    Silent,
    /// The server refused our certificate or its absence.
    #[error("{0}")]
    Certificate(CertificateAlert),
    /// There is no common protocol version, cipher suite or key exchange group.
    #[error("{0}")]
    Incompatible(String),
    #[error("the server's certificate was refused")]
    Untrusted(VerifyFailure),
    #[error("{0}")]
    Other(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VerifyFailure {
    UnknownIssuer,
    Expired,
    NotYetValid,
    /// The certificate is not valid for the host, only for these names.
    Name(Vec<String>),
    Revoked,
    Other(String),
}

/// Performs a handshake with `name` as SNI, presenting the client certificate of `material` if
/// there is one. The server's certificate is recorded but not verified.
pub async fn probe(
    stream: TcpStream,
    name: ServerName<'static>,
    material: Option<&Material>,
    timeout: Duration,
) -> Result<ProbeResult, TlsError> {
    let recorded = Arc::new(Mutex::new(ProbeResult::default()));
    let config = recording_config(&recorded, material)?;
    let handshake = run_handshake(TlsConnector::from(Arc::new(config)), name, stream, &recorded);
    let ended = tokio::time::timeout(timeout, handshake).await;
    let mut result = recorded.lock().clone();
    result.fault = match ended {
        Ok(Ok(())) => None,
        Ok(Err(error)) => Some(explain(&error)),
        Err(_) => Some(HandshakeFailure::Silent),
    };
    Ok(result)
}

fn recording_config(
    recorded: &Arc<Mutex<ProbeResult>>,
    material: Option<&Material>,
) -> Result<ClientConfig, TlsError> {
    let limits = TlsLimits::default();
    let provider = provider::choose(&limits);
    let any = NoVerification(Arc::clone(&provider));
    let verifier = RecordingVerifier { any, recorded: Arc::clone(recorded) };
    let key = material.and_then(Material::client_key);
    let resolver = RecordingResolver { key, recorded: Arc::clone(recorded) };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&provider::versions(&limits)?)
        .map_err(|error| TlsError::Setup(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = vec![b"h2".to_vec()];
    provider::require_fips(config, ClientConfig::fips)
}

async fn run_handshake(
    connector: TlsConnector,
    name: ServerName<'static>,
    stream: TcpStream,
    recorded: &Mutex<ProbeResult>,
) -> io::Result<()> {
    let mut stream = connector.connect(name, stream).await?;
    let http2 = {
        let (_, connection) = stream.get_ref();
        let mut result = recorded.lock();
        result.version = connection.protocol_version().map(|version| match version {
            rustls::ProtocolVersion::TLSv1_2 => "TLS 1.2",
            _ => "TLS 1.3",
        });
        let suite = connection.negotiated_cipher_suite().map(|suite| provider::go_name(&suite));
        result.suite = suite;
        let alpn = connection.alpn_protocol();
        result.alpn = alpn.map(|alpn| String::from_utf8_lossy(alpn).into_owned());
        alpn == Some(b"h2")
    };
    if http2 {
        // In TLS 1.3 the client's handshake ends before the server has verified the client
        // certificate. The server's first byte afterwards shows that it was accepted.
        stream.write_all(CLIENT_PREFACE).await?;
        stream.flush().await?;
        if stream.read(&mut [0]).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    // The probe has its result, so a failure to send close_notify does not matter.
    let _ = stream.shutdown().await;
    Ok(())
}

pub(crate) fn explain(error: &io::Error) -> HandshakeFailure {
    let Some(cause) = error.get_ref().and_then(|inner| inner.downcast_ref::<RustlsError>()) else {
        let closed = [
            io::ErrorKind::UnexpectedEof,
            io::ErrorKind::ConnectionReset,
            io::ErrorKind::BrokenPipe,
        ];
        return if closed.contains(&error.kind()) {
            HandshakeFailure::Closed
        } else {
            HandshakeFailure::Other(error.to_string())
        };
    };
    match cause {
        RustlsError::InvalidMessage(_) => HandshakeFailure::Plaintext,
        RustlsError::AlertReceived(
            alert @ (AlertDescription::HandshakeFailure
            | AlertDescription::ProtocolVersion
            | AlertDescription::InsufficientSecurity),
        ) => HandshakeFailure::Incompatible(of_alert(*alert)),
        RustlsError::AlertReceived(alert) if let Some(alert) = CertificateAlert::of(*alert) => {
            HandshakeFailure::Certificate(alert)
        }
        RustlsError::PeerIncompatible(why) => {
            HandshakeFailure::Incompatible(of_incompatibility(why))
        }
        RustlsError::InvalidCertificate(fault) => {
            HandshakeFailure::Untrusted(verify_failure(fault))
        }
        other => HandshakeFailure::Other(of_rustls(other)),
    }
}

fn verify_failure(fault: &CertificateError) -> VerifyFailure {
    match fault {
        // A regenerated CA has the same name but another key, which gives `BadSignature`.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            VerifyFailure::UnknownIssuer
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            VerifyFailure::Expired
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            VerifyFailure::NotYetValid
        }
        CertificateError::NotValidForName => VerifyFailure::Name(Vec::new()),
        CertificateError::NotValidForNameContext { expected, presented } => {
            let hosts = hosts_in(presented);
            match address_as_name(expected, &hosts) {
                Some(mistake) => VerifyFailure::Other(mistake.to_string()),
                None => VerifyFailure::Name(hosts),
            }
        }
        CertificateError::Revoked => VerifyFailure::Revoked,
        other => VerifyFailure::Other(describe(other)),
    }
}

/// Whether a server responds to a plaintext HTTP request within `timeout`.
pub async fn speaks_plaintext(mut stream: TcpStream, timeout: Duration) -> bool {
    let exchange = async {
        stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").await?;
        let mut response = [0; 5];
        stream.read_exact(&mut response).await?;
        // Some TLS servers, such as nginx, respond to plaintext with status 400.
        let mut line = [0; 7];
        stream.read_exact(&mut line).await?;
        io::Result::Ok(&response == b"HTTP/" && !line.ends_with(b" 400"))
    };
    matches!(tokio::time::timeout(timeout, exchange).await, Ok(Ok(true)))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChainError {
    UnknownIssuer,
    /// A certificate of the chain has expired or is not valid yet.
    Dates,
    /// The certificate's extended key usage does not allow the role checked, server or client.
    Purpose,
    Other(String),
}

/// Checks that a chain leads to a CA in `ca_file` at `now`, in Unix seconds, and allows
/// `serverAuth`, or `clientAuth` if `client` is set. Host names are not checked.
pub fn verify_chain(
    chain: &[Vec<u8>],
    ca_file: &Path,
    client: bool,
    now: i64,
) -> Result<(), ChainError> {
    let roots =
        system_roots::from_file(ca_file).map_err(|error| ChainError::Other(error.to_string()))?;
    verify_against(&roots, chain, if client { Purpose::Client } else { Purpose::Server }, now)
}

/// Like [`verify_chain`] for a server, with the trusted `cas` in DER.
pub fn verify_server_chain(chain: &[Vec<u8>], cas: &[&[u8]], now: i64) -> Result<(), ChainError> {
    let mut roots = Roots::default();
    for ca in cas {
        roots.add(&CertificateDer::from(*ca)).map_err(ChainError::Other)?;
    }
    verify_against(&roots, chain, Purpose::Server, now)
}

fn verify_against(
    roots: &Roots,
    chain: &[Vec<u8>],
    purpose: Purpose,
    now: i64,
) -> Result<(), ChainError> {
    let provider = provider::choose(&TlsLimits::default());
    let mut chain = chain.iter().map(|der| CertificateDer::from(der.as_slice()));
    let leaf =
        chain.next().ok_or_else(|| ChainError::Other("no certificate was presented".to_owned()))?;
    let others: Vec<CertificateDer<'_>> = chain.collect();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now.max(0).cast_unsigned()));
    let algorithms = provider.signature_verification_algorithms.all;
    roots.check(&leaf, &others, now, purpose, algorithms).map_err(classify)
}

fn classify(error: RustlsError) -> ChainError {
    match error {
        RustlsError::InvalidCertificate(fault) => match fault {
            CertificateError::UnknownIssuer => ChainError::UnknownIssuer,
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. } => ChainError::Dates,
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                ChainError::Purpose
            }
            fault => ChainError::Other(describe(&fault)),
        },
        error => ChainError::Other(of_rustls(&error)),
    }
}

/// Accepts any certificate and records it.
#[derive(Debug)]
struct RecordingVerifier {
    any: NoVerification,
    recorded: Arc<Mutex<ProbeResult>>,
}

impl ServerCertVerifier for RecordingVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, RustlsError> {
        let chain = std::iter::once(leaf).chain(others).map(|der| der.to_vec()).collect();
        self.recorded.lock().chain = chain;
        Ok(ServerCertVerified::assertion())
    }

    delegate_signature_checks!(any);
}

/// Records the server's CertificateRequest and presents our certificate, if there is one.
#[derive(Debug)]
struct RecordingResolver {
    key: Option<Arc<CertifiedKey>>,
    recorded: Arc<Mutex<ProbeResult>>,
}

impl ResolvesClientCert for RecordingResolver {
    fn resolve(&self, hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let names = hints.iter().filter_map(|name| X509Name::from_der(name).ok());
        let mut result = self.recorded.lock();
        result.accepted_cas = names.map(|(_, name)| name.to_string()).collect();
        result.requests_certificate = true;
        self.key.clone()
    }

    fn has_certs(&self) -> bool {
        true
    }
}
