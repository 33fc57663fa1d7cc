//! Certificate path validation (RFC 5280, section 6) with the same outcome as Go's `crypto/x509`.
//!
//! webpki builds the path, and checks signatures, validity and extended key usage. It refuses some
//! certificates that Go accepts: CAs and X.509 v1 as leaves, critical extensions about policies, and
//! most kinds of name constraints. We give it normalized copies, while signatures are still verified
//! over the original bytes, and check name constraints and policies ourselves. We also check what
//! webpki ignores: the key usage of CAs, and the validity and extensions of the trust anchor.

mod extensions;
mod name_constraints;
mod normalized;
mod policies;

use std::cell::Cell;
use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DistinguishedName, Error, OtherError};
use webpki::{
    EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, KeyUsage,
    RequiredEkuNotFoundContext, VerifiedPath, anchor_from_trusted_cert,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Version;

use self::extensions::Extensions;
pub(crate) use self::normalized::Normalized;
use self::normalized::{NormalizedChain, OriginalBytes, signed_part};
use super::certificate_errors::of_webpki;
use super::server_name;
use super::verify::{NoVerification, delegate_signature_checks};

/// Why the extensions in a path forbid it. The texts begin as Go's do.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "a root or intermediate certificate is not authorized to sign for this name: {name} {why}"
    )]
    Name { name: String, why: &'static str },
    #[error(
        "unhandled critical extension {name} in {holder}; have it issued without marking that \
         extension critical"
    )]
    Critical { name: String, holder: &'static str },
    #[error(
        "unhandled critical extension: critical name constraints may only cover DNS names, IP \
         addresses, email addresses and URIs"
    )]
    CriticalNameConstraint,
    #[error("too many names and name constraints in the certificate chain")]
    TooManyConstraints,
    #[error(
        "no valid chains built: a CA requires a certificate policy that is shared by every certificate in the chain"
    )]
    Policy,
    #[error("malformed extension in the certificate chain")]
    Malformed,
    #[error(
        "the certificate is from the client CA, and members accept only certificates of the peer \
         CA from each other; a member needs peer.crt as its --peer-cert-file"
    )]
    NotOfPeer,
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        CertificateError::Other(OtherError(Arc::new(refusal))).into()
    }
}

/// The extended key usage that a certificate must allow: `serverAuth` or `clientAuth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Server,
    Client,
}

impl Purpose {
    fn usage(self) -> KeyUsage {
        match self {
            Self::Server => KeyUsage::server_auth(),
            Self::Client => KeyUsage::client_auth(),
        }
    }
}

impl ExtendedKeyUsageValidator for Purpose {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        /// The OID of `anyExtendedKeyUsage`, 2.5.29.37.0.
        const ANY: KeyPurposeId<'static> = KeyPurposeId::new(&[0x55, 0x1d, 0x25, 0]);
        let wanted: Vec<usize> = self.usage().oid_values().collect();
        let mut present = Vec::new();
        for purpose in purposes {
            let purpose = purpose?;
            if purpose == ANY || purpose.to_decoded_oid() == wanted {
                return Ok(());
            }
            present.push(purpose.to_decoded_oid());
        }
        if present.is_empty() { Ok(()) } else { Err(wrong_usage(*self, present)) }
    }
}

fn wrong_usage(purpose: Purpose, present: Vec<Vec<usize>>) -> webpki::Error {
    let required = purpose.usage();
    webpki::Error::RequiredEkuNotFoundContext(RequiredEkuNotFoundContext { required, present })
}

/// The trust anchors; `anchors` and `cas` are parallel lists.
#[derive(Clone, Debug, Default)]
pub(crate) struct Roots {
    anchors: Vec<TrustAnchor<'static>>,
    cas: Vec<TrustedCa>,
}

/// The fields of a trusted certificate that webpki's `TrustAnchor` drops.
#[derive(Clone, Debug)]
struct TrustedCa {
    der: CertificateDer<'static>,
    not_before: i64,
    not_after: i64,
    is_ca: bool,
    path_length: Option<u32>,
    serves: bool,
    connects: bool,
}

impl TrustedCa {
    fn read(der: &CertificateDer<'_>) -> Result<Self, String> {
        let (_, parsed) =
            X509Certificate::from_der(der).map_err(|_| of_webpki(&webpki::Error::BadDer))?;
        let constraints = parsed.basic_constraints().ok().flatten().map(|found| found.value);
        let is_ca = match constraints {
            Some(constraints) => constraints.ca,
            // Before X.509 v3 there were no basic constraints, so any trusted certificate counts as
            // a CA.
            None => parsed.version() != X509Version::V3,
        };
        let purposes = parsed.extended_key_usage().ok().flatten().map(|found| found.value);
        Ok(Self {
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            is_ca,
            path_length: constraints.and_then(|constraints| constraints.path_len_constraint),
            serves: purposes.is_none_or(|purposes| purposes.any || purposes.server_auth),
            connects: purposes.is_none_or(|purposes| purposes.any || purposes.client_auth),
            der: der.clone().into_owned(),
        })
    }

    /// Checks the validity period and the extended key usage.
    fn check(&self, time: UnixTime, purpose: Purpose) -> Result<(), webpki::Error> {
        let moment = |seconds: i64| {
            let seconds = std::time::Duration::from_secs(seconds.max(0).cast_unsigned());
            UnixTime::since_unix_epoch(seconds)
        };
        let not_before = moment(self.not_before);
        let not_after = moment(self.not_after);
        if time < not_before {
            return Err(webpki::Error::CertNotValidYet { time, not_before });
        }
        if time > not_after {
            return Err(webpki::Error::CertExpired { time, not_after });
        }
        let fits = if purpose == Purpose::Server { self.serves } else { self.connects };
        if fits { Ok(()) } else { Err(wrong_usage(purpose, Vec::new())) }
    }

    fn check_signs(&self, intermediates: usize) -> Result<(), webpki::Error> {
        if !self.is_ca {
            return Err(webpki::Error::EndEntityUsedAsCa);
        }
        match self.path_length {
            Some(path_length) if intermediates > path_length as usize => {
                Err(webpki::Error::PathLenConstraintViolated)
            }
            _ => Ok(()),
        }
    }
}

impl Roots {
    /// Adds a trust anchor; duplicates are ignored.
    pub(crate) fn add(&mut self, der: &CertificateDer<'_>) -> Result<(), String> {
        if self.holds(der).is_some() {
            return Ok(());
        }
        let anchor = anchor_from_trusted_cert(der).map_err(|error| of_webpki(&error))?.to_owned();
        self.cas.push(TrustedCa::read(der)?);
        self.anchors.push(TrustAnchor { name_constraints: None, ..anchor });
        Ok(())
    }

    pub(crate) fn len(&self) -> usize {
        self.anchors.len()
    }

    fn holds(&self, der: &CertificateDer<'_>) -> Option<&TrustedCa> {
        self.cas.iter().find(|ca| ca.der == *der)
    }

    /// Checks that a certificate is trusted itself or chains to a trust anchor, and allows
    /// `purpose`. Host names are not checked.
    pub(crate) fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        time: UnixTime,
        purpose: Purpose,
        known: &[&'static dyn SignatureVerificationAlgorithm],
    ) -> Result<(), Error> {
        let chain = NormalizedChain::of(leaf, intermediates);
        let end = EndEntityCert::try_from(&chain.leaf.der).map_err(to_rustls_error)?;
        check_critical_extensions(leaf)?;
        if let Some(trusted) = self.holds(leaf) {
            return trusted.check(time, purpose).map_err(to_rustls_error);
        }
        let signed: Vec<OriginalBytes<'_>> =
            known.iter().map(|inner| OriginalBytes { inner: *inner, chain: &chain }).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            signed.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();
        // webpki's errors cannot carry a refusal of ours, so it is kept beside them.
        let refusal = Cell::new(None);
        let check_path = |path: &VerifiedPath<'_>| {
            self.check_any_ca(path.anchor(), |ca| {
                ca.check(time, purpose)?;
                ca.check_signs(path.intermediate_certificates().count())?;
                let path = read_path(path, &chain, ca).ok_or(webpki::Error::BadDer)?;
                if !path.iter().skip(1).all(Extensions::may_sign) {
                    return Err(webpki::Error::EndEntityUsedAsCa);
                }
                check_extensions(&path).map_err(|reason| {
                    refusal.set(Some(reason));
                    webpki::Error::NameConstraintViolation
                })
            })
        };
        end.verify_for_usage(
            &algorithms,
            &self.anchors,
            &chain.intermediates(),
            time,
            purpose,
            None,
            Some(&check_path),
        )
        .map(|_| ())
        .map_err(|error| match refusal.take() {
            Some(reason) => reason.into(),
            None => to_rustls_error(error),
        })
    }

    /// A renewed CA may be trusted through several certificates; one that passes is enough.
    fn check_any_ca(
        &self,
        anchor: &TrustAnchor<'_>,
        check: impl Fn(&TrustedCa) -> Result<(), webpki::Error>,
    ) -> Result<(), webpki::Error> {
        let mut verdict = Err(webpki::Error::UnknownIssuer);
        for (_, ca) in self.anchors.iter().zip(&self.cas).filter(|(own, _)| *own == anchor) {
            verdict = verdict.or_else(|_| check(ca));
        }
        verdict
    }
}

/// The original extensions of each certificate of a path, from the leaf to the trusted CA.
fn read_path<'a>(
    path: &VerifiedPath<'_>,
    chain: &NormalizedChain<'a>,
    trusted: &'a TrustedCa,
) -> Option<Vec<Extensions<'a>>> {
    let intermediates = path.intermediate_certificates().map(|ca| ca.der());
    let copies = std::iter::once(path.end_entity().der()).chain(intermediates);
    let originals = copies.map(|copy| chain.original(signed_part(&copy)?));
    originals.chain([signed_part(&trusted.der)]).map(|signed| Extensions::read(signed?)).collect()
}

/// Fails if a leaf has a critical extension that Go does not know.
pub(super) fn check_critical_extensions(leaf: &[u8]) -> Result<(), Refusal> {
    let extensions = signed_part(leaf).and_then(Extensions::read).ok_or(Refusal::Malformed)?;
    extensions.check_critical("the certificate")
}

fn check_extensions(path: &[Extensions<'_>]) -> Result<(), Refusal> {
    path.iter().skip(1).try_for_each(|ca| ca.check_critical("the certificate of a CA"))?;
    name_constraints::check(path)?;
    policies::check(path)
}

/// Converts a webpki error to the rustls error by which callers classify failures.
fn to_rustls_error(error: webpki::Error) -> Error {
    use webpki::Error as WebpkiError;
    Error::InvalidCertificate(match error {
        WebpkiError::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        WebpkiError::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        WebpkiError::UnknownIssuer => CertificateError::UnknownIssuer,
        WebpkiError::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        WebpkiError::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        WebpkiError::BadDer | WebpkiError::BadDerTime | WebpkiError::TrailingData(_) => {
            CertificateError::BadEncoding
        }
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}

/// A rustls verifier of server and client certificate chains against [`Roots`].
#[derive(Debug)]
pub(crate) struct ChainVerifier {
    roots: Arc<Roots>,
    hints: Vec<DistinguishedName>,
    /// Verifies the handshake signatures, which do not depend on the chain.
    any: NoVerification,
}

impl ChainVerifier {
    pub(crate) fn new(roots: Arc<Roots>, any: NoVerification) -> Self {
        let hints =
            roots.anchors.iter().map(|anchor| DistinguishedName::in_sequence(&anchor.subject));
        Self { hints: hints.collect(), roots, any }
    }

    pub(super) fn has_all_cas_of(&self, other: &Self) -> bool {
        other.roots.cas.iter().all(|ca| self.roots.holds(&ca.der).is_some())
    }

    pub(super) fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: Purpose,
    ) -> Result<(), Error> {
        let known = self.any.0.signature_verification_algorithms.all;
        self.roots.check(leaf, intermediates, now, purpose, known)
    }
}

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(leaf, intermediates, now, Purpose::Server)?;
        server_name::check(leaf, name)?;
        Ok(ServerCertVerified::assertion())
    }

    delegate_signature_checks!(any);
}

impl ClientCertVerifier for ChainVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(leaf, intermediates, now, Purpose::Client)?;
        Ok(ClientCertVerified::assertion())
    }

    delegate_signature_checks!(any);
}

#[cfg(test)]
mod tests;
