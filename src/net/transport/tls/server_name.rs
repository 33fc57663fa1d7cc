//! A workaround for host names that Go accepts and rustls 0.23 refuses, such as `etcd-.x` from a
//! template with an empty variable. rustls has no option for this before `InvalidSniPolicy` in
//! 0.24.
//!
//! **As a server** we never use the SNI (RFC 6066, section 3), so we change the type of that
//! extension in the ClientHello to one that rustls ignores. Both ends authenticate the handshake
//! transcript, so [`RestoringHash`] makes rustls hash the original bytes.
//!
//! **As a client** we send no SNI for such a host and match the name against the certificate
//! ourselves.

use std::borrow::Cow;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use rustls::client::{Resumption, verify_server_name};
use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, Error};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::chain::Normalized;
use super::provider::HYBRID;
use crate::transport::socket::stream::Prefixed;
use etcd_base::types::certificate::CertificateInfo;

/// The length of a TLS record header (RFC 8446, section 5.1).
const RECORD_HEADER: usize = 5;
/// The largest plaintext TLS record. An SNI extension beyond the first record is left to rustls.
const MAX_RECORD: usize = RECORD_HEADER + (16 << 10);
/// Extension types: `server_name`, `key_share`, and one from the private-use range.
const SERVER_NAME: [u8; 2] = [0, 0];
const KEY_SHARE: [u8; 2] = [0, 51];
const PRIVATE_USE: [u8; 2] = [0xff, 0x5a];

tokio::task_local! {
    /// The ClientHello of the handshake that this task is performing, if it was rewritten.
    static REWRITTEN_HELLO: Option<Arc<RewrittenHello>>;
    /// The host that this task is dialling, if rustls does not accept it as a server name.
    static DIALLED_HOST: String;
}

/// A ClientHello whose SNI extension was hidden from rustls.
pub(crate) struct RewrittenHello {
    /// The start of the ClientHello as rustls sees it, up to and including the changed extension
    /// type.
    rewritten: Vec<u8>,
    /// The start of the ClientHello as the client sent it, before its SNI extension was hidden.
    original: Vec<u8>,
    /// The SNI host name, for the log.
    pub(crate) name: String,
    pub(crate) has_hybrid_key_share: bool,
}

impl RewrittenHello {
    /// Peeks at the whole first TLS record, and hides the SNI extension if rustls would refuse its
    /// name.
    pub(crate) async fn of<S: AsyncRead + Unpin>(
        stream: S,
    ) -> io::Result<(Prefixed<S>, Option<Arc<Self>>)> {
        let is_whole = |bytes: &[u8]| {
            let length = bytes.get(3..RECORD_HEADER).map(|length| number(length) + RECORD_HEADER);
            length.is_some_and(|length| bytes.len() >= length.min(MAX_RECORD))
        };
        let mut stream = Prefixed::sniff(stream, MAX_RECORD, is_whole).await?;
        let Some((kind, name)) = refused_name(stream.first_bytes()) else {
            return Ok((stream, None));
        };
        let original = stream
            .first_bytes()
            .get(RECORD_HEADER..kind + SERVER_NAME.len())
            .unwrap_or_default()
            .to_vec();
        stream.put(kind, &PRIVATE_USE);
        let rewritten = stream
            .first_bytes()
            .get(RECORD_HEADER..kind + SERVER_NAME.len())
            .unwrap_or_default()
            .to_vec();
        let has_hybrid_key_share = has_hybrid_key_share(stream.first_bytes());
        Ok((stream, Some(Arc::new(Self { rewritten, original, name, has_hybrid_key_share }))))
    }
}

/// Runs a handshake with `hello` available to [`RestoringHash`] and [`original`].
pub(crate) async fn with_hello<F: Future>(
    hello: Option<Arc<RewrittenHello>>,
    handshake: F,
) -> F::Output {
    REWRITTEN_HELLO.scope(hello, handshake).await
}

/// Finds a ClientHello extension in the first TLS record; returns its offset and its data.
fn extension(bytes: &[u8], kind: [u8; 2]) -> Option<(usize, &[u8])> {
    /// Handshake type and length, `legacy_version` and `random` (RFC 8446, section 4.1.2).
    const FIXED: usize = 4 + 2 + 32;
    // The header of the next record is not part of the ClientHello.
    let record =
        bytes.get(..bytes.len().min(RECORD_HEADER + number(bytes.get(3..RECORD_HEADER)?)))?;
    let skip_vector =
        |at: usize, width: usize| Some(at + width + number(record.get(at..at + width)?));
    // Skip the ClientHello's session id, cipher suites and compression methods.
    let extensions = [1, 2, 1].into_iter().try_fold(RECORD_HEADER + FIXED, skip_vector)?;
    let mut at = extensions + 2;
    let end = skip_vector(extensions, 2)?;
    while at < end {
        let next = skip_vector(at + 2, 2)?;
        if record.get(at..at + 2)? == kind {
            return Some((at, record.get(at + 4..next)?));
        }
        at = next;
    }
    None
}

/// The offset of the SNI extension and its host name, if rustls would refuse that name.
fn refused_name(bytes: &[u8]) -> Option<(usize, String)> {
    let (at, [_, _, 0, high, low, name @ ..]) = extension(bytes, SERVER_NAME)? else { return None };
    let is_single = !name.is_empty() && name.len() == number(&[*high, *low]);
    let is_refused = is_single && ServerName::try_from(name).is_err();
    is_refused.then(|| (at, String::from_utf8_lossy(name).into_owned()))
}

/// Whether a ClientHello's `key_share` (RFC 8446, section 4.2.8) offers the post-quantum group.
fn has_hybrid_key_share(bytes: &[u8]) -> bool {
    let shares = extension(bytes, KEY_SHARE).and_then(|(_, data)| data.get(2..));
    let mut shares = shares.unwrap_or_default();
    while let [first, second, high, low, rest @ ..] = shares {
        if [*first, *second] == u16::from(HYBRID).to_be_bytes() {
            return true;
        }
        shares = rest.get(number(&[*high, *low])..).unwrap_or_default();
    }
    false
}

fn number(digits: &[u8]) -> usize {
    digits.iter().fold(0, |number, digit| number << 8 | usize::from(*digit))
}

/// Undoes the rewrite in a handshake transcript that starts with this task's ClientHello.
pub(crate) fn original(text: &[u8]) -> Cow<'_, [u8]> {
    let hello = REWRITTEN_HELLO.try_with(Clone::clone).ok().flatten();
    match hello.and_then(|hello| hello.restore(text)) {
        Some(text) => Cow::Owned(text),
        None => Cow::Borrowed(text),
    }
}

impl RewrittenHello {
    fn restore(&self, text: &[u8]) -> Option<Vec<u8>> {
        text.strip_prefix(&*self.rewritten).map(|rest| [&self.original, rest].concat())
    }
}

/// A TLS transcript hash over the client's original ClientHello, not the one with its SNI hidden.
pub(crate) struct RestoringHash(pub(crate) &'static dyn Hash);

impl Hash for RestoringHash {
    fn start(&self) -> Box<dyn Context> {
        let hash = self.0.start();
        match REWRITTEN_HELLO.try_with(Clone::clone).ok().flatten() {
            Some(hello) => Box::new(RestoringContext { hash, hello }),
            None => hash,
        }
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(&original(data))
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }

    fn fips(&self) -> bool {
        self.0.fips()
    }
}

struct RestoringContext {
    hash: Box<dyn Context>,
    hello: Arc<RewrittenHello>,
}

impl Context for RestoringContext {
    fn fork_finish(&self) -> Output {
        self.hash.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self { hash: self.hash.fork(), hello: Arc::clone(&self.hello) })
    }

    fn finish(self: Box<Self>) -> Output {
        self.hash.finish()
    }

    fn update(&mut self, data: &[u8]) {
        match self.hello.restore(data) {
            Some(original) => self.hash.update(&original),
            None => self.hash.update(data),
        }
    }
}

/// Performs a client handshake with `host`, even if rustls does not accept it as a server name.
pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    config: &Arc<ClientConfig>,
    host: &str,
    socket: S,
) -> io::Result<TlsStream<S>> {
    /// A placeholder server name: a discard-only address (RFC 6666), which no certificate names.
    const DISCARD: Ipv6Addr = Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 0);
    if let Ok(name) = ServerName::try_from(host.to_owned()) {
        return TlsConnector::from(Arc::clone(config)).connect(name, socket).await;
    }
    let mut config = ClientConfig::clone(config);
    // No TLS resumption: all host names that rustls refuses share one placeholder server name,
    // under which it would resume another host's session without checking a certificate.
    config.resumption = Resumption::disabled();
    let name = ServerName::IpAddress(IpAddr::V6(DISCARD).into());
    let handshake = TlsConnector::from(Arc::new(config)).connect(name, socket);
    DIALLED_HOST.scope(host.to_owned(), handshake).await
}

/// Checks that a server's certificate is valid for the dialled host.
pub(crate) fn check(
    certificate: &CertificateDer<'_>,
    dialled: &ServerName<'_>,
) -> Result<(), Error> {
    match DIALLED_HOST.try_with(Clone::clone) {
        Ok(host) if is_for_name(certificate, &host)? => Ok(()),
        Ok(_) => Err(Error::InvalidCertificate(CertificateError::NotValidForName)),
        Err(_) => check_usual(certificate, dialled),
    }
}

/// Whether a certificate is valid for `host`; fails if the certificate cannot be parsed.
pub(crate) fn is_for(certificate: &CertificateDer<'_>, host: &str) -> Result<bool, Error> {
    match ServerName::try_from(host) {
        Ok(name) => Ok(check_usual(certificate, &name).is_ok()),
        Err(_) => is_for_name(certificate, host),
    }
}

fn check_usual(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let rewritten = Normalized::leaf(certificate);
    let verdict = verify_server_name(&ParsedCertificate::try_from(&rewritten.der)?, name);
    match name {
        ServerName::DnsName(host) if verdict.is_err() => {
            if is_for_name(certificate, host.as_ref())? { Ok(()) } else { verdict }
        }
        _ => verdict,
    }
}

/// Matches DNS SANs as Go does. Unlike webpki, it allows a wildcard directly under a top-level
/// domain, such as `*.local`.
fn is_for_name(certificate: &CertificateDer<'_>, host: &str) -> Result<bool, Error> {
    let names = CertificateInfo::parse(certificate)
        .map_err(|_| Error::InvalidCertificate(CertificateError::BadEncoding))?;
    let bare = host.strip_suffix('.').unwrap_or(host);
    let is_same = |name: &String| !bare.is_empty() && name.eq_ignore_ascii_case(host);
    // In Go, wildcards match only syntactically valid host names.
    Ok(names.dns_names.iter().any(is_same) || is_ordinary(bare) && names.has_dns_name(bare))
}

fn is_ordinary(host: &str) -> bool {
    host.split('.').all(|label| {
        let is_usual = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
        !label.is_empty() && !label.starts_with('-') && label.chars().all(is_usual)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(content: &[u8]) -> Vec<u8> {
        let length = u16::try_from(content.len()).unwrap().to_be_bytes();
        [&[22, 3, 1][..], &length, content].concat()
    }

    /// A minimal ClientHello with `name` as its SNI.
    fn hello(name: &str) -> Vec<u8> {
        let length = u8::try_from(name.len()).unwrap();
        let fixed = [0; 4 + 2 + 32];
        let session = [0];
        let suites = [0, 2, 0x13, 1];
        let compression = [1, 0];
        let field = [0, length + 9, 0, 0, 0, length + 5, 0, length + 3, 0, 0, length];
        [&fixed[..], &session, &suites, &compression, &field, name.as_bytes()].concat()
    }

    #[test]
    fn sni_is_judged_by_its_content_and_not_by_record_boundaries() {
        for (name, is_refused) in [("etcd-.x", true), ("etcd.example", false), ("10.0.0.1", false)]
        {
            let message = hello(name);
            let refused = refused_name(&record(&message)).map(|(_, name)| name);
            assert_eq!(refused.as_deref(), is_refused.then_some(name));
            let (first, rest) = message.split_at(message.len() - 3);
            assert_eq!(refused_name(&[record(first), record(rest)].concat()), None, "{name}");
        }
    }

    #[test]
    fn host_names_match_as_in_go() {
        let named = |name: &str| {
            let mut params = rcgen::CertificateParams::default();
            params.subject_alt_names.push(rcgen::SanType::DnsName(name.try_into().unwrap()));
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
            params.self_signed(&key).unwrap().der().clone()
        };
        for (name, host, expected) in [
            ("etcd-.x", "etcd-.x", true),
            ("ETCD-.x", "etcd-.X", true),
            ("etcd-.x", "etcd-.x.", true),
            ("*.x", "etcd-.x", true),
            ("*.x", "-etcd.x", false),
            ("*.x", "a.etcd-.x", false),
            ("-etcd.x", "-etcd.x", true),
            ("etcd.x", "etcd-.x", false),
            ("etcd-.x", "etcd.x", false),
            ("*.x", "etcd.x", true),
            ("*.x", "a.etcd.x", false),
            ("*.x", "x", false),
            ("e*.x", "etcd.x", false),
            ("x", "", false),
        ] {
            assert_eq!(is_for(&named(name), host), Ok(expected), "{name:?} {host:?}");
        }
    }
}
