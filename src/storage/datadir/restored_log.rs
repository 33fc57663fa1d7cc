//! Moves the WAL of a member that was restored without `--wal-dir`, and first starts with one.
//!
//! An empty `--wal-dir` beside a WAL in `member/wal` can also mean that the real WAL is lost, and
//! that this one is a stale copy. So a WAL moves only while a mark shows that no server has opened
//! the data directory since a tool made it.

use std::path::{Path, PathBuf};

use tracing::info;

use super::layout::{Layout, is_same, resolve};
use super::{DataDir, StorageError, clear_log, log_owner, segments};
use crate::file_ops::{remove_durably, same_name_in};
use crate::format::{self, Header};
use crate::generations::UNSTARTED;
use etcd_base::files;

impl DataDir {
    /// Lets the next start move the WAL. For a tool that has just made this directory.
    pub(crate) fn mark_log_movable(&self) -> Result<(), StorageError> {
        format::write_atomically(&mark(&self.layout), b"")
    }
}

fn mark(layout: &Layout) -> PathBuf {
    layout.indexes().join(UNSTARTED)
}

/// Whether the WAL is still in `member/wal`, where a tool has made it.
pub(super) fn awaits_move(layout: &Layout) -> bool {
    mark(layout).exists() && segments(&layout.default_wal()).is_ok_and(|found| !found.is_empty())
}

/// Removes the mark durably. Call it before a server opens the WAL.
pub(super) fn unmark(layout: &Layout) -> Result<(), StorageError> {
    let mark = mark(layout);
    if !mark.exists() {
        return Ok(());
    }
    remove_durably(&mark)
}

/// Moves a marked member's WAL from `member/wal` to `--wal-dir`, unless that holds another one. This
/// may be interrupted and repeated. The empty `member/wal` stays, for scripts that test for it.
pub(super) fn move_to_wal_dir(layout: &Layout, header: &Header) -> Result<(), StorageError> {
    let from = Layout { wal: layout.default_wal(), ..layout.clone() };
    if !mark(layout).exists() || is_same(&from.wal, &layout.wal) {
        return Ok(());
    }
    let sources = segments(&from.wal)?;
    if sources.is_empty() || !holds_only_copies(&layout.wal, &from.wal)? {
        return Ok(());
    }
    log_owner::check(&from, header.store)?;
    // The segments are copied, because `--wal-dir` is usually on another disk.
    for source in sources {
        format::write_atomically(&same_name_in(&layout.wal, &source), &read(&source)?)?;
    }
    log_owner::write(layout, header)?;
    // This start may have created the directory. A sandbox can forbid opening those above it.
    for above in resolve(&layout.wal).ancestors().skip(1) {
        let _ = format::sync_dir(above);
    }
    clear_log(&from.wal)?;
    info!(from = %from.wal.display(), "wal-dir" = %layout.wal.display(), "moved the restored log");
    format::sync_dir(&from.wal)
}

/// Whether every segment in `folder` equals the one in `original`, as after an interrupted move.
fn holds_only_copies(folder: &Path, original: &Path) -> Result<bool, StorageError> {
    for segment in segments(folder)? {
        let source = same_name_in(original, &segment);
        if !source.exists() || read(&source)? != read(&segment)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn read(path: &Path) -> Result<Vec<u8>, StorageError> {
    files::read(path).map_err(StorageError::io("read", path))
}
