//! Requests and certificates for keys on the curve P-521. The library that writes them does not know it and takes such a
//! key for one on P-384; what it wrote gets the curve's right name here, and is signed again.

use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{PKCS_ECDSA_P384_SHA384, PublicKeyData, SigningKey};
use x509_parser::certification_request::X509CertificationRequest;

use super::CertError;
use crate::types::signatures::{P256_SHA512, P384_SHA512};
use crate::types::{der, p521};

/// The names of both curves end in these bytes, and are the same before.
const CURVE: &[u8] = &[0x06, 0x05, 0x2b, 0x81, 0x04, 0x00];
const P384: u8 = 34;
const P521: u8 = 35;

/// A request or certificate in DER, for `key` and signed by `signer`, as it should be.
///
/// # Errors
/// If the signer cannot sign.
pub(super) fn put_right(
    written: &[u8],
    key: &impl PublicKeyData,
    signer: &impl SigningKey,
) -> Result<Vec<u8>, CertError> {
    let is_known =
        key.algorithm() != &PKCS_ECDSA_P384_SHA384 || key.der_bytes().len() != p521::POINT;
    let parts = if is_known { None } else { Parts::of(written, &key.subject_public_key_info()) };
    let Some(Parts { signed, algorithm }) = parts else { return Ok(written.to_vec()) };
    let fault = |source| CertError::Generate { subject: "a signature".to_owned(), source };
    let signature = signer.sign(&signed).map_err(fault)?;
    let mut whole = signed;
    whole.extend_from_slice(algorithm);
    // A string of bits begins with how many of its last ones do not count.
    der::write(&mut whole, der::BITS, &[&[0], signature.as_slice()].concat());
    let mut right = Vec::with_capacity(whole.len() + 8);
    der::write(&mut right, der::SEQUENCE, &whole);
    Ok(right)
}

/// What is signed, with the right curve, and how it is signed.
struct Parts<'a> {
    signed: Vec<u8>,
    algorithm: &'a [u8],
}

impl<'a> Parts<'a> {
    /// Of a text with a public key that is written as one on P-384.
    fn of(written: &'a [u8], key: &[u8]) -> Option<Self> {
        let (_, content, _) = der::read(written)?;
        let (_, _, behind) = der::read(content)?;
        let (signed, _) = content.split_at_checked(content.len() - behind.len())?;
        let (_, _, signature) = der::read(behind)?;
        let (algorithm, _) = behind.split_at_checked(behind.len() - signature.len())?;
        let place = |text: &[u8], part: &[u8]| text.windows(part.len()).position(|at| at == part);
        let last = place(signed, key)? + place(key, CURVE)? + CURVE.len();
        let mut signed = signed.to_vec();
        let curve = signed.get_mut(last).filter(|curve| **curve == P384)?;
        *curve = P521;
        Some(Self { signed, algorithm })
    }
}

/// A public key in DER as that library takes it.
pub(super) fn known(key: &[u8]) -> Vec<u8> {
    let mut known = key.to_vec();
    let curve = key.windows(CURVE.len()).position(|at| at == CURVE).map(|at| at + CURVE.len());
    if let Some(curve) = curve.and_then(|at| known.get_mut(at)).filter(|curve| **curve == P521) {
        *curve = P384;
    }
    known
}

/// Whether the requester has the private key: it has signed the request.
pub(super) fn is_signed(request: &X509CertificationRequest<'_>) -> bool {
    let info = &request.certification_request_info;
    let (key, signature) =
        (&info.subject_pki.subject_public_key.data, &request.signature_value.data);
    request.verify_signature().is_ok()
        || [p521::SHA512, p521::SHA384, p521::SHA256, P256_SHA512, P384_SHA512]
            .iter()
            .any(|way| way.verify_signature(key, info.raw, signature).is_ok())
}

/// Something in DER as text.
pub(super) fn text(label: &str, der: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new(label, der), config)
}
