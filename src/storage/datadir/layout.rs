//! The paths of a data directory.

use std::fs;
use std::path::{Component, Path, PathBuf, absolute};

use super::{FORMAT, LOCK, MEMBER, StorageError};
use crate::storage::generations::CURRENT;

/// Where the parts of a member are, or would be.
#[derive(Clone, Debug)]
pub(in crate::storage) struct Layout {
    pub(in crate::storage) root: PathBuf,
    pub(in crate::storage) member: PathBuf,
    pub(in crate::storage) wal: PathBuf,
}

impl Layout {
    pub(in crate::storage) fn new(root: &Path, wal_dir: Option<&Path>) -> Self {
        Self::with_member(root, root.join(MEMBER), wal_dir)
    }

    /// For a copy of `member/`, which may have any name.
    pub(super) fn with_member(root: &Path, member: PathBuf, wal_dir: Option<&Path>) -> Self {
        let wal = wal_dir.map_or_else(|| member.join("wal"), Path::to_path_buf);
        Self { root: root.to_path_buf(), member, wal }
    }

    pub(in crate::storage) fn header(&self) -> PathBuf {
        self.member.join(FORMAT)
    }

    /// The only header that earlier releases know.
    pub(in crate::storage) fn outer_header(&self) -> PathBuf {
        self.root.join(FORMAT)
    }

    pub(super) fn states(&self) -> PathBuf {
        self.member.join("state")
    }

    pub(super) fn indexes(&self) -> PathBuf {
        self.member.join("index")
    }

    /// Where the log is without `--wal-dir`.
    pub(super) fn default_wal(&self) -> PathBuf {
        self.member.join("wal")
    }

    /// Refuses a `--wal-dir` that takes a name which the member needs for something else.
    pub(in crate::storage) fn check_wal_dir(&self) -> Result<(), StorageError> {
        let (wal, states) = (resolve(&self.wal), self.states());
        let in_states = wal.strip_prefix(resolve(&states)).ok().and_then(|path| path.iter().next());
        let is_number = |name: &&str| name.parse::<u64>().is_ok();
        let generation = in_states.and_then(|name| name.to_str()).filter(is_number);
        let files =
            [self.root.join(LOCK), self.outer_header(), self.header(), states.join(CURRENT)];
        let mut reserved = files.into_iter().chain(generation.map(|name| states.join(name)));
        match reserved.find(|path| wal.starts_with(resolve(path))) {
            Some(reserved) => Err(StorageError::ReservedName { wal: self.wal.clone(), reserved }),
            None => Ok(()),
        }
    }
}

/// Whether `path` is `folder` or lies in it, however the two are spelled. Neither needs to exist.
pub(crate) fn is_within(path: &Path, folder: &Path) -> bool {
    resolve(path).starts_with(resolve(folder))
}

/// Whether two paths name the same place.
pub(crate) fn is_same(one: &Path, other: &Path) -> bool {
    resolve(one) == resolve(other)
}

/// The absolute path without `..`, and without links as far as it exists.
pub(in crate::storage) fn resolve(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for part in absolute(path).unwrap_or_else(|_| path.to_path_buf()).components() {
        if part == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(part);
            resolved = fs::canonicalize(&resolved).unwrap_or(resolved);
        }
    }
    resolved
}
