//! ECDSA with SHA-512 on P-256 and P-384, and on the curve P-224. [`crate::types::p521`] has the largest curve.

use p256::ecdsa::signature::hazmat::PrehashVerifier;
use rustls::pki_types::{AlgorithmIdentifier, SignatureVerificationAlgorithm, alg_id};
use sha2::{Digest, Sha256, Sha384, Sha512};

use super::Verifier;

/// `id-ecPublicKey` and `secp224r1` (RFC 5480).
const P224: AlgorithmIdentifier = AlgorithmIdentifier::from_slice(&[
    0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x21,
]);

macro_rules! verifiers {
    ($($name:ident: $curve:ident $hash:ident, $key:expr, $signature:expr;)*) => {$(
        #[doc = concat!("ECDSA on ", stringify!($curve), " with ", stringify!($hash), ".")]
        pub static $name: &dyn SignatureVerificationAlgorithm = &Verifier {
            name: concat!("ECDSA_", stringify!($name)),
            key: $key,
            signature: $signature,
            verify: |key, message, signature| {
                let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
                let signature = $curve::ecdsa::Signature::from_der(signature).ok()?;
                key.verify_prehash(&$hash::digest(message), &signature).ok()
            },
        };
    )*};
}

verifiers! {
    P224_SHA256: p224 Sha256, P224, alg_id::ECDSA_SHA256;
    P224_SHA384: p224 Sha384, P224, alg_id::ECDSA_SHA384;
    P224_SHA512: p224 Sha512, P224, alg_id::ECDSA_SHA512;
    P256_SHA512: p256 Sha512, alg_id::ECDSA_P256, alg_id::ECDSA_SHA512;
    P384_SHA512: p384 Sha512, alg_id::ECDSA_P384, alg_id::ECDSA_SHA512;
}
