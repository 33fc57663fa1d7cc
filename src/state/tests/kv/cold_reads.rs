//! Reads of keys that were written in scattered order, and what they leave in the value cache.

use etcd_base::types::revision::Revision;
use etcd_proto::etcdserverpb::RangeRequest;
use etcd_proto::etcdserverpb::range_request::SortTarget;
use etcd_proto::internal::request::Op;

use crate::Options;
use crate::error::ReadError;
use crate::tests::support::{Store, pairs, put, range};

const KEYS: usize = 4_000;
const PAGE: usize = 100;

fn pair(key: usize) -> (String, String) {
    (format!("{key:04}"), format!("{key:0200}"))
}

/// A store with an empty cache, in which neighbouring keys are 40 revisions apart.
fn aged(cache_bytes: usize) -> Store {
    let mut store = Store::with(Options { cache_bytes, ..Options::default() });
    let order = (0..PAGE).flat_map(|first| (first..KEYS).step_by(PAGE));
    store.batch(order.map(pair).map(|(key, value)| Op::Put(put(&key, &value))).collect());
    store.reopen()
}

/// Lists `keys` in pages, and returns their revisions.
fn list(store: &Store, keys: std::ops::Range<usize>, page: usize) -> Vec<Revision> {
    let mut read = Vec::new();
    for first in keys.step_by(page) {
        let kvs = store.reader.range(&range(&pair(first).0, &pair(first + page).0)).unwrap().kvs;
        assert_eq!(pairs(&kvs), (first..first + page).map(pair).collect::<Vec<_>>());
        read.extend(kvs.iter().map(|kv| Revision::new(kv.mod_revision, 0)));
    }
    read
}

fn cached(store: &Store, at: impl IntoIterator<Item = Revision>) -> usize {
    let records = store.reader.records().0;
    at.into_iter().filter_map(|at| records.cache.get(at)).count()
}

#[test]
fn the_cache_holds_what_was_listed_twice_and_nothing_else() {
    let store = aged(16 << 20);
    let all = || (1..=store.reader.revision()).map(|main| Revision::new(main, 0));
    list(&store, 0..KEYS, PAGE);
    assert_eq!(cached(&store, all()), 0);
    let again = list(&store, 0..1_500, PAGE);
    assert_eq!((cached(&store, again), cached(&store, all())), (1_500, 1_500));
}

#[test]
fn a_list_fills_only_free_room_and_a_get_evicts() {
    let store = aged(600 << 10);
    let hot = list(&store, 0..200, 1);
    list(&store, 200..KEYS, PAGE);
    let listed = list(&store, 200..KEYS, PAGE);
    assert_eq!(cached(&store, hot), 200);
    assert!((1_000..2_000).contains(&cached(&store, listed)));
    let last = list(&store, KEYS - 1..KEYS, 1);
    assert_eq!(cached(&store, last), 1);
}

#[test]
fn a_range_of_many_parts_keeps_its_order_and_its_budget() {
    let store = aged(0);
    assert_eq!(list(&store, 0..KEYS, KEYS).len(), KEYS);
    let all = range("0000", "9999");
    let page = RangeRequest { limit: KEYS as i64 - 1, ..all };
    let refused = store.reader.range_stored(&page, KEYS * 300);
    assert!(matches!(refused, Err(ReadError::TooLarge(_))));
    assert_eq!(store.reader.range_stored(&page, KEYS * 500).unwrap().records.len(), KEYS - 1);
}

#[test]
fn a_response_shares_no_memory_with_the_database() {
    let store = aged(0);
    for end in ["", "0100", "9999"] {
        let read = store.reader.range_stored(&range("0000", end), usize::MAX).unwrap();
        assert!(!read.records.is_empty() && read.records.iter().all(bytes::Bytes::is_unique));
    }
}

#[test]
fn keys_that_are_sorted_by_value_keep_no_value_in_memory() {
    let store = aged(16 << 20);
    let sort_target = SortTarget::Value as i32;
    let request = RangeRequest { keys_only: true, sort_target, ..range("0000", "0100") };
    let kvs = store.reader.range(&request).unwrap().kvs;
    assert!(kvs.len() == 100 && kvs.iter().all(|kv| kv.key.is_unique() && kv.value.is_empty()));
}
