//! User authentication: bcrypt passwords, simple tokens and JWTs.
//!
//! Nothing here is replicated or stored. The state machine adds tokens to [`SimpleTokens`] and
//! removes them; the gRPC services look up the user of a token.

#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod jwt;
mod password;
mod provider;
mod simple;

pub use jwt::{FirstAuthRevision, JwtKeys, KeyError, SignError};
pub use password::{MAX_PASSWORD_BYTES, PasswordError, Passwords};
pub use provider::{Provider, TokenOwner};
pub use simple::{SimpleTokens, prefix};
