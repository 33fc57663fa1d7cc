//! ECDSA verification on the curve P-224, which Go accepts and aws-lc-rs does not offer.

use aws_lc_rs::digest::{self, SHA256, SHA384, SHA512};
use p224::ecdsa::signature::hazmat::PrehashVerifier;
use p224::ecdsa::{Signature, VerifyingKey};
use rustls::pki_types::{AlgorithmIdentifier, alg_id};

use super::{Algorithm, Fallback, Hash, Verify};

/// The OIDs `id-ecPublicKey` and `secp224r1` (RFC 5480).
const P224: AlgorithmIdentifier = AlgorithmIdentifier::from_slice(&[
    0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x21,
]);

pub(super) static ALGORITHMS: [Algorithm; 3] = [
    &fallback(alg_id::ECDSA_SHA256, |key, data, signature| verify(&SHA256, key, data, signature)),
    &fallback(alg_id::ECDSA_SHA384, |key, data, signature| verify(&SHA384, key, data, signature)),
    &fallback(alg_id::ECDSA_SHA512, |key, data, signature| verify(&SHA512, key, data, signature)),
];

const fn fallback(signature: AlgorithmIdentifier, verify: Verify) -> Fallback {
    Fallback { key: P224, signature, verify }
}

fn verify(hash: Hash, key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
    let key = VerifyingKey::from_sec1_bytes(key).ok()?;
    let signature = Signature::from_der(signature).ok()?;
    key.verify_prehash(digest::digest(hash, message).as_ref(), &signature).ok()
}
