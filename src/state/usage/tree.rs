//! The tree of the largest prefixes.
//!
//! A prefix is open while its keys arrive. It ranks above all prefixes below it, so dropping all
//! prefixes up to some rank leaves a tree.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::{ENTRY_BYTES, MAX_BYTES, Rank, Separator, total_bytes};
use etcd_proto::load::{PrefixUsage, Space};

#[derive(Debug)]
pub(super) struct Tree {
    separator: Separator,
    depth: usize,
    limit: usize,
    root: Node,
    /// The prefixes of the last key below the root, shortest first.
    open: Vec<Open>,
    /// The longest open prefix, or the root's.
    path: Vec<u8>,
    opened: u64,
    /// The size of all closed prefixes in the tree.
    bytes: usize,
    /// The highest rank that was dropped to stay within [`MAX_BYTES`].
    threshold: Option<Rank>,
}

#[derive(Debug)]
struct Open {
    /// The length of its parent's prefix.
    start: usize,
    number: u64,
    node: Node,
}

#[derive(Debug, Default)]
struct Node {
    /// Empty while it is open, so that a prefix which is dropped at once costs no allocation.
    prefix: Bytes,
    space: Space,
    children: BTreeMap<Rank, Self>,
    omitted: u64,
}

impl Tree {
    pub(super) fn new(prefix: &Bytes, separator: Separator, depth: usize, limit: usize) -> Self {
        Self {
            separator,
            depth,
            limit,
            root: Node { prefix: prefix.clone(), ..Node::default() },
            open: Vec::new(),
            path: prefix.to_vec(),
            opened: 0,
            bytes: 0,
            threshold: None,
        }
    }

    /// Adds a key that is above all earlier ones. Returns whether it has the root's prefix.
    pub(super) fn add(&mut self, key: &[u8], space: Space) -> bool {
        while !key.starts_with(&self.path) {
            let Some(last) = self.open.pop() else { return false };
            self.close(last);
        }
        while self.open.len() < self.depth
            && let Some(end) = self.separator.level_end(key, self.path.len())
        {
            let start = self.path.len();
            self.path.extend_from_slice(&key[start..end]);
            self.opened += 1;
            self.open.push(Open { start, number: self.opened, node: Node::default() });
        }
        self.open.last_mut().map_or(&mut self.root, |open| &mut open.node).add(space);
        true
    }

    /// Moves the longest open prefix into its parent, if it is among the largest there.
    fn close(&mut self, Open { start, number, mut node }: Open) {
        let rank = Rank { measure: total_bytes(node.space), number: Reverse(number) };
        let parent = self.open.last_mut().map_or(&mut self.root, |open| &mut open.node);
        parent.add(node.space);
        let is_full = parent.children.len() >= self.limit;
        let smallest = parent.children.first_key_value().map(|(rank, _)| *rank);
        if Some(rank) > self.threshold.max(smallest.filter(|_| is_full)) {
            node.prefix = Bytes::copy_from_slice(&self.path);
            self.bytes += node.own_bytes();
            parent.children.insert(rank, node);
            if is_full {
                self.bytes -= parent.drop_smallest();
            }
        } else {
            self.bytes -= node.bytes_below();
            parent.omitted += 1;
        }
        self.path.truncate(start);
        // Pruning sorts the whole tree, so it waits until it can halve it.
        if self.bytes > 2 * MAX_BYTES {
            self.prune();
        }
    }

    /// Drops the smallest prefixes of all levels until the others fit in [`MAX_BYTES`].
    fn prune(&mut self) {
        let mut sizes = Vec::new();
        self.root.collect_sizes(&mut sizes);
        self.open.iter().for_each(|open| open.node.collect_sizes(&mut sizes));
        sizes.sort_unstable();
        let mut kept = 0;
        let exceeds = |(_, bytes): &(Rank, usize)| {
            kept += bytes;
            kept > MAX_BYTES
        };
        let Some((threshold, _)) = sizes.into_iter().rev().find(exceeds) else { return };
        self.threshold = Some(threshold);
        for node in self.open.iter_mut().map(|open| &mut open.node).chain([&mut self.root]) {
            self.bytes -= node.drop_up_to(threshold);
        }
    }

    pub(super) fn finish(mut self) -> PrefixUsage {
        while let Some(last) = self.open.pop() {
            self.close(last);
        }
        self.prune();
        self.root.into_usage()
    }
}

impl Node {
    fn add(&mut self, space: Space) {
        self.space.keys += space.keys;
        self.space.live_bytes += space.live_bytes;
        self.space.history_bytes += space.history_bytes;
        self.space.revisions += space.revisions;
    }

    fn own_bytes(&self) -> usize {
        ENTRY_BYTES + self.prefix.len()
    }

    fn bytes_below(&self) -> usize {
        self.children.values().map(|child| child.own_bytes() + child.bytes_below()).sum()
    }

    fn collect_sizes(&self, sizes: &mut Vec<(Rank, usize)>) {
        for (rank, child) in &self.children {
            sizes.push((*rank, child.own_bytes()));
            child.collect_sizes(sizes);
        }
    }

    /// Returns the bytes that this frees.
    fn drop_smallest(&mut self) -> usize {
        let Some((_, child)) = self.children.pop_first() else { return 0 };
        self.omitted += 1;
        child.own_bytes() + child.bytes_below()
    }

    /// Drops all prefixes below this one that rank no higher than `threshold`. Returns the bytes
    /// that this frees.
    fn drop_up_to(&mut self, threshold: Rank) -> usize {
        let mut freed = 0;
        while self.children.first_key_value().is_some_and(|(rank, _)| *rank <= threshold) {
            freed += self.drop_smallest();
        }
        freed + self.children.values_mut().map(|child| child.drop_up_to(threshold)).sum::<usize>()
    }

    fn into_usage(self) -> PrefixUsage {
        let Self { prefix, space, children, omitted } = self;
        let children = children.into_values().rev().map(Self::into_usage).collect();
        PrefixUsage { prefix, space: Some(space), children, omitted }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_stays_small_while_many_prefixes_arrive() {
        let mut tree = Tree::new(&Bytes::new(), Separator::new(b""), 3, 1000);
        for number in 0..100_000_u64 {
            let key =
                format!("{:02}/{:02}/{:02}/key", number / 2500, number / 50 % 50, number % 50);
            let live_bytes = number + 1;
            assert!(tree.add(key.as_bytes(), Space { keys: 1, live_bytes, ..Space::default() }));
            assert!(tree.bytes <= 2 * MAX_BYTES);
        }
        let open: usize = tree.open.iter().map(|open| open.node.bytes_below()).sum();
        assert_eq!(tree.bytes, tree.root.bytes_below() + open);
        assert!(tree.threshold.is_some());
    }
}
