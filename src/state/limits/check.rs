//! What makes a limit valid.

use crate::auth::ROOT;
use etcd_proto::load::subject::Kind;
use etcd_proto::load::{Limit, Subject};

/// Max number of limits. It also bounds the series of their metrics.
pub(crate) const MAX_LIMITS: usize = 1024;
const MAX_NAME_BYTES: usize = 1024;

/// Why a limit cannot be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    #[error("a limit needs a user, a certificate name or a prefix that is not empty")]
    EmptySubject,
    #[error("the name or prefix of a limit may have at most {MAX_NAME_BYTES} bytes")]
    TooLong,
    #[error("a prefix takes only a quota; set rates for a user or a certificate")]
    RateOnPrefix,
    #[error("a user or a certificate takes only rates; set a quota for a prefix")]
    QuotaOnClient,
    #[error("a limit needs a rate or a quota above zero; to lift a limit, delete it")]
    AllZero,
    #[error("the user root is never limited; give the client another user")]
    Root,
    #[error("there are {MAX_LIMITS} limits already; delete one first")]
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
