//! Errors of the state machine: rejected requests, failed reads and fatal storage errors.

use std::io;
use std::path::PathBuf;

use super::limits::LimitError;
use etcd_base::types::revision::Revision;
use etcd_storage::{REPAIR, StorageError};

/// The state on disk cannot be read, written or trusted: the process must stop.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error("state on disk: {0}")]
    Storage(#[from] StorageError),
    /// The index refers to a record that is missing although no compaction deleted it.
    #[error(
        "record of revision {}.{} is missing; {REPAIR}",
        .0.main, .0.sub
    )]
    MissingRecord(Revision),
    #[error("{what} cannot be decoded ({why}); {REPAIR}")]
    Damaged { what: String, why: String },
    /// The stored state is inconsistent, which means that some written data is lost.
    #[error("the state database is incomplete: {0}; {REPAIR}")]
    Incomplete(String),
    /// The disk failed while an index checkpoint was written.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// A Raft index was skipped in the entries given to apply.
    #[error("cannot apply log entry {got}: expected entry {expected}")]
    Gap { expected: u64, got: u64 },
}

impl StateError {
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Storage(error) => error.is_damage(),
            Self::MissingRecord(_) | Self::Damaged { .. } | Self::Incomplete(_) => true,
            Self::Checkpoint(_) | Self::Gap { .. } => false,
        }
    }
}

/// Why an index checkpoint could not be written or loaded.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error("cannot {action} the index checkpoint {path}: {source}")]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "index checkpoint {path} is damaged at byte {offset}: {what}; etcd rebuilds the key index \
         from the database instead"
    )]
    Damaged {
        path: PathBuf,
        /// Byte offset of the damaged header or block in the index checkpoint file.
        offset: u64,
        what: &'static str,
    },
    #[error(
        "index checkpoint {path} has format {found}, but this release reads format {supported}; \
         etcd rebuilds the key index from the database instead"
    )]
    Format { path: PathBuf, found: u32, supported: u32 },
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The requested revision is below the compacted revision.
    #[error("required revision has been compacted")]
    Compacted,
    /// The requested revision has not been written yet.
    #[error("required revision is a future revision")]
    FutureRevision,
    #[error("sort order or target is unknown")]
    InvalidSortOption,
    #[error("the response would be larger than {0} bytes")]
    TooLarge(usize),
    #[error("a transaction that writes cannot be served as a read")]
    NotReadOnly,
    /// The state on disk failed; the node is about to stop.
    #[error(transparent)]
    State(#[from] StateError),
}

/// Why a request was rejected during apply. Deterministic, so the same on every member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// A put with `ignore_value` or `ignore_lease` on a missing key, or an empty txn operation.
    #[error("key not found")]
    KeyNotFound,
    #[error("requested lease not found")]
    LeaseNotFound,
    #[error("lease already exists")]
    LeaseExists,
    /// The time to live is above [`super::lease::MAX_TTL`].
    #[error("too large lease TTL")]
    TtlTooLarge,
    /// The revision is at or below the compacted one.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision has not been written yet.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// The space quota is used up, or the NOSPACE alarm is raised.
    #[error("database space exceeded")]
    NoSpace,
    #[error("corrupt cluster")]
    Corrupt,
    /// A range request has an unknown sort order or sort target.
    #[error("invalid sort option")]
    InvalidSortOption,
    /// A key is empty; requests are checked for this before they are proposed.
    #[error("key is not provided")]
    EmptyKey,
    /// Authentication is enabled and the caller has not logged in, or a user to be added has no
    /// name.
    #[error("user name is empty")]
    UserEmpty,
    #[error("permission denied")]
    PermissionDenied,
    /// The caller authenticated before the last change to users or roles.
    #[error("revision of auth store is old")]
    AuthOldRevision,
    #[error("authentication is not enabled")]
    AuthNotEnabled,
    /// The user does not exist or the password is wrong.
    #[error("authentication failed, invalid user ID or password")]
    AuthFailed,
    /// A password for a user that has none, or a hash that is not base64.
    #[error("authentication failed, password was given for no password user")]
    NoPasswordUser,
    /// Auth cannot be enabled without the user root.
    #[error("root user does not exist")]
    RootUserNotExist,
    /// Auth cannot be enabled unless the user root has the role root.
    #[error("root user does not have root role")]
    RootRoleNotExist,
    #[error("user name already exists")]
    UserExists,
    #[error("user name not found")]
    UserNotFound,
    #[error("role name already exists")]
    RoleExists,
    #[error("role name not found")]
    RoleNotFound,
    #[error("role name is empty")]
    RoleEmpty,
    #[error("role is not granted to the user")]
    RoleNotGranted,
    #[error("permission not given")]
    PermissionNotGiven,
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// The request would remove the root user or role while auth is enabled, or grants an empty
    /// range.
    #[error("invalid auth management")]
    InvalidAuthMgmt,
    #[error("name is too long")]
    NameTooLong,
    /// Users and roles have reached their total size limit.
    #[error("too many users and roles")]
    TooManyUsers,
    /// A write exceeds the quota of a prefix, which [`Outcome::exceeded`](super::Outcome) names.
    #[error("prefix quota exceeded")]
    PrefixQuota,
    #[error(transparent)]
    Limit(#[from] LimitError),
    /// The entry carries an operation this version does not know.
    #[error("unknown operation")]
    UnknownOperation,
}

/// Why applying a request stopped: it was rejected, or storage failed and the process must stop.
#[derive(Debug)]
pub(super) enum Failure {
    Refused(ApplyError),
    Fatal(StateError),
}

impl From<ApplyError> for Failure {
    fn from(error: ApplyError) -> Self {
        Self::Refused(error)
    }
}

impl From<StateError> for Failure {
    fn from(error: StateError) -> Self {
        Self::Fatal(error)
    }
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Self::Fatal(error.into())
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Compacted => Self::Refused(ApplyError::Compacted),
            ReadError::FutureRevision => Self::Refused(ApplyError::FutureRevision),
            ReadError::InvalidSortOption => Self::Refused(ApplyError::InvalidSortOption),
            // Reads during apply never fail like this: oversized ones are deferred.
            ReadError::NotReadOnly | ReadError::TooLarge(_) => {
                Self::Refused(ApplyError::UnknownOperation)
            }
            ReadError::State(error) => Self::Fatal(error),
        }
    }
}
