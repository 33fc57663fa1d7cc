//! Buffers applied changes until they are committed to fjall.
//!
//! fjall syncs tables and manifests while holding the locks that a commit needs, for 50 ms and more
//! during large compactions. The apply thread need not wait for that, because its entries are in
//! the WAL. It stages its changes here, where all reads see them, and they are committed later as
//! one batch.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::keyspace::Space;
use etcd_base::failpoint::scaled;
use etcd_base::memory::shares;

/// Estimated memory per changed key besides key and value: the map node and two `Bytes` headers.
const OVERHEAD: usize = 128;
/// Bytes from which a record counts as large.
const LARGE_RECORD: usize = 1 << 10;

/// The newest value of each changed key; `None` marks a deletion.
pub(crate) type Keys = BTreeMap<Bytes, Option<Bytes>>;

/// An upper estimate of the memtable space that these changes need.
pub(crate) fn size_of(keys: &Keys) -> u64 {
    let size = |(key, value): (&Bytes, &Option<Bytes>)| {
        OVERHEAD + key.len() + value.as_ref().map_or(0, Bytes::len)
    };
    keys.iter().map(size).sum::<usize>() as u64
}

/// The bytes that wait for the next commit to fjall.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Staged {
    /// Those of large records.
    pub(crate) large: u64,
    pub(crate) other: u64,
    /// Whether members, users or alarms are among them.
    pub(crate) has_settings: bool,
}

impl Staged {
    pub fn bytes(self) -> u64 {
        self.large + self.other
    }

    /// The sum to which a change belongs, and its bytes.
    fn of(&mut self, space: Space, key_bytes: usize, value: Option<&Bytes>) -> (&mut u64, u64) {
        let length = value.map_or(0, Bytes::len);
        let is_large = space == Space::Records && length >= LARGE_RECORD;
        let sum = if is_large { &mut self.large } else { &mut self.other };
        (sum, (OVERHEAD + key_bytes + length) as u64)
    }
}

/// A set of changes in which a later change of a key replaces the earlier one.
#[derive(Clone, Default)]
pub(crate) struct Changes {
    spaces: [Keys; Space::ALL.len()],
    bytes: Staged,
}

impl Changes {
    pub(crate) fn set(&mut self, space: Space, key: Bytes, value: Option<Bytes>) {
        let Some(keys) = self.spaces.get_mut(space.slot()) else { return };
        self.bytes.has_settings |= matches!(space, Space::Members | Space::Auth | Space::Alarms);
        let key_bytes = key.len();
        let (sum, bytes) = self.bytes.of(space, key_bytes, value.as_ref());
        *sum += bytes;
        if let Some(replaced) = keys.insert(key, value) {
            let (sum, bytes) = self.bytes.of(space, key_bytes, replaced.as_ref());
            *sum -= bytes;
        }
    }

    pub(crate) fn large_bytes(&self) -> u64 {
        self.bytes.large
    }

    /// The bytes that count against the limit of staged changes.
    fn counted_bytes(&self) -> u64 {
        self.bytes.other + self.bytes.large.saturating_sub(scaled(shares().gathered))
    }

    pub(crate) fn len(&self) -> usize {
        self.spaces.iter().map(BTreeMap::len).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.spaces.iter().all(BTreeMap::is_empty)
    }

    /// Iterates over the keyspaces that have uncommitted changes, each with its changed keys.
    pub(crate) fn spaces(&self) -> impl Iterator<Item = (Space, &Keys)> + Clone {
        Space::ALL.into_iter().zip(&self.spaces).filter(|(_, keys)| !keys.is_empty())
    }

    pub(crate) fn keys(&self, space: Space) -> Option<&Keys> {
        self.spaces.get(space.slot()).filter(|keys| !keys.is_empty())
    }

    fn add(&mut self, later: Self) {
        if self.is_empty() {
            *self = later;
            return;
        }
        for (space, keys) in Space::ALL.into_iter().zip(later.spaces) {
            keys.into_iter().for_each(|(key, value)| self.set(space, key, value));
        }
    }
}

/// A snapshot of all uncommitted changes; cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Layers {
    committing: Arc<Changes>,
    /// The changes staged since the most recent commit to fjall began.
    staged: Arc<Changes>,
}

impl Layers {
    /// The uncommitted value of a key: `Some(None)` for a deletion, `None` if it is unchanged.
    pub(crate) fn get(&self, space: Space, key: &[u8]) -> Option<Option<Bytes>> {
        let layers = [&self.staged, &self.committing];
        layers.into_iter().find_map(|layer| layer.keys(space)?.get(key).cloned())
    }

    /// The uncommitted changes in a key range, whose bounds must not be inverted.
    pub(crate) fn range(&self, space: Space, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Keys {
        let mut all = Keys::new();
        for keys in
            [&self.committing, &self.staged].into_iter().filter_map(|layer| layer.keys(space))
        {
            let changed = keys.range::<[u8], _>((from, to));
            all.extend(changed.map(|(key, value)| (key.clone(), value.clone())));
        }
        all
    }
}

/// The changes that are applied but not yet committed to fjall.
#[derive(Default)]
pub(crate) struct Pending {
    layers: Mutex<Layers>,
    /// Held during a commit, so that changes are committed in their order.
    commit_lock: Mutex<()>,
    /// When the running commit to fjall began.
    began: Mutex<Option<Instant>>,
}

impl Pending {
    /// Buffers changes for the next commit to fjall, and returns [`Self::waiting`].
    pub(crate) fn stage(&self, changes: Changes) -> u64 {
        let mut layers = self.layers.lock();
        let staged = Arc::make_mut(&mut layers.staged);
        staged.add(changes);
        staged.counted_bytes()
    }

    /// Bytes of changes that wait for the next commit to fjall, excluding a running commit's and
    /// the large records that are gathered for a table.
    pub(crate) fn waiting(&self) -> u64 {
        self.layers.lock().staged.counted_bytes()
    }

    pub(crate) fn staged(&self) -> Staged {
        self.layers.lock().staged.bytes
    }

    pub(crate) fn get(&self, space: Space, key: &[u8]) -> Option<Option<Bytes>> {
        self.layers.lock().get(space, key)
    }

    /// Snapshots the changes not yet committed to fjall, and runs `read` under the same lock. The
    /// snapshot and fjall together hold every change, and fjall nothing newer than the snapshot.
    pub(crate) fn with<T>(&self, read: impl FnOnce() -> T) -> (Layers, T) {
        let layers = self.layers.lock();
        let found = read();
        (layers.clone(), found)
    }

    /// Runs `work` while blocking commits to fjall.
    pub(crate) fn exclusively<T>(&self, work: impl FnOnce() -> T) -> T {
        let _turn = self.commit_lock.lock();
        work()
    }

    /// As [`Self::exclusively`], and counts for [`Self::at_work`].
    pub(crate) fn as_commit<T>(&self, work: impl FnOnce() -> T) -> T {
        self.exclusively(|| {
            *self.began.lock() = Some(Instant::now());
            let done = work();
            *self.began.lock() = None;
            done
        })
    }

    /// As [`Self::exclusively`], but returns `None` if a commit is still running after `timeout`.
    pub(crate) fn exclusively_within<T>(
        &self,
        timeout: Duration,
        work: impl FnOnce() -> T,
    ) -> Option<T> {
        let _turn = self.commit_lock.try_lock_for(timeout)?;
        Some(work())
    }

    /// How long the current commit to fjall has been running; zero if there is none.
    pub(crate) fn at_work(&self) -> Duration {
        let began = *self.began.lock();
        began.map_or(Duration::ZERO, |began| Instant::now().duration_since(began))
    }

    /// Commits all staged changes on the calling thread, after any running commit.
    pub(crate) fn commit_pending<E>(
        &self,
        commit: impl FnOnce(&Changes) -> Result<(), E>,
    ) -> Result<(), E> {
        let _turn = self.commit_lock.lock();
        let changes = {
            let mut layers = self.layers.lock();
            let staged = std::mem::take(&mut layers.staged);
            if layers.committing.is_empty() {
                layers.committing = staged;
            } else {
                // The previous commit failed; retry its changes together with the newer ones.
                Arc::make_mut(&mut layers.committing).add(Arc::unwrap_or_clone(staged));
            }
            Arc::clone(&layers.committing)
        };
        if changes.is_empty() {
            return Ok(());
        }
        *self.began.lock() = Some(Instant::now());
        commit(&changes)?;
        *self.began.lock() = None;
        // Bind the committed changes to a name, so that they are freed after the lock is released.
        let _committed = std::mem::take(&mut self.layers.lock().committing);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_commit_is_retried_with_the_newer_changes() {
        let pending = Pending::default();
        let stage = |key: &[u8], value: &'static str| {
            let mut changes = Changes::default();
            changes.set(Space::Meta, Bytes::copy_from_slice(key), Some(value.into()));
            pending.stage(changes);
        };
        stage(b"a", "old");
        stage(b"b", "old");
        assert_eq!(pending.commit_pending(|_| Err("the disk is gone")), Err("the disk is gone"));
        stage(b"b", "new");
        stage(b"c", "new");
        let mut committed = Keys::new();
        let commit = |changes: &Changes| {
            committed.extend(changes.keys(Space::Meta).cloned().unwrap_or_default());
            Ok::<(), &str>(())
        };
        assert_eq!(pending.commit_pending(commit), Ok(()));
        let expected = [("a", "old"), ("b", "new"), ("c", "new")];
        assert!(
            committed.into_iter().eq(expected.map(|(key, value)| (key.into(), Some(value.into()))))
        );
        assert!(pending.get(Space::Meta, b"b").is_none(), "it is committed");
    }
}
