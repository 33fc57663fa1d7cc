//! A TLS client configuration that trusts a root CA known only by the hash of its public key.

use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, Error};

use super::chain::{ChainVerifier, Roots};
use super::provider;
use super::verify::{NoVerification, delegate_signature_checks};
use crate::transport::error::TlsError;
use etcd_base::types::hash::sha256;
use etcd_base::types::tls_settings::TlsLimits;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pin {
    /// SHA-256 of the root's `SubjectPublicKeyInfo` (RFC 7469). The server must send that root in
    /// its chain.
    pub root: Vec<u8>,
    /// The name that the server's certificate must be valid for, whatever address is dialled.
    pub name: &'static str,
}

/// A configuration that accepts only the server which `pin` describes, and presents no client
/// certificate.
pub fn pinned(pin: &Pin) -> Result<Arc<ClientConfig>, TlsError> {
    let to_error = |text: String| TlsError::Setup(text);
    let limits = TlsLimits::default();
    let provider = provider::choose(&limits);
    let name = ServerName::try_from(pin.name).map_err(|error| to_error(error.to_string()))?;
    let verifier = Pinned {
        root: pin.root.clone(),
        name: name.to_owned(),
        any: NoVerification(Arc::clone(&provider)),
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&provider::versions(&limits)?)
        .map_err(|error| to_error(error.to_string()))?;
    let verifier: Arc<dyn ServerCertVerifier> = Arc::new(verifier);
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = builder.with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    provider::require_fips(config, ClientConfig::fips).map(Arc::new)
}

/// Verifies a server as usual, with the pinned root as the only trust anchor.
#[derive(Debug)]
struct Pinned {
    root: Vec<u8>,
    name: ServerName<'static>,
    /// Verifies the handshake signatures, which do not depend on the chain.
    any: NoVerification,
}

impl Pinned {
    fn is_root(&self, certificate: &CertificateDer<'_>) -> bool {
        let parsed = ParsedCertificate::try_from(certificate);
        parsed.is_ok_and(|parsed| sha256(&parsed.subject_public_key_info()) == self.root)
    }
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _dialled: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // Trust the chain's last certificate with the pinned key, the self-signed root CA. A copy
        // cross-signed by the previous root CA may precede it, but expires with that CA.
        let root = intermediates.iter().rfind(|shown| self.is_root(shown));
        let root = root.ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let mut roots = Roots::default();
        roots.add(root).map_err(Error::General)?;
        let chain = ChainVerifier::new(Arc::new(roots), NoVerification(Arc::clone(&self.any.0)));
        chain.verify_server_cert(leaf, intermediates, &self.name, ocsp, now)
    }

    delegate_signature_checks!(any);
}
