//! Signature algorithms of certificates that Go verifies and ring does not. Only public keys are handled here.

mod ecdsa;
mod rsa;

use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};

pub use ecdsa::{P224_SHA256, P224_SHA384, P224_SHA512, P256_SHA512, P384_SHA512};
pub use rsa::RSA;

/// Takes public key, message and signature.
type Verify = fn(&[u8], &[u8], &[u8]) -> Option<()>;

/// One kind of key with one hash.
struct Verifier {
    name: &'static str,
    key: AlgorithmIdentifier,
    signature: AlgorithmIdentifier,
    verify: Verify,
}

impl std::fmt::Debug for Verifier {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(self.name)
    }
}

impl SignatureVerificationAlgorithm for Verifier {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        (self.verify)(public_key, message, signature).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.key
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature
    }
}
