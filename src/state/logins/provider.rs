//! Resolves an auth token to its user, with the provider that `--auth-token` selects.

use std::sync::Arc;

use super::jwt::{FirstAuthRevision, JwtKeys};
use super::simple::SimpleTokens;

/// The result of looking up an auth token.
#[derive(Debug, PartialEq, Eq)]
pub enum TokenOwner {
    User {
        name: Arc<str>,
        /// The auth revision in a JWT; a simple token has none and counts at the current revision.
        revision: Option<u64>,
    },
    /// A simple token that this member does not know (yet); the Raft entry at this index would have
    /// issued it.
    Issued(u64),
    /// The token is invalid or has expired.
    Unknown,
}

/// The kind of auth token in use.
#[derive(Clone, Debug)]
pub enum Provider {
    Simple(Arc<SimpleTokens>),
    Jwt(Arc<JwtKeys>),
    Nothing,
}

impl Provider {
    /// Looks up a token in a cluster that has been restored `epoch` times.
    pub fn owner_of(
        &self,
        token: &str,
        epoch: u64,
        first: Option<FirstAuthRevision>,
    ) -> TokenOwner {
        match self {
            Self::Nothing => TokenOwner::Unknown,
            Self::Jwt(keys) => match keys.verify(token, epoch, first) {
                Some((name, revision)) => TokenOwner::User { name, revision: Some(revision) },
                None => TokenOwner::Unknown,
            },
            Self::Simple(tokens) => {
                if let Some(name) = tokens.user_of(token) {
                    return TokenOwner::User { name, revision: None };
                }
                let index = token.split_once('.').and_then(|(_, index)| index.parse().ok());
                index.map_or(TokenOwner::Unknown, TokenOwner::Issued)
            }
        }
    }
}
