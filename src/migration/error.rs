//! Why the data of the Go etcd cannot be read or carried over.

use std::path::PathBuf;

use etcd_snapshot::SnapshotError;

#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    /// The Go etcd's database is read, and the new store built, as for a snapshot file.
    #[error(transparent)]
    Snapshot(SnapshotError),
    /// The Go etcd is still running on the old data directory.
    #[error("{path} is in use by {process}: stop that server first", path = path.display())]
    Running { path: PathBuf, process: String },
    #[error("{path} is damaged at byte {at}: {why}", path = path.display())]
    Log { path: PathBuf, at: u64, why: String },
    /// The Go etcd's WAL does not continue from its database.
    #[error(
        "{data_dir}: the WAL (last entry {last}) does not continue from the database (entry \
         {applied}), because the member received a snapshot from the leader; start the Go etcd \
         once more, stop it, and try again",
        data_dir = data_dir.display()
    )]
    LogGap { data_dir: PathBuf, applied: u64, last: u64 },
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
}

impl<E: Into<SnapshotError>> From<E> for MigrationError {
    fn from(error: E) -> Self {
        Self::Snapshot(error.into())
    }
}
