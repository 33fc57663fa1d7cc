//! Locates a member's files for tools that only read them. Nothing is created or changed, so the
//! directory may be read-only or belong to another user.

use std::io;
use std::path::{Path, PathBuf, absolute};

use super::keys::{Key, Keys};
use super::layout::Layout;
use super::{
    LOCK, Lock, MEMBER, StorageError, headers, leftovers, lock_file, log_owner, no_member,
};
use crate::encryption::{Cipher, Keyring, MasterKeys};
use crate::format;
use crate::generations::{CURRENT, has_copy_under_other_key, valid_state};
use crate::wal::segments;
use etcd_base::files;

/// The files of a member that may be running.
#[derive(Clone, Debug)]
pub struct StoreFiles {
    pub state: PathBuf,
    pub wal: PathBuf,
    /// The member's identity, as [`super::DataDir::identity`] returns it.
    pub identity: Vec<u8>,
    layout: Layout,
    keyring: Keyring,
    has_copy_under_other_key: bool,
}

impl StoreFiles {
    /// Inspects a data directory without locking it. Fails if it holds no member, or the WAL
    /// belongs to another store.
    pub fn read(root: &Path, wal_dir: Option<&Path>) -> Result<Self, StorageError> {
        let layout = Layout::new(root, wal_dir);
        // Before the header, which a running member changes while the copy exists.
        let has_copy_under_other_key = has_copy_under_other_key(&layout.states())?;
        let header = headers::find(&layout)?.ok_or_else(|| no_member(&layout))?;
        log_owner::check(&layout, header.store)?;
        let identity = header.identity().unwrap_or_default().to_vec();
        let state = valid_state(&layout.states())?;
        let wal = layout.wal.clone();
        Ok(Self { state, wal, identity, layout, keyring: header.keyring, has_copy_under_other_key })
    }

    /// The ID of the master key that the header names as the current one; `None` for plaintext.
    pub fn master_key_id(&self) -> Option<&str> {
        self.keyring.key.as_ref().map(|key| key.wrapped.master_id.as_str())
    }

    /// Whether a change of key is unfinished, so that files may be under either key.
    pub fn is_changing_key(&self) -> bool {
        self.keyring.previous.is_some() || self.has_copy_under_other_key
    }

    pub(super) fn key(&self, masters: &MasterKeys) -> Result<Key, StorageError> {
        Keys::for_tool(&self.layout, &self.keyring, masters)
    }

    /// What the WAL and the state database are encrypted with.
    pub fn cipher(&self, masters: &MasterKeys) -> Result<Option<Cipher>, StorageError> {
        Ok(self.key(masters)?.map(|key| key.cipher))
    }
}

/// Keeps the last name, by which `member` is told from a copy of it.
fn past_roots_link(member: PathBuf) -> PathBuf {
    match member.parent().zip(member.file_name()) {
        Some((root, name)) if files::check_path(root).is_err() => files::pinned(root).join(name),
        _ => member,
    }
}

/// A stopped member, locked so that it cannot start while this value exists. A missing format
/// header is tolerated, because the identity is not needed.
#[derive(Debug)]
pub struct StoppedMember {
    layout: Layout,
    store: Option<u64>,
    keyring: Keyring,
    _lock: Option<Lock>,
}

impl StoppedMember {
    /// Finds our `member/` directory from a path to a data directory, to `member/` or a copy of it,
    /// or to `member/snap/db`, where the Go etcd keeps its database.
    pub fn locate(path: &Path) -> Option<PathBuf> {
        let path = absolute(path).ok()?;
        let above_db =
            path.ancestors().nth(2).filter(|_| path.ends_with("snap/db") && !path.exists());
        let candidates = [path.join(MEMBER), path.clone()].into_iter();
        let mut candidates = candidates.chain(above_db.map(Path::to_path_buf));
        candidates.find(|member| member.join("state").join(CURRENT).is_file())
    }

    /// Locks the member that [`Self::locate`] finds. Fails if it is running or has an unknown
    /// format version.
    pub fn open(path: &Path, wal_dir: Option<&Path>) -> Result<Self, StorageError> {
        let member = Self::locate(path).ok_or_else(|| no_member(&Layout::new(path, None)))?;
        let member = past_roots_link(member);
        let root = member.parent().unwrap_or(&member).to_path_buf();
        let lock = root.join(LOCK);
        let lock = match member.ends_with(MEMBER).then(|| files::open(&lock)) {
            Some(Ok(file)) => Some(lock_file(file, &lock)?),
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                return Err(StorageError::io("open", &lock)(error));
            }
            _ => None,
        };
        let layout = Layout::with_member(&root, member, wal_dir);
        let (store, keyring) = match format::read(&layout.header())? {
            Some(header) if header.identity().is_none() => return Err(no_member(&layout)),
            Some(header) => (header.store, header.keyring),
            // The outer copy has the keys too, but says nothing about a renamed `member/`.
            None => {
                let outer = format::read(&layout.outer_header()).ok().flatten();
                let outer = outer.filter(|_| layout.member.ends_with(MEMBER));
                (None, outer.map(|header| header.keyring).unwrap_or_default())
            }
        };
        Ok(Self { layout, store, keyring, _lock: lock })
    }

    /// What the WAL and the state database are encrypted with.
    pub fn cipher(&self, masters: &MasterKeys) -> Result<Option<Cipher>, StorageError> {
        Ok(Keys::for_tool(&self.layout, &self.keyring, masters)?.map(|key| key.cipher))
    }

    /// What the state database is encrypted with; known during a change of key, too.
    pub fn state_cipher(&self, masters: &MasterKeys) -> Result<Option<Cipher>, StorageError> {
        Ok(Keys::of_state(&self.layout, self.keyring.clone(), masters)?.map(|key| key.cipher))
    }

    /// The directory of the current state database.
    pub fn state(&self) -> Result<PathBuf, StorageError> {
        valid_state(&self.layout.states())
    }

    /// The WAL directory. Fails if it holds no WAL or that of another store, or if a copy was
    /// unpacked over newer files.
    pub fn wal(&self) -> Result<&Path, StorageError> {
        log_owner::check(&self.layout, self.store)?;
        let Layout { member, wal, .. } = &self.layout;
        if segments(wal)?.is_empty() {
            return Err(StorageError::NoLog { member: member.clone(), wal: wal.clone() });
        }
        leftovers::check(&self.layout)?;
        Ok(wal)
    }
}
