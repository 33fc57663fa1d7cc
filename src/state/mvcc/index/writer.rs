//! Write operations on the index.

use bytes::Bytes;

use super::delete::Selection;
use super::key_entry::Write;
use super::node::{Child, Inner, Limits, Node};
use super::root::{Root, Totals, bounds};
use super::{KeyMeta, Step, compact};
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::Revision;

/// A compaction step ends after dropping this many records, even if it has swept only a few leaves.
const MAX_DROPPED_PER_STEP: usize = 16 * 1024;

/// A value's length fits in 32 bits, as that of the gRPC message which brought it does.
fn narrow(value_len: usize) -> u32 {
    u32::try_from(value_len).unwrap_or(u32::MAX)
}

/// The key index and its single writer. Changes are visible in [`Self::view`] at once, and to
/// readers with the next [`Self::root`].
#[derive(Debug, Default)]
pub struct Index {
    root: Root,
    limits: Limits,
    replaced_bytes: u64,
}

impl Index {
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty index with custom node size limits.
    #[cfg(test)]
    pub(super) fn with_limits(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    pub(super) fn from_root(root: Root, limits: Limits) -> Self {
        Self { root, limits, replaced_bytes: 0 }
    }

    /// Takes an O(1) snapshot for readers. The next write to each node then copies that node.
    pub fn root(&self) -> Root {
        self.root.clone()
    }

    /// Borrows the current index, including unpublished changes.
    pub fn view(&self) -> &Root {
        &self.root
    }

    /// The size of the keys and values that were overwritten, or deleted one by one, since the last
    /// call.
    pub(crate) fn take_replaced_bytes(&mut self) -> usize {
        std::mem::take(&mut self.replaced_bytes) as usize
    }

    /// Records a put of a value of `value_len` bytes. Returns the key's new state and its previous
    /// one if it was live.
    pub fn put(
        &mut self,
        key: &Bytes,
        at: Revision,
        lease: i64,
        value_len: usize,
    ) -> (KeyMeta, Option<KeyMeta>) {
        let value_len = narrow(value_len);
        let (after, before) = self.write(key, Write::Put { at, lease, value_len });
        (after.unwrap_or_default(), before)
    }

    /// Replays a stored put. The records of a key must arrive in ascending order.
    pub fn restore(&mut self, key: &[u8], meta: KeyMeta, value_len: usize) {
        self.write(key, Write::Restore(meta, narrow(value_len)));
    }

    /// Records a deletion. Returns the previous state; `None` when the key was not live, in which
    /// case nothing is recorded.
    pub fn tombstone(&mut self, key: &[u8], at: Revision) -> Option<KeyMeta> {
        self.root.get(key)?;
        self.write(key, Write::Delete(at)).1
    }

    /// Records the deletion of a range's live keys, at consecutive sub revisions from `first` in key
    /// order. Returns their number. Copies no leaf.
    pub fn delete_range(&mut self, range: &KeyRange, first: Revision) -> u64 {
        if let KeyRange::Single(key) = range {
            return self.delete_keys(std::slice::from_ref(key), first);
        }
        let (from, to) = bounds(range);
        self.delete(Selection::Bounds(from, to), first)
    }

    /// As [`Self::delete_range`], for keys in ascending order.
    pub fn delete_keys(&mut self, keys: &[Bytes], first: Revision) -> u64 {
        self.delete(Selection::Listed(keys), first)
    }

    fn delete(&mut self, selection: Selection<'_>, first: Revision) -> u64 {
        let deleted = selection.delete(&mut self.root.node, first).keys;
        self.root.totals.records += deleted;
        self.root.totals.live -= deleted;
        deleted
    }

    /// Replays a stored tombstone even if the key is unknown: a compaction keeps a tombstone that
    /// lies exactly at its revision.
    pub(crate) fn restore_tombstone(&mut self, key: &[u8], at: Revision) {
        self.write(key, Write::Delete(at));
    }

    fn write(&mut self, key: &[u8], write: Write) -> (Option<KeyMeta>, Option<KeyMeta>) {
        let Root { node, totals } = &mut self.root;
        let effect = Node::write(node, key, write, &self.limits);
        totals.records += 1;
        totals.live += effect.added.keys;
        totals.live -= effect.removed.keys;
        self.replaced_bytes += effect.removed.bytes;
        if effect.fresh {
            totals.keys += 1;
            totals.key_bytes += key.len() as u64;
        }
        if let Some(split) = effect.split {
            let left = Child { live: node.live(), node: node.clone() };
            *node = Node::Inner(Inner::above(left, split)).into();
        }
        (effect.after, effect.before)
    }

    #[cfg(test)]
    pub(crate) fn compact_step(&mut self, at: i64, from: Option<Bytes>, max_leaves: usize) -> Step {
        self.compact_range_step(&KeyRange::From(Bytes::new()), at, from, max_leaves)
    }

    /// Compacts up to `max_leaves` leaves of `range` at main revision `at`, starting at key `from`.
    /// Each key keeps its records above `at` and its newest one at or below `at`, unless that is a
    /// tombstone below `at`.
    pub(crate) fn compact_range_step(
        &mut self,
        range: &KeyRange,
        at: i64,
        from: Option<Bytes>,
        max_leaves: usize,
    ) -> Step {
        let mut sweep = compact::Sweep::new(at, range.clone(), self.limits);
        let mut next = from.unwrap_or_else(|| range.start().clone());
        for _ in 0..max_leaves.max(1) {
            match sweep.leaf_of(&mut self.root.node, &next) {
                Some(upper) if !range.ends_before(&upper) => next = upper.into(),
                _ => return self.swept(sweep, None),
            }
            if sweep.dropped.gathered() > MAX_DROPPED_PER_STEP {
                break;
            }
        }
        self.swept(sweep, Some(next))
    }

    fn swept(&mut self, sweep: compact::Sweep, next: Option<Bytes>) -> Step {
        let Totals { keys, key_bytes, records, .. } = &mut self.root.totals;
        *records -= sweep.dropped.len() as u64;
        *keys -= sweep.keys;
        *key_bytes -= sweep.key_bytes;
        Step { dropped: sweep.dropped, next }
    }
}
