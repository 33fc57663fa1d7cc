//! Errors of the WAL.

use std::io;
use std::path::{Path, PathBuf};

use crate::REPAIR;
use crate::damage::is_unreadable;
use crate::datadir::has_log_owner;

/// An error of the WAL. All of them are fatal for the process.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WalError {
    #[error(
        "log segment {} is damaged at byte {offset}: {why}; {REPAIR}", segment.display()
    )]
    Damaged { segment: PathBuf, offset: u64, why: String },
    #[error(
        "WAL directory {} lacks segment {id:016x}.wal ({why}); if the member was started with \
         another --wal-dir, give that directory; otherwise, {REPAIR}", dir.display()
    )]
    Missing { dir: PathBuf, id: u64, why: String },
    #[error("WAL directory {} holds {}, which this etcd did not write: choose another directory", dir.display(), found.display())]
    Foreign { dir: PathBuf, found: PathBuf },
    #[error(
        "log segment {} is not encrypted with the key that is recorded in the data directory (in \
         the file member/format): restore the WAL and the data directory from the same backup of \
         this member", segment.display()
    )]
    OtherKey { segment: PathBuf },
    #[error("log: cannot {what} {}: {source}", path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
}

impl WalError {
    /// Whether a segment is damaged or missing. A folder that has never had this store's log is a
    /// wrong `--wal-dir` instead, or a disk that is not mounted.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged { .. } => true,
            Self::Missing { dir, .. } => has_log_owner(dir),
            Self::Io { what, source, .. } => *what == "read" && is_unreadable(source),
            Self::Foreign { .. } | Self::OtherKey { .. } => false,
        }
    }

    /// Returns a `map_err` adapter that adds the operation and the path to an I/O error.
    pub(crate) fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io { what, path, source }
    }
}
