//! Fuzz targets for the parsers of auth tokens and JWT keys.

use std::sync::Arc;
use std::time::Duration;

use super::jwt;
use super::provider::Provider;
use super::simple::SimpleTokens;
use etcd_base::types::fuzz::Seed;

/// Parses the bytes as a simple token and as a JWT.
pub fn token(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let simple = Provider::Simple(Arc::new(SimpleTokens::new(Duration::from_secs(1))));
    let _ = simple.owner_of(&text, 0, None);
    jwt::fuzz(&text, bytes);
}

/// Parses the bytes as JWT key files.
pub fn pem(bytes: &[u8]) {
    jwt::fuzz_keys(bytes);
}

pub fn seeds() -> Vec<Seed> {
    let seed = |name, text: &str| Seed::new("token", name, text.as_bytes().to_vec());
    vec![seed("simple", "CauxNLDCcpLphaUi.117"), seed("signed", &jwt::signed())]
}
