//! What a data directory shows of damage without being opened.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::layout::{Layout, is_within};
use super::reversion::REVERTED;
use super::{SET_ASIDE, StorageError, headers, list, log_owner};
use crate::damage::is_marked;
use crate::disk_space::{FreeSpace, Space};
use crate::generations::valid_number;
use crate::history_file::HistoryFile;
use etcd_lifecycle::history::History;
use etcd_lifecycle::{Damage, Exclusion, HistoryRecord};

/// Verifies the files of a store that only a start reads. Each is replaced atomically, so this works
/// while the member runs.
pub fn verify_small_files(root: &Path, wal_dir: Option<&Path>) -> Result<(), StorageError> {
    let layout = Layout::new(root, wal_dir);
    headers::find(&layout)?;
    log_owner::read(&layout.wal)?;
    valid_number(&layout.states())?;
    HistoryFile::of(root).verified().map(drop)
}

pub fn damaged_stores_set_aside(root: &Path) -> usize {
    list(&root.join(SET_ASIDE)).unwrap_or_default().iter().filter(|store| is_marked(store)).count()
}

/// The stores that were set aside for differing from their cluster.
pub fn differing_stores_set_aside(root: &Path) -> usize {
    records_set_aside(root).filter(|record| record.exclusion == Some(Exclusion::Differs)).count()
}

/// The stores that were set aside with data of another history than the present store's.
pub fn foreign_stores_set_aside(root: &Path) -> usize {
    let Ok(Some(own)) = HistoryFile::of(root).verified() else { return 0 };
    let known = [History::Blank, own.lineage.history];
    records_set_aside(root).filter(|record| !known.contains(&record.lineage.history)).count()
}

fn records_set_aside(root: &Path) -> impl Iterator<Item = HistoryRecord> {
    let mut stores = list(&root.join(SET_ASIDE)).unwrap_or_default();
    stores.retain(|store| !store.join(REVERTED).exists());
    stores.into_iter().filter_map(|store| HistoryFile::of(&store).verified().ok()?)
}

/// The facts for the repair of a store that is damaged.
pub(super) fn describe(layout: &Layout, fatal: Option<String>) -> Damage {
    let separate_log = if is_within(&layout.wal, &layout.member) { 0 } else { bytes(&layout.wal) };
    let needed = 2 * (bytes(&layout.member) + separate_log);
    let space = Space::new(&layout.states(), &layout.wal);
    let lacks_room = space.refresh() < FreeSpace::Ample || space.free() < needed;
    Damage { fatal, kept: damaged_stores_set_aside(&layout.root), lacks_room }
}

/// The disk space of the files in a folder and below it, without stores that are set aside.
fn bytes(folder: &Path) -> u64 {
    let size = |path: &Path| match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() && !path.ends_with(SET_ASIDE) => bytes(path),
        found => found.map_or(0, |found| found.blocks() * 512),
    };
    list(folder).unwrap_or_default().iter().map(|path| size(path)).sum()
}
