//! Takes a member's store out of use without deleting it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::layout::{Layout, is_within};
use super::log_owner::STORE;
use super::{
    DEFAULTS_3_3, DataDir, FORMAT, KeyChangeError, LOCK, Lock, MEMBER, SET_ASIDE, StorageError,
    StoreFiles, create_private, list, lock_file,
};
use crate::damage::is_marked;
use crate::encryption::MasterKeys;
use crate::file_ops::{copy_owner, create_durably, remove, rename_durably, same_name_in};
use crate::{format, wal};
use etcd_base::files::{self, Resolved, parent};
use etcd_base::types::clock::unix_time;

/// Moves the store into `set-aside/<n>`, which is a data directory itself, and a separate WAL into
/// `set-aside/<n>` of its own directory. Returns the first of these that was needed. Fails while a
/// process holds the data directory, and completes an interrupted call.
pub fn set_aside(root: &Path, wal_dir: Option<&Path>) -> Result<Option<PathBuf>, StorageError> {
    let layout = Layout::new(root, wal_dir);
    set_aside_as(&layout, unused_number(&layout))
}

/// Like [`set_aside`]. A call that is repeated with the same `number` keeps a store and its WAL together.
pub(super) fn set_aside_as(layout: &Layout, number: u64) -> Result<Option<PathBuf>, StorageError> {
    let root = &layout.root;
    let _lock = lock_if_used(root)?;
    let mut log = Vec::new();
    if !is_within(&layout.wal, &layout.member) {
        log = wal::segments(&layout.wal)?;
        log.push(layout.wal.join(STORE));
    }
    // `member` goes last: until then the directory shows whose store this is.
    let log = move_into(&layout.wal, log, target(&layout.wal, number))?;
    let store = move_into(root, vec![root.join(FORMAT), root.join(MEMBER)], target(root, number))?;
    Ok(store.or(log))
}

/// Moves the store to the new directory `kept`, and the store of the data directory `new` in its
/// place. Fails while a process holds either. After an interruption `kept` is missing, or `root` has
/// no store, and another call completes it.
pub fn replace_store(
    root: &Path,
    wal_dir: Option<&Path>,
    new: &Path,
    kept: &Path,
) -> Result<(), StorageError> {
    let _lock = lock_if_used(new)?;
    copy_defaults_3_3(root, new)?;
    match set_aside(root, wal_dir)? {
        Some(old) if is_within(&old, root) && !kept.exists() => rename_durably(&old, kept)?,
        _ => create_durably(kept)?,
    }
    move_store(new, root)
}

/// Moves the store of the data directory `new` into `root`, which has none, and removes `new`.
pub(super) fn move_store(new: &Path, root: &Path) -> Result<(), StorageError> {
    create_private(root)?;
    [MEMBER, FORMAT]
        .into_iter()
        .try_for_each(|name| rename_durably(&new.join(name), &root.join(name)))?;
    remove(new)
}

/// The lock file is not created, because root may run this and the member could not open it.
pub(super) fn lock_if_used(root: &Path) -> Result<Option<Lock>, StorageError> {
    let lock = root.join(LOCK);
    // `files::open` checks links only for a command of root, and a daemon may run as root too.
    let opened = if files::is_roots_command() { files::open(&lock) } else { Resolved::open(&lock) };
    match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => lock_file(file.map_err(StorageError::io("open", &lock))?, &lock).map(Some),
    }
}

pub(super) fn target(dir: &Path, number: u64) -> PathBuf {
    dir.join(SET_ASIDE).join(number.to_string())
}

/// The Unix time, or the next number under which nothing is set aside yet.
pub(super) fn unused_number(layout: &Layout) -> u64 {
    let mut number = unix_time().as_secs();
    let dirs = [&layout.root, &layout.member, &layout.wal];
    while dirs.iter().any(|dir| target(dir, number).exists()) {
        number += 1;
    }
    number
}

/// The stores set aside in `root` that are not known to be wholly encrypted with this master key.
pub fn set_aside_under_other_keys(
    root: &Path,
    master_key_id: &str,
) -> Result<Vec<PathBuf>, StorageError> {
    let is_under = |files: StoreFiles| {
        files.master_key_id() == Some(master_key_id) && !files.is_changing_key()
    };
    let mut stores = list(&root.join(SET_ASIDE))?;
    stores.retain(|store| store.is_dir() && !StoreFiles::read(store, None).is_ok_and(is_under));
    stores.sort();
    Ok(stores)
}

/// Rewrites `store`, which was set aside, under the current master key, as a start does with the
/// member's store. `wal_dir` is the member's. A store that is damaged, incomplete or not in our format
/// is left as it is, because opening it could destroy what can still be saved.
pub fn change_key_of_set_aside(
    store: &Path,
    wal_dir: Option<&Path>,
    masters: &MasterKeys,
) -> Result<(), KeyChangeError> {
    let separate_log = wal_dir.map(|dir| same_name_in(&dir.join(SET_ASIDE), store));
    let log = separate_log.as_deref().filter(|log| log.is_dir());
    let files = StoreFiles::read(store, log)?;
    if is_marked(store) || wal::segments(&files.wal)?.is_empty() {
        let why = "the store is marked as damaged, or its WAL is missing".to_owned();
        return Err(StorageError::Damaged { path: store.to_owned(), why }.into());
    }
    let mut dir = DataDir::open_with(store, log, masters)?;
    dir.check_for_leftovers()?;
    dir.save_keyring()?;
    dir.change_key()
}

/// Whether the open store in `root` has [`DEFAULTS_3_3`], which it takes over from the cluster that
/// it joins, or from the store that was set aside last. After a conversion that is the Go etcd's,
/// which has none.
pub fn inherit_defaults_3_3(root: &Path, cluster_has: bool) -> bool {
    if defaults_3_3(root).exists() {
        return true;
    }
    let is_inherited = cluster_has || had_defaults_3_3(root);
    if is_inherited && let Err(error) = format::write_atomically(&defaults_3_3(root), b"") {
        tracing::warn!(%error, "cannot record that this member uses the defaults of etcd 3.3; etcd will try again at \
             the next startup");
    }
    is_inherited
}

/// Whether the store that was set aside last in `root` has [`DEFAULTS_3_3`].
pub fn had_defaults_3_3(root: &Path) -> bool {
    let stores = list(&root.join(SET_ASIDE)).unwrap_or_default();
    let last = stores.into_iter().filter(|store| store.is_dir()).max();
    last.is_some_and(|store| defaults_3_3(&store).exists())
}

/// Gives the store in `new` the [`DEFAULTS_3_3`] of the one in `root`, which it is to replace.
pub(super) fn copy_defaults_3_3(root: &Path, new: &Path) -> Result<(), StorageError> {
    if defaults_3_3(root).exists() {
        format::write_atomically(&defaults_3_3(new), b"")?;
    }
    Ok(())
}

fn defaults_3_3(root: &Path) -> PathBuf {
    root.join(MEMBER).join(DEFAULTS_3_3)
}

/// Moves those of `paths` that exist from `dir` into `target`, which gets the owner of `dir`.
fn move_into(
    dir: &Path,
    mut paths: Vec<PathBuf>,
    target: PathBuf,
) -> Result<Option<PathBuf>, StorageError> {
    paths.retain(|path| path.symlink_metadata().is_ok());
    if paths.is_empty() {
        return Ok(None);
    }
    let resolve = |dir: &Path| Resolved::new(dir).map_err(StorageError::io("open", dir));
    let source = resolve(dir)?;
    let owner = fs::metadata(source.path()).map_err(StorageError::io("inspect", dir))?;
    let all = dir.join(SET_ASIDE);
    for made in [&all, &target] {
        let above = resolve(parent(made))?;
        create_private(&above.entry(made))?;
        copy_owner(&above.entry(made), &owner)
            .map_err(StorageError::io("change the owner of", made))?;
    }
    format::sync_dir(&all)?;
    format::sync_dir(dir)?;
    let destination = resolve(&target)?;
    for path in paths {
        let moved = same_name_in(&target, &path);
        fs::rename(source.entry(&path), destination.entry(&path))
            .map_err(StorageError::io("rename to", &moved))?;
    }
    format::sync_dir(&target)?;
    format::sync_dir(dir)?;
    Ok(Some(target))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::{Wal, WalOptions};

    #[test]
    fn the_defaults_of_etcd_3_3_outlast_a_store() {
        let home = tempfile::tempdir().unwrap();
        let root = home.path();
        fs::create_dir(root.join(MEMBER)).unwrap();
        assert!(!inherit_defaults_3_3(root, false));
        assert!(inherit_defaults_3_3(root, true));
        let kept = set_aside(root, None).unwrap().unwrap();
        fs::create_dir(root.join(MEMBER)).unwrap();
        assert!(inherit_defaults_3_3(root, false));
        fs::remove_dir_all(kept).unwrap();
        assert!(inherit_defaults_3_3(root, false));
        let new = root.join("new");
        fs::create_dir_all(new.join(MEMBER)).unwrap();
        fs::write(new.join(FORMAT), b"").unwrap();
        replace_store(root, None, &new, &root.join("kept")).unwrap();
        assert!(inherit_defaults_3_3(root, false));
    }

    #[test]
    fn a_store_and_its_log_are_set_aside_whole_unless_they_are_in_use() {
        let home = tempfile::tempdir().unwrap();
        let root = home.path().join("data");
        let log = home.path().join("log");
        assert_eq!(set_aside(&root, Some(&log)).unwrap(), None);
        let mut dir = DataDir::open(&root, Some(&log)).unwrap();
        Wal::open(&log, WalOptions::default()).unwrap().0.close().unwrap();
        dir.mark_started(b"me").unwrap();
        assert!(matches!(set_aside(&root, Some(&log)), Err(StorageError::Locked { .. })));
        drop(dir);

        let kept = set_aside(&root, Some(&log)).unwrap().unwrap();
        let kept_log = log.join(kept.strip_prefix(&root).unwrap());
        assert!(!wal::segments(&kept_log).unwrap().is_empty());
        assert_eq!(DataDir::open(&kept, Some(&kept_log)).unwrap().identity(), Some(&b"me"[..]));
        assert_eq!(set_aside(&root, Some(&log)).unwrap(), None);
        assert_eq!(DataDir::open(&root, Some(&log)).unwrap().identity(), None);
    }
}
