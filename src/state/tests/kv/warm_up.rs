//! Reads of keys that were written in scattered order.

use std::cell::{Cell, RefCell};

use futures::FutureExt;

use crate::Options;
use crate::tests::support::{Store, pairs, put, range};
use etcd_proto::internal::request::Op;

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

/// Lists the first `keys` keys in pages, and returns the misses that this took.
fn list(store: &Store, keys: usize) -> u64 {
    let misses = || store.reader.records().0.cache.misses();
    let before = misses();
    for first in (0..keys).step_by(PAGE) {
        let page = store.reader.range(&range(&pair(first).0, &pair(first + PAGE).0)).unwrap();
        assert_eq!(pairs(&page.kvs), (first..first + PAGE).map(pair).collect::<Vec<_>>());
    }
    misses() - before
}

fn cached(store: &Store) -> usize {
    store.reader.records().0.cache.bytes()
}

#[test]
fn many_misses_load_the_other_values_and_a_few_do_not() {
    let store = aged(16 << 20);
    assert_eq!(list(&store, 500), 500);
    assert!(store.reader.warm_up_wanted().now_or_never().is_none());
    store.reader.warm_up(|| true);
    assert_eq!(list(&store, 1_100), 600);
    assert!(store.reader.warm_up_wanted().now_or_never().is_some());
    store.reader.warm_up(|| true);
    assert_eq!(list(&store, KEYS), 0);
}

#[test]
fn a_page_takes_a_bounded_part_of_the_warm_up() {
    let store = aged(16 << 20);
    list(&store, 1_100);
    let page = store.reader.range_stored(&range("2000", "2100"), usize::MAX).unwrap();
    assert_eq!(page.records.len(), PAGE);
    assert_eq!(store.reader.records().0.warm_up.lock().len(), KEYS - 1_024);
    store.reader.warm_up(|| true);
    assert_eq!(list(&store, KEYS), 0);
}

#[test]
fn a_warm_up_fills_only_free_room() {
    let budget = 1200 << 10;
    let store = aged(budget);
    list(&store, 1_100);
    store.reader.warm_up(|| true);
    assert!((budget * 9 / 10..=budget).contains(&cached(&store)), "{}", cached(&store));
    assert_eq!(list(&store, 1_100), 0);
}

#[test]
fn a_warm_up_loads_nothing_into_a_small_cache_or_after_a_stop() {
    for (budget, goes_on) in [(600 << 10, true), (16 << 20, false)] {
        let store = aged(budget);
        list(&store, 1_100);
        let before = cached(&store);
        store.reader.warm_up(|| goes_on);
        assert_eq!(cached(&store), before);
    }
}

#[test]
fn a_warm_up_continues_past_a_record_that_was_compacted_meanwhile() {
    let store = aged(16 << 20);
    list(&store, 1_100);
    let reader = store.reader.clone();
    let store = RefCell::new(store);
    let steps = Cell::new(0);
    let overwrite = || {
        let mut store = store.borrow_mut();
        // These keys belong to the third step.
        let (key, value) = pair(KEYS - 40 + steps.replace(steps.get() + 1));
        let revision = store.put(&key, &value);
        store.compact(revision);
        true
    };
    reader.warm_up(overwrite);
    assert!((1..1_024).contains(&list(&store.borrow(), KEYS)));
}

#[test]
fn a_response_shares_no_memory_with_the_database() {
    let store = aged(0);
    for end in ["", "0100", "9999"] {
        let read = store.reader.range_stored(&range("0000", end), usize::MAX).unwrap();
        assert!(!read.records.is_empty() && read.records.iter().all(bytes::Bytes::is_unique));
    }
}
