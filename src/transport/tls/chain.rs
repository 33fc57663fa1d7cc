//! Certificate path validation (RFC 5280, section 6) with the same outcome as Go's `crypto/x509`.
//!
//! webpki checks signatures, validity, key usage and constraints up to a trust anchor. It refuses
//! some leaves that Go accepts: CA certificates, X.509 v1, and those with critical certificate
//! policies. We give webpki a normalized copy of such a leaf, while the signature is still verified
//! over the original bytes. webpki also ignores the validity, key usage and path length of the
//! trust anchor, so we check those here.

use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName,
    SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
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

use super::server_name;
use super::verify::{NoVerification, delegate_signature_checks};
use crate::types::der;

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
    /// Whether basic constraints and key usage allow signing certificates.
    signs: bool,
    path_length: Option<u32>,
    serves: bool,
    connects: bool,
}

impl TrustedCa {
    fn read(der: &CertificateDer<'_>) -> Result<Self, String> {
        let (_, parsed) = X509Certificate::from_der(der).map_err(|error| error.to_string())?;
        let constraints = parsed.basic_constraints().ok().flatten().map(|found| found.value);
        let is_ca = match constraints {
            Some(constraints) => constraints.ca,
            // Before X.509 v3 there were no basic constraints, so any trusted certificate counts as
            // a CA.
            None => parsed.version() != X509Version::V3,
        };
        let usage = parsed.key_usage().ok().flatten();
        let purposes = parsed.extended_key_usage().ok().flatten().map(|found| found.value);
        Ok(Self {
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            signs: is_ca && usage.is_none_or(|usage| usage.value.key_cert_sign()),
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
        let (not_before, not_after) = (moment(self.not_before), moment(self.not_after));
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
        if !self.signs {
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
        let anchor = anchor_from_trusted_cert(der).map_err(|error| error.to_string())?.to_owned();
        self.cas.push(TrustedCa::read(der)?);
        self.anchors.push(anchor);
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
        let normalized = NormalizedLeaf::of(leaf);
        let end = EndEntityCert::try_from(&normalized.der).map_err(to_rustls_error)?;
        if let Some(trusted) = self.holds(leaf) {
            return trusted.check(time, purpose).map_err(to_rustls_error);
        }
        let signed: Vec<OriginalBytes<'_>> =
            known.iter().map(|inner| OriginalBytes { inner: *inner, leaf: &normalized }).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            signed.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();
        let check_anchor = |path: &VerifiedPath<'_>| self.check_ca(path, time, purpose);
        end.verify_for_usage(
            &algorithms,
            &self.anchors,
            intermediates,
            time,
            purpose,
            None,
            Some(&check_anchor),
        )
        .map(|_| ())
        .map_err(to_rustls_error)
    }

    /// Checks the trust anchor of a path. A renewed CA may be trusted through several certificates;
    /// one valid one is enough.
    fn check_ca(
        &self,
        path: &VerifiedPath<'_>,
        time: UnixTime,
        purpose: Purpose,
    ) -> Result<(), webpki::Error> {
        let intermediates = path.intermediate_certificates().count();
        let mut verdict = Err(webpki::Error::UnknownIssuer);
        for (anchor, ca) in self.anchors.iter().zip(&self.cas) {
            if anchor == path.anchor() {
                verdict = ca.check(time, purpose).and_then(|()| ca.check_signs(intermediates));
                if verdict.is_ok() {
                    break;
                }
            }
        }
        verdict
    }
}

/// A leaf certificate in a form that webpki accepts.
pub(crate) struct NormalizedLeaf<'a> {
    /// The leaf certificate's DER: the original, unless it had to be normalized for webpki.
    pub(crate) der: CertificateDer<'a>,
    /// If the leaf was normalized: its normalized and its original `tbsCertificate`.
    changed: Option<(Vec<u8>, &'a [u8])>,
}

impl<'a> NormalizedLeaf<'a> {
    pub(crate) fn of(certificate: &'a CertificateDer<'_>) -> Self {
        match rewritten(certificate) {
            Some((der, normalized, signed)) => {
                Self { der: der.into(), changed: Some((normalized, signed)) }
            }
            None => Self { der: CertificateDer::from(&**certificate), changed: None },
        }
    }
}

/// Re-encodes a certificate as v3 without the fields that webpki refuses in a leaf. Returns the new
/// certificate, its `tbsCertificate` and the original one; `None` if nothing changes or the input
/// is malformed.
fn rewritten(certificate: &[u8]) -> Option<(Vec<u8>, Vec<u8>, &[u8])> {
    const VERSION: u8 = 0xa0;
    const VERSION_3: &[u8] = &[2, 1, 2];
    const EXTENSIONS: u8 = 0xa3;
    /// The tags of `issuerUniqueID` and `subjectUniqueID`, which Go ignores.
    const IDENTIFIERS: [u8; 4] = [0x81, 0x82, 0xa1, 0xa2];
    let (_, content, _) = der::read(certificate)?;
    let (_, fields, behind) = der::read(content)?;
    let (signed, behind) = content.split_at_checked(content.len() - behind.len())?;
    let mut inner = Vec::with_capacity(signed.len() + 8);
    der::write(&mut inner, VERSION, VERSION_3);
    let mut is_changed = true;
    for (tag, field) in der::each(fields) {
        match tag {
            VERSION if field == VERSION_3 => is_changed = false,
            VERSION => {}
            tag if IDENTIFIERS.contains(&tag) => is_changed = true,
            EXTENSIONS => {
                let (_, extensions, _) = der::read(field)?;
                let kept: Vec<_> =
                    der::each(extensions).filter(|(_, extension)| !is_refused(extension)).collect();
                is_changed |= kept.len() < der::each(extensions).count();
                let mut list = Vec::with_capacity(extensions.len());
                kept.iter().for_each(|(tag, extension)| der::write(&mut list, *tag, extension));
                let mut whole = Vec::with_capacity(list.len() + 8);
                der::write(&mut whole, der::SEQUENCE, &list);
                der::write(&mut inner, EXTENSIONS, &whole);
            }
            _ => der::write(&mut inner, tag, field),
        }
    }
    if !is_changed {
        return None;
    }
    let mut normalized = Vec::with_capacity(inner.len() + 8);
    der::write(&mut normalized, der::SEQUENCE, &inner);
    let mut whole = Vec::with_capacity(normalized.len() + behind.len() + 8);
    der::write(&mut whole, der::SEQUENCE, &[normalized.as_slice(), behind].concat());
    Some((whole, normalized, signed))
}

/// Whether webpki refuses a leaf with this extension although Go accepts it: non-empty basic
/// constraints, or critical certificate policies.
fn is_refused(extension: &[u8]) -> bool {
    const CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
    const POLICIES: &[u8] = &[0x55, 0x1d, 32];
    const NONE: &[u8] = &[der::SEQUENCE, 0];
    let mut parts = der::each(extension);
    let (kind, rest) = (parts.next(), parts.collect::<Vec<_>>());
    match kind {
        Some((_, CONSTRAINTS)) => rest.last().is_some_and(|(_, value)| *value != NONE),
        Some((_, POLICIES)) => rest.len() > 1,
        _ => false,
    }
}

/// A signature algorithm that verifies the original `tbsCertificate` when webpki passes the
/// normalized one.
struct OriginalBytes<'a> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    leaf: &'a NormalizedLeaf<'a>,
}

impl std::fmt::Debug for OriginalBytes<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.fmt(out)
    }
}

impl SignatureVerificationAlgorithm for OriginalBytes<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = match &self.leaf.changed {
            Some((normalized, signed)) if message == normalized.as_slice() => *signed,
            _ => message,
        };
        self.inner.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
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

    fn check(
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
