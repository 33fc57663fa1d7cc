//! Sentences for the faults of certificates that rustls prints as debug output.

use std::io;

use rustls::{CertificateError, Error, OtherError};
use x509_parser::asn1_rs::{FromDer, Oid};

const VERIFIED: &str = "have it signed with SHA-256, SHA-384 or SHA-512 by an RSA key or an ECDSA key on P-224, \
    P-256, P-384 or P-521, or by an Ed25519 key";

/// What is wrong with the certificate that a handshake failed on, if [`describe`] knows.
pub(super) fn of_handshake(error: &io::Error) -> Option<String> {
    let Error::InvalidCertificate(fault) = error.get_ref()?.downcast_ref()? else { return None };
    describe(fault).map(|text| format!("tls: failed to verify certificate: {text}"))
}

/// The fault in Go's words, and what to do about it.
pub(super) fn describe(fault: &CertificateError) -> Option<String> {
    use webpki::Error as Fault;
    let CertificateError::Other(OtherError(inner)) = fault else { return None };
    let text = match inner.downcast_ref::<Fault>()? {
        Fault::UnsupportedSignatureAlgorithmContext(context) => {
            &format!("{}; {VERIFIED}", unsupported(&context.signature_algorithm_id))
        }
        Fault::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            &format!("cannot verify signature: the CA has an unsupported kind of key; {VERIFIED}")
        }
        Fault::EndEntityUsedAsCa => {
            "its issuer cannot sign certificates; a CA needs CA:TRUE and the key usage keyCertSign"
        }
        Fault::PathLenConstraintViolated => "too many intermediates for path length constraint",
        Fault::NameConstraintViolation => {
            "a CA of its chain is not authorized to sign for its names"
        }
        Fault::UnsupportedCriticalExtension => "unhandled critical extension",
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
        "1.2.840.113549.1.1.10" => "RSA-PSS needs one hash throughout, and a salt of that length",
        oid => &format!("algorithm unimplemented (OID {oid})"),
    };
    format!("cannot verify signature: {why}")
}
