//! Selects the key that decrypts a data directory, and the key to re-encrypt it with.

use super::StorageError;
use super::layout::Layout;
use crate::encryption::{Cipher, DataKey, Keyring, MasterKeys};
use crate::generations::valid_number;

/// A data key, or `None` for plaintext.
pub(super) type Key = Option<DataKey>;

pub(super) fn cipher(key: &Key) -> Option<&Cipher> {
    key.as_ref().map(|key| &key.cipher)
}

/// The unwrapped data keys of a data directory.
#[derive(Debug, Default)]
pub(super) struct Keys {
    /// The key of the current state database.
    pub(super) current: Key,
    /// The key of some WAL segments, if a change of key was interrupted.
    pub(super) previous: Option<Key>,
    /// The key under which the store is to be rewritten, if that is due.
    pub(super) next: Option<Key>,
    /// Whether a full disk has kept the header from getting a changed keyring.
    pub(super) is_unsaved: bool,
}

impl Keys {
    /// The key of a new store.
    pub(super) fn generate(masters: &MasterKeys) -> Result<Key, StorageError> {
        masters.current.as_deref().map(DataKey::generate).transpose()
    }

    /// The keys of a member that is about to start. Changes nothing on disk; `keyring` becomes what
    /// the header should say.
    pub(super) fn for_start(
        layout: &Layout,
        keyring: &mut Keyring,
        masters: &MasterKeys,
    ) -> Result<Self, StorageError> {
        forget_unbegun_change(layout, keyring)?;
        let open = |wrapped| DataKey::open(wrapped, masters, &layout.root);
        let mut current = keyring.key.as_ref().map(open).transpose()?;
        let previous = keyring.previous.as_ref().map(|previous| {
            previous.key.as_ref().map(|wrapped| open(wrapped).map(|it| it.key)).transpose()
        });
        let previous = previous.transpose()?;
        let next = match (&mut current, masters.current.as_deref()) {
            (None, None) => None,
            (Some(current), Some(master)) if current.by_current => {
                current.rewrap(master)?;
                None
            }
            _ => Some(Self::generate(masters)?),
        };
        let current = current.map(|it| it.key);
        keyring.key = current.as_ref().map(DataKey::stored);
        Ok(Self { current, previous, next, is_unsaved: false })
    }

    /// The one key of a store, for a tool that leaves it under that key.
    pub(super) fn for_tool(
        layout: &Layout,
        keyring: &Keyring,
        masters: &MasterKeys,
    ) -> Result<Key, StorageError> {
        let mut keyring = keyring.clone();
        forget_unbegun_change(layout, &mut keyring)?;
        if keyring.previous.is_some() {
            return Err(StorageError::UnfinishedKeyChange { dir: layout.root.clone() });
        }
        Self::of_state(layout, keyring, masters)
    }

    /// The key of the current state database, which has only one even during a change of key.
    pub(super) fn of_state(
        layout: &Layout,
        mut keyring: Keyring,
        masters: &MasterKeys,
    ) -> Result<Key, StorageError> {
        forget_unbegun_change(layout, &mut keyring)?;
        let opened = keyring.key.map(|wrapped| DataKey::open(&wrapped, masters, &layout.root));
        Ok(opened.transpose()?.map(|it| it.key))
    }
}

/// Reverts a change of key that was interrupted before the new state database became current.
/// No file that counts is under the new key then.
fn forget_unbegun_change(layout: &Layout, keyring: &mut Keyring) -> Result<(), StorageError> {
    if let Some(previous) = &keyring.previous
        && previous.state == valid_number(&layout.states())?
    {
        *keyring = Keyring { key: previous.key.clone(), previous: None };
    }
    Ok(())
}
