//! Rewrites a store under another data key, or in plaintext, before its member opens it.
//!
//! | step | after a crash |
//! |---|---|
//! | 1. the file `changing-key` is made, and the state is copied into a new database | both are removed |
//! | 2. the header names both keys | the same, and the header is set back |
//! | 3. the copy becomes current | the next start continues from here |
//! | 4. the old database, its index checkpoints and `changing-key` are removed, and each WAL segment is replaced | the same |
//! | 5. the header names the new key alone | |
//!
//! So without `changing-key`, a header with one key says that no file is under another.
//!
//! A running member has only one key, and need not track which file uses which. The key is in the
//! header so that one rename changes it together with the format version.

use std::ops::Bound;
use std::path::Path;

use super::keys::{Key, cipher};
use super::{DataDir, StorageError, headers};
use crate::encryption::{Cipher, DataKey, Keyring, Previous};
use crate::engine::{Engine, Options, Space};
use crate::format;
use crate::generations::{Generations, valid_number};
use crate::wal::{self, WalError};

/// Keys per batch when the small keyspaces are copied.
const BATCH_KEYS: usize = 4096;

#[derive(Debug, thiserror::Error)]
pub enum KeyChangeError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Wal(#[from] WalError),
}

impl DataDir {
    /// Writes the header if opening found no space for a key that was wrapped anew, or for a change
    /// that was taken back. Call it before the member serves or reports its master key.
    pub fn save_keyring(&mut self) -> Result<(), StorageError> {
        if self.keys.is_unsaved {
            headers::write(&self.layout, &self.header)?;
            self.keys.is_unsaved = false;
        }
        Ok(())
    }

    /// Whether the store is not wholly encrypted with the master key that it was opened with.
    pub fn needs_key_change(&self) -> bool {
        self.keys.previous.is_some() || self.keys.next.is_some()
    }

    /// Puts the whole store under the current master key, or in plaintext if there is none. Takes
    /// seconds per gigabyte, and room for a second state database. Call it before the WAL and the
    /// state are opened. After an error the process must stop.
    pub fn change_key(&mut self) -> Result<(), KeyChangeError> {
        self.finish_key_change()?;
        if let Some(next) = self.keys.next.take() {
            // A WAL that is damaged, or in another directory, is refused while nothing has changed.
            let current = cipher(&self.keys.current);
            wal::change_key(&self.layout.wal, current, current)?;
            self.switch_state(next)?;
            self.finish_key_change()?;
        }
        Ok(())
    }

    /// Steps 1 to 3.
    fn switch_state(&mut self, next: Key) -> Result<(), StorageError> {
        let fresh = self.generations.begin_key_change()?;
        let old = Options { cipher: self.cipher(), ..Options::default() };
        let copied = copy(&Engine::open(&self.state(), &old)?, &fresh.path(), cipher(&next));
        copied.map_err(|error| match error {
            error if error.is_no_space() => {
                StorageError::NoSpaceForKeyChange { dir: self.layout.root.clone() }
            }
            other => other,
        })?;
        let state = valid_number(&self.layout.states())?;
        let previous = Some(Previous { key: self.header.keyring.key.take(), state });
        self.header.keyring = Keyring { key: next.as_ref().map(DataKey::stored), previous };
        headers::write(&self.layout, &self.header)?;
        fresh.make_valid()?;
        self.keys.previous = Some(std::mem::replace(&mut self.keys.current, next));
        Ok(())
    }

    /// Steps 4 and 5.
    fn finish_key_change(&mut self) -> Result<(), KeyChangeError> {
        let Some(previous) = self.keys.previous.take() else { return Ok(()) };
        let states = self.layout.states();
        let indexes = self.layout.indexes();
        self.generations = Generations::open(&states, &indexes, true)?;
        wal::change_key(&self.layout.wal, cipher(&previous), cipher(&self.keys.current))?;
        // An interrupted run may have removed or replaced files without syncing that.
        for folder in [&states, &indexes, &self.layout.wal] {
            format::sync_dir(folder)?;
        }
        self.header.keyring.previous = None;
        Ok(headers::write(&self.layout, &self.header)?)
    }
}

/// Copies all pairs of `from` into a new database in `dir`, and makes that durable.
fn copy(from: &Engine, dir: &Path, cipher: Option<&Cipher>) -> Result<(), StorageError> {
    let to = Engine::open(dir, &Options { cipher: cipher.cloned(), ..Options::default() })?;
    to.set_expendable(true);
    let all = |space| from.scan(space, Bound::Unbounded, Bound::Unbounded);
    to.load(Space::Records, all(Space::Records))?;
    let mut batch = to.batch();
    for space in Space::ALL.into_iter().filter(|space| *space != Space::Records) {
        for pair in all(space) {
            let (key, value) = pair?;
            batch.put_bytes(space, key, value);
            if batch.len() >= BATCH_KEYS {
                std::mem::replace(&mut batch, to.batch()).commit()?;
            }
        }
    }
    batch.commit()?;
    to.persist()
}
