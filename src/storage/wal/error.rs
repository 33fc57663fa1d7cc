//! Errors of the WAL.

use std::io;
use std::path::{Path, PathBuf};

/// An error of the WAL. All of them are fatal for the process.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WalError {
    #[error(
        "log segment {} is damaged at byte {offset}: {why}; replace this member, or restore the file from a backup", segment.display()
    )]
    Damaged { segment: PathBuf, offset: u64, why: String },
    #[error(
        "log folder {} lacks segment {id:016x}.wal ({why}); if the member was started with another --wal-dir, give that one; otherwise replace the member, or restore the file from a backup", dir.display()
    )]
    Missing { dir: PathBuf, id: u64, why: String },
    #[error("log folder {} holds {}, which this etcd did not write: choose another folder", dir.display(), found.display())]
    Foreign { dir: PathBuf, found: PathBuf },
    #[error(
        "log segment {} is not under the encryption key that member/format names: take both from the same copy of the member", segment.display()
    )]
    OtherKey { segment: PathBuf },
    #[error("log: cannot {what} {}: {source}", path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
}

impl WalError {
    /// Returns a `map_err` adapter that adds the operation and the path to an I/O error.
    pub(crate) fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io { what, path, source }
    }
}
