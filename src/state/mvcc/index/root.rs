//! Read operations on an immutable version of the index.

use std::borrow::Cow;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;

use super::KeyMeta;
use super::key_entry::Slot;
use super::live::Live;
use super::node::{Leaf, Node};
use super::shared_leaf::SharedLeaf;
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::Revision;
use etcd_proto::load::Space;

/// Key and record counts of the whole key index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) live: u64,
    /// Number of keys in the index, including deleted ones that still have records.
    pub(super) keys: u64,
    /// Total length of all keys that have a record.
    pub(super) key_bytes: u64,
    /// Number of MVCC records in the index, tombstones included.
    pub(super) records: u64,
}

/// An immutable snapshot of the index, cheap to clone. It keeps its nodes alive, so hold it only
/// for one request.
#[derive(Clone, Debug)]
pub struct Root {
    pub(super) node: Arc<Node>,
    pub(super) totals: Totals,
}

impl Default for Root {
    fn default() -> Self {
        Self { node: Arc::new(Leaf::default().into()), totals: Totals::default() }
    }
}

/// Which leaves a [`Walk`] visits, and from which end.
#[derive(Clone, Copy)]
struct Route {
    /// Whether the traversal skips B-tree nodes whose keys are all deleted.
    live_only: bool,
    descending: bool,
}

impl Route {
    const ALL: Self = Self { live_only: false, descending: false };
    const LIVE: Self = Self { live_only: true, descending: false };
    const LIVE_DESCENDING: Self = Self { live_only: true, descending: true };
}

/// An in-order traversal of the B-tree's leaves.
struct Walk<'a, F> {
    route: Route,
    visit: &'a mut F,
}

impl<F: FnMut(&SharedLeaf, Range<usize>) -> ControlFlow<()>> Walk<'_, F> {
    /// Visits the part of each leaf that lies at or above `from` and below `to`.
    fn node(&mut self, node: &Node, from: Option<&[u8]>, to: Option<&[u8]>) -> ControlFlow<()> {
        let inner = match node {
            Node::Leaf(leaf) => {
                let start = from.map_or(0, |from| leaf.keys().below(from));
                let end = to.map_or(leaf.len(), |to| leaf.keys().below(to));
                return if start < end {
                    (self.visit)(leaf, start..end)
                } else {
                    ControlFlow::Continue(())
                };
            }
            Node::Inner(inner) => inner,
        };
        let Some(widest) = inner.children.len().checked_sub(1) else {
            return ControlFlow::Continue(());
        };
        let first = from.map_or(0, |from| inner.child_of(from));
        let last = to.map_or(widest, |to| inner.child_of(to));
        for step in 0..(last + 1).saturating_sub(first) {
            let at = if self.route.descending { last - step } else { first + step };
            let child = &inner.children[at];
            if self.route.live_only && child.live.keys == 0 {
                continue;
            }
            self.node(&child.node, from.filter(|_| at == first), to.filter(|_| at == last))?;
        }
        ControlFlow::Continue(())
    }
}

/// The inclusive lower and exclusive upper bound of a range.
pub(super) fn bounds(range: &KeyRange) -> (Option<&[u8]>, Option<&[u8]>) {
    match range {
        KeyRange::Single(key) => (Some(key), Some(key)),
        KeyRange::Between(start, end) => (Some(start), Some(end)),
        KeyRange::From(start) => (Some(start), None),
    }
}

impl Root {
    fn slot(&self, key: &[u8]) -> Option<Cow<'_, Slot>> {
        let mut node = &self.node;
        loop {
            match &**node {
                Node::Leaf(leaf) => return Some(leaf.slot(leaf.keys().search(key).ok()?)),
                Node::Inner(inner) => node = &inner.children.get(inner.child_of(key))?.node,
            }
        }
    }

    /// The key's revisions and version; `None` if it is deleted or never existed.
    pub fn get(&self, key: &[u8]) -> Option<KeyMeta> {
        self.slot(key)?.meta()
    }

    /// The newest record of the key at or below main revision `rev`; `None` if there is none or it
    /// is a tombstone.
    pub(crate) fn get_at(&self, key: &[u8], rev: i64) -> Option<Revision> {
        self.slot(key)?.at(rev)
    }

    fn leaves(
        &self,
        range: &KeyRange,
        route: Route,
        mut visit: impl FnMut(&SharedLeaf, Range<usize>) -> ControlFlow<()>,
    ) {
        let (from, to) = bounds(range);
        if from.zip(to).is_some_and(|(from, to)| from >= to) {
            return;
        }
        // The visitor knows whether it stopped the walk, so the result is not needed.
        let _ = Walk { route, visit: &mut visit }.node(&self.node, from, to);
    }

    /// Visits the live keys of a range in ascending order until the visitor breaks.
    pub fn for_each(
        &self,
        range: &KeyRange,
        mut visit: impl FnMut(&[u8], KeyMeta) -> ControlFlow<()>,
    ) {
        self.each(range, Route::LIVE, Slot::meta, &mut visit);
    }

    /// As [`Self::for_each`], with the length of each key, which spares putting it together.
    pub(crate) fn for_each_length(&self, range: &KeyRange, mut visit: impl FnMut(usize, KeyMeta)) {
        if let KeyRange::Single(key) = range {
            return self.get(key).into_iter().for_each(|meta| visit(key.len(), meta));
        }
        self.leaves(range, Route::LIVE, |leaf, part| {
            for at in part {
                if let Some(meta) = leaf.slot(at).meta() {
                    visit(leaf.keys().key_len(at), meta);
                }
            }
            ControlFlow::Continue(())
        });
    }

    /// Visits the live keys of a range in descending order until the visitor breaks.
    pub(crate) fn for_each_rev(
        &self,
        range: &KeyRange,
        mut visit: impl FnMut(&[u8], KeyMeta) -> ControlFlow<()>,
    ) {
        self.each(range, Route::LIVE_DESCENDING, Slot::meta, &mut visit);
    }

    /// Visits the keys of a range that were live at main revision `rev`, ascending, each with the
    /// revision of its value then.
    pub(crate) fn for_each_at(
        &self,
        range: &KeyRange,
        rev: i64,
        mut visit: impl FnMut(&[u8], Revision) -> ControlFlow<()>,
    ) {
        self.each(range, Route::ALL, |slot| slot.at(rev), &mut visit);
    }

    /// Visits the keys of a range that have records, live or not, ascending, each with the space of
    /// its records.
    pub(crate) fn for_each_space(
        &self,
        range: &KeyRange,
        mut visit: impl FnMut(&[u8], Space) -> ControlFlow<()>,
    ) {
        if let KeyRange::Single(key) = range {
            if let Some(slot) = self.slot(key) {
                let _ = visit(key, slot.space(key.len()));
            }
            return;
        }
        let mut key = Vec::new();
        let mut spaces = Vec::new();
        self.leaves(range, Route::ALL, |leaf, part| {
            let keys = leaf.keys();
            // A loop of its own lets the processor fetch the histories of several keys at once.
            spaces.clear();
            spaces.extend(part.clone().map(|at| leaf.slot(at).space(keys.key_len(at))));
            keys.prefix().clone_into(&mut key);
            part.zip(&spaces).try_for_each(|(at, space)| {
                key.truncate(keys.prefix().len());
                key.extend_from_slice(keys.suffix(at));
                visit(&key, *space)
            })
        });
    }

    /// Visits every key that has a record above main revision `above`, live or not, ascending.
    pub(super) fn for_each_slot(
        &self,
        above: i64,
        mut visit: impl FnMut(&[u8], &Slot) -> ControlFlow<()>,
    ) {
        let mut key = Vec::new();
        let _ = Walk {
            route: Route::ALL,
            visit: &mut |leaf: &SharedLeaf, part: Range<usize>| {
                part.into_iter().try_for_each(|at| {
                    let slot = leaf.slot(at);
                    if slot.newest().main <= above {
                        return ControlFlow::Continue(());
                    }
                    key.clear();
                    key.extend_from_slice(leaf.keys().prefix());
                    key.extend_from_slice(leaf.keys().suffix(at));
                    visit(&key, &slot)
                })
            },
        }
        .node(&self.node, None, None);
    }

    fn each<T>(
        &self,
        range: &KeyRange,
        route: Route,
        select: impl Fn(&Slot) -> Option<T>,
        visit: &mut impl FnMut(&[u8], T) -> ControlFlow<()>,
    ) {
        if let KeyRange::Single(key) = range {
            if let Some(found) = self.slot(key).and_then(|slot| select(&slot)) {
                let _ = visit(key, found);
            }
            return;
        }
        let mut key = Vec::new();
        self.leaves(range, route, |leaf, part| {
            key.clear();
            key.extend_from_slice(leaf.keys().prefix());
            let prefix = key.len();
            for step in 0..part.len() {
                let at = if route.descending { part.end - 1 - step } else { part.start + step };
                let Some(found) = select(&leaf.slot(at)) else { continue };
                key.truncate(prefix);
                key.extend_from_slice(leaf.keys().suffix(at));
                visit(&key, found)?;
            }
            ControlFlow::Continue(())
        });
    }

    /// The sums of the keys below `key`.
    fn below(&self, key: &[u8]) -> Live {
        let mut node = &self.node;
        let mut sums = Live::default();
        loop {
            match &**node {
                Node::Leaf(leaf) => return sums + leaf.live(0..leaf.keys().below(key)),
                Node::Inner(inner) => {
                    let at = inner.child_of(key);
                    let (below, rest) = inner.children.split_at(at.min(inner.children.len()));
                    sums += below.iter().map(|child| child.live).sum::<Live>();
                    let Some(child) = rest.first() else { return sums };
                    node = &child.node;
                }
            }
        }
    }

    /// The sums of a range. Takes two walks down the tree, however wide the range.
    fn live(&self, range: &KeyRange) -> Live {
        let mut sums = match range {
            KeyRange::Single(key) => {
                return self.slot(key).map(|slot| slot.live(key.len())).unwrap_or_default();
            }
            KeyRange::Between(start, end) => self.below(end.max(start)),
            KeyRange::From(_) => self.node.live(),
        };
        sums -= self.below(range.start());
        sums
    }

    /// The live key that follows `skipped` others at or above `from`. Takes two walks down the tree.
    pub(crate) fn nth_from(&self, from: &[u8], skipped: u64) -> Option<Bytes> {
        let mut node = &self.node;
        let mut rank = self.below(from).keys + skipped;
        loop {
            match &**node {
                Node::Leaf(leaf) => {
                    let mut live = (0..leaf.len()).filter(|at| leaf.slot(*at).is_live());
                    return Some(leaf.keys().key(live.nth(usize::try_from(rank).ok()?)?).into());
                }
                Node::Inner(inner) => {
                    let mut children = inner.children.iter();
                    let mut child = children.next()?;
                    while rank >= child.live.keys {
                        rank -= child.live.keys;
                        child = children.next()?;
                    }
                    node = &child.node;
                }
            }
        }
    }

    /// How many keys of the range are live, in logarithmic time.
    pub fn count(&self, range: &KeyRange) -> u64 {
        self.live(range).keys
    }

    /// The sum of `Self::live_size` over a range, in logarithmic time.
    pub fn live_bytes(&self, range: &KeyRange) -> u64 {
        self.live(range).bytes
    }

    /// [`Self::count`] and [`Self::live_bytes`] in one search.
    pub(crate) fn count_and_bytes(&self, range: &KeyRange) -> (u64, u64) {
        let live = self.live(range);
        (live.keys, live.bytes)
    }

    /// The length of the key plus that of its value; `None` if it is deleted or never existed.
    pub(crate) fn live_size(&self, key: &[u8]) -> Option<u64> {
        self.slot(key).filter(|slot| slot.is_live()).map(|slot| slot.live(key.len()).bytes)
    }

    /// How many keys of the range were live at main revision `rev`. Walks the range.
    pub(crate) fn count_at(&self, range: &KeyRange, rev: i64) -> u64 {
        if let KeyRange::Single(key) = range {
            return u64::from(self.get_at(key, rev).is_some());
        }
        let mut count = 0;
        self.leaves(range, Route::ALL, |leaf, part| {
            count += leaf.slots(part).filter(|slot| slot.at(rev).is_some()).count() as u64;
            ControlFlow::Continue(())
        });
        count
    }

    pub fn len(&self) -> u64 {
        self.totals.live
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many records the index refers to, tombstones included.
    pub fn revisions(&self) -> u64 {
        self.totals.records
    }

    /// Estimates the index's memory in bytes. It ignores both prefix compression and spare
    /// capacity, which roughly cancel out.
    pub fn memory(&self) -> u64 {
        let Totals { keys, key_bytes, records, .. } = self.totals;
        key_bytes + keys * KEY_COST + (records - keys) * RECORD_COST
    }
}

/// Estimated bytes per key: its slot, its buffer offset and a share of the inner nodes.
const KEY_COST: u64 = 50;
/// Estimated bytes per older record, including a share of its history chunk.
const RECORD_COST: u64 = 40;
