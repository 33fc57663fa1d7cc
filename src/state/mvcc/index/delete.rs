//! Deletes many keys in one walk of the B-tree, marking leaves instead of rewriting their entries.

use std::sync::Arc;

use bytes::Bytes;

use super::live::Live;
use super::node::{Inner, Node};
use super::shared_leaf::SharedLeaf;
use etcd_base::types::revision::Revision;

/// The keys to delete below one node.
#[derive(Clone, Copy, Debug)]
pub(super) enum Selection<'a> {
    /// An inclusive lower and an exclusive upper bound; `None` if it lies beyond the node.
    Bounds(Option<&'a [u8]>, Option<&'a [u8]>),
    /// Keys in ascending order.
    Listed(&'a [Bytes]),
}

impl Selection<'_> {
    /// Deletes the selected keys that are live, at consecutive sub revisions from `first` in key
    /// order. Returns their sums.
    pub(super) fn delete(self, node: &mut Arc<Node>, first: Revision) -> Live {
        match Arc::make_mut(node) {
            Node::Leaf(leaf) => self.in_leaf(leaf, first),
            Node::Inner(inner) => self.in_children(inner, first),
        }
    }

    fn in_leaf(self, leaf: &mut SharedLeaf, first: Revision) -> Live {
        let keys = leaf.keys();
        let positions = match self {
            Self::Bounds(from, to) => {
                let start = from.map_or(0, |from| keys.below(from));
                leaf.live_among(start..to.map_or(leaf.len(), |to| keys.below(to)))
            }
            Self::Listed(listed) => {
                leaf.live_among(listed.iter().filter_map(|key| keys.search(key).ok()))
            }
        };
        let deleted = leaf.live((0..leaf.len()).filter(|at| positions & (1_u64 << *at) != 0));
        leaf.delete(positions, first);
        deleted
    }

    fn in_children(self, inner: &mut Inner, first: Revision) -> Live {
        let mut deleted = Live::default();
        for (at, part) in self.split(inner) {
            if let Some(child) = inner.children.get_mut(at).filter(|child| child.live.keys > 0) {
                let next = Revision::new(first.main, first.sub + deleted.keys.cast_signed());
                let removed = part.delete(&mut child.node, next);
                child.live -= removed;
                deleted += removed;
            }
        }
        deleted
    }

    /// The positions of the children that hold selected keys, each with its part of the selection.
    fn split(self, inner: &Inner) -> Vec<(usize, Self)> {
        match self {
            Self::Bounds(from, to) => {
                let first = from.map_or(0, |from| inner.child_of(from));
                let last = to.map_or(inner.separators.len(), |to| inner.child_of(to));
                let part =
                    |at| Self::Bounds(from.filter(|_| at == first), to.filter(|_| at == last));
                (first..=last).map(|at| (at, part(at))).collect()
            }
            Self::Listed(mut rest) => {
                let mut parts = Vec::new();
                while let Some(key) = rest.first() {
                    let at = inner.child_of(key);
                    let within = rest.partition_point(|key| inner.child_of(key) <= at);
                    let (part, later) = rest.split_at(within.max(1));
                    parts.push((at, Self::Listed(part)));
                    rest = later;
                }
                parts
            }
        }
    }
}
