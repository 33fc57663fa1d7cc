//! Creates, moves and removes the files of a data directory, and changes their owner.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use super::StorageError;
use super::datadir::create_private;
use super::format::sync_dir;
use etcd_base::files::parent;

/// Creates a private directory and its missing parents, and syncs the name of each.
pub(super) fn create_durably(dir: &Path) -> Result<(), StorageError> {
    let is_missing = |above: &&Path| !above.as_os_str().is_empty() && !above.exists();
    let missing = dir.ancestors().skip(1).take_while(is_missing).count();
    create_private(dir)?;
    dir.ancestors().take(missing + 1).try_for_each(|made| sync_dir(parent(made)))
}

/// The caller makes the new name durable.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), StorageError> {
    fs::rename(from, to).map_err(StorageError::io("rename to", to))
}

/// Syncs the new name before the removal of the old one, so that a crash cannot lose both.
pub(super) fn rename_durably(from: &Path, to: &Path) -> Result<(), StorageError> {
    rename(from, to)?;
    sync_dir(parent(to))?;
    sync_dir(parent(from))
}

/// Removes a file, a link or a whole directory, if it exists.
pub(super) fn remove(path: &Path) -> Result<(), StorageError> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(StorageError::io("remove", path)),
    }
}

pub(super) fn remove_durably(path: &Path) -> Result<(), StorageError> {
    remove(path)?;
    sync_dir(parent(path))
}

/// Gives `path` the user and group of `model`, without following a link. Returns false without the
/// privilege: only root can give a file away, and only root's would be in the member's way.
pub(super) fn copy_owner(path: &Path, model: &Metadata) -> io::Result<bool> {
    let own = fs::symlink_metadata(path)?;
    if own.uid() == model.uid() && own.gid() == model.gid() {
        return Ok(true);
    }
    match lchown(path, Some(model.uid()), Some(model.gid())) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(false),
        changed => changed.map(|()| true),
    }
}

pub(super) fn same_name_in(dir: &Path, file: &Path) -> PathBuf {
    dir.join(file.file_name().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_file_moves_into_new_private_directories() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("file");
        let dir = home.path().join("a/b");
        let moved = same_name_in(&dir, &file);
        fs::write(&file, "kept").unwrap();
        let error = rename_durably(&file, &moved).unwrap_err();
        assert!(matches!(error, StorageError::Io { path, .. } if path == moved));

        create_durably(&dir).unwrap();
        rename_durably(&file, &moved).unwrap();
        create_durably(&dir).unwrap();
        assert_eq!(fs::read(&moved).unwrap(), b"kept");
        for made in [dir.as_path(), parent(&dir)] {
            assert_eq!(fs::metadata(made).unwrap().mode() & 0o777, 0o700);
        }
    }

    #[test]
    fn a_removal_follows_no_link_and_may_be_repeated() {
        let home = tempfile::tempdir().unwrap();
        let [dir, file, link] = ["dir", "dir/file", "link"].map(|name| home.path().join(name));
        fs::create_dir_all(dir.join("inner")).unwrap();
        fs::write(&file, "").unwrap();
        symlink(&dir, &link).unwrap();
        for path in [link, file, dir] {
            assert!(path.exists());
            remove_durably(&path).unwrap();
            assert!(!path.exists());
            remove_durably(&path).unwrap();
        }
    }
}
