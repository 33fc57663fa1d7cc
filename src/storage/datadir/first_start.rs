//! Removes the remains of an interrupted first start, but never data that a member has used.

use std::fs;
use std::path::Path;

use super::headers::{self, headless};
use super::layout::{Layout, is_within};
use super::{StorageError, claim_wal, clear_log, holds_files, is_ignored, is_litter, list};
use crate::file_ops::remove;
use crate::format::{self, Phase};
use crate::wal;

/// Deletes state and WAL from a locked data directory in which [`headers::find`] found no member.
pub(super) fn clear(layout: &Layout) -> Result<(), StorageError> {
    check_is_unused(layout)?;
    clear_folder(&layout.states(), &layout.wal)?;
    clear_folder(&layout.indexes(), &layout.wal)?;
    clear_log(&layout.default_wal())?;
    clear_log(&layout.wal)
}

/// Removes every trace of a first start that will not be retried. The data directory must be
/// locked.
pub(crate) fn discard(root: &Path, wal_dir: Option<&Path>) -> Result<(), StorageError> {
    let layout = Layout::new(root, wal_dir);
    let files = [layout.header(), layout.outer_header()];
    let is_starting = |path: &Path| matches!(format::read(path), Ok(Some(header)) if header.phase == Phase::Starting);
    if !files.iter().any(|path| is_starting(path)) || headers::find(&layout)?.is_some() {
        return Ok(());
    }
    // Lock the WAL directory before clearing it: another member may be using it by now.
    let _lock = claim_wal(root, wal_dir)?;
    clear(&layout)?;
    for path in files.iter().filter(|path| path.exists()) {
        fs::remove_file(path).map_err(StorageError::io("remove", path))?;
    }
    for folder in [layout.states(), layout.indexes(), layout.default_wal(), layout.member] {
        // If the directory is a symlink to another disk, removing it fails and it stays.
        let _ = fs::remove_dir(folder);
    }
    Ok(())
}

/// Refuses to clear a data directory that holds a real member. A format file that says `starting`
/// proves nothing: a member may have been moved in beside it. But an unfinished first start creates
/// the WAL before the state database, and appends nothing to the WAL.
pub(super) fn check_is_unused(layout: &Layout) -> Result<(), StorageError> {
    let mut has_state = false;
    for folder in list(&layout.states())? {
        has_state |= folder.is_dir() && !is_within(&layout.wal, &folder) && holds_files(&folder)?;
    }
    let is_moved_in = has_state && !layout.header().exists();
    if wal::is_used(&layout.default_wal())? {
        return Err(headless(layout));
    }
    if wal::is_used(&layout.wal)? {
        let foreign = StorageError::ForeignLog { wal: layout.wal.clone(), own: None };
        return Err(if is_moved_in { headless(layout) } else { foreign });
    }
    let has_log = |folder: &Path| wal::segments(folder).map(|found| !found.is_empty());
    if is_moved_in && !has_log(&layout.wal)? && !has_log(&layout.default_wal())? {
        return Err(headless(layout));
    }
    Ok(())
}

/// Empties a directory, except for the path to the WAL directory, which is locked and may be a
/// mount point.
fn clear_folder(folder: &Path, wal: &Path) -> Result<(), StorageError> {
    for path in list(folder)? {
        if is_ignored(&path) || is_litter(&path) || is_within(wal, &path) {
            continue;
        }
        remove(&path)?;
    }
    Ok(())
}
