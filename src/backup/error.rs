//! Why a file of etcd is not taken.

use std::io;
use std::path::PathBuf;

use tonic::Status;

use super::download::DownloadError;
use super::go_v2::V2Auth;
use crate::consensus::ConsensusError;
use crate::state::{ApplyError, ReadError, StateError};
use crate::storage::StorageError;
use crate::storage::bbolt::read::BoltError;
use crate::transport::Sha256;

/// Why a snapshot or a data directory of etcd is not read, or not taken over.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// It cannot be opened.
    #[error("{what} {path}: {source}", path = path.display())]
    Open {
        /// The call.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// It is no bbolt file, or a damaged one.
    #[error(transparent)]
    Bolt(#[from] BoltError),
    /// Pages are damaged.
    #[error("snapshot file integrity check failed. {count} errors found.\n{lines}", lines = lines.join("\n"))]
    Damaged {
        /// How many faults there are.
        count: usize,
        /// The first of them.
        lines: Vec<String>,
    },
    /// The checksum behind the pages is missing.
    #[error("snapshot missing hash but --skip-hash-check=false")]
    NoHash,
    /// The pages are not those that were saved.
    #[error(
        "expected sha256 {expected:?}, got {got:?}; the file was damaged or cut off after it was saved"
    )]
    Hash {
        /// The hash behind them.
        expected: [u8; Sha256::BYTES],
        /// Theirs.
        got: Vec<u8>,
    },
    /// An entry of a bucket does not read as what it should be.
    #[error("{bucket}: {why} under the key {key:?}")]
    Entry {
        /// The bucket.
        bucket: &'static str,
        /// What it is stored under.
        key: String,
        /// What is wrong with it.
        why: String,
    },
    /// It is a bbolt file, but not etcd's.
    #[error("{path} is a bbolt file without the bucket {bucket:?}, so that it is not etcd's", path = path.display())]
    NotEtcd {
        /// The file.
        path: PathBuf,
        /// What etcd's has.
        bucket: &'static str,
    },
    /// What it holds does not fit together.
    #[error(transparent)]
    State(#[from] StateError),
    /// The revision asked for is not there.
    #[error("mvcc: {0}")]
    Read(ReadError),
    /// The new data directory cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The new log cannot be written.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// A server works with the old data directory.
    #[error("{path} is in use by {process}: stop that server first", path = path.display())]
    Running {
        /// Its database.
        path: PathBuf,
        /// The process that has it open.
        process: String,
    },
    /// The old log is damaged.
    #[error("{path} is damaged at byte {at}: {why}", path = path.display())]
    Log {
        /// The segment.
        path: PathBuf,
        /// Where the record begins.
        at: u64,
        /// What is wrong with it.
        why: String,
    },
    /// A file beside the old log is damaged.
    #[error("{path} is damaged: {why}", path = path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// The old database and the old log do not meet.
    #[error(
        "{data_dir}: the database reflects entry {applied} and the log ends at {last}, or begins behind it: \
         the member was sent a snapshot; start its old server once more, stop it, and try again",
        data_dir = data_dir.display()
    )]
    Apart {
        /// The old data directory.
        data_dir: PathBuf,
        /// The newest entry in the database.
        applied: u64,
        /// The newest entry in the log.
        last: u64,
    },
    /// It holds something that is not understood.
    #[error(
        "{what}, which is not known from etcd 3.3 to 3.7 and would be lost: use a newer release of this program"
    )]
    Unknown {
        /// What and where.
        what: String,
    },
    /// The new state refused a request of the tool's own.
    #[error("the new data directory refused a write: {0}")]
    Refused(ApplyError),
    /// Directories that are compared do not belong together.
    #[error("{one} and {other} belong to different clusters: give directories of one cluster")]
    DifferentClusters {
        /// A directory and its cluster.
        one: String,
        /// Another.
        other: String,
    },
    /// It has users or roles of API version 2.
    #[error(
        "users and roles of API version 2 cannot come along ({0}), and every client could then read and write its \
         keys: accept that with --drop-v2-auth, or leave its keys behind too with --drop-v2"
    )]
    V2Auth(V2Auth),
    /// Writes of API version 2 are in neither the snapshot file nor the log.
    #[error(
        "the keys of API version 2 cannot be read: entries {first} to {last} are neither in the log nor in a file in \
         member/snap; use a complete copy of the directory, or import without those keys with --drop-v2"
    )]
    V2Incomplete {
        /// The first entry after the snapshot file.
        first: u64,
        /// The last one that the log lacks.
        last: u64,
    },
    /// Keys of version 3 are where those of version 2 would go.
    #[error(
        "the old cluster has keys of API version 2, and {count} keys of version 3 below /_etcd/v2/, where those would \
         go: delete the latter there, or leave the former behind with --drop-v2"
    )]
    V2Conflict {
        /// How many.
        count: u64,
    },
    /// A request to API version 2 of the cluster that is followed failed.
    #[error(
        "cannot read API version 2 of the old cluster: GET {target}: {why}; name its members' HTTP URLs with \
         --v2-endpoints, or leave its keys behind with --drop-v2"
    )]
    V2Request {
        /// Path and query.
        target: String,
        /// The cause.
        why: String,
    },
    /// Users of version 2 guard it.
    #[error(
        "users of API version 2 guard the old cluster, and cannot come along: give its root with --v2-user and \
         accept their loss with --drop-v2-auth, or leave its keys behind too with --drop-v2"
    )]
    V2Unauthorized,
    /// It may have nodes that no request reveals.
    #[error(
        "the old cluster does not list hidden keys of API version 2, whose names begin with `_`: name all of them with \
         --v2-hidden=PATH,PATH or say that there are none with --v2-hidden=; `etcdutl import` finds them by itself"
    )]
    V2HiddenUnknown,
    /// A hidden node that was named does not exist.
    #[error("--v2-hidden names {path:?}, which the old cluster does not have")]
    V2HiddenNotFound {
        /// As it was given.
        path: String,
    },
    /// No member has the name or id that was asked for.
    #[error("{wanted} is not among the members of the cluster: {members}")]
    NotAmong {
        /// What was asked for.
        wanted: String,
        /// Those there are.
        members: String,
    },
    /// Directories of several members would not fit together.
    #[error(
        "the directory belongs to a cluster of several members: {members}; they can go on together only from \
         the same directory: stop all of them, copy the one with the newest entry (this one ends at entry {index} \
         of term {term}; --from with several directories picks it) to every machine, and import it there with --name NAME", index = newest.1, term = newest.0
    )]
    OfSeveral {
        /// Its members.
        members: String,
        /// Term and index of the newest entry.
        newest: (u64, u64),
    },
    /// The cluster that is followed did not answer.
    #[error("cannot {what} of the old cluster: {}", status.message())]
    Ask {
        /// What was asked for.
        what: &'static str,
        /// Its answer.
        status: Box<Status>,
    },
    /// Its snapshot did not come whole.
    #[error("cannot read the snapshot of the old cluster: {0}")]
    Download(#[from] DownloadError),
    /// The changes could not be kept until it was their turn.
    #[error("cannot keep changes of the old cluster on the disk of the new data directory: {0}")]
    Journal(io::Error),
    /// It does not tell what is needed.
    #[error(
        "the old cluster is older than etcd 3.5 and does not tell when users change: stop it, and take over the data \
         directory of a member with `etcdutl import`"
    )]
    TooOld,
    /// It does not trust its own data.
    #[error(
        "the old cluster has the alarm CORRUPT: find out which member is damaged, and replace it first"
    )]
    Corrupt,
    /// It has deleted history that was not read yet.
    #[error(
        "the old cluster has compacted revision {compacted}, and changes were read up to {read}: begin again"
    )]
    Overtaken {
        /// Its compaction.
        compacted: i64,
        /// The newest change that was read.
        read: i64,
    },
    /// A revision is missing between the snapshot and the changes.
    #[error(
        "revision {expected} is missing, the next one is {got}: the member that was asked lags behind the others; begin again"
    )]
    Gap {
        /// The next one here.
        expected: i64,
        /// The one that came.
        got: i64,
    },
    /// What is here is not what is there.
    #[error("revision {revision} is not the same here as in the old cluster: {why}")]
    Differs {
        /// The first one.
        revision: i64,
        /// In which way.
        why: String,
    },
    /// A signal came.
    #[error("interrupted: nothing was written")]
    Interrupted,
}

impl From<ReadError> for BackupError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::State(error) => Self::State(error),
            error => Self::Read(error),
        }
    }
}
