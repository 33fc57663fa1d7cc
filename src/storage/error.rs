//! Errors of the data directory and the state database.

use std::io;
use std::path::{Path, PathBuf};

use super::damage::is_unreadable;
use super::disk_space::is_full;
use super::encryption::{CipherError, KeyError};
use super::fjall_workarounds::verify::is_damage;
use super::go_etcd_data::KEEP_KEYS;
use etcd_base::telemetry::engine_errors::failed_journal_sync;
use etcd_base::types::identity::IdentityError;

/// The advice for damage. One file from an older copy would not fit the others.
pub const REPAIR: &str =
    "in a cluster, replace this member with `etcd rejoin`; for a sole member, restore a backup";

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    #[error("{} is locked by another process: stop it, or choose another data directory", path.display())]
    Locked { path: PathBuf },
    #[error(
        "{} holds a data directory of the Go etcd ({}){}: {}; to start with an empty store, name \
         a new directory with --data-dir (ETCD_DATA_DIR), and with --wal-dir where that is set", dir.display(), found.display(), missing_log_note(empty_wal.as_deref()), KEEP_KEYS
    )]
    Foreign {
        dir: PathBuf,
        /// The file or directory which shows that the data directory belongs to a Go etcd.
        found: PathBuf,
        /// The WAL directory, if the Go etcd's log is not there.
        empty_wal: Option<PathBuf>,
    },
    #[error(
        "{} is on another file system than the data directory, so the Go etcd's data cannot be \
         converted in place: create a new directory with `etcdutl import`", folder.display()
    )]
    OtherFileSystem { folder: PathBuf },
    #[error(
        "{} shows that a conversion was interrupted while using a different --wal-dir: start with \
         the --wal-dir that is recorded in this file, or without the flag if the file records no \
         directory", marker.display()
    )]
    InterruptedExchange { marker: PathBuf },
    #[error(
        "cannot convert the data directory of the Go etcd {}, which the Go etcd can still use: \
         {source}",
        dir.display()
    )]
    Conversion { dir: PathBuf, source: Box<dyn std::error::Error + Send + Sync> },
    #[error(
        "{} has contents but no format header {}: copy the file `format` from the original data \
         directory to that path, or create a new member from the data with `etcdutl snapshot \
         restore`, or move the directory away", dir.display(), header.display()
    )]
    Headless { dir: PathBuf, header: PathBuf },
    #[error("WAL directory {}: this log belongs to another store: {}",
        wal.display(), foreign_log_advice(own.as_deref()))]
    ForeignLog {
        wal: PathBuf,
        /// The member's default WAL directory, if it holds another WAL.
        own: Option<PathBuf>,
    },
    #[error(
        "--wal-dir {} holds no log, but this member has a write-ahead log in {}: if the member \
         last ran without --wal-dir, move all files from there to --wal-dir, or start without the \
         flag; otherwise the log found there is a stale copy, and the current log is lost or its \
         disk is not mounted", wal.display(), found.display()
    )]
    MisplacedLog { wal: PathBuf, found: PathBuf },
    #[error(
        "{} holds no log, so the newest writes may be missing: specify the member's WAL directory \
         with `etcdutl snapshot save FILE --data-dir {} --wal-dir DIRECTORY`, or use --skip-wal \
         if the log is lost", wal.display(), member.display()
    )]
    NoLog { member: PathBuf, wal: PathBuf },
    #[error("--wal-dir {} cannot be used, because etcd reserves {} for its own files: choose another \
         directory", wal.display(), reserved.display())]
    ReservedName { wal: PathBuf, reserved: PathBuf },
    /// The work directory of an offline tool already exists.
    #[error(
        "{} belongs to another run of this command: wait until that run finishes, or remove the \
         directory if that run was killed",
        path.display()
    )]
    Unfinished { path: PathBuf },
    /// A tool has begun to fill the data directory, and has not completed it.
    #[error(
        "{} has no data, because a restore, recovery, import or copy from another cluster into it \
         has not finished: wait for that command, or run it again if it failed or was stopped. \
         Alternatively, to begin with an empty store, or to join a running cluster, remove {}",
        dir.display(), mark.display()
    )]
    Unfilled { dir: PathBuf, mark: PathBuf },
    #[error(
        "{} has format version {found}, this build reads up to version {known}: use the etcd version that wrote it", header.display()
    )]
    UnknownVersion { header: PathBuf, found: u64, known: u64 },
    #[error("{} is encrypted, and no key is given: specify master key {master_id} with \
         --encryption-key", dir.display())]
    MissingKey { dir: PathBuf, master_id: String },
    #[error(
        "{} is encrypted with master key {master_id}, which is not among those given ({given}): \
         specify that key with --encryption-key, or with --encryption-old-keys if you are \
         changing keys",
        dir.display()
    )]
    WrongKey { dir: PathBuf, master_id: String, given: String },
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    MasterKey(#[from] KeyError),
    #[error("encryption at rest: {0}")]
    Cipher(#[from] CipherError),
    #[error("{} is in the middle of a change of its encryption key: start etcd on this data \
         directory once to finish the change", dir.display())]
    UnfinishedKeyChange { dir: PathBuf },
    #[error(
        "{} has no room for a second copy of the database, which etcd needs to apply the new \
         encryption settings. The data is unchanged: free some space, or start with the previous \
         encryption settings",
        dir.display()
    )]
    NoSpaceForKeyChange { dir: PathBuf },
    #[error(
        "{} shows that `etcdutl revert` has not finished: run it again, with the same --data-dir \
         and --wal-dir", segment.display()
    )]
    Reverting { segment: PathBuf },
    /// A file fails its checksum or cannot be parsed.
    #[error("{} is damaged ({why}): {REPAIR}", path.display())]
    Damaged { path: PathBuf, why: String },
    /// It counts as damage, so that a member of a cluster is repaired in the same way.
    #[error(
        "an older copy of the data directory was unpacked over this store, and newer files are \
         left over ({}): for a sole member, stop its service, run `{command}`, unpack the copy \
         again, and start the service; in a cluster, replace this member with `etcd rejoin`",
        listed(files)
    )]
    LeftOver { files: Vec<PathBuf>, command: String },
    #[error(
        "{} is not part of the state database, and etcd cannot move it ({source}): move it away",
        path.display()
    )]
    Stray { path: PathBuf, source: io::Error },
    #[error(
        "cannot {what} {}: {source}; let this process's user write there, or name another directory \
         with --{flag}", path.display()
    )]
    Unwritable { what: &'static str, path: PathBuf, flag: &'static str, source: io::Error },
    #[error(
        "{} is not a data directory of this etcd: it has no file {}",
        dir.display(), header.display()
    )]
    NoMember { dir: PathBuf, header: PathBuf },
    #[error("{flag} {dir:?} not empty or could not be read")]
    NotEmpty { flag: &'static str, dir: PathBuf },
    #[error("cannot {what} {}: {source}", path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
    #[error("state database {}: cannot {what}: {}{}", dir.display(), cause(source), advice(source))]
    Engine { what: &'static str, dir: PathBuf, source: fjall::Error },
    #[error("state database {}: cannot reopen it after the disk was full: the preceding log lines say why", dir.display())]
    Closed { dir: PathBuf },
    /// The disk filled up during a major compaction. The database is unchanged and usable.
    #[error("state database: no space to merge its tables")]
    NoSpaceToMerge,
    #[error("state database: bulk load of {space} got key number {position} out of order")]
    Unsorted { space: &'static str, position: u64 },
}

impl StorageError {
    /// Returns a `map_err` adapter that adds the operation and the path to an I/O error.
    pub fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io { what, path, source }
    }

    /// Whether a file of the store is damaged or missing, as opposed to a wrong setting or a disk
    /// that refuses writes.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged { .. } | Self::LeftOver { .. } => true,
            Self::Engine { source, .. } => is_damage(source),
            Self::Io { what, source, .. } => *what == "read" && is_unreadable(source),
            _ => false,
        }
    }

    /// Whether a write failed on a full disk and may be retried. A failed fsync is never retried,
    /// whatever its cause.
    pub fn is_no_space(&self) -> bool {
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

    /// Returns a `map_err` adapter that adds the operation and the directory to a fjall error.
    pub(crate) fn engine(what: &'static str, dir: &Path) -> impl FnOnce(fjall::Error) -> Self {
        let dir = dir.to_path_buf();
        move |source| Self::Engine { what, dir, source }
    }
}

fn listed(files: &[PathBuf]) -> String {
    files.iter().map(|file| file.to_string_lossy()).collect::<Vec<_>>().join(", ")
}

fn missing_log_note(wal: Option<&Path>) -> String {
    let note =
        |wal: &Path| format!(", but its log is not in {}, so check --wal-dir", wal.display());
    wal.map(note).unwrap_or_default()
}

fn foreign_log_advice(own: Option<&Path>) -> String {
    match own {
        Some(own) => format!(
            "this member's log is in {}; either start without --wal-dir, or move the current \
             contents of --wal-dir elsewhere and then move this member's log files into --wal-dir",
            own.display()
        ),
        None => {
            "check --data-dir and --wal-dir; if you deliberately removed the member that wrote \
             this WAL, move the WAL files away too"
                .to_owned()
        }
    }
}

/// The text of a fjall error; for an I/O error, the OS's own message.
fn cause(source: &fjall::Error) -> String {
    match source {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => {
            error.to_string()
        }
        other => other.to_string(),
    }
}

/// An explanation or remedy for fjall errors whose own text gives none.
fn advice(source: &fjall::Error) -> String {
    if matches!(source, fjall::Error::Poisoned) {
        // Another thread may see the poisoned database before the thread whose sync failed has
        // reported it.
        let cause = failed_journal_sync().unwrap_or(
            "a table could not be written in the background: the preceding log lines say why",
        );
        format!("; {cause}")
    } else if is_damage(source) {
        format!("; a database file is damaged or missing: {REPAIR}")
    } else {
        String::new()
    }
}
