//! Compacts the index leaf by leaf in key order, so that it can pause anywhere and resume.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use super::compacted_records::Dropped;
use super::keys::Keys;
use super::node::{Child, Inner, Leaf, Limits, Node};
use super::shared_leaf::SharedLeaf;
use etcd_base::types::range::KeyRange;

#[derive(Debug)]
pub(super) struct Sweep {
    at: i64,
    range: KeyRange,
    limits: Limits,
    /// Records removed from the key index in this compaction step.
    pub(super) dropped: Dropped,
    /// Number of keys that compaction removed from the index because they have no record left.
    pub(super) keys: u64,
    /// Total bytes of the keys that this compaction step removed from the index.
    pub(super) key_bytes: u64,
}

impl Sweep {
    pub(super) fn new(at: i64, range: KeyRange, limits: Limits) -> Self {
        Self { at, range, limits, dropped: Dropped::default(), keys: 0, key_bytes: 0 }
    }

    /// The positions of a B-tree leaf's keys that lie in the range being compacted.
    fn slots(&self, keys: &Keys) -> Range<usize> {
        let end = match &self.range {
            KeyRange::Single(key) => keys.up_to(key),
            KeyRange::Between(_, end) => keys.below(end),
            KeyRange::From(_) => keys.len(),
        };
        keys.below(self.range.start())..end
    }

    /// Compacts the index leaf that would hold `key`. Returns the first key of the next leaf.
    pub(super) fn leaf_of(&mut self, root: &mut Arc<Node>, key: &[u8]) -> Option<Vec<u8>> {
        let (stale, upper) = self.probe(root, key);
        if stale {
            self.node(root, key);
            flatten(root);
        }
        upper
    }

    /// Checks read-only whether the leaf of `key` has records to compact, to avoid copying it for
    /// nothing. Also returns the leaf's upper key bound.
    fn probe(&self, mut node: &Arc<Node>, key: &[u8]) -> (bool, Option<Vec<u8>>) {
        let mut upper = None;
        loop {
            match &**node {
                Node::Leaf(leaf) => {
                    let mut slots = leaf.slots(self.slots(leaf.keys()));
                    return (slots.any(|slot| slot.is_stale(self.at)), upper);
                }
                Node::Inner(inner) => {
                    let at = inner.child_of(key);
                    if at < inner.separators.len() {
                        upper = Some(inner.separators.key(at));
                    }
                    let Some(child) = inner.children.get(at) else { return (false, upper) };
                    node = &child.node;
                }
            }
        }
    }

    fn node(&mut self, node: &mut Arc<Node>, key: &[u8]) {
        match Arc::make_mut(node) {
            Node::Leaf(leaf) => self.leaf(leaf.whole()),
            Node::Inner(inner) => {
                let at = inner.child_of(key);
                // Compaction removes no live key, so the sums of inner nodes stay valid.
                if let Some(child) = inner.children.get_mut(at) {
                    self.node(&mut child.node, key);
                    tidy(inner, at, &self.limits);
                }
            }
        }
    }

    fn leaf(&mut self, leaf: &mut Leaf) {
        for at in self.slots(&leaf.keys).rev() {
            let slot = &mut leaf.slots[at];
            if slot.is_stale(self.at) && !slot.compact(self.at, &mut self.dropped) {
                self.keys += 1;
                self.key_bytes += leaf.keys.key_len(at) as u64;
                leaf.slots.remove(at);
                leaf.keys.remove(at);
            }
        }
    }
}

/// Removes root nodes that have only one child.
fn flatten(root: &mut Arc<Node>) {
    while let Node::Inner(inner) = &**root {
        *root = match inner.children.as_slice() {
            [] => Arc::new(Leaf::default().into()),
            [only] => only.node.clone(),
            _ => return,
        };
    }
}

/// Removes a B-tree node's child that has become empty, or merges it with a neighbour when it is
/// under a quarter full.
fn tidy(inner: &mut Inner, at: usize, limits: &Limits) {
    let child = &inner.children[at];
    let limit = if matches!(*child.node, Node::Leaf(_)) { limits.leaf } else { limits.fanout };
    let width = child.node.width();
    if width == 0 {
        inner.children.remove(at);
        if inner.separators.len() > 0 {
            inner.separators.remove(at.saturating_sub(1));
        }
    } else if width * 4 < limit && !join(inner, at, limits) && at > 0 {
        join(inner, at - 1, limits);
    }
}

/// Merges two sibling nodes if the result is at most three quarters full.
fn join(inner: &mut Inner, left: usize, limits: &Limits) -> bool {
    let [low, high] = match inner.children.get(left..left + 2) {
        Some([low, high]) => [low, high],
        _ => return false,
    };
    let live = low.live + high.live;
    let node = match (&*low.node, &*high.node) {
        (Node::Leaf(low), Node::Leaf(high)) => join_leaves(low, high, limits).map(Node::from),
        (Node::Inner(low), Node::Inner(high)) => {
            join_inner(low, high, &inner.separators.key(left), limits).map(Node::Inner)
        }
        _ => None,
    };
    let Some(node) = node else { return false };
    inner.children[left] = Child { node: Arc::new(node), live };
    inner.children.remove(left + 1);
    inner.separators.remove(left);
    true
}

fn has_room(count: usize, limit: usize) -> bool {
    count <= limit - limit / 4
}

fn join_leaves(low: &SharedLeaf, high: &SharedLeaf, limits: &Limits) -> Option<Leaf> {
    let parts = [(low.keys(), 0..low.len()), (high.keys(), 0..high.len())];
    let fits = has_room(low.len() + high.len(), limits.leaf)
        && has_room(Keys::gathered(&parts), limits.bytes);
    fits.then(|| {
        let slots = low.slots(0..low.len()).chain(high.slots(0..high.len()));
        Leaf { keys: Keys::gather(&parts), slots: slots.map(Cow::into_owned).collect() }
    })
}

fn join_inner(low: &Inner, high: &Inner, between: &[u8], limits: &Limits) -> Option<Inner> {
    let mut middle = Keys::default();
    middle.insert(0, between);
    let parts = [
        (&low.separators, 0..low.separators.len()),
        (&middle, 0..1),
        (&high.separators, 0..high.separators.len()),
    ];
    let fits = has_room(low.children.len() + high.children.len(), limits.fanout)
        && has_room(Keys::gathered(&parts), limits.bytes);
    fits.then(|| Inner {
        separators: Keys::gather(&parts),
        children: [&*low.children, &high.children].concat(),
    })
}
