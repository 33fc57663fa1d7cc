//! Says how much disk space a recovery lacks.

use std::cell::Cell;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::{io, iter};

use super::request::Source;
use crate::error::CommandError;
use etcd_config::Config;
use etcd_storage::datadir::StoppedMember;
use etcd_storage::disk_space::{Space, is_full, reserve_for};
use etcd_storage::store_size::StoreSize;
use etcd_storage::wal::NEW_WAL_BYTES;

const MEGABYTE: u64 = 1_000_000;

/// The space in the data directory before the recovery has written there. The need is an estimate,
/// so it only explains a write that has failed, and refuses nothing.
pub(super) struct DiskSpace {
    dir: PathBuf,
    free: u64,
    own: StoreSize,
    /// That of the step which needs most, since each step frees its copies.
    needed: Cell<u64>,
}

impl DiskSpace {
    /// Until [`Self::set_source`], a source that is no file is taken to be like this machine's store.
    pub(super) fn measure(config: &Config, source: &Source) -> Self {
        let dir = &config.member.data_dir;
        let existing = dir.ancestors().find(|dir| dir.exists()).unwrap_or(dir);
        let space = Space::new(&existing.join("member"), existing);
        space.refresh();
        let own = StoreSize::of(&dir.join("member"), config.member.wal_dir.as_deref());
        let file = match source {
            Source::Backup(path) => path.metadata().ok().filter(|found| found.is_file()),
            Source::Store | Source::Archive(..) => None,
        };
        let new_store = file.map_or_else(|| to_rebuild(&own), |file| to_serve(file.len()));
        let needed = Cell::new(own.to_read().max(new_store));
        Self { dir: dir.clone(), free: space.free(), own, needed }
    }

    /// Notes that the data comes from the store at `path`, which the recovery itself has put on this
    /// disk if it `is_restored`.
    pub(super) fn set_source(&self, path: &Path, wal_dir: Option<&Path>, is_restored: bool) {
        let Some(member) = StoppedMember::locate(path) else { return };
        let source = StoreSize::of(&member, wal_dir);
        let to_read = source.to_read() + if is_restored { source.on_disk() } else { 0 };
        let to_compare = source.snapshot() + self.own.to_read();
        self.needed.set(to_read.max(to_compare).max(to_rebuild(&source)));
    }

    /// The error for the operator. If the disk is full, it says how much to free.
    pub(super) fn explain(&self, error: &(dyn Error + 'static)) -> CommandError {
        if !is_disk_full(error) {
            return CommandError::Failed(error.to_string());
        }
        // If the estimate was met, something else has filled the disk or limits it.
        let missing = self.needed.get().checked_sub(self.free).unwrap_or(self.free);
        CommandError::Failed(format!(
            "the disk of {} has {} MB free, which is too little for the copies that a recovery \
             creates ({error}). No data was lost. Free {} MB on that disk, and repeat the command",
            self.dir.display(),
            self.free / MEGABYTE,
            missing / MEGABYTE + 1
        ))
    }
}

pub(super) fn is_disk_full(error: &(dyn Error + 'static)) -> bool {
    let causes = iter::successors(Some(error), |&error| error.source());
    causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).any(is_full)
}

/// The space for a new store of `data` bytes, whose member accepts writes.
fn to_serve(data: u64) -> u64 {
    data + NEW_WAL_BYTES + reserve_for(data)
}

/// The snapshot of `source` is on the disk until the new store is complete.
fn to_rebuild(source: &StoreSize) -> u64 {
    to_serve(source.snapshot()).max(2 * source.snapshot() + NEW_WAL_BYTES)
}
