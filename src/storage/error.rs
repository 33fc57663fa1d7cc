//! What can go wrong with the data directory and the state database.

use std::io;
use std::path::{Path, PathBuf};

use super::disk_space::is_full;
use super::go_etcd_data::KEEP_KEYS;
use super::verify::is_damage;
use crate::telemetry::engine_errors::failed_journal_sync;

/// A fault of the data directory or of the state database.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// Another process holds the lock file.
    #[error("{} is locked by another process: stop it, or choose another data directory", path.display())]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// The directory was written by a different etcd implementation.
    #[error(
        "{} holds a data directory of the Go etcd ({}), which this etcd cannot read: {}; to begin empty, name a new directory with --data-dir (ETCD_DATA_DIR), and with --wal-dir where that is set", dir.display(), found.display(), KEEP_KEYS
    )]
    Foreign {
        /// The data directory.
        dir: PathBuf,
        /// The file or folder that gave it away.
        found: PathBuf,
    },
    /// The directory has contents, but no format header.
    #[error(
        "{} has contents but no format header {}: copy the file `format` that lay beside this folder to there, or make a new member of its data with `etcdutl snapshot restore`, or move the folder away", dir.display(), header.display()
    )]
    Headless {
        /// The folder with contents.
        dir: PathBuf,
        /// Where the header was expected.
        header: PathBuf,
    },
    /// The log was written for another state.
    #[error("{}: this log belongs to another store: {}", wal.display(), foreign_log_advice(own.as_deref()))]
    ForeignLog {
        /// The folder of the log.
        wal: PathBuf,
        /// Where the member has another log.
        own: Option<PathBuf>,
    },
    /// `--wal-dir` names a folder without a log, and the member has one in the default place.
    #[error(
        "--wal-dir {} holds no log, and this member has one in {}: move all files from there, or start without --wal-dir", wal.display(), found.display()
    )]
    MisplacedLog {
        /// The folder that was named.
        wal: PathBuf,
        /// The folder with the log.
        found: PathBuf,
    },
    /// The log of a stopped member is not where it was looked for.
    #[error(
        "{} holds no log, so the newest writes may be missing: make a snapshot with `etcdutl snapshot save FILE --data-dir {} --wal-dir DIRECTORY`, or with --skip-wal if the log is lost", wal.display(), member.display()
    )]
    NoLog {
        /// The member's folder.
        member: PathBuf,
        /// Where the log was looked for.
        wal: PathBuf,
    },
    /// `--wal-dir` collides with a file of the member.
    #[error("--wal-dir {} cannot be used, as the member needs {}: choose another name", wal.display(), reserved.display())]
    ReservedName {
        /// The folder that was named.
        wal: PathBuf,
        /// What it collides with.
        reserved: PathBuf,
    },
    /// The work folder of a tool exists already.
    #[error("{} belongs to another run: wait for its end, or remove the folder if it was killed", path.display())]
    Unfinished {
        /// The folder.
        path: PathBuf,
    },
    /// The header names a format version that this build does not know.
    #[error(
        "{} has format version {found}, this build reads version {known}: use the etcd version that wrote it", header.display()
    )]
    UnknownVersion {
        /// The header file.
        header: PathBuf,
        /// The version it names.
        found: u64,
        /// The version this build reads and writes.
        known: u64,
    },
    /// A small file of the data directory does not read back as it was written.
    #[error("{} is damaged ({why}): restore it from a backup, or replace this member", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What was expected and what was found.
        why: String,
    },
    /// Something lies in the state database that does not belong there.
    #[error("{} is no part of the state database: move the folder away", path.display())]
    Stray {
        /// The folder.
        path: PathBuf,
    },
    /// The directory that a flag names cannot be made or written to.
    #[error(
        "cannot {what} {}: {source}; let this process's user write there, or name another directory \
         with --{flag}", path.display()
    )]
    Unwritable {
        /// The operation, as a verb.
        what: &'static str,
        /// The file or folder, with its whole path.
        path: PathBuf,
        /// The flag without its dashes.
        flag: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// No member of this etcd was ever started there.
    #[error("{} is no data directory of this etcd: it has no file {}", dir.display(), header.display())]
    NoMember {
        /// The directory.
        dir: PathBuf,
        /// What one has.
        header: PathBuf,
    },
    /// A directory that is to be filled holds something.
    #[error("{flag} {dir:?} not empty or could not be read")]
    NotEmpty {
        /// The flag without its dashes.
        flag: &'static str,
        /// The directory.
        dir: PathBuf,
    },
    /// A file operation failed.
    #[error("cannot {what} {}: {source}", path.display())]
    Io {
        /// The operation, as a verb.
        what: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The state database reported an error.
    #[error("state database {}: cannot {what}: {}{}", dir.display(), cause(source), advice(source))]
    Engine {
        /// The operation, as a verb.
        what: &'static str,
        /// Its folder.
        dir: PathBuf,
        /// The cause.
        source: fjall::Error,
    },
    /// The state database does not get its memory buffers to disk.
    #[error(
        "state database: {space} is stalled since {seconds} s ({sealed} sealed memtables, {runs} runs in level 0): the disk is too slow or full; restart after checking it"
    )]
    Stalled {
        /// The keyspace that is behind.
        space: &'static str,
        /// How long it was waited for.
        seconds: u64,
        /// Memory buffers waiting to be written.
        sealed: usize,
        /// Sorted runs waiting to be merged.
        runs: usize,
    },
    /// The state database was closed after a write had found no space, and could not be opened again.
    #[error("state database {}: cannot reopen it after the disk was full: the lines before tell why", dir.display())]
    Closed {
        /// Its folder.
        dir: PathBuf,
    },
    /// The disk ran full while all tables were merged. The database is as it was before.
    #[error("state database: no space to merge its tables")]
    NoSpaceToMerge,
    /// Bulk loading got keys out of order.
    #[error("state database: bulk load of {space} got key number {position} out of order")]
    Unsorted {
        /// The keyspace being loaded.
        space: &'static str,
        /// Position of the offending key in the stream, from 0.
        position: u64,
    },
}

impl StorageError {
    /// An I/O error with what was done to which path, for `map_err`.
    pub(crate) fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io { what, path, source }
    }

    /// Whether a write found no space, and may be repeated. A failed sync may not, whatever its cause.
    pub(crate) fn is_no_space(&self) -> bool {
        use fjall::Error::{Io, Storage};
        match self {
            Self::Io { what, source, .. }
            | Self::Engine {
                what,
                source: Io(source) | Storage(fjall::LsmError::Io(source)),
                ..
            } => *what != "fsync" && is_full(source),
            _ => false,
        }
    }

    /// An engine error with what was being done in which folder, for `map_err`.
    pub(crate) fn engine(what: &'static str, dir: &Path) -> impl FnOnce(fjall::Error) -> Self {
        let dir = dir.to_path_buf();
        move |source| Self::Engine { what, dir, source }
    }
}

fn foreign_log_advice(own: Option<&Path>) -> String {
    match own {
        Some(own) => format!(
            "this member's log is in {}; move the other one away and all files from there into its place, or start \
             without --wal-dir",
            own.display()
        ),
        None => "check --data-dir and --wal-dir; if its member was removed on purpose, move the log away, too"
            .to_owned(),
    }
}

/// The cause, in the system's own words where it is the system's.
fn cause(source: &fjall::Error) -> String {
    match source {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => {
            error.to_string()
        }
        other => other.to_string(),
    }
}

/// What happened or what to do about it, where the error itself does not tell.
fn advice(source: &fjall::Error) -> String {
    let advice = if matches!(source, fjall::Error::Poisoned) {
        // Another thread may meet the poisoned database before the one that synced has reported.
        failed_journal_sync()
            .unwrap_or("a table could not be written in the background: the lines before tell why")
    } else if is_damage(source) {
        "a file of it is damaged or missing: restore the data directory from a backup, or replace this member"
    } else {
        return String::new();
    };
    format!("; {advice}")
}
