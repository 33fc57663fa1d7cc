//! Bulk loading of the index from sorted keys; each leaf is built once.

use super::key_entry::Slot;
use super::keys::{Keys, shared};
use super::node::{Child, Inner, Leaf, Limits, Node};
use super::root::{Root, Totals};
use super::writer::Index;

/// Builds an index from keys in ascending order.
#[derive(Debug)]
pub(super) struct BulkLoader {
    limits: Limits,
    /// The keys of the unfinished leaf end to end, where each ends, and its slots.
    keys: Vec<u8>,
    ends: Vec<usize>,
    slots: Vec<Slot>,
    /// Finished leaves, each with the separator to its left. The first separator is unused.
    leaves: Vec<(Vec<u8>, Child)>,
    totals: Totals,
}

/// Bulk-loaded B-tree nodes keep an eighth free: a full one would split at the first insert.
fn filled(limit: usize) -> usize {
    (limit - limit / 8).max(2)
}

impl BulkLoader {
    pub(super) fn new() -> Self {
        Self::with_limits(Limits::default())
    }

    pub(super) fn with_limits(limits: Limits) -> Self {
        Self {
            limits,
            keys: Vec::new(),
            ends: Vec::new(),
            slots: Vec::new(),
            leaves: Vec::new(),
            totals: Totals::default(),
        }
    }

    /// Appends a key. Returns `false` if it is not greater than the previous one.
    pub(super) fn push(&mut self, key: &[u8], slot: Slot) -> bool {
        if !self.slots.is_empty() {
            if key <= self.last() {
                return false;
            }
            if self.slots.len() >= filled(self.limits.leaf) || self.is_too_wide_with(key) {
                self.end_leaf();
            }
        }
        if self.slots.is_empty() {
            self.slots.reserve_exact(filled(self.limits.leaf));
        }
        self.totals.keys += 1;
        self.totals.key_bytes += key.len() as u64;
        self.totals.records += slot.records() as u64;
        self.totals.live += u64::from(slot.is_live());
        self.keys.extend_from_slice(key);
        self.ends.push(self.keys.len());
        self.slots.push(slot);
        true
    }

    fn first(&self) -> &[u8] {
        &self.keys[..self.ends.first().copied().unwrap_or(0)]
    }

    fn last(&self) -> &[u8] {
        &self.keys[self.ends.iter().nth_back(1).copied().unwrap_or(0)..]
    }

    /// Whether the key suffixes of the unfinished leaf would exceed their limit with `key`.
    fn is_too_wide_with(&self, key: &[u8]) -> bool {
        let bytes = self.keys.len() + key.len();
        bytes > self.limits.bytes
            && bytes - shared(self.first(), key) * (self.ends.len() + 1) > self.limits.bytes
    }

    fn end_leaf(&mut self) {
        let keys = Keys::from_sorted(&self.keys, &self.ends, shared(self.first(), self.last()));
        let leaf = Leaf { keys, slots: std::mem::take(&mut self.slots) };
        self.keys.clear();
        self.ends.clear();
        let separator = match self.leaves.last().map(|(_, child)| &*child.node) {
            Some(Node::Leaf(left)) => Keys::separator(left.keys(), &leaf.keys),
            _ => Vec::new(),
        };
        self.leaves.push((separator, Child::new(leaf.into())));
    }

    pub(super) fn finish(mut self) -> Index {
        if !self.slots.is_empty() {
            self.end_leaf();
        }
        let mut level = self.leaves;
        while level.len() > 1 {
            level = above(level, &self.limits);
        }
        let root = match level.pop() {
            Some((_, child)) => Root { node: child.node, totals: self.totals },
            None => Root::default(),
        };
        Index::from_root(root, self.limits)
    }
}

fn above(level: Vec<(Vec<u8>, Child)>, limits: &Limits) -> Vec<(Vec<u8>, Child)> {
    let mut parents: Vec<(Vec<u8>, Inner)> = Vec::new();
    for (separator, child) in level {
        let open = parents.last_mut().map(|(_, inner)| inner).filter(|inner| {
            inner.children.len() < 2
                || (inner.children.len() < filled(limits.fanout)
                    && inner.separators.suffix_bytes_with(&separator) <= limits.bytes)
        });
        if let Some(inner) = open {
            inner.separators.insert(inner.separators.len(), &separator);
            inner.children.push(child);
        } else {
            let inner = Inner { children: vec![child], ..Inner::default() };
            parents.push((separator, inner));
        }
    }
    parents
        .into_iter()
        .map(|(separator, inner)| (separator, Child::new(Node::Inner(inner))))
        .collect()
}
