//! Turns an accepted socket into a stream that is ready for HTTP: sniffs the protocol, performs the
//! TLS handshake, identifies the client and explains failures.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::{
    AlertDescription, CertificateError, Error as RustlsError, PeerIncompatible, PeerMisbehaved,
};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::identity::Identity;
use super::socket::stream::{Prefixed, Stream};
use super::tls::chain::Purpose;
use super::tls::credentials::Credentials;
use super::tls::distrust::{Accepted, Distrust};
use super::tls::handshake_errors::describe;
use super::tls::peer_address;
use super::tls::server_name::{RewrittenHello, with_hello};
use super::tls::verify::{self, Voucher};
use etcd_base::types::certificate::CertificateInfo;
use etcd_base::types::hex::hex;
use etcd_base::types::transition::Transition;

/// The TLS record type `handshake`, the first byte of every TLS connection (RFC 8446, section 5.1).
const TLS_HANDSHAKE: u8 = 0x16;
/// The start of the HTTP/2 connection preface, which no HTTP/1 method shares.
const HTTP2: &[u8] = b"PRI ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Http2,
}

/// A connection whose handshake is complete and whose HTTP version is known.
pub(super) struct Ready {
    pub(super) stream: Prefixed<Stream>,
    pub(super) protocol: Protocol,
    pub(super) identity: Identity,
    /// `None` if nothing can end the client's admission.
    pub(super) admission: Option<Admission>,
    /// The name of the negotiated key exchange group; `None` without TLS.
    pub(super) group: Option<&'static str>,
}

/// Why a client was admitted.
pub(super) enum Admission {
    /// By these certificates, in a handshake that began then.
    Certificates(Accepted, std::time::Instant),
    /// Only because of a transition.
    OldWay(Box<OldWay>),
}

pub(super) struct OldWay {
    /// How the client has connected.
    pub(super) words: String,
    /// The certificates that the old CAs have accepted, and when that handshake began.
    certificates: Option<(Accepted, std::time::Instant)>,
}

impl OldWay {
    /// Waits until the client is no longer admitted. `None` if the transition has ended.
    pub(super) async fn until_ended(&self, credentials: &Credentials) -> Option<Distrust> {
        let Some((accepted, begun)) = &self.certificates else {
            credentials.until_transition_closes().await;
            return None;
        };
        tokio::select! {
            () = credentials.until_transition_closes() => None,
            distrust = credentials.until_distrusted_by_old_cas(accepted, *begun) => Some(distrust),
        }
    }
}

impl Admission {
    fn unverified(words: &str) -> Self {
        Self::OldWay(Box::new(OldWay { words: words.to_owned(), certificates: None }))
    }
}

/// Why a connection was refused before its first request.
#[derive(Debug)]
pub(super) struct Rejected {
    /// The `reason` label of the failure metric; one of a fixed set.
    pub(super) reason: &'static str,
    /// Why the connection was refused, for the log.
    pub(super) error: String,
    /// Whether the client closed the connection before it sent anything.
    pub(super) is_unused: bool,
    /// The SNI host name that the client sent.
    pub(super) server_name: String,
    pub(super) certificate: Option<Arc<CertificateInfo>>,
}

impl Rejected {
    pub(super) fn new(reason: &'static str, error: impl Into<String>) -> Self {
        Self {
            reason,
            error: error.into(),
            is_unused: false,
            server_name: String::new(),
            certificate: None,
        }
    }

    fn unused() -> Self {
        Self { is_unused: true, ..Self::new("closed", "EOF") }
    }
}

/// Whether a socket accepts plaintext, TLS or both.
#[derive(Clone)]
pub(super) struct Accepts {
    pub(super) plain: bool,
    /// The TLS credentials; `None` if the socket does not accept TLS.
    pub(super) credentials: Option<Credentials>,
}

/// The rejection of a client that did not finish its handshake.
pub(super) fn timed_out(timeout: Duration) -> Rejected {
    Rejected::new("timeout", format!("no complete handshake or request line within {timeout:?}"))
}

/// The rejection of a client that sent no HTTP/2 preface after the handshake.
pub(super) fn silent(timeout: Duration) -> Rejected {
    Rejected::new(
        "timeout",
        format!("the client did not start HTTP/2 within {timeout:?} of the handshake"),
    )
}

/// Detects the protocol of a new connection and performs the TLS handshake.
pub(super) async fn negotiate(
    stream: Stream,
    remote: Arc<str>,
    accepts: &Accepts,
) -> Result<Ready, Rejected> {
    let is_tls = |bytes: &[u8]| bytes.first() == Some(&TLS_HANDSHAKE);
    let stream = Prefixed::sniff(stream, HTTP2.len(), is_tls).await.map_err(|e| lost(&e))?;
    let transition = accepts.credentials.as_ref().and_then(Credentials::transition);
    match &accepts.credentials {
        _ if stream.first_bytes().is_empty() => Err(Rejected::unused()),
        Some(credentials) if is_tls(stream.first_bytes()) => {
            // Boxed, so that only a connection in its TLS handshake pays for this large future.
            Box::pin(encrypt(stream, remote, credentials)).await
        }
        _ if !accepts.plain || transition == Some(Transition::Closed) => Err(plaintext()),
        None if is_tls(stream.first_bytes()) => Err(Rejected::new(
            "tls_on_plaintext",
            "client sent a TLS handshake to a plaintext listener; use http:// in the client's endpoint, \
             or give the listener an https:// URL and certificates",
        )),
        _ => {
            let protocol = by_first_bytes(&stream);
            let identity = Identity::anonymous(remote, false);
            let admission = transition.map(|_| Admission::unverified("in plaintext"));
            Ok(Ready { stream, protocol, identity, admission, group: None })
        }
    }
}

fn by_first_bytes<S: tokio::io::AsyncRead + Unpin>(stream: &Prefixed<S>) -> Protocol {
    if stream.first_bytes().starts_with(HTTP2) { Protocol::Http2 } else { Protocol::Http1 }
}

/// As in etcd, the client gets no response. Patroni, for one, tries its other endpoints only after
/// a connection error.
fn plaintext() -> Rejected {
    Rejected::new(
        "plaintext",
        "tls: first record does not look like a TLS handshake: client speaks plaintext to a TLS \
         listener; use https:// in its endpoint",
    )
}

async fn encrypt(
    stream: Prefixed<Stream>,
    remote: Arc<str>,
    credentials: &Credentials,
) -> Result<Ready, Rejected> {
    credentials.refresh();
    let begun = std::time::Instant::now();
    let configs =
        credentials.server_configs().map_err(|e| Rejected::new("no_certificate", e.to_string()))?;
    let (stream, rewritten) = RewrittenHello::of(stream).await.map_err(|error| failed(&error))?;
    let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream);
    let start = hello.await.map_err(|error| failed(&error))?;
    let server_name = match &rewritten {
        Some(hello) => hello.name.clone(),
        None => start.client_hello().server_name().unwrap_or_default().to_owned(),
    };
    let config = configs.select(&start.client_hello(), rewritten.as_deref());
    let handshake = with_hello(rewritten, async { start.into_stream(config).await });
    let (result, peer) = verify::record_presented(handshake).await;
    let tls = result.map_err(|error| Rejected {
        error: peer.refusal.unwrap_or_else(|| match alert(&error) {
            Some(alert) => distrusted(alert, &server_name, credentials),
            None => explain_for(&error, peer.certificate.as_deref()),
        }),
        certificate: peer.certificate.clone(),
        server_name: server_name.clone(),
        ..failed(&error)
    })?;
    let mut certificate = match peer.certificate {
        _ if peer.voucher == Voucher::Nobody => None,
        Some(certificate) => Some(certificate),
        None => presented(&tls)?,
    };
    if let Some(certificate) = certificate.as_ref().filter(|_| credentials.verifies_source()) {
        peer_address::check(certificate, &remote).await.map_err(|error| Rejected {
            certificate: Some(Arc::clone(certificate)),
            server_name: server_name.clone(),
            ..Rejected::new("source", error)
        })?;
    }
    let accepted = Accepted::of(tls.get_ref().1.peer_certificates(), Purpose::Client);
    let admission = match &certificate {
        None => credentials.transition().map(|_| Admission::unverified("without a certificate")),
        Some(old) if peer.voucher == Voucher::OldCa => Some(Admission::OldWay(Box::new(OldWay {
            words: format!("with the old certificate {:?}", old.name()),
            certificates: accepted.map(|accepted| (accepted, begun)),
        }))),
        Some(_) => accepted.map(|accepted| Admission::Certificates(accepted, begun)),
    };
    if peer.voucher == Voucher::OldCa && !credentials.passes_on_old_certificates() {
        certificate = None;
    }
    let role = peer.role.filter(|_| peer.voucher == Voucher::TrustedCa);
    let identity = Identity { certificate, role, remote, tls: true };
    let negotiated = tls.get_ref().1.alpn_protocol().map(<[u8]>::to_vec);
    let (least, by_alpn) = match negotiated.as_deref() {
        Some(b"h2") => (0, Some(Protocol::Http2)),
        Some(_) => (0, Some(Protocol::Http1)),
        // Without ALPN, the first bytes decide between HTTP/1.1 and HTTP/2.
        None => (HTTP2.len(), None),
    };
    // A resumed TLS 1.2 session has no key exchange.
    let group = tls.get_ref().1.negotiated_key_exchange_group();
    let group = group.and_then(|group| group.name().as_str()).unwrap_or("none");
    let stream: Stream = Box::new(tls);
    let stream = Prefixed::sniff(stream, least, |_| false).await.map_err(|error| failed(&error))?;
    let protocol = by_alpn.unwrap_or_else(|| by_first_bytes(&stream));
    Ok(Ready { stream, protocol, identity, admission, group: Some(group) })
}

/// The client certificate of a resumed session, for which rustls does not call the verifier.
fn presented<S>(tls: &TlsStream<S>) -> Result<Option<Arc<CertificateInfo>>, Rejected> {
    let Some(leaf) = tls.get_ref().1.peer_certificates().and_then(<[_]>::first) else {
        return Ok(None);
    };
    match CertificateInfo::parse(leaf) {
        Ok(certificate) => Ok(Some(Arc::new(certificate))),
        Err(error) => Err(Rejected::new("other", error)),
    }
}

/// Classifies a read error before a connection's first byte, for the log of rejected connections.
fn lost(error: &io::Error) -> Rejected {
    // TCP health checks of load balancers often end with a reset; treat it like EOF.
    let left = error.kind() == io::ErrorKind::ConnectionReset;
    if left { Rejected::unused() } else { Rejected::new("closed", error.to_string()) }
}

fn failed(error: &io::Error) -> Rejected {
    Rejected::new(reason(error), explain(error))
}

/// Like [`explain`], plus the name in the client certificate, since addresses change and proxies
/// hide them.
fn explain_for(error: &io::Error, certificate: Option<&CertificateInfo>) -> String {
    let Some(peer) = certificate else { return explain(error) };
    let name = match peer.user() {
        "" => peer.dns_names.first().map_or("", String::as_str),
        user => user,
    };
    format!("{}; the client is {name:?}, serial {}", explain(error), hex(&peer.serial))
}

/// Describes a handshake error with Go's wording, which operators search for, and a remedy.
fn explain(error: &io::Error) -> String {
    let known = match reason(error) {
        "expired" => &format!(
            "{}; issue the client a new certificate, or reload the client if its certificate was \
             already renewed",
            describe(error)
        ),
        "not_yet_valid" => &format!("{}; compare the clocks of both machines", describe(error)),
        "no_certificate" => {
            "tls: client didn't provide a certificate (certificate required); give it one (--cert, --key)"
        }
        "unknown_ca" => {
            "tls: failed to verify certificate: x509: certificate signed by an unknown authority; the \
             client's issuer is not in --trusted-ca-file"
        }
        "purpose" => {
            "tls: failed to verify certificate: x509: certificate specifies an incompatible key usage; it \
             lacks clientAuth"
        }
        "version" => {
            "tls: client offered only unsupported versions; compare --tls-min-version and --tls-max-version"
        }
        "server_name" => {
            "tls: the client's server name (SNI) is invalid, or it sent several; use the \
             server's address in its endpoint"
        }
        _ => return describe(error),
    };
    known.to_owned()
}

/// The TLS alert with which the client rejected our certificate, if that ended the handshake.
fn alert(error: &io::Error) -> Option<AlertDescription> {
    match error.get_ref()?.downcast_ref::<RustlsError>()? {
        RustlsError::AlertReceived(
            alert @ (AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::AccessDenied
            | AlertDescription::CertificateExpired),
        ) => Some(*alert),
        _ => None,
    }
}

/// Explains why a client may have rejected our certificate. Go sends the same alert for an unknown
/// CA and for a name mismatch, so the text lists both the SNI and our SANs.
fn distrusted(alert: AlertDescription, sni: &str, credentials: &Credentials) -> String {
    let ours = credentials.certificate().unwrap_or_default();
    let CertificateInfo { dns_names, ip_addresses, .. } = &ours;
    let names =
        format!("this server's certificate is valid for {dns_names:?} and {ip_addresses:?}");
    let advice = "give the client this server's CA certificate (--cacert)";
    let why = match alert {
        AlertDescription::UnknownCA => {
            format!("the client does not trust this server: {advice}")
        }
        AlertDescription::CertificateExpired => {
            "the client considers this server's certificate expired: renew it, or compare the \
             clocks"
                .to_owned()
        }
        AlertDescription::AccessDenied => format!(
            "another member refuses this member's certificate (common name {:?}; {names}): \
             compare these names with that member's --peer-cert-allowed-cn and \
             --peer-cert-allowed-hostname",
            ours.common_name
        ),
        _ if sni.is_empty()
            && let Some(mistake) = dns_names.iter().find_map(|name| ours.address_as_name(name)) =>
        {
            format!("{mistake}; or the client does not trust this server: {advice}")
        }
        _ if !sni.is_empty() && !ours.has_dns_name(sni) => format!(
            "the client asked for {sni:?}, but {names}: use one of these names in the client's \
             endpoint, or add the requested name to the certificate"
        ),
        _ if !sni.is_empty() => format!("the client does not trust this server: {advice}"),
        // Clients that connect to an IP address send no SNI (RFC 6066, section 3).
        _ => format!(
            "the client does not trust this server: {advice}; or the client connects to an \
             address that is not listed in the certificate: {names}"
        ),
    };
    format!("remote error: tls: bad certificate; {why}")
}

/// The `reason` label for a failed handshake.
fn reason(error: &io::Error) -> &'static str {
    let Some(cause) = error.get_ref().and_then(|inner| inner.downcast_ref::<RustlsError>()) else {
        return if error.kind() == io::ErrorKind::UnexpectedEof { "closed" } else { "io" };
    };
    match cause {
        RustlsError::NoCertificatesPresented => "no_certificate",
        RustlsError::InvalidCertificate(problem) => certificate_reason(problem),
        RustlsError::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::Tls13RequiredForQuic
            | PeerIncompatible::SupportedVersionsExtensionRequired,
        ) => "version",
        RustlsError::PeerIncompatible(_) => "no_common_suite",
        RustlsError::PeerMisbehaved(PeerMisbehaved::ServerNameMustContainOneHostName) => {
            "server_name"
        }
        RustlsError::AlertReceived(_) if alert(error).is_some() => "client_distrusts_us",
        RustlsError::AlertReceived(_) => "client_alert",
        RustlsError::InvalidMessage(_) | RustlsError::InappropriateMessage { .. } => "malformed",
        _ => "other",
    }
}

fn certificate_reason(problem: &CertificateError) -> &'static str {
    match problem {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "not_yet_valid"
        }
        CertificateError::Revoked => "revoked",
        CertificateError::UnknownIssuer => "unknown_ca",
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "purpose"
        }
        CertificateError::ApplicationVerificationFailure => "not_allowed",
        CertificateError::BadSignature => "bad_signature",
        _ => "bad_certificate",
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_reset_before_the_first_byte_is_an_end_like_any_other() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let probe = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, remote) = listener.accept().await.unwrap();
        probe.set_zero_linger().unwrap();
        drop(probe);
        let accepts = Accepts { plain: true, credentials: None };
        let remote = Arc::from(remote.to_string());
        let negotiated = negotiate(Box::new(stream), remote, &accepts).await;
        let rejected = negotiated.err().unwrap();
        assert_eq!((rejected.reason, &*rejected.error), ("closed", "EOF"));
        assert!(rejected.is_unused);
    }
}
