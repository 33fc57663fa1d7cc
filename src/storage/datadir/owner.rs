//! How root's commands write to another user's data directory.

use std::path::Path;

use super::{MEMBER, OWN, StorageError};
use crate::new_data_dir::staging_dirs;
use etcd_base::files::{self, AsOwner, Reading};

/// Refuses links out of a store, and takes the IDs of its owner against those that appear later.
/// Call it before the first write, and before any thread starts that writes.
pub fn as_owner(
    root: &Path,
    wal_dir: Option<&Path>,
    reading: Reading,
) -> Result<Option<AsOwner>, StorageError> {
    if !files::is_roots_command() {
        return Ok(None);
    }
    if reading == Reading::All {
        for target in std::iter::once(root).chain(wal_dir) {
            // If it exists and stays root's, the checks below refuse it and say what to do.
            let _ = files::chown_empty_dir(target);
        }
    }
    let mut dirs = vec![root.join(MEMBER)];
    dirs.extend(wal_dir.map(Path::to_path_buf));
    dirs.extend(staging_dirs(root).into_iter().filter(|dir| dir.symlink_metadata().is_ok()));
    let trees: Vec<_> = OWN.iter().map(|name| root.join(name)).chain(dirs.clone()).collect();
    dirs.push(root.to_owned());
    let take = || {
        trees.iter().try_for_each(|tree| files::check_tree(tree))?;
        let owner = AsOwner::of(&dirs, reading)?;
        trees.iter().try_for_each(|tree| files::check_roots_tree(tree)).map(|()| owner)
    };
    take().map_err(StorageError::io("use", root))
}
