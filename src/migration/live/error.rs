//! Errors of a live migration.

use std::io;

use crate::MigrationError;
use etcd_snapshot::SnapshotError;

#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Migration(MigrationError),
    #[error(
        "cannot read API version 2 of the old cluster: {0}; specify the members' HTTP URLs with \
         --v2-endpoints, or skip the v2 keys with --drop-v2"
    )]
    V2Request(String),
    #[error(
        "the old cluster requires authentication for API version 2, whose users cannot be \
         imported: specify the v2 root user with --v2-user and discard the v2 users with \
         --drop-v2-auth, or skip the v2 keys with --drop-v2"
    )]
    V2Unauthorized,
    #[error(
        "the old cluster does not list hidden keys of API version 2, whose names begin with `_`: \
         list the hidden keys with --v2-hidden=PATH,PATH, or pass an empty --v2-hidden= if there \
         are none; `etcdutl import` finds hidden keys automatically"
    )]
    V2HiddenUnknown,
    #[error("--v2-hidden lists {path:?}, which the old cluster does not have")]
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
        "the old cluster has compacted revision {compacted}, but the migration has read changes \
         only up to {read}: start the migration again"
    )]
    Overtaken { compacted: i64, read: i64 },
    #[error(
        "revision {expected} is missing: a lagging member of the old cluster sent revision {got} \
         instead; start the migration again"
    )]
    Gap { expected: i64, got: i64 },
    #[error(
        "revision {revision} differs between the new data directory and the old cluster: {why}"
    )]
    Differs { revision: i64, why: String },
    #[error(
        "the old cluster {what} while the new data directory was being completed, so the copy is \
         incomplete and was deleted: stop the clients that change users, roles or v2 keys, run \
         `etcdctl alarm disarm` against the old cluster, and start the migration again for every \
         new member"
    )]
    ChangedAtTheEnd { what: &'static str },
}

impl From<MigrationError> for FollowError {
    fn from(error: MigrationError) -> Self {
        match error {
            MigrationError::Snapshot(error) => Self::Snapshot(error),
            error => Self::Migration(error),
        }
    }
}
