//! Readable texts for the webpki certificate errors that rustls only prints with `Debug`.

use std::io;

use rustls::{CertificateError, Error, OtherError};
use x509_parser::asn1_rs::{FromDer, Oid};

use super::chain::Refusal;

const VERIFIED: &str = "have the certificate signed with SHA-256, SHA-384 or SHA-512 by an RSA \
    or ECDSA (P-224, P-256, P-384, P-521) key; Ed25519 signatures are also supported";

/// The text for a handshake that failed on a certificate error which [`describe`] knows.
pub(crate) fn of_handshake(error: &io::Error) -> Option<String> {
    let Error::InvalidCertificate(problem) = error.get_ref()?.downcast_ref()? else { return None };
    describe(problem).map(|text| format!("tls: failed to verify certificate: {text}"))
}

/// Describes a certificate error with Go's wording and a remedy; `None` if rustls's own text will
/// do.
pub(crate) fn describe(problem: &CertificateError) -> Option<String> {
    use webpki::Error as WebpkiError;
    let CertificateError::Other(OtherError(inner)) = problem else { return None };
    if let Some(refusal) = inner.downcast_ref::<Refusal>() {
        return Some(format!("x509: {refusal}"));
    }
    let text = match inner.downcast_ref::<WebpkiError>()? {
        WebpkiError::UnsupportedSignatureAlgorithmContext(context) => {
            &format!("{}; {VERIFIED}", unsupported(&context.signature_algorithm_id))
        }
        WebpkiError::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            &format!("cannot verify signature: the CA has an unsupported kind of key; {VERIFIED}")
        }
        WebpkiError::EndEntityUsedAsCa => {
            "the certificate's issuer cannot sign certificates; a CA needs CA:TRUE and the key usage keyCertSign"
        }
        WebpkiError::PathLenConstraintViolated => {
            "too many intermediates for path length constraint"
        }
        WebpkiError::UnsupportedCriticalExtension => "unhandled critical extension",
        _ => return None,
    };
    Some(format!("x509: {text}"))
}

fn unsupported(identifier: &[u8]) -> String {
    let oid = Oid::from_der(identifier).map(|(_, oid)| oid.to_id_string()).unwrap_or_default();
    let why = match oid.as_str() {
        "1.2.840.113549.1.1.4" => "insecure algorithm MD5-RSA",
        "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => "insecure algorithm SHA1-RSA",
        "1.2.840.10045.4.1" => "insecure algorithm ECDSA-SHA1",
        "1.2.840.113549.1.1.10" => {
            "an RSA-PSS signature must use the same hash for the message and for MGF1, and a salt as long as that hash"
        }
        oid => &format!("algorithm unimplemented (OID {oid})"),
    };
    format!("cannot verify signature: {why}")
}
