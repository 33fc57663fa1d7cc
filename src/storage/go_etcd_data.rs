//! Detects data directories of the Go etcd, so that an empty store is never started in place of
//! one.

use std::path::{Path, PathBuf};

use super::datadir::{MEMBER, holds_files, inspect, is_within, list};
use super::error::StorageError;
use etcd_lifecycle::Contents;

/// Advice on moving a Go etcd's data, for error messages.
pub const KEEP_KEYS: &str = "to keep the data, stop the Go etcd and start this server with the \
     same --data-dir and --wal-dir; the server then converts the directories, unless \
     --convert-data-dir=false is set. Alternatively, create a new directory with `etcdutl import \
     --from OLD-DIRECTORY --data-dir NEW-DIRECTORY`";

/// Fails if the data directory or the WAL directory holds a member of the Go etcd.
pub(super) fn refuse(root: &Path, wal: &Path) -> Result<(), StorageError> {
    let member = root.join(MEMBER);
    let snap = member.join("snap");
    let mut foreign = vec![snap.join("db")];
    // An empty `snap` was made by this program or by a start script.
    foreign.extend((!is_within(wal, &snap) && holds_files(&snap)?).then_some(snap));
    foreign.extend(segments(&member.join("wal"))?);
    if let Some(found) = foreign.into_iter().find(|path| path.exists()) {
        let empty_wal = segments(wal)?.is_empty().then(|| wal.to_path_buf());
        return Err(StorageError::Foreign { dir: root.to_path_buf(), found, empty_wal });
    }
    match segments(wal)?.into_iter().next() {
        Some(found) => {
            Err(StorageError::Foreign { dir: wal.to_path_buf(), found, empty_wal: None })
        }
        None => Ok(()),
    }
}

/// Searches the parent, siblings and children of an unused data directory for a Go etcd's store.
pub fn beside(root: &Path) -> Option<PathBuf> {
    if !matches!(inspect(root, None), Ok(Contents::Empty(_))) {
        return None;
    }
    near(root).into_iter().find(|folder| is_store(folder))
}

/// The parent of a data directory, and everything in the two.
pub fn near(root: &Path) -> Vec<PathBuf> {
    let Ok(root) = std::path::absolute(root) else { return Vec::new() };
    let Some(around) = root.parent().map(Path::to_path_buf) else { return Vec::new() };
    // Skip directories that cannot be listed; they belong to another user.
    let mut near = [&around, &root].map(|folder| list(folder).unwrap_or_default()).concat();
    near.sort();
    std::iter::once(around).chain(near).collect()
}

/// Whether a directory is a data directory that the Go etcd has written to. Its log may be
/// elsewhere.
pub fn is_store(folder: &Path) -> bool {
    folder.join(MEMBER).join("snap/db").is_file() || has_log(folder)
}

/// Whether `member/wal` of a data directory holds a log of the Go etcd.
pub fn has_log(folder: &Path) -> bool {
    segments(&folder.join(MEMBER).join("wal")).is_ok_and(|found| !found.is_empty())
}

/// The Go etcd's WAL segments in a directory, recognized by their `SEQUENCE-INDEX.wal` names.
pub(super) fn segments(folder: &Path) -> Result<Vec<PathBuf>, StorageError> {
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
    use crate::datadir::DataDir;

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
            let around = parent.path();
            let root = parent.path().join("default.etcd");
            fs::create_dir_all(around.join("other/member/snap")).unwrap();
            assert_eq!(beside(&root), None);
            put(around.join(store).join(file));
            let found = beside(&root).unwrap();
            assert_eq!(found.components().as_path(), around.join(store).components().as_path());
        }
    }

    #[test]
    fn a_directory_in_use_ignores_neighbouring_go_stores() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("default.etcd");
        put(parent.path().join("default/member/snap/db"));
        let mut dir = DataDir::open(&root, None).unwrap();
        // The data directory counts as unused until `mark_started`, so the Go data is still found.
        assert!(beside(&root).is_some());
        dir.mark_started(b"me").unwrap();
        assert_eq!(beside(&root), None);
    }

    #[test]
    fn a_go_store_in_the_directory_itself_is_refused_at_open() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("default.etcd");
        put(parent.path().join("default/member/snap/db"));
        put(root.join("member/snap/db"));
        assert_eq!(beside(&root), None);
        assert!(matches!(DataDir::open(&root, None), Err(StorageError::Foreign { .. })));
    }
}
