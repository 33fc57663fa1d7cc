//! Cryptographic hashes, from aws-lc-rs.

use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};

/// SHA-1, for identifiers and for protocols that prescribe it. It does not resist collisions.
pub fn sha1(bytes: &[u8]) -> Vec<u8> {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref().to_vec()
}

pub fn sha256(bytes: &[u8]) -> Vec<u8> {
    let mut sum = Sha256::new();
    sum.update(bytes);
    sum.finish()
}

pub struct Sha256(Context);

impl Sha256 {
    pub const BYTES: usize = 32;

    pub fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    pub fn update(&mut self, chunk: &[u8]) {
        self.0.update(chunk);
    }

    pub fn finish(self) -> Vec<u8> {
        self.0.finish().as_ref().to_vec()
    }
}

impl Default for Sha256 {
    fn default() -> Self {
        Self::new()
    }
}

impl std::fmt::Debug for Sha256 {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Sha256")
    }
}
