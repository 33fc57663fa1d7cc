//! Removes what an interrupted first start left behind, and nothing that a member has worked with.

use std::fs;
use std::path::Path;

use super::headers::{self, headless};
use super::layout::{Layout, is_within};
use super::{StorageError, claim_wal, clear_log, holds_files, is_ignored, list};
use crate::storage::format::{self, Phase};
use crate::storage::wal;

/// Clears a locked directory in which [`headers::find`] has found no member.
pub(super) fn clear(layout: &Layout) -> Result<(), StorageError> {
    check_is_unused(layout)?;
    clear_folder(&layout.states(), &layout.wal)?;
    clear_folder(&layout.indexes(), &layout.wal)?;
    clear_log(&layout.default_wal())?;
    clear_log(&layout.wal)
}

/// Removes all of a first start that will not be repeated. The data directory must be locked.
pub(in crate::storage) fn discard(root: &Path, wal_dir: Option<&Path>) -> Result<(), StorageError> {
    let layout = Layout::new(root, wal_dir);
    let files = [layout.header(), layout.outer_header()];
    let is_starting = |path: &Path| matches!(format::read(path), Ok(Some(header)) if header.phase == Phase::Starting);
    if !files.iter().any(|path| is_starting(path)) || headers::find(&layout)?.is_some() {
        return Ok(());
    }
    // Another member may have its log there by now.
    let _lock = claim_wal(root, wal_dir)?;
    clear(&layout)?;
    for path in files.iter().filter(|path| path.exists()) {
        fs::remove_file(path).map_err(StorageError::io("remove", path))?;
    }
    for folder in [layout.states(), layout.indexes(), layout.default_wal(), layout.member] {
        // It may be a link to another disk, and stays then.
        let _ = fs::remove_dir(folder);
    }
    Ok(())
}

/// A header that says `starting` proves nothing: a member may have been moved or copied next to it. But a first start
/// makes the log before the state, and writes nothing to the log before it is complete.
fn check_is_unused(layout: &Layout) -> Result<(), StorageError> {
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

/// Empties a folder, but for the way to the log, whose folder is locked and may be a mount point.
fn clear_folder(folder: &Path, wal: &Path) -> Result<(), StorageError> {
    for path in list(folder)? {
        if is_ignored(&path) || is_within(wal, &path) {
            continue;
        }
        let removed =
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.map_err(StorageError::io("remove", &path))?;
    }
    Ok(())
}
