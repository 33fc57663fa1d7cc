//! Says how much disk space a recovery lacks.

use std::error::Error;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io, iter};

use super::sources::Source;
use crate::cert::report::CommandError;
use etcd_config::Config;
use etcd_storage::disk_space::{Space, is_full};

const MEGABYTE: u64 = 1_000_000;
/// For the WAL segments that the copy and the new store allocate.
const MARGIN: u64 = 32 << 20;

/// The space in the data directory before the recovery has written there. The need is an estimate,
/// so it only explains a write that has failed, and refuses nothing.
pub(super) struct DiskSpace {
    dir: PathBuf,
    free: u64,
    needed: u64,
}

impl DiskSpace {
    pub(super) fn measure(config: &Config, source: &Source) -> Self {
        let dir = &config.member.data_dir;
        let existing = dir.ancestors().find(|dir| dir.exists()).unwrap_or(dir);
        let space = Space::new(&existing.join("member"), existing);
        space.refresh();
        let mut inputs = vec![dir.join("member")];
        inputs.extend(config.member.wal_dir.clone());
        if let Source::Backup(path) = source {
            inputs.extend(path.canonicalize());
        }
        let needed = MARGIN + inputs.iter().map(|path| needed_for(path)).sum::<u64>();
        Self { dir: dir.clone(), free: space.free(), needed }
    }

    /// The error for the operator. If the disk is full, it says how much to free.
    pub(super) fn explain(&self, error: &(dyn Error + 'static)) -> CommandError {
        if !is_disk_full(error) {
            return CommandError::Failed(error.to_string());
        }
        // Data that compresses well takes more than the estimate.
        let missing = self.needed.checked_sub(self.free).unwrap_or(self.free);
        CommandError::Failed(format!(
            "the disk of {} has {} MB free, which is too little for the copies that a recovery \
             makes ({error}). No data was lost. Free {} MB there, and repeat the command",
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

/// A file is copied with its holes filled. Its data then goes into a snapshot and the new store.
fn needed_for(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(file) if file.is_dir() => {
            let entries = fs::read_dir(path).into_iter().flatten().flatten();
            entries.map(|entry| needed_for(&entry.path())).sum()
        }
        Ok(file) => file.len() + 2 * 512 * file.blocks(),
        Err(_) => 0,
    }
}
