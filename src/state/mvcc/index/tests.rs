//! Tests of the B-tree index, including comparisons with the `BTreeMap` model over random
//! histories.

use std::ops::ControlFlow;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index as Fraction;

use super::bulk::BulkLoader;
use super::node::{Limits, Node};
use super::{Index, KeyMeta, Root, model};
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::Revision;
use etcd_proto::load::Space;
use etcd_test_support::proptest_config;

/// Generates keys: realistic paths, short keys that collide, extend each other and end in 0x00 or
/// 0xff, and now and then a very long key.
fn key() -> impl Strategy<Value = Bytes> {
    (0..40, 0..60_usize, 0..300_usize, any::<u64>()).prop_map(|(kind, a, b, bits)| {
        const ALPHABET: [u8; 6] = [0, 0, b'a', b'b', 0xff, 0xff];
        match kind {
            0..24 => format!("/registry/pods/ns-{}/app-{b:03}", a % 5).into(),
            24..38 => bits.to_le_bytes()[..a % 8]
                .iter()
                .map(|byte| ALPHABET[usize::from(byte % 6)])
                .collect(),
            38 => vec![0xff; a % 9].into(),
            _ => [b"/wide/".repeat(a), (bits % 9).to_be_bytes().into()].concat().into(),
        }
    })
}

fn range() -> impl Strategy<Value = KeyRange> {
    (0..6, key(), key(), 0..6).prop_map(|(kind, start, end, namespace)| match kind {
        0 => KeyRange::Single(start),
        1 => KeyRange::From(start),
        2 => KeyRange::From(Bytes::new()),
        3 => KeyRange::prefix(Bytes::new()),
        4 => KeyRange::prefix(format!("/registry/pods/ns-{namespace}").into()),
        _ => KeyRange::Between(start, end),
    })
}

/// A test transaction: keys to put with the given lease, or to delete if there is none.
type Txn = Vec<(Bytes, Option<i64>)>;

fn txn() -> impl Strategy<Value = Txn> {
    let lease = (-1..5_i64).prop_map(|roll| (roll < 3).then_some(roll % 2));
    vec((key(), lease), 1..=3)
}

/// A key, a range, a revision and a limit to read with.
type Read = (Bytes, KeyRange, Fraction, usize);

fn reads(count: usize) -> impl Strategy<Value = Vec<Read>> {
    vec((key(), range(), any::<Fraction>(), prop_oneof![Just(usize::MAX), 1..=20_usize]), count)
}

/// Generates 100 transactions, each with whether an index snapshot is taken after it, then reads.
fn round() -> impl Strategy<Value = (Vec<(Txn, bool)>, Vec<Read>)> {
    (vec((txn(), prop::bool::weighted(0.2)), 100), reads(8))
}

/// Generates a compaction: its revision, B-tree leaves per step, and transactions between steps.
fn compaction() -> impl Strategy<Value = (Fraction, usize, Vec<Txn>)> {
    (any::<Fraction>(), 1..=10_usize, vec(txn(), 60))
}

type Found<T> = Vec<(Vec<u8>, T)>;

fn collect<T>(
    limit: usize,
    walk: impl FnOnce(&mut dyn FnMut(&[u8], T) -> ControlFlow<()>),
) -> Found<T> {
    let mut found = Vec::new();
    walk(&mut |key, what| {
        found.push((key.to_vec(), what));
        if found.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    found
}

macro_rules! same {
    ($tree:expr, $map:expr, |$root:ident| $read:expr, $($context:tt)*) => {{
        let $root = $tree;
        let tree = $read;
        let $root = $map;
        assert_eq!(tree, $read, $($context)*);
    }};
}

/// Runs every kind of read on the tree and on the model, and compares the results.
fn compare(tree: &Root, map: &model::Root, top: i64, reads: &[Read]) {
    assert_eq!((tree.len(), tree.revisions()), (map.len(), map.revisions()));
    for (key, range, rev, limit) in reads.iter().cloned() {
        let rev = rev.index(top as usize + 2) as i64;
        same!(tree, map, |root| root.get(&key), "get {key:?}");
        same!(tree, map, |root| root.get_at(&key, rev), "get {key:?} at {rev}");
        same!(tree, map, |root| root.live_size(&key), "size of {key:?}");
        same!(tree, map, |root| root.live_bytes(&range), "bytes of {range:?}");
        same!(
            tree,
            map,
            |root| collect::<Space>(limit, |f| root.for_each_space(&range, f)),
            "space of {range:?}"
        );
        same!(tree, map, |root| root.count(&range), "count {range:?}");
        same!(tree, map, |root| root.count_at(&range, rev), "count {range:?} at {rev}");
        same!(
            tree,
            map,
            |root| collect::<KeyMeta>(limit, |f| root.for_each(&range, f)),
            "{range:?}"
        );
        same!(
            tree,
            map,
            |root| collect::<KeyMeta>(limit, |f| root.for_each_rev(&range, f)),
            "{range:?} down"
        );
        same!(
            tree,
            map,
            |root| collect::<Revision>(limit, |f| root.for_each_at(&range, rev, f)),
            "{range:?} at {rev}"
        );
    }
}

/// Asserts the B-tree invariants of a subtree and returns its depth.
fn check(node: &Node, low: Option<&[u8]>, high: Option<&[u8]>, limits: &Limits) -> usize {
    let inside =
        |key: &[u8]| low.is_none_or(|low| low <= key) && high.is_none_or(|high| key < high);
    match node {
        Node::Leaf(leaf) => {
            assert_eq!(leaf.keys().len(), leaf.len());
            assert!(leaf.len() <= limits.leaf);
            let keys: Vec<_> = (0..leaf.keys().len()).map(|at| leaf.keys().key(at)).collect();
            assert!(
                keys.is_sorted_by(|left, right| left < right) && keys.iter().all(|key| inside(key))
            );
            1
        }
        Node::Inner(inner) => {
            assert_eq!(inner.separators.len() + 1, inner.children.len());
            assert!(inner.children.len() <= limits.fanout);
            let bounds: Vec<_> =
                (0..inner.separators.len()).map(|at| inner.separators.key(at)).collect();
            assert!(bounds.iter().all(|key| inside(key)));
            let depths = inner.children.iter().enumerate().map(|(at, child)| {
                assert_eq!(child.live, child.node.live());
                let low = at.checked_sub(1).map_or(low, |before| Some(&bounds[before]));
                let high = bounds.get(at).map_or(high, |bound| Some(bound));
                check(&child.node, low, high, limits)
            });
            let depths: Vec<usize> = depths.collect();
            assert!(depths.iter().all(|depth| *depth == depths[0]), "leaves at one depth");
            depths[0] + 1
        }
    }
}

struct Pair {
    tree: Index,
    map: model::Index,
    rev: i64,
    limits: Limits,
}

impl Pair {
    fn new(limits: Limits) -> Self {
        Self { tree: Index::with_limits(limits), map: model::Index::new(), rev: 1, limits }
    }

    fn transaction(&mut self, txn: &Txn) {
        self.rev += 1;
        for (sub, (key, lease)) in (0..).zip(txn) {
            let at = Revision::new(self.rev, sub);
            match *lease {
                None => assert_eq!(self.tree.tombstone(key, at), self.map.tombstone(key, at)),
                Some(lease) => {
                    let length = (self.rev * 7919 + sub) as usize % 1000 * (self.rev as usize % 4);
                    let put = self.tree.put(key, at, lease, length);
                    assert_eq!(put, self.map.put(key, at, lease, length));
                }
            }
        }
    }

    /// Deletes a range in one walk, or every second key of it if `listed`.
    fn delete_many(&mut self, range: &KeyRange, listed: bool) {
        self.rev += 1;
        let live = collect::<KeyMeta>(usize::MAX, |f| self.map.view().for_each(range, f));
        let mut lengths = Vec::new();
        self.tree.view().for_each_length(range, |length, meta| lengths.push((length, meta)));
        assert!(live.iter().map(|(key, meta)| (key.len(), *meta)).eq(lengths));
        let keys = live.into_iter().map(|(key, _)| Bytes::from(key));
        let keys: Vec<Bytes> = keys.step_by(1 + usize::from(listed)).collect();
        for (sub, key) in (3..).zip(&keys) {
            if !listed {
                let nth = self.tree.view().nth_from(range.start(), sub as u64 - 3);
                assert_eq!(nth.as_ref(), Some(key));
            }
            self.map.tombstone(key, Revision::new(self.rev, sub));
        }
        let first = Revision::new(self.rev, 3);
        let deleted = if listed {
            self.tree.delete_keys(&keys, first)
        } else {
            self.tree.delete_range(range, first)
        };
        assert_eq!(deleted, keys.len() as u64);
    }

    fn compact(&mut self, at: i64, leaves: usize, concurrent: &[Txn]) {
        let mut concurrent = concurrent.iter().cycle();
        let mut dropped = Vec::new();
        let mut from = None;
        for number in 0.. {
            let step = self.tree.compact_step(at, from.clone(), leaves);
            dropped.extend(step.dropped.flatten());
            let Some(next) = step.next else { break };
            assert!(from.is_none_or(|from| from < next), "a sweep only goes forward");
            from = Some(next);
            if number % 4 == 0
                && let Some(txn) = concurrent.next()
            {
                // Keep writing to the index between two compaction steps.
                self.transaction(txn);
            }
        }
        let mut expected = self.map.compact(at);
        expected.sort_unstable();
        dropped.sort_unstable();
        assert_eq!(dropped, expected);
    }

    fn check(&self) -> usize {
        check(&self.tree.view().node, None, None, &self.limits)
    }
}

fn limits(leaf: usize, fanout: usize, bytes: usize) -> Limits {
    Limits { leaf, fanout, bytes }
}

#[test]
fn tree_and_map_agree_over_random_histories_and_so_do_snapshots_taken_on_the_way() {
    let sizes = [limits(2, 3, 4096), limits(4, 4, 64), limits(16, 8, 300), Limits::default()];
    for (seed, limits) in (1..).zip(sizes) {
        // Proptest's shrinking removes a round of transactions by turning it into `None`.
        let rounds = vec(prop::option::weighted(0.99, round()), 52);
        let inputs = (rounds, vec(compaction(), 8), reads(200));
        proptest!(proptest_config(1, seed), |((rounds, compactions, last_reads) in inputs)| {
            let mut pair = Pair::new(limits);
            let mut snapshots = Vec::new();
            let mut compacted = 0;
            for (number, (txns, reads)) in rounds.into_iter().flatten().enumerate() {
                for (txn, publish) in txns {
                    pair.transaction(&txn);
                    if publish {
                        drop(pair.tree.root());
                    }
                }
                if number % 5 == 0 {
                    snapshots.push((pair.tree.root(), pair.map.root(), pair.rev));
                }
                if number % 7 == 3 {
                    let (at, leaves, concurrent) = &compactions[number / 7];
                    compacted += at.index((pair.rev - compacted) as usize) as i64;
                    pair.compact(compacted, *leaves, concurrent);
                    pair.check();
                }
                compare(pair.tree.view(), pair.map.view(), pair.rev, &reads);
            }
            pair.check();
            compare(pair.tree.view(), pair.map.view(), pair.rev, &last_reads);
            for ((tree, map, rev), reads) in snapshots.iter().zip(last_reads.chunks(50).cycle()) {
                compare(tree, map, *rev, reads);
            }
        });
    }
}

#[test]
fn deleting_many_keys_at_once_agrees_with_deleting_each() {
    for (seed, limits) in (1..).zip([limits(2, 3, 4096), limits(16, 8, 300), Limits::default()]) {
        let round = (vec(txn(), 0..120), range(), any::<bool>(), reads(6));
        let inputs = (vec(round, 30), vec(compaction(), 4));
        proptest!(proptest_config(1, seed), |((rounds, compactions) in inputs)| {
            let mut pair = Pair::new(limits);
            let mut compacted = 0;
            for (number, (txns, range, listed, reads)) in rounds.into_iter().enumerate() {
                txns.iter().for_each(|txn| pair.transaction(txn));
                let tree = pair.tree.root();
                let map = pair.map.root();
                pair.delete_many(&range, listed);
                pair.delete_many(&reads[0].1, true);
                if number % 7 == 6 {
                    let (at, leaves, concurrent) = &compactions[number / 7];
                    compacted += at.index((pair.rev - compacted) as usize) as i64;
                    pair.compact(compacted, *leaves, concurrent);
                }
                pair.check();
                compare(&tree, &map, pair.rev, &reads);
                compare(pair.tree.view(), pair.map.view(), pair.rev, &reads);
            }
            pair.compact(pair.rev + 1, 3, &[]);
        });
    }
}

#[test]
fn deleting_and_compacting_everything_leaves_an_empty_leaf() {
    let inputs = (vec(txn(), 3000), vec(txn(), 20));
    proptest!(proptest_config(1, 7), |((txns, later) in inputs)| fill_and_empty(&txns, &later));
}

fn fill_and_empty(txns: &[Txn], concurrent: &[Txn]) {
    let mut pair = Pair::new(limits(16, 16, 4096));
    txns.iter().for_each(|txn| pair.transaction(txn));
    let before = pair.check();
    let all = collect::<KeyMeta>(usize::MAX, |f| {
        pair.tree.view().for_each(&KeyRange::From(Bytes::new()), f)
    });
    for (at, (key, _)) in all.iter().enumerate() {
        if at % 64 != 0 {
            pair.rev += 1;
            pair.tree.tombstone(key, Revision::new(pair.rev, 0));
            pair.map.tombstone(key, Revision::new(pair.rev, 0));
        }
    }
    pair.rev += 1;
    pair.compact(pair.rev, 1, concurrent);
    let keys = pair.tree.view().len();
    let after = pair.check();
    assert!(after < before, "{keys} keys left, depth {before} -> {after}");
    let all = collect::<KeyMeta>(usize::MAX, |f| {
        pair.tree.view().for_each(&KeyRange::From(Bytes::new()), f)
    });
    for (key, _) in all {
        pair.rev += 1;
        pair.tree.tombstone(&key, Revision::new(pair.rev, 0));
    }
    let mut from = None;
    loop {
        from = pair.tree.compact_step(pair.rev + 1, from, 3).next;
        if from.is_none() {
            break;
        }
    }
    assert_eq!((pair.check(), pair.tree.view().node.width()), (1, 0));
    assert_eq!(pair.tree.view().totals, super::root::Totals::default());
}

#[test]
fn a_tombstone_at_the_compacted_revision_stays_until_the_next_compaction() {
    let mut index = Index::new();
    let key = Bytes::from_static(b"k");
    index.put(&key, Revision::new(2, 0), 0, 0);
    index.tombstone(&key, Revision::new(3, 0));
    let step = index.compact_step(3, None, 1);
    assert_eq!(step.dropped.flatten().collect::<Vec<_>>(), [(Revision::new(2, 0), false)]);
    assert_eq!((index.view().revisions(), index.view().get_at(&key, 3)), (1, None));
    let step = index.compact_step(4, None, 1);
    assert_eq!(step.dropped.flatten().collect::<Vec<_>>(), [(Revision::new(3, 0), true)]);
    assert_eq!((index.view().revisions(), step.next), (0, None));
}

#[test]
fn a_lone_tombstone_read_back_is_remembered_until_it_is_compacted() {
    let mut index = Index::new();
    index.restore_tombstone(b"k", Revision::new(3, 0));
    assert_eq!((index.view().len(), index.view().revisions()), (0, 1));
    let (meta, before) = index.put(&Bytes::from_static(b"k"), Revision::new(4, 0), 7, 0);
    assert_eq!((meta.create, meta.version, before), (4, 1, None));
    let dropped = index.compact_step(4, None, 1).dropped;
    assert_eq!(dropped.flatten().collect::<Vec<_>>(), [(Revision::new(3, 0), true)]);
}

#[test]
fn keys_of_a_megabyte_share_leaves_only_with_their_like() {
    let mut index = Index::new();
    let wide = |tail: u8| Bytes::from([vec![b'x'; 1_500_000], vec![tail]].concat());
    for tail in 0..80 {
        index.put(&wide(tail), Revision::new(2, i64::from(tail)), 0, 0);
    }
    for (sub, key) in ["", "a", "x", "xx", "y", "z"].into_iter().enumerate() {
        index.put(&Bytes::from(key), Revision::new(3, sub as i64), 0, 0);
    }
    let limits = Limits { bytes: usize::MAX, ..Limits::default() };
    check(&index.view().node, None, None, &limits);
    assert_eq!(index.view().len(), 86);
    assert!((0..80).all(|tail| index.view().get(&wide(tail)).is_some()));
    assert_eq!(index.view().count(&KeyRange::prefix("xxx".into())), 80);
    fn bytes(node: &Node) -> usize {
        match node {
            Node::Leaf(leaf) => leaf.keys().prefix().len() + leaf.keys().suffix_bytes(),
            Node::Inner(inner) => {
                inner.separators.prefix().len()
                    + inner.separators.suffix_bytes()
                    + inner.children.iter().map(|child| bytes(&child.node)).sum::<usize>()
            }
        }
    }
    let held = bytes(&index.view().node);
    assert!(held < 20_000_000, "80 keys of 1.5 MB that differ in one byte take {held} bytes");
}

#[test]
fn building_from_sorted_keys_gives_the_same_tree_as_putting_them() {
    for limits in [limits(2, 3, 4096), limits(7, 5, 100), Limits::default()] {
        let inputs = (vec(txn(), 2500), reads(200));
        proptest!(proptest_config(1, 99), |((txns, reads) in inputs)| bulk_load(limits, &txns, &reads));
    }
}

fn bulk_load(limits: Limits, txns: &[Txn], reads: &[Read]) {
    let mut pair = Pair::new(limits);
    txns[..2000].iter().for_each(|txn| pair.transaction(txn));
    let mut bulk = BulkLoader::with_limits(limits);
    pair.tree.view().for_each_slot(i64::MIN, |key, slot| {
        assert!(bulk.push(key, slot.clone()));
        assert!(!bulk.push(key, slot.clone()), "a repeated key is refused");
        ControlFlow::Continue(())
    });
    let built = bulk.finish();
    assert_eq!(built.view().totals, pair.tree.view().totals);
    compare(built.view(), pair.map.view(), pair.rev, &reads[..100]);
    pair.tree = built;
    pair.check();
    txns[2000..].iter().for_each(|txn| pair.transaction(txn));
    pair.check();
    compare(pair.tree.view(), pair.map.view(), pair.rev, &reads[100..]);
}

#[test]
fn one_batch_copies_a_node_once_and_a_published_root_never_changes() {
    let mut index = Index::new();
    let key = Bytes::from_static(b"k");
    index.put(&key, Revision::new(2, 0), 0, 0);
    let published = index.root();
    index.put(&key, Revision::new(3, 0), 0, 0);
    let copied = std::sync::Arc::as_ptr(&index.view().node);
    index.put(&key, Revision::new(4, 0), 0, 0);
    assert_eq!(std::sync::Arc::as_ptr(&index.view().node), copied);
    assert_eq!(published.get(&key).map(|meta| meta.version), Some(1));
    assert_eq!(index.view().get(&key).map(|meta| meta.version), Some(3));
}
