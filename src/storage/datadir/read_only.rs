//! Finds the files of a member for a tool that copies them. Nothing is created or changed, so the directory may be
//! read-only or another user's.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf, absolute};

use super::layout::Layout;
use super::{LOCK, Lock, MEMBER, StorageError, headers, lock_file, log_owner, no_member};
use crate::storage::format;
use crate::storage::generations::{CURRENT, valid_state};
use crate::storage::wal::segments;

/// The files of a member that may be running.
#[derive(Clone, Debug)]
pub struct StoreFiles {
    /// The folder of the valid state database.
    pub state: PathBuf,
    /// The folder of the log.
    pub wal: PathBuf,
    /// As [`super::DataDir::identity`].
    pub identity: Vec<u8>,
}

impl StoreFiles {
    /// Looks at a data directory without locking it.
    ///
    /// # Errors
    /// It holds no member, or the log is that of another one.
    pub fn read(root: &Path, wal_dir: Option<&Path>) -> Result<Self, StorageError> {
        let layout = Layout::new(root, wal_dir);
        let header = headers::find(&layout)?.ok_or_else(|| no_member(&layout))?;
        log_owner::check(&layout, header.store)?;
        let identity = header.identity().unwrap_or_default().to_vec();
        Ok(Self { state: valid_state(&layout.states())?, wal: layout.wal, identity })
    }
}

/// A member that does not run, and cannot start while this exists. It needs no header, as its identity is not asked for.
#[derive(Debug)]
pub struct StoppedMember {
    layout: Layout,
    store: Option<u64>,
    _lock: Option<Lock>,
}

impl StoppedMember {
    /// The `member/` of ours that a path means: a data directory, that folder or a copy of it, or `snap/db` in it, where
    /// the Go etcd has its database.
    pub fn locate(path: &Path) -> Option<PathBuf> {
        let path = absolute(path).ok()?;
        let above_db =
            path.ancestors().nth(2).filter(|_| path.ends_with("snap/db") && !path.exists());
        let candidates = [path.join(MEMBER), path.clone()].into_iter();
        let mut candidates = candidates.chain(above_db.map(Path::to_path_buf));
        candidates.find(|member| member.join("state").join(CURRENT).is_file())
    }

    /// Opens what [`Self::locate`] finds for `path`.
    ///
    /// # Errors
    /// There is no member, it runs, or it has a format that this build does not know.
    pub fn open(path: &Path, wal_dir: Option<&Path>) -> Result<Self, StorageError> {
        let member = Self::locate(path).ok_or_else(|| no_member(&Layout::new(path, None)))?;
        let root = member.parent().unwrap_or(&member).to_path_buf();
        let lock = root.join(LOCK);
        let lock = match member.ends_with(MEMBER).then(|| File::open(&lock)) {
            Some(Ok(file)) => Some(lock_file(file, &lock)?),
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                return Err(StorageError::io("open", &lock)(error));
            }
            _ => None,
        };
        let layout = Layout::with_member(&root, member, wal_dir);
        let store = match format::read(&layout.header())? {
            Some(header) if header.identity().is_none() => return Err(no_member(&layout)),
            header => header.and_then(|header| header.store),
        };
        Ok(Self { layout, store, _lock: lock })
    }

    /// The folder of the valid state database.
    ///
    /// # Errors
    /// The file that names it is damaged.
    pub fn state(&self) -> Result<PathBuf, StorageError> {
        valid_state(&self.layout.states())
    }

    /// The folder of the log.
    ///
    /// # Errors
    /// It holds none, or that of another store.
    pub fn wal(&self) -> Result<&Path, StorageError> {
        log_owner::check(&self.layout, self.store)?;
        let Layout { member, wal, .. } = &self.layout;
        if segments(wal)?.is_empty() {
            return Err(StorageError::NoLog { member: member.clone(), wal: wal.clone() });
        }
        Ok(wal)
    }
}
