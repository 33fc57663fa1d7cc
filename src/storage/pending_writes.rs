//! Changes that are decided and not in the database yet.
//!
//! fjall syncs tables and manifests while it holds the locks that a commit needs: for 50 ms and more where
//! millions of records are merged. The apply thread must not wait for that, and need not: what it applies is
//! in the log. So it leaves its changes here. Every read finds them, and what came together in a while is
//! committed together.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

use super::keyspace::Space;
use crate::types::clock::Clock;

/// What an entry takes besides its key and value: a place in the map, the headers of both.
const OVERHEAD: usize = 128;

/// The newest values of changed keys; nothing for those that are deleted.
pub(super) type Keys = BTreeMap<Bytes, Option<Bytes>>;

/// At least what the changes of these keys take in a memory buffer of the database.
pub(super) fn size_of(keys: &Keys) -> u64 {
    let size = |(key, value): (&Bytes, &Option<Bytes>)| {
        OVERHEAD + key.len() + value.as_ref().map_or(0, Bytes::len)
    };
    keys.iter().map(size).sum::<usize>() as u64
}

/// Changes that belong together: a later one of the same key takes the place of the one before.
#[derive(Clone, Default)]
pub(super) struct Changes {
    spaces: [Keys; Space::ALL.len()],
    bytes: usize,
}

impl Changes {
    pub(super) fn set(&mut self, space: Space, key: Bytes, value: Option<Bytes>) {
        self.bytes += OVERHEAD + key.len() + value.as_ref().map_or(0, Bytes::len);
        if let Some(keys) = self.spaces.get_mut(space.slot()) {
            keys.insert(key, value);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.spaces.iter().map(BTreeMap::len).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.spaces.iter().all(BTreeMap::is_empty)
    }

    /// The changed keys of every space that has some.
    pub(super) fn spaces(&self) -> impl Iterator<Item = (Space, &Keys)> + Clone {
        Space::ALL.into_iter().zip(&self.spaces).filter(|(_, keys)| !keys.is_empty())
    }

    fn keys(&self, space: Space) -> Option<&Keys> {
        self.spaces.get(space.slot()).filter(|keys| !keys.is_empty())
    }

    fn add(&mut self, later: Self) {
        self.bytes += later.bytes;
        for (keys, later) in self.spaces.iter_mut().zip(later.spaces) {
            if keys.is_empty() {
                *keys = later;
            } else {
                keys.extend(later);
            }
        }
    }
}

/// All pending changes at one moment; cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Layers {
    /// Being committed.
    under_way: Arc<Changes>,
    /// Came since.
    left: Arc<Changes>,
}

impl Layers {
    /// What is to become of a key; `None` if it is not changed.
    pub(super) fn get(&self, space: Space, key: &[u8]) -> Option<Option<Bytes>> {
        let layers = [&self.left, &self.under_way];
        layers.into_iter().find_map(|layer| layer.keys(space)?.get(key).cloned())
    }

    /// The changed keys between bounds that do not cross.
    pub(super) fn range(&self, space: Space, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Keys {
        let mut all = Keys::new();
        for keys in [&self.under_way, &self.left].into_iter().filter_map(|layer| layer.keys(space))
        {
            let changed = keys.range::<[u8], _>((from, to));
            all.extend(changed.map(|(key, value)| (key.clone(), value.clone())));
        }
        all
    }
}

/// The pending changes of a database.
#[derive(Default)]
pub(super) struct Pending {
    layers: Mutex<Layers>,
    /// Held during a commit, so that changes are committed in their order.
    turn: Mutex<()>,
    /// Since when.
    began: Mutex<Option<Instant>>,
}

impl Pending {
    /// Adds changes; returns how many bytes wait to be committed.
    pub(super) fn leave(&self, changes: Changes) -> u64 {
        let mut layers = self.layers.lock();
        let left = Arc::make_mut(&mut layers.left);
        left.add(changes);
        left.bytes as u64
    }

    /// How many bytes wait to be committed, besides those of a commit under way.
    pub(super) fn waiting(&self) -> u64 {
        self.layers.lock().left.bytes as u64
    }

    /// As [`Layers::get`].
    pub(super) fn get(&self, space: Space, key: &[u8]) -> Option<Option<Bytes>> {
        self.layers.lock().get(space, key)
    }

    /// What is pending, and with it what `look` finds in the database: nothing is missing in both, and
    /// nothing newer is there than is pending.
    pub(super) fn with<T>(&self, look: impl FnOnce() -> T) -> (Layers, T) {
        let layers = self.layers.lock();
        let found = look();
        (layers.clone(), found)
    }

    /// Runs `work` while no commit is under way.
    pub(super) fn alone<T>(&self, work: impl FnOnce() -> T) -> T {
        let _turn = self.turn.lock();
        work()
    }

    /// How long the commit under way has taken; zero if there is none.
    pub(super) fn at_work(&self) -> Duration {
        let began = *self.began.lock();
        began.map_or(Duration::ZERO, |began| Clock.now().duration_since(began))
    }

    /// Commits everything that waits in the calling thread, after earlier commits.
    pub(super) fn commit_pending<E>(
        &self,
        commit: impl FnOnce(&Changes) -> Result<(), E>,
    ) -> Result<(), E> {
        let _turn = self.turn.lock();
        let changes = {
            let mut layers = self.layers.lock();
            let left = std::mem::take(&mut layers.left);
            if layers.under_way.is_empty() {
                layers.under_way = left;
            } else {
                // A commit has failed. What it was to bring goes with what came since.
                Arc::make_mut(&mut layers.under_way).add(Arc::unwrap_or_clone(left));
            }
            Arc::clone(&layers.under_way)
        };
        if changes.is_empty() {
            return Ok(());
        }
        *self.began.lock() = Some(Clock.now());
        commit(&changes)?;
        *self.began.lock() = None;
        // Freed after the lock.
        let _committed = std::mem::take(&mut self.layers.lock().under_way);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_failed_commit_left_goes_with_what_came_since() {
        let pending = Pending::default();
        let leave = |key: &[u8], value: &'static str| {
            let mut changes = Changes::default();
            changes.set(Space::Meta, Bytes::copy_from_slice(key), Some(value.into()));
            pending.leave(changes);
        };
        leave(b"a", "old");
        leave(b"b", "old");
        assert_eq!(pending.commit_pending(|_| Err("the disk is gone")), Err("the disk is gone"));
        leave(b"b", "new");
        leave(b"c", "new");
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
