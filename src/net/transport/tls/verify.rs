//! The rustls verifiers, which add etcd's rules to path validation: allowed names and revocation.
//!
//! The rules run inside the handshake, so they apply to every listener and protocol.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::built_in::Roles;
use super::chain::{Normalized, Refusal};
use super::server_name::{is_for, original};
use etcd_base::types::certificate::{BuiltInCa, CertificateInfo, CertificateRole};
use etcd_base::types::hex::hex;
use etcd_base::types::hosts::SERVER_URI;

tokio::task_local! {
    /// What the verifier saw in the handshake that this task is performing. rustls reports a
    /// failure without the certificate, and the log needs both.
    static PRESENTED: RefCell<Presented>;
}

/// The client certificate of one handshake, and why it was refused.
#[derive(Clone, Debug, Default)]
pub(crate) struct Presented {
    pub(crate) certificate: Option<Arc<CertificateInfo>>,
    /// Why we refused the client certificate; `None` if the rustls error says it all.
    pub(crate) refusal: Option<String>,
    pub(crate) voucher: Voucher,
    pub(crate) role: Option<CertificateRole>,
}

/// Who vouches for a certificate that was accepted. Only a transition has others than the trusted CAs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Voucher {
    #[default]
    TrustedCa,
    OldCa,
    Nobody,
}

/// Runs a handshake and also returns what the verifier recorded about the client.
pub(crate) async fn record_presented<F: Future>(handshake: F) -> (F::Output, Presented) {
    PRESENTED
        .scope(RefCell::default(), async {
            let result = handshake.await;
            (result, PRESENTED.with(RefCell::take))
        })
        .await
}

pub(super) fn note(change: impl FnOnce(&mut Presented)) {
    // Outside `record_presented`, as when dialling, the peer's certificate is not recorded.
    let _ = PRESENTED.try_with(|peer| change(&mut peer.borrow_mut()));
}

/// The checks that follow path validation. As in etcd, they apply to both incoming and outgoing
/// peer connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    /// The allowed common names; empty allows any.
    pub(crate) allowed_cn: Vec<String>,
    /// The certificate must be valid for one of these hosts; empty allows any.
    pub(crate) allowed_hostname: Vec<String>,
    /// Revoked serial numbers of any issuer; etcd compares only the serial number.
    pub(crate) revoked: Arc<BTreeSet<Vec<u8>>>,
    /// Whether the other end must be a member. The built-in root also vouches for clients and servers.
    pub(crate) is_for_peers: bool,
}

impl Rules {
    fn check(&self, presented: &[&CertificateDer<'_>]) -> Result<(), Error> {
        let Some(leaf) = presented.first() else { return Ok(()) };
        self.check_all_revoked(presented)?;
        if self.is_for_peers && is_of_client_ca(&read(leaf)?) {
            return Err(Refusal::NotOfPeer.into());
        }
        if !self.allowed_cn.is_empty() {
            let name = read(leaf)?.common_name;
            if !self.allowed_cn.contains(&name) {
                let allowed = &self.allowed_cn;
                let reason = format!(
                    "the certificate's common name {name:?} is not among the allowed names \
                     {allowed:?}"
                );
                return Err(refuse(&reason));
            }
        }
        if !self.allowed_hostname.is_empty() && !self.is_for_allowed_host(leaf)? {
            let CertificateInfo { dns_names, ip_addresses, .. } = read(leaf)?;
            let allowed = &self.allowed_hostname;
            return Err(refuse(&format!(
                "the certificate is valid for {dns_names:?} and {ip_addresses:?}, but for none \
                 of the allowed host names {allowed:?}"
            )));
        }
        Ok(())
    }

    pub(super) fn check_all_revoked(&self, presented: &[&CertificateDer<'_>]) -> Result<(), Error> {
        let mut certificates = presented.iter().filter(|_| !self.revoked.is_empty());
        certificates.try_for_each(|certificate| self.check_revoked(certificate))
    }

    fn check_revoked(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let info = read(certificate)?;
        let serial = &info.serial;
        if info.is_among(&self.revoked) {
            note(|peer| peer.refusal = Some(format!("certificate serial {} revoked", hex(serial))));
            return Err(Error::InvalidCertificate(CertificateError::Revoked));
        }
        Ok(())
    }

    fn is_for_allowed_host(&self, leaf: &CertificateDer<'_>) -> Result<bool, Error> {
        for host in &self.allowed_hostname {
            if is_for(leaf, host)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The name is proof in a verified chain, because the client CA may sign no other CA.
pub(super) fn is_of_client_ca(leaf: &CertificateInfo) -> bool {
    BuiltInCa::named(&leaf.issuer_name) == Some(BuiltInCa::Client)
}

fn read(certificate: &CertificateDer<'_>) -> Result<CertificateInfo, Error> {
    CertificateInfo::parse(certificate)
        .map_err(|_| Error::InvalidCertificate(CertificateError::BadEncoding))
}

fn refuse(reason: &str) -> Error {
    note(|peer| peer.refusal = Some(format!("client certificate authentication failed: {reason}")));
    Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)
}

/// Implements a rustls verifier's handshake signature methods by delegating to a field.
macro_rules! delegate_signature_checks {
    ($inner:ident) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            self.$inner.verify_tls12_signature(message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            self.$inner.verify_tls13_signature(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            self.$inner.supported_verify_schemes()
        }
    };
}

pub(crate) use delegate_signature_checks;

/// Verifies a client certificate: path validation, then our [`Rules`].
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    pub(crate) chain: Arc<dyn ClientCertVerifier>,
    pub(crate) rules: Rules,
    pub(crate) roles: Option<Arc<Roles>>,
    /// The subjects of the trusted CAs, for error messages.
    pub(crate) trusted: String,
}

impl ClientVerifier {
    /// Records the certificate's issuer beside the trusted CAs, so that the log shows which side
    /// has the wrong file.
    fn report_issuers(&self, leaf: &CertificateDer<'_>) {
        let Ok(CertificateInfo { issuer, issuer_key_id, .. }) = CertificateInfo::parse(leaf) else {
            return;
        };
        note(|peer| {
            peer.refusal = Some(format!(
                "tls: failed to verify certificate: x509: certificate signed by an unknown \
                 authority; it was issued by {issuer:?} (key id {}), but the trusted CAs are {}",
                issuer_key_id.map_or_else(|| "not given".to_owned(), |id| hex(&id)),
                self.trusted
            ));
        });
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let own = CertificateInfo::parse(leaf).ok().map(Arc::new);
        let is_server =
            own.as_ref().is_some_and(|own| own.uris.iter().any(|uri| uri == SERVER_URI));
        note(|peer| peer.certificate.clone_from(&own));
        let verified = self.chain.verify_client_cert(leaf, intermediates, now);
        if let Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) = &verified {
            self.report_issuers(leaf);
        }
        let verified = verified?;
        if is_server {
            refuse(
                "the certificate was issued for a server, and cannot be used as a client \
                 certificate",
            );
            return Err(Error::InvalidCertificate(CertificateError::InvalidPurpose));
        }
        let presented: Vec<_> = std::iter::once(leaf).chain(intermediates).collect();
        self.rules.check(&presented)?;
        if let (Some(roles), Some(own)) = (&self.roles, own) {
            note(|peer| peer.role = roles.of(&own, intermediates, now));
        }
        Ok(verified)
    }

    delegate_signature_checks!(chain);
}

/// Verifies a server certificate: path validation and host name, then our [`Rules`].
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) chain: Arc<dyn ServerCertVerifier>,
    pub(crate) rules: Rules,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.chain.verify_server_cert(leaf, intermediates, name, ocsp, now)?;
        let presented: Vec<_> = std::iter::once(leaf).chain(intermediates).collect();
        self.rules.check(&presented)?;
        Ok(verified)
    }

    delegate_signature_checks!(chain);
}

/// Accepts any server certificate and verifies only the handshake signatures. On its own it serves
/// `--insecure-skip-tls-verify` and `--peer-auto-tls`.
#[derive(Debug)]
pub(crate) struct NoVerification(pub(crate) Arc<CryptoProvider>);

impl ServerCertVerifier for NoVerification {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls12_signature(
            &original(message),
            &Normalized::leaf(certificate).der,
            signature,
            algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls13_signature(message, &Normalized::leaf(certificate).der, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_refusal_names_the_presented_and_the_allowed_names() {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let names = vec!["app.example.org".to_owned(), "10.0.0.7".to_owned()];
        let mut params = rcgen::CertificateParams::new(names).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, "app");
        let made = params.self_signed(&key).unwrap();
        let named = |name: &str| vec![name.to_owned()];
        let by_name = Rules { allowed_cn: named("backup"), ..Rules::default() };
        let by_host = Rules { allowed_hostname: named("db.example.org"), ..Rules::default() };
        for (rules, expected) in [
            (by_name, &["\"app\"", "\"backup\""][..]),
            (by_host, &["app.example.org", "10.0.0.7", "db.example.org"]),
        ] {
            let (checked, peer) = record_presented(async { rules.check(&[made.der()]) }).await;
            let refusal = peer.refusal.unwrap();
            assert!(
                checked.is_err() && expected.iter().all(|word| refusal.contains(word)),
                "{refusal}"
            );
        }
    }
}
