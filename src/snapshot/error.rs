//! Errors of restore and import, and of reading a running cluster.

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
    /// The Go etcd is still running on the old data directory.
    #[error("{path} is in use by {process}: stop that server first", path = path.display())]
    Running { path: PathBuf, process: String },
    #[error("{path} is damaged at byte {at}: {why}", path = path.display())]
    Log { path: PathBuf, at: u64, why: String },
    /// A snapshot file beside the Go etcd's WAL is damaged.
    #[error("{path} is damaged: {why}", path = path.display())]
    File { path: PathBuf, why: String },
    /// The Go etcd's WAL does not continue from its database.
    #[error(
        "{data_dir}: the WAL (last entry {last}) does not continue from the database (entry \
         {applied}), because the member received a snapshot from the leader; start the Go etcd \
         once more, stop it, and try again",
        data_dir = data_dir.display()
    )]
    LogGap { data_dir: PathBuf, applied: u64, last: u64 },
    /// The old data holds something that this release cannot interpret.
    #[error(
        "{what}, which is not part of the data format of etcd 3.3 to 3.7 and would be lost: use a \
         newer release of etcd in Rust"
    )]
    Unknown { what: String },
    #[error("cannot write the imported data to the new data directory: {0}")]
    Refused(ApplyError),
    #[error(
        "{one} and {other} belong to different clusters: specify directories of the same cluster"
    )]
    DifferentClusters { one: String, other: String },
    #[error(
        "users and roles of API version 2 cannot be imported ({0}), so every client could read \
         and write the imported v2 keys: import the keys unprotected with --drop-v2-auth, or skip \
         the v2 keys with --drop-v2"
    )]
    V2Auth(String),
    #[error(
        "the keys of API version 2 cannot be read: entries {first} to {last} are neither in the log nor in a file in \
         member/snap; use a complete copy of the directory, or import without those keys with --drop-v2"
    )]
    V2Incomplete {
        /// Index of the first log entry after the Go etcd's `.snap` file.
        first: u64,
        /// Index of the last log entry that the Go etcd's WAL lacks.
        last: u64,
    },
    #[error(
        "the v2 keys cannot be imported below /_etcd/v2/, because the old cluster already has \
         {count} keys of version 3 below /_etcd/v2/: delete these v3 keys from the old cluster, \
         or skip the v2 keys with --drop-v2"
    )]
    V2Conflict { count: u64 },
    #[error("{wanted} is not among the members of the cluster: {members}")]
    UnknownMember { wanted: String, members: String },
    /// A member of a multi-member cluster was imported without `--name`.
    #[error(
        "the directory belongs to a cluster of several members: {members}; stop all of them, then \
         import each member's own directory on its own machine with --name NAME"
    )]
    NameRequired { members: String },
    /// Whether the Go etcd has accepted a request in its WAL depends on its release.
    #[error(
        "cannot tell whether the Go etcd accepted a request: entry {index} of the log is not in \
         the database yet, and {why}. To resolve this, start the Go etcd on this directory once \
         more, together with the other members; then write any key, stop the Go etcd with \
         SIGTERM, and try again"
    )]
    Undecided { index: u64, why: &'static str },
    /// The daemon cannot convert the directory in place; the text has the reason and the remedy.
    #[error("{0}")]
    NotConvertible(String),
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
