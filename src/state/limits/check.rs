//! What makes a limit valid.

use crate::auth::ROOT;
use etcd_proto::load::subject::Kind;
use etcd_proto::load::{Limit, Subject};

/// Max number of limits. It also bounds the series of their metrics.
pub const MAX_LIMITS: usize = 1024;
const MAX_NAME_BYTES: usize = 1024;

/// Why a limit cannot be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    #[error("a limit must specify a non-empty user name, certificate name or key prefix")]
    EmptySubject,
    #[error(
        "a limit's user name, certificate name or key prefix must be at most {MAX_NAME_BYTES} \
         bytes"
    )]
    TooLong,
    #[error("a prefix can have only a quota; set rate limits on a user or a certificate")]
    RateOnPrefix,
    #[error("a user or a certificate can have only rate limits; set a quota on a prefix")]
    QuotaOnClient,
    #[error("the rate or quota must be above zero; to stop enforcing a limit, delete it")]
    AllZero,
    #[error("the user root is never limited; to limit a client, have it log in as another user")]
    Root,
    #[error(
        "there are {MAX_LIMITS} limits already, which is the maximum; delete a limit before \
         you add another"
    )]
    TooMany,
}

pub fn check_subject(subject: Option<&Subject>) -> Result<&Kind, LimitError> {
    let kind = subject.and_then(|subject| subject.kind.as_ref()).ok_or(LimitError::EmptySubject)?;
    let length = match kind {
        Kind::User(name) | Kind::Certificate(name) => name.len(),
        Kind::Prefix(prefix) => prefix.len(),
    };
    match length {
        0 => Err(LimitError::EmptySubject),
        1..=MAX_NAME_BYTES => Ok(kind),
        _ => Err(LimitError::TooLong),
    }
}

/// Validates a limit, and returns its subject.
pub fn check(limit: &Limit) -> Result<&Kind, LimitError> {
    let subject = check_subject(limit.subject.as_ref())?;
    let has_rate = limit.requests_per_second > 0 || limit.bytes_per_second > 0;
    let has_quota = limit.quota_bytes > 0;
    match subject {
        Kind::User(name) if name == ROOT => Err(LimitError::Root),
        Kind::Prefix(_) if has_rate => Err(LimitError::RateOnPrefix),
        Kind::User(_) | Kind::Certificate(_) if has_quota => Err(LimitError::QuotaOnClient),
        _ if !has_rate && !has_quota => Err(LimitError::AllZero),
        _ => Ok(subject),
    }
}
