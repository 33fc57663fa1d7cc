//! Why a data directory is not reverted.

use std::path::PathBuf;

use crate::MigrationError;
use etcd_base::types::byte_size::byte_size;
use etcd_base::types::identity::IdentityError;
use etcd_base::types::ids::MemberId;
use etcd_consensus::ConsensusError;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::export::ExportError;
use etcd_state::StateError;
use etcd_storage::StorageError;

const REPLACE: &str = "if the other members already run the Go etcd, remove this member from their cluster and add \
     it again with an empty data directory";

#[derive(Debug, thiserror::Error)]
pub enum RevertError {
    #[error("{} holds no log: specify the member's --wal-dir", wal.display())]
    NoLog { wal: PathBuf },
    #[error(
        "the disk of {} has {} free, and the next step needs {}: free some space; nothing was changed",
        folder.display(), byte_size(*free), byte_size(*needed)
    )]
    NoSpace { folder: PathBuf, free: u64, needed: u64 },
    /// The log has an operation that may not be committed, and has no equal in the Go etcd's log.
    #[error(
        "the member stopped during {0}, and nothing was changed: start the member again in a \
         cluster that has a quorum, wait until it serves clients, stop it, and retry the revert; \
         {REPLACE}"
    )]
    Unsettled(&'static str),
    #[error(
        "member {0} was removed from its cluster or has not joined it yet, and nothing was \
         changed: revert the other members, and add this member to their cluster with an empty \
         data directory"
    )]
    NotListed(MemberId),
    #[error(
        "the member has not served clients since its conversion to etcd in Rust, so it cannot be \
         reverted yet, and nothing was changed: start the member in a cluster that has a quorum, \
         wait until it serves clients, stop it, and retry the revert; {REPLACE}"
    )]
    NeverServed,
    #[error(
        "entry {0} of the log cannot be mapped to an index in the Go etcd's log, and nothing was \
         changed: save a snapshot, and restore it with the Go etcd's etcdutl"
    )]
    NoIndex(u64),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Migration(MigrationError),
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    #[error(transparent)]
    Export(ExportError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl From<ExportError> for RevertError {
    fn from(error: ExportError) -> Self {
        match error {
            ExportError::Unwanted => SnapshotError::Interrupted.into(),
            error => Self::Export(error),
        }
    }
}

impl From<MigrationError> for RevertError {
    fn from(error: MigrationError) -> Self {
        match error {
            MigrationError::Snapshot(error) => Self::Snapshot(error),
            error => Self::Migration(error),
        }
    }
}
