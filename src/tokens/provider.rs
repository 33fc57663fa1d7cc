//! Which tokens are given out and taken.

use std::sync::Arc;

use super::jwt::Jwts;
use super::simple::SimpleTokens;

/// Whose a token is.
#[derive(Debug, PartialEq, Eq)]
pub enum TokenOwner {
    /// This user's. What the token says itself was said at an auth revision; any other holds at the
    /// present one.
    User {
        /// The name.
        name: Arc<str>,
        /// The auth revision, if the token has it.
        revision: Option<u64>,
    },
    /// Not known; the entry at this position of the log would have issued it.
    Issued(u64),
    /// Unknown or expired.
    Nobodys,
}

/// How users show that they have shown their password before.
#[derive(Clone, Debug)]
pub enum Provider {
    /// By tokens that members remember.
    Simple(Arc<SimpleTokens>),
    /// By tokens that are signed.
    Jwt(Arc<Jwts>),
    /// Not at all.
    Nothing,
}

impl Provider {
    /// Whose token it is, in a cluster that was restored `epoch` times.
    pub fn whose(&self, token: &str, epoch: u64) -> TokenOwner {
        match self {
            Self::Nothing => TokenOwner::Nobodys,
            Self::Jwt(keys) => match keys.verify(token, epoch) {
                Some((name, revision)) => TokenOwner::User { name, revision: Some(revision) },
                None => TokenOwner::Nobodys,
            },
            Self::Simple(tokens) => {
                if let Some(name) = tokens.user_of(token) {
                    return TokenOwner::User { name, revision: None };
                }
                let index = token.split_once('.').and_then(|(_, index)| index.parse().ok());
                index.map_or(TokenOwner::Nobodys, TokenOwner::Issued)
            }
        }
    }
}
