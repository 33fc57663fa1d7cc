//! The settings of JSON Web Tokens, as `config` reads them and `logins` uses them.

use std::path::PathBuf;
use std::time::Duration;

/// The options of `--auth-token=jwt`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Jwt {
    /// The JWT signing algorithm, such as `RS256`.
    pub method: String,
    /// The PEM file of the public key that verifies JWTs.
    pub public_key: Option<PathBuf>,
    /// The file that signs JWTs: a PEM private key, or the HMAC secret.
    pub private_key: Option<PathBuf>,
    /// The lifetime of a JWT.
    pub ttl: Duration,
}
