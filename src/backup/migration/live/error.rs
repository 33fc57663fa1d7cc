//! Errors of a live migration.

use std::io;

use crate::BackupError;

#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(
        "cannot read API version 2 of the old cluster: {0}; name its members' HTTP URLs with \
         --v2-endpoints, or leave its keys behind with --drop-v2"
    )]
    V2Request(String),
    #[error(
        "the old cluster requires authentication for API version 2, whose users cannot be \
         imported: give its root user with --v2-user and accept their loss with --drop-v2-auth, \
         or leave its keys behind too with --drop-v2"
    )]
    V2Unauthorized,
    #[error(
        "the old cluster does not list hidden keys of API version 2, whose names begin with `_`: name all of them with \
         --v2-hidden=PATH,PATH or say that there are none with --v2-hidden=; `etcdutl import` finds them by itself"
    )]
    V2HiddenUnknown,
    #[error("--v2-hidden names {path:?}, which the old cluster does not have")]
    V2HiddenNotFound { path: String },
    /// Writing or reading the spool file of watch events failed.
    #[error(
        "cannot buffer the changes from the old cluster on the disk of the new data directory: {0}"
    )]
    Spool(io::Error),
    #[error(
        "the old cluster has the alarm CORRUPT: find out which member is damaged, and replace it first"
    )]
    Corrupt,
    /// The old cluster compacted revisions that the watch had not delivered yet.
    #[error(
        "the old cluster has compacted revision {compacted}, and changes were read up to {read}: \
         start the migration again"
    )]
    Overtaken { compacted: i64, read: i64 },
    #[error(
        "revision {expected} is missing, the next one is {got}: the member that sent it lags \
         behind the others; start the migration again"
    )]
    Gap { expected: i64, got: i64 },
    #[error(
        "revision {revision} differs between the new data directory and the old cluster: {why}"
    )]
    Differs { revision: i64, why: String },
}
