//! Copy-on-write B-tree nodes. A node that readers can see is never changed: the writer copies it
//! once and changes the copy until that is published.

use std::sync::Arc;

use super::KeyMeta;
use super::key_entry::{Slot, Write};
use super::keys::{Keys, reserve};
use super::live::Live;
use super::shared_leaf::{MAX_KEYS, SharedLeaf};

/// Size limits at which B-tree nodes split.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Maximum keys in a leaf.
    pub(super) leaf: usize,
    /// Maximum children of an inner node.
    pub(super) fanout: usize,
    /// Maximum bytes of key suffixes in a node; a single key may exceed it.
    pub(super) bytes: usize,
}

impl Default for Limits {
    /// Tuned by measurement: larger B-tree leaves make scans faster and copy-on-write slower.
    fn default() -> Self {
        Self { leaf: MAX_KEYS, fanout: 32, bytes: 32 * 1024 }
    }
}

#[derive(Clone, Debug)]
pub(super) enum Node {
    Leaf(SharedLeaf),
    Inner(Inner),
}

impl From<Leaf> for Node {
    fn from(leaf: Leaf) -> Self {
        Self::Leaf(leaf.into())
    }
}

/// A B-tree leaf: sorted keys and the index entry of each.
#[derive(Clone, Debug, Default)]
pub(super) struct Leaf {
    pub(super) keys: Keys,
    pub(super) slots: Vec<Slot>,
}

/// A pointer to a child node, with the sums of its subtree.
#[derive(Clone, Debug)]
pub(super) struct Child {
    pub(super) node: Arc<Node>,
    pub(super) live: Live,
}

/// An inner B-tree node, with a separator between each two children. Keys at or above a separator
/// go to the child on its right.
#[derive(Clone, Debug, Default)]
pub(super) struct Inner {
    pub(super) separators: Keys,
    pub(super) children: Vec<Child>,
}

/// The right half of a B-tree node that grew too large and was split.
#[derive(Debug)]
pub(super) struct Split {
    pub(super) separator: Vec<u8>,
    pub(super) right: Child,
}

/// The state of a key before and after a write, and the node split that the write caused.
#[derive(Debug, Default)]
pub(super) struct Effect {
    pub(super) before: Option<KeyMeta>,
    pub(super) after: Option<KeyMeta>,
    /// What the key added to the sums before the write, and what it adds now.
    pub(super) removed: Live,
    pub(super) added: Live,
    /// Whether the write added a key that had no records in the index.
    pub(super) fresh: bool,
    pub(super) split: Option<Split>,
}

impl Node {
    pub(super) fn live(&self) -> Live {
        match self {
            Self::Leaf(leaf) => leaf.live(0..leaf.len()),
            Self::Inner(inner) => inner.children.iter().map(|child| child.live).sum(),
        }
    }

    /// Number of keys in a leaf, or of children in an inner node.
    pub(super) fn width(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.len(),
            Self::Inner(inner) => inner.children.len(),
        }
    }

    /// Applies a write to the leaf of `key`, copying shared nodes on the way down.
    pub(super) fn write(node: &mut Arc<Self>, key: &[u8], write: Write, limits: &Limits) -> Effect {
        match Arc::make_mut(node) {
            Self::Leaf(leaf) => leaf.write(key, write, limits),
            Self::Inner(inner) => inner.write(key, write, limits),
        }
    }
}

impl Child {
    pub(super) fn new(node: Node) -> Self {
        Self { live: node.live(), node: Arc::new(node) }
    }
}

impl Leaf {
    /// Inserts a key at the position that [`Keys::search`] returned. Returns the right half if the
    /// leaf splits.
    pub(super) fn insert(
        &mut self,
        at: usize,
        key: &[u8],
        slot: Slot,
        limits: &Limits,
    ) -> Option<Split> {
        let alone = !self.slots.is_empty()
            && !key.starts_with(self.keys.prefix())
            && self.keys.suffix_bytes_with(key) > limits.bytes;
        if alone {
            return Some(self.insert_beside(at, key, slot));
        }
        self.keys.insert(at, key);
        reserve(&mut self.slots, SLACK, 1);
        self.slots.insert(at, slot);
        let wide = self.keys.suffix_bytes() > limits.bytes && self.slots.len() > 1;
        if self.slots.len() <= limits.leaf && !wide {
            return None;
        }
        let middle = if at + 1 == self.slots.len() {
            // Split off only the appended key, so that ascending inserts leave full leaves.
            at
        } else if wide {
            self.keys.halfway()
        } else {
            self.slots.len() / 2
        };
        Some(self.split(middle))
    }

    /// Puts a key that does not share the leaf's prefix into a leaf of its own. In the same leaf it
    /// would force the long prefix to be stored for every other key.
    fn insert_beside(&mut self, at: usize, key: &[u8], slot: Slot) -> Split {
        let mut right = Self::default();
        right.keys.insert(0, key);
        right.slots.push(slot);
        if at == 0 {
            std::mem::swap(self, &mut right);
        }
        let separator = Keys::separator(&self.keys, &right.keys);
        Split { separator, right: Child::new(right.into()) }
    }

    fn split(&mut self, middle: usize) -> Split {
        let count = self.slots.len();
        let right = Self {
            keys: Keys::gather(&[(&self.keys, middle..count)]),
            slots: self.slots.split_off(middle),
        };
        self.keys = Keys::gather(&[(&self.keys, 0..middle)]);
        self.slots.shrink_to_fit();
        let separator = Keys::separator(&self.keys, &right.keys);
        Split { separator, right: Child::new(right.into()) }
    }
}

/// Spare slots reserved when a leaf grows.
const SLACK: usize = 4;

impl Inner {
    /// Index of the child whose subtree would hold `key`.
    pub(super) fn child_of(&self, key: &[u8]) -> usize {
        self.separators.up_to(key)
    }

    fn write(&mut self, key: &[u8], write: Write, limits: &Limits) -> Effect {
        let at = self.child_of(key);
        let child = &mut self.children[at];
        let mut effect = Node::write(&mut child.node, key, write, limits);
        child.live += effect.added;
        child.live -= effect.removed;
        if let Some(split) = effect.split.take() {
            child.live -= split.right.live;
            self.insert_child(at + 1, split);
            effect.split = self.split_if_large(at + 1, limits);
        }
        effect
    }

    /// Creates a new root above the two halves of the old one.
    pub(super) fn above(left: Child, split: Split) -> Self {
        let mut inner = Self::default();
        inner.children.push(left);
        inner.insert_child(1, split);
        inner
    }

    fn insert_child(&mut self, at: usize, split: Split) {
        self.separators.insert(at - 1, &split.separator);
        self.children.insert(at, split.right);
    }

    fn split_if_large(&mut self, grown: usize, limits: &Limits) -> Option<Split> {
        let count = self.children.len();
        let wide = self.separators.suffix_bytes() > limits.bytes && count >= 4;
        if count <= limits.fanout && !wide {
            return None;
        }
        let middle = if grown + 1 == count && !wide { count - 1 } else { count / 2 };
        let separator = self.separators.key(middle - 1);
        let right = Self {
            separators: Keys::gather(&[(&self.separators, middle..count - 1)]),
            children: self.children.split_off(middle),
        };
        self.separators = Keys::gather(&[(&self.separators, 0..middle - 1)]);
        Some(Split { separator, right: Child::new(Node::Inner(right)) })
    }
}
