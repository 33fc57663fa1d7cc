//! Certificates of two origins on one port, while a cluster moves to the built-in CAs.

use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, DistinguishedName, Error, SignatureScheme};

use super::verify::{ClientVerifier, Rules, Voucher, delegate_signature_checks, note};
use etcd_base::types::clock::unix_time;

/// Presents the old certificate for as long as it is valid, and otherwise the new one.
#[derive(Debug)]
pub(super) struct Presenter {
    /// With the Unix time at which it or its CA expires.
    pub(super) old: Option<(Arc<CertifiedKey>, i64)>,
    pub(super) own: Arc<CertifiedKey>,
}

impl Presenter {
    pub(super) fn current(&self) -> Arc<CertifiedKey> {
        let old = self.old.as_ref().filter(|(_, end)| unix_time().as_secs().cast_signed() < *end);
        Arc::clone(old.map_or(&self.own, |(key, _)| key))
    }
}

impl ResolvesServerCert for Presenter {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

impl ResolvesClientCert for Presenter {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Of two errors, the one of the side that knows the certificate's CA.
fn more_specific(own: Error, old: Error) -> Error {
    if own == Error::InvalidCertificate(CertificateError::UnknownIssuer) { old } else { own }
}

/// Admits a client by the new CAs, or else as the port did before.
#[derive(Debug)]
pub(super) struct EitherClient {
    own: Arc<ClientVerifier>,
    /// `None` if the port has verified nobody.
    old: Option<Arc<ClientVerifier>>,
    hints: Vec<DistinguishedName>,
}

impl EitherClient {
    pub(super) fn new(own: Arc<ClientVerifier>, old: Option<Arc<ClientVerifier>>) -> Self {
        let hints = old.iter().chain([&own]).flat_map(|it| it.root_hint_subjects()).cloned();
        Self { hints: hints.collect(), own, old }
    }
}

impl ClientCertVerifier for EitherClient {
    fn client_auth_mandatory(&self) -> bool {
        self.old.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let refusal = match self.own.verify_client_cert(leaf, intermediates, now) {
            Err(Error::InvalidCertificate(CertificateError::Revoked)) => {
                return Err(CertificateError::Revoked.into());
            }
            Err(refusal) => refusal,
            verified => return verified,
        };
        note(|peer| peer.refusal = None);
        let Some(old) = &self.old else {
            note(|peer| peer.voucher = Voucher::Nobody);
            return Ok(ClientCertVerified::assertion());
        };
        note(|peer| peer.voucher = Voucher::OldCa);
        old.verify_client_cert(leaf, intermediates, now).map_err(|old| more_specific(refusal, old))
    }

    delegate_signature_checks!(own);
}

/// Accepts a server by the new CAs, or else as the member did before.
#[derive(Debug)]
pub(super) struct EitherServer {
    pub(super) own: Arc<dyn ServerCertVerifier>,
    pub(super) old: Arc<dyn ServerCertVerifier>,
    /// Those of the new CAs. The old CA may have signed the new root, and knows of no revocation.
    pub(super) rules: Rules,
}

impl ServerCertVerifier for EitherServer {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.own.verify_server_cert(leaf, intermediates, name, ocsp, now).or_else(|own| {
            self.rules.check_all_revoked(&[leaf])?;
            let verified = self.old.verify_server_cert(leaf, intermediates, name, ocsp, now);
            verified.map_err(|old| more_specific(own, old))
        })
    }

    delegate_signature_checks!(own);
}
