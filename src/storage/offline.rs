//! Copies and defragments the data directory of a stopped member.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::StorageError;
use crate::datadir::{DataDir, StoreFiles, as_owner, pinned, pinned_target, segments};
use crate::encryption::MasterKeys;
use crate::engine::{self, Engine, Space};
use crate::fjall_workarounds::journal_repair::copy_with_holes;
use crate::new_data_dir::NewDataDir;
use etcd_base::files::{self, Reading};

/// The unit in which the zeros of a journal become a hole.
const HOLE_BYTES: usize = 64 << 10;

/// Where a member keeps its files.
#[derive(Clone, Copy, Debug)]
pub struct MemberDirs<'a> {
    /// The data directory.
    pub root: &'a Path,
    /// The WAL directory, if it is outside of the data directory.
    pub wal: Option<&'a Path>,
}

/// Size of the state database before and after [`defragment`], in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    pub before: u64,
    pub after: u64,
}

/// Reclaims the space of deleted records in a stopped member's state database.
pub fn defragment(
    root: &Path,
    wal: Option<&Path>,
    keys: &MasterKeys,
) -> Result<Sizes, StorageError> {
    let (root, wal) = pinned(root, wal);
    let _owner = as_owner(root, wal, Reading::Own)?;
    let dir = DataDir::open_existing_with(root, wal, keys)?;
    let options = engine::Options { cipher: dir.cipher(), ..engine::Options::default() };
    let engine = Engine::open(&dir.state(), &options)?;
    let before = engine.disk_bytes();
    engine.merge(Space::Records)?;
    engine.persist()?;
    Ok(Sizes { before, after: engine.disk_bytes() })
}

/// Copies a stopped member's data directory durably and atomically. The copy is under the same key.
pub fn copy(
    source: MemberDirs<'_>,
    target: MemberDirs<'_>,
    keys: &MasterKeys,
) -> Result<(), StorageError> {
    let (root, wal) = pinned(source.root, source.wal);
    let source = MemberDirs { root, wal };
    let owner = as_owner(source.root, source.wal, Reading::Own)?;
    let dir = DataDir::open_existing_with(source.root, source.wal, keys)?;
    drop(owner);
    let (root, wal) = pinned_target(target.root, target.wal);
    let target = MemberDirs { root, wal };
    let _owner = as_owner(target.root, target.wal, Reading::All)?;
    files::check_listable(&dir.state()).map_err(StorageError::io("list", source.root))?;
    let mut new = NewDataDir::begin(target.root, target.wal)?;
    new.share_key_of(&StoreFiles::read(source.root, source.wal)?, keys)?;
    new.share_history_of(source.root)?;
    copy_folder(&dir.state(), &new.state())?;
    copy_log(&dir.wal(), &new.wal())?;
    new.finish(dir.identity().unwrap_or_default())
}

/// Copies a directory's contents recursively.
pub fn copy_folder(from: &Path, to: &Path) -> Result<(), StorageError> {
    let entries = fs::read_dir(from).map_err(StorageError::io("list", from))?;
    let paths: io::Result<Vec<_>> = entries.map(|entry| Ok(entry?.path())).collect();
    copy_into(&paths.map_err(StorageError::io("list", from))?, to)
}

/// Copies the segments of a log, and nothing else that is in its directory.
pub fn copy_log(from: &Path, to: &Path) -> Result<(), StorageError> {
    copy_into(&segments(from)?, to)
}

fn copy_into(sources: &[PathBuf], to: &Path) -> Result<(), StorageError> {
    fs::create_dir_all(to).map_err(StorageError::io("create", to))?;
    for source in sources {
        let copy = to.join(source.file_name().unwrap_or_default());
        if source.is_dir() {
            copy_folder(source, &copy)?;
        } else {
            let is_journal = source.extension().is_some_and(|kind| kind == "jnl");
            let mut source = files::open(source).map_err(StorageError::io("open", source))?;
            let file =
                File::options().write(true).create(true).truncate(true).mode(0o600).open(&copy);
            let mut file = file.map_err(StorageError::io("copy to", &copy))?;
            let copied = if is_journal {
                // A journal is 64 MiB long however little it holds.
                copy_with_holes(&source, &file, HOLE_BYTES).and_then(|length| file.set_len(length))
            } else {
                io::copy(&mut source, &mut file).map(drop)
            };
            copied.map_err(StorageError::io("copy to", &copy))?;
            file.sync_all().map_err(StorageError::io("fsync", &copy))?;
        }
    }
    files::sync_dir(to).map_err(StorageError::io("fsync", to))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn the_copy_of_a_journal_has_its_bytes_and_takes_no_space_for_its_zeros() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("from");
        let to = dir.path().join("to");
        let journal = [vec![1; 70_000], vec![0; 4 << 20], vec![2; 10], vec![0; 4 << 20]].concat();
        fs::create_dir(&from).unwrap();
        fs::write(from.join("0.jnl"), &journal).unwrap();
        copy_folder(&from, &to).unwrap();
        assert!(fs::read(to.join("0.jnl")).unwrap() == journal);
        assert!(to.join("0.jnl").metadata().unwrap().blocks() * 512 < 1 << 20);
    }
}
