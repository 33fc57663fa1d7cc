//! Errors of reading a snapshot file or a running cluster, and of building a store.

use std::io;
use std::path::{Path, PathBuf};

use tonic::Status;

#[cfg(feature = "tools")]
use crate::download::DownloadError;
use etcd_base::types::hash::Sha256;
use etcd_consensus::ConsensusError;
use etcd_state::{ApplyError, ReadError, StateError};
use etcd_storage::StorageError;
use etcd_storage::bbolt::read::BoltError;

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("{what} {path}: {source}", path = path.display())]
    Open { what: &'static str, path: PathBuf, source: io::Error },
    #[error(transparent)]
    Bolt(#[from] BoltError),
    #[error("snapshot file integrity check failed. {count} errors found.\n{lines}", lines = lines.join("\n"))]
    Damaged {
        /// Total number of damaged pages in the bbolt file.
        count: usize,
        /// Error messages for the first few damaged bbolt pages.
        lines: Vec<String>,
    },
    /// An age file cannot be opened with the given identities.
    #[error("{0}")]
    Decrypt(String),
    #[error("snapshot missing hash but --skip-hash-check=false")]
    NoHash,
    #[error(
        "expected sha256 {expected:?}, got {got:?}; the file was damaged or cut off after it was saved"
    )]
    Hash {
        /// The SHA-256 stored at the end of the snapshot file.
        expected: [u8; Sha256::BYTES],
        /// The SHA-256 computed from the snapshot file.
        got: Vec<u8>,
    },
    #[error("{bucket}: {why} under the key {key:?}")]
    Entry { bucket: &'static str, key: String, why: String },
    #[error(
        "{path} is a bbolt file without the bucket {bucket:?}, so it is not an etcd database",
        path = path.display()
    )]
    NotEtcd { path: PathBuf, bucket: &'static str },
    #[error(transparent)]
    State(#[from] StateError),
    #[error("mvcc: {0}")]
    Read(ReadError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    #[error("{path} is damaged: {why}", path = path.display())]
    File { path: PathBuf, why: String },
    /// The old data holds something that this release cannot interpret.
    #[error(
        "{what}, which is not part of the data format of etcd 3.3 to 3.7 and would be lost: use a \
         newer release of etcd in Rust"
    )]
    Unknown { what: String },
    #[error("cannot write the imported data to the new data directory: {0}")]
    Refused(ApplyError),
    #[error("cannot {what} of the cluster: {}", status.message())]
    Rpc { what: &'static str, status: Box<Status> },
    #[cfg(feature = "tools")]
    #[error("cannot read the snapshot of the cluster: {0}")]
    Download(#[from] DownloadError),
    #[error(
        "the old cluster is older than etcd 3.5 and cannot be migrated while running, because it \
         does not report changes to users: stop the old cluster, and import the data directory of \
         a member with `etcdutl import`"
    )]
    TooOld,
    #[error("interrupted: nothing was written")]
    Interrupted,
}

impl SnapshotError {
    /// Returns a `map_err` adapter that adds the operation and the path to an I/O error.
    pub fn io(what: &'static str, path: &Path) -> impl Fn(io::Error) -> Self + Copy {
        move |source| Self::Open { what, path: path.to_path_buf(), source }
    }
}

impl From<ReadError> for SnapshotError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::State(error) => Self::State(error),
            error => Self::Read(error),
        }
    }
}
