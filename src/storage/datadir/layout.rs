//! The paths of a data directory.

use std::fs;
use std::path::{Component, Path, PathBuf, absolute};

use super::{FORMAT, LOCK, MEMBER, StorageError};
use crate::generations::CURRENT;

/// The paths of a member's files, which need not exist.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) root: PathBuf,
    pub(crate) member: PathBuf,
    pub(crate) wal: PathBuf,
}

impl Layout {
    pub(crate) fn new(root: &Path, wal_dir: Option<&Path>) -> Self {
        Self::with_member(root, root.join(MEMBER), wal_dir)
    }

    /// The paths of a data directory whose `member/` is at `member`, such as a renamed copy.
    pub(super) fn with_member(root: &Path, member: PathBuf, wal_dir: Option<&Path>) -> Self {
        let wal = wal_dir.map_or_else(|| member.join("wal"), Path::to_path_buf);
        Self { root: root.to_path_buf(), member, wal }
    }

    pub(crate) fn header(&self) -> PathBuf {
        self.member.join(FORMAT)
    }

    /// Path of the top-level `format` file, the only format header that earlier releases read.
    pub(crate) fn outer_header(&self) -> PathBuf {
        self.root.join(FORMAT)
    }

    pub(super) fn states(&self) -> PathBuf {
        self.member.join("state")
    }

    pub(super) fn indexes(&self) -> PathBuf {
        self.member.join("index")
    }

    /// The WAL directory used when `--wal-dir` is not given.
    pub(super) fn default_wal(&self) -> PathBuf {
        self.member.join("wal")
    }

    /// Refuses a `--wal-dir` at or below the lock, `format` or `CURRENT` file or a state database.
    pub(crate) fn check_wal_dir(&self) -> Result<(), StorageError> {
        let wal = resolve(&self.wal);
        let states = self.states();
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
pub fn is_within(path: &Path, folder: &Path) -> bool {
    resolve(path).starts_with(resolve(folder))
}

/// Whether two paths resolve to the same location.
pub fn is_same(one: &Path, other: &Path) -> bool {
    resolve(one) == resolve(other)
}

/// Makes a path absolute, removes `..`, and resolves symlinks in the part that exists.
pub(crate) fn resolve(path: &Path) -> PathBuf {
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
