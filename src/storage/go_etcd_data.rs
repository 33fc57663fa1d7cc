//! Stores of the Go etcd: how they are recognized, and where one may lie that a new directory would take the
//! place of.

use std::path::{Path, PathBuf};

use super::datadir::{Layout, MEMBER, find_member, is_within, list};
use super::error::StorageError;

/// How the keys of such a store get into one of ours.
pub const KEEP_KEYS: &str = "to keep its keys, stop its server and make a directory of this etcd from it, with \
     `etcdutl import --from OLD-DIRECTORY --data-dir NEW-DIRECTORY`";

/// Refuses a data directory, or a separate folder of its log, in which the Go etcd keeps a member.
pub(super) fn refuse(root: &Path, wal: &Path) -> Result<(), StorageError> {
    let member = root.join(MEMBER);
    let snap = member.join("snap");
    let mut foreign = vec![snap.join("db")];
    foreign.extend((!is_within(wal, &snap)).then_some(snap));
    foreign.extend(segments(&member.join("wal"))?);
    if let Some(found) = foreign.into_iter().find(|path| path.exists()) {
        return Err(StorageError::Foreign { dir: root.to_path_buf(), found });
    }
    match segments(wal)?.into_iter().next() {
        Some(found) => Err(StorageError::Foreign { dir: wal.to_path_buf(), found }),
        None => Ok(()),
    }
}

/// The store of a Go etcd inside or beside a data directory in which nothing of ours has begun yet: around it, in it,
/// or in its neighbours. `None` also if it holds such a store itself, which opening it refuses.
pub fn beside(root: &Path) -> Option<PathBuf> {
    let root = std::path::absolute(root).ok()?;
    let begun = matches!(find_member(&Layout::new(&root, None)), Ok(Some(_)));
    if begun || is_store(&root) {
        return None;
    }
    let around = root.parent()?.to_path_buf();
    // A directory that cannot be listed belongs to another user.
    let mut near = [&around, &root].map(|folder| list(folder).unwrap_or_default()).concat();
    near.sort();
    std::iter::once(around).chain(near).find(|folder| is_store(folder))
}

/// Whether a folder is a data directory that the Go etcd has written to. Its log may be elsewhere.
fn is_store(folder: &Path) -> bool {
    let member = folder.join(MEMBER);
    member.join("snap/db").is_file()
        || segments(&member.join("wal")).is_ok_and(|found| !found.is_empty())
}

/// `0000000000000000-0000000000000000.wal`: sequence and first index, as the Go etcd names them.
fn segments(folder: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let is_segment = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        name.strip_suffix(".wal").is_some_and(|stem| stem.contains('-'))
    };
    Ok(list(folder)?.into_iter().filter(is_segment).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::storage::datadir::DataDir;

    fn put(file: PathBuf) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, b"x").unwrap();
    }

    #[test]
    fn a_store_around_within_and_beside_a_new_directory_is_found() {
        for (store, file) in [
            ("default", "member/snap/db"),
            ("", "member/snap/db"),
            ("n1.etcd", "member/wal/0000000000000000-0000000000000000.wal"),
            ("default.etcd/old", "member/snap/db"),
        ] {
            let parent = tempfile::tempdir().unwrap();
            let (around, root) = (parent.path(), parent.path().join("default.etcd"));
            fs::create_dir_all(around.join("other/member/snap")).unwrap();
            assert_eq!(beside(&root), None);
            put(around.join(store).join(file));
            let found = beside(&root).unwrap();
            assert_eq!(found.components().as_path(), around.join(store).components().as_path());
        }
    }

    #[test]
    fn a_directory_that_has_begun_looks_at_nobody() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("default.etcd");
        put(parent.path().join("default/member/snap/db"));
        let mut dir = DataDir::open(&root, None).unwrap();
        // An interrupted first start is none.
        assert!(beside(&root).is_some());
        dir.mark_started(b"me").unwrap();
        assert_eq!(beside(&root), None);
    }

    #[test]
    fn a_store_in_the_very_place_is_left_to_the_refusal_at_opening() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("default.etcd");
        put(parent.path().join("default/member/snap/db"));
        put(root.join("member/snap/db"));
        assert_eq!(beside(&root), None);
        assert!(matches!(DataDir::open(&root, None), Err(StorageError::Foreign { .. })));
    }
}
