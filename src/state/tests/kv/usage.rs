//! Space by prefix and lists of one level, compared with what the stored records say.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use prost::Message;

use crate::ReadError;
use crate::mvcc::record;
use crate::tests::support::{Store, all, put, updates};
use crate::tests::transfer::{keep, receive};
use crate::usage::Aggregator;
use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use etcd_proto::internal::TrimV2;
use etcd_proto::internal::request::Op;
use etcd_proto::load::{
    KeyUsage, ListEntry, ListRequest, PrefixUsage, Space, UsageRequest, UsageResponse,
};
use etcd_proto::mvccpb::KeyValue;
use etcd_test_support::proptest_config;

static EVERYTHING: [KeyRange; 1] = [KeyRange::From(Bytes::new())];

/// The space of each key, from the records on disk.
fn stored(store: &Store) -> Vec<(Bytes, Space)> {
    let mut spaces = BTreeMap::<Bytes, Space>::new();
    for pair in keep(store).history(store.reader.revision()) {
        let (at, record) = pair.unwrap();
        let kv = KeyValue::decode(record).unwrap();
        let is_put = !record::read_key(&at).unwrap().1;
        let size = (kv.key.len() + kv.value.len()) as u64;
        let space = spaces.entry(kv.key).or_default();
        space.history_bytes += space.live_bytes + if is_put { 0 } else { size };
        (space.keys, space.live_bytes) = if is_put { (1, size) } else { (0, 0) };
        space.revisions += 1;
    }
    spaces.into_iter().collect()
}

fn total(space: Option<Space>) -> u64 {
    space.map(|space| space.live_bytes + space.history_bytes).unwrap()
}

/// `prefix` and the shortest continuation in `key` that ends in the separator.
fn level(key: &Bytes, prefix: &Bytes, separator: &Bytes) -> Option<Bytes> {
    let separator: &[u8] = if separator.is_empty() { b"/" } else { separator };
    let end = (prefix.len()..=key.len()).find(|end| key[prefix.len()..*end].ends_with(separator));
    end.map(|end| key.slice(..end))
}

fn naive_tree(keys: &[(Bytes, Space)], request: &UsageRequest) -> PrefixUsage {
    let UsageRequest { prefix, separator, depth, limit, .. } = request;
    let inside: Vec<_> = keys.iter().filter(|(key, _)| key.starts_with(prefix)).cloned().collect();
    let sum = |field: fn(&Space) -> u64| inside.iter().map(|(_, space)| field(space)).sum::<u64>();
    let space = Space {
        keys: sum(|space| space.keys),
        live_bytes: sum(|space| space.live_bytes),
        history_bytes: sum(|space| space.history_bytes),
        revisions: sum(|space| space.revisions),
    };
    let names = inside.iter().filter_map(|(key, _)| level(key, prefix, separator));
    let names: BTreeSet<Bytes> = names.filter(|_| *depth > 0).collect();
    let child =
        |prefix| naive_tree(&inside, &UsageRequest { prefix, depth: depth - 1, ..request.clone() });
    let mut children: Vec<PrefixUsage> = names.into_iter().map(child).collect();
    children.sort_by_key(|child| Reverse(total(child.space)));
    let omitted = children.len().saturating_sub(*limit as usize) as u64;
    children.truncate(*limit as usize);
    PrefixUsage { prefix: prefix.clone(), space: Some(space), children, omitted }
}

fn naive_usage(keys: &[(Bytes, Space)], request: &UsageRequest) -> UsageResponse {
    let top = |measure: fn(&KeyUsage) -> u64| {
        let inside = keys.iter().filter(|(key, _)| key.starts_with(&request.prefix));
        let mut top: Vec<_> =
            inside.map(|(key, space)| KeyUsage { key: key.clone(), space: Some(*space) }).collect();
        top.sort_by_key(|key| Reverse(measure(key)));
        top.truncate(request.limit as usize);
        top
    };
    UsageResponse {
        root: Some(naive_tree(keys, request)),
        largest: top(|key| total(key.space)),
        most_revisions: top(|key| key.space.unwrap().revisions),
        ..UsageResponse::default()
    }
}

fn usage(store: &Store, request: &UsageRequest, permitted: &[KeyRange]) -> UsageResponse {
    let mut response = store.reader.usage(request, permitted, || false).unwrap();
    assert_eq!(response.header.take().unwrap().revision, store.reader.revision());
    response
}

/// Generates keys that extend each other, repeat separators and end in 0x00 or 0xff.
fn key(min: usize, max: usize) -> impl Strategy<Value = Bytes> {
    vec(select(b"//aab\0\xff".to_vec()), min..=max).prop_map(Bytes::from)
}

fn write() -> impl Strategy<Value = Op> {
    let put = (key(1, 7), 0..20_usize).prop_map(|(key, length)| {
        Op::Put(PutRequest { key, value: vec![7; length].into(), ..PutRequest::default() })
    });
    let delete = key(2, 4).prop_map(|key| {
        let range_end = [&key[..], b"b"].concat().into();
        Op::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
    });
    prop_oneof![12 => put, 1 => delete]
}

fn permitted() -> impl Strategy<Value = Vec<KeyRange>> {
    let some = (vec(key(1, 4), 0..8), any::<bool>()).prop_map(|(bounds, is_single)| {
        let bounds = Vec::from_iter(BTreeSet::from_iter(bounds));
        let range = |pair: &[Bytes]| match pair {
            [start, end] => KeyRange::Between(start.clone(), end.clone()),
            _ if is_single => KeyRange::Single(pair[0].clone()),
            _ => KeyRange::From(pair[0].clone()),
        };
        bounds.chunks(2).map(range).collect::<Vec<_>>()
    });
    prop_oneof![Just(EVERYTHING.to_vec()), some]
}

/// Compares all pages of a list with the keys that a range finds.
fn check_list(store: &Store, mut request: ListRequest, permitted: &[KeyRange]) {
    let kvs =
        store.reader.range(&RangeRequest { revision: request.revision, ..all() }).unwrap().kvs;
    let mut names = BTreeMap::new();
    for KeyValue { key, .. } in kvs {
        if key.starts_with(&request.prefix) && permitted.iter().any(|range| range.contains(&key)) {
            let prefix = level(&key, &request.prefix, &request.separator);
            names.insert(prefix.clone().unwrap_or(key), prefix.is_some());
        }
    }
    let entries = names.into_iter().map(|(name, is_prefix)| ListEntry { name, is_prefix });
    let expected: Vec<_> = entries.filter(|entry| entry.name > request.after).collect();
    let mut rest = expected.as_slice();
    loop {
        let page = store.reader.list(&request, permitted).unwrap();
        let (now, later) = rest.split_at(rest.len().min(request.limit as usize));
        assert_eq!((&*page.entries, page.more), (now, !later.is_empty()), "{request:?}");
        let Some(last) = now.last() else { return };
        request.after = last.name.clone();
        rest = later;
    }
}

#[test]
fn usage_and_list_agree_with_a_naive_model() {
    let separator = select(vec!["", "/", "a", "//", "a/", "aba"]).prop_map(Bytes::from);
    let shape = (key(0, 2), separator, 0..5_u32, select(vec![1_u32, 2, 5, 1000]));
    let after = prop_oneof![Just(Bytes::new()), key(1, 4)];
    let inputs = (vec(write(), 900), vec((shape, permitted(), after, 0..600_i64), 150));
    proptest!(proptest_config(2, 51), |((writes, reads) in inputs)| {
        let mut store = Store::new();
        store.machine.tables.writer.set_large_deletion(4);
        store.batch(writes);
        let keys = stored(&store);
        for ((prefix, separator, depth, limit), permitted, after, revision) in reads {
            let mut seen = keys.clone();
            seen.retain(|(key, _)| permitted.iter().any(|range| range.contains(key)));
            let request = UsageRequest { prefix, separator, depth, limit, ..UsageRequest::default() };
            let expected = naive_usage(&seen, &request);
            assert_eq!(usage(&store, &request, &permitted), expected, "{request:?} {permitted:?}");
            assert_eq!(aggregate(&request, seen), expected, "{request:?}");
            let UsageRequest { prefix, separator, .. } = request;
            let revision = (revision % 2 * revision).min(store.reader.revision());
            let list = ListRequest { prefix, separator, after, limit, revision, ..ListRequest::default() };
            check_list(&store, list, &permitted);
        }
    });
}

fn aggregate(
    request: &UsageRequest,
    keys: impl IntoIterator<Item = (Bytes, Space)>,
) -> UsageResponse {
    let mut aggregator = Aggregator::new(request);
    keys.into_iter().for_each(|(key, space)| aggregator.add(&key, space));
    aggregator.finish()
}

/// Asserts that the index has the size of every record, and the sums that quotas read.
fn check_sizes(store: &mut Store) -> UsageResponse {
    store.finish_maintenance();
    let request = UsageRequest { depth: 3, limit: 1000, ..UsageRequest::default() };
    let keys = stored(store);
    let root = store.machine.tables.writer.root();
    let response = usage(store, &request, &EVERYTHING);
    assert_eq!(response, naive_usage(&keys, &request));
    let mut below = 0;
    for (key, space) in keys {
        assert_eq!(root.live_size(&key), (space.keys > 0).then_some(space.live_bytes));
        assert_eq!(root.live_bytes(&KeyRange::Between(Bytes::new(), key)), below);
        below += space.live_bytes;
    }
    response
}

#[test]
fn sizes_are_those_of_the_records_however_the_index_was_made() {
    let mut store = Store::member();
    let fill = |store: &mut Store, round: usize| {
        let key = |n: usize| format!("{}/{n:03}", ["/_etcd/v2", "/a", "/b/c"][n % 3]);
        let one = |n| Op::Put(put(&key(n), &"v".repeat(n * round % 300)));
        store.batch((0..400).step_by(round).map(one).collect());
    };
    (1..4).for_each(|round| fill(&mut store, round));
    store.machine.tables.writer.set_large_deletion(2);
    store.delete("/a/100", "/b/c/200");
    store.delete("/_etcd/v2/000", "");
    let applied = check_sizes(&mut store);
    // Without a checkpoint, with one, and with one and later records.
    let mut store = store.reopen();
    assert_eq!(check_sizes(&mut store), applied);
    let mut store = store.restart();
    assert_eq!(check_sizes(&mut store), applied);
    fill(&mut store, 5);
    let revision = store.put("last", "1");
    store.put("last", "22");
    let mut store = store.reopen();
    check_sizes(&mut store);
    store.compact(500);
    let compacted = check_sizes(&mut store);
    store.run(Op::TrimV2(TrimV2 { revision })).result.unwrap();
    let trimmed = check_sizes(&mut store);
    assert_ne!(trimmed, compacted);
    let mut follower = Store::member();
    let received = receive(&follower, &store);
    follower.machine.install_snapshot(received).unwrap();
    assert_eq!(check_sizes(&mut follower), trimmed);
    assert_eq!(check_sizes(&mut store.reopen()), trimmed);
}

/// Asserts that each prefix accounts for `children` of them, and returns the number of prefixes.
fn count_prefixes(node: &PrefixUsage, children: &[u64]) -> usize {
    assert_eq!(node.children.len() as u64 + node.omitted, children[0]);
    1 + node.children.iter().map(|child| count_prefixes(child, &children[1..])).sum::<usize>()
}

#[test]
fn a_response_is_cut_to_its_largest_entries() {
    let space = |live_bytes| Space { keys: 1, live_bytes, history_bytes: 0, revisions: 1 };
    let request = UsageRequest { depth: u32::MAX, limit: u32::MAX, ..UsageRequest::default() };
    let key = |n: u64| Bytes::from(format!("{:03}/{:03}/key", n / 400, n % 400));
    let response = aggregate(&request, (0..80_000).map(|n| (key(n), space(1 + n * 7919 % 1000))));
    let root = response.root.as_ref().unwrap();
    assert_eq!((root.space.unwrap().keys, root.omitted, response.largest.len()), (80_000, 0, 1000));
    assert!((10_000..15_000).contains(&count_prefixes(root, &[200, 400, 0])));
    let leaves = root.children.iter().flat_map(|child| &child.children);
    assert_eq!(leaves.filter(|leaf| total(leaf.space) > 900).count(), 8000);

    let long = |n: u8| Bytes::from([vec![n; 300_000], vec![b'/']].concat());
    let keys = (100..140).map(|n| (long(n), space(u64::from(n % 20) + 1)));
    let response = aggregate(&request, keys);
    assert!(response.encoded_len() <= 3 << 20);
    let largest: Vec<u8> = response.largest.iter().map(|usage| usage.key[0]).collect();
    let root = response.root.unwrap();
    let children: Vec<u8> = root.children.iter().map(|child| child.prefix[0]).collect();
    assert_eq!((largest, children, root.omitted), (vec![119, 139, 118], vec![119, 139, 118], 37));
}

#[test]
fn the_empty_record_of_a_revision_bump_is_no_key() {
    let mut store = Store::new();
    let writer = &mut store.machine.tables.writer;
    writer.put(&Bytes::new(), Bytes::new(), 0).unwrap();
    writer.end();
    store.put("a", "1");
    assert_eq!(store.reader.key_counts(), (2, 2));
    let request = UsageRequest { limit: 5, ..UsageRequest::default() };
    let only = [("a".into(), Space { keys: 1, live_bytes: 2, history_bytes: 0, revisions: 1 })];
    assert_eq!(usage(&store, &request, &EVERYTHING), naive_usage(&only, &request));
    let page = store.reader.list(&ListRequest::default(), &EVERYTHING).unwrap();
    assert_eq!(page.entries, [ListEntry { name: "a".into(), is_prefix: false }]);
}

#[test]
fn a_cancelled_walk_stops() {
    let mut store = Store::new();
    store.batch(updates(9000, 0));
    let checks = Cell::new(0);
    let is_cancelled = || checks.replace(checks.get() + 1) > 0;
    assert_eq!(store.reader.usage(&UsageRequest::default(), &EVERYTHING, is_cancelled), None);
    assert_eq!(checks.get(), 2);
}

#[test]
fn a_list_ends_its_page_by_bytes_and_refuses_revisions_that_it_lacks() {
    let mut store = Store::new();
    for name in ["a", "b", "c"] {
        store.put(&name.repeat(600_000), "");
    }
    store.compact(3);
    let list = |revision| {
        store.reader.list(&ListRequest { revision, ..ListRequest::default() }, &EVERYTHING)
    };
    let shape = |revision| list(revision).map(|page| (page.entries.len(), page.more)).unwrap();
    assert_eq!((shape(0), shape(3)), ((2, true), (2, false)));
    assert!(matches!(list(2), Err(ReadError::Compacted)));
    assert!(matches!(list(5), Err(ReadError::FutureRevision)));
}
