//! Range: every option, at the current revision and at an older one.

use bytes::Bytes;
use prost::Message;

use crate::ReadError;
use crate::reader::{Candidate, Change, Choice, RangeResult};
use crate::tests::support::{Store, all, get, keys, pairs, range, updates};
use etcd_base::types::revision::Revision;
use etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd_proto::etcdserverpb::{RangeRequest, RangeResponse};
use etcd_proto::mvccpb::KeyValue;

/// Five keys whose orders by version, creation, change and value all differ.
fn store() -> Store {
    let mut store = Store::new();
    for (key, value) in [("c", "5"), ("a", "9"), ("e", "1"), ("b", "7"), ("d", "3")] {
        store.put(key, value);
    }
    for (key, value) in [("d", "8"), ("a", "2"), ("d", "4"), ("c", "6")] {
        store.put(key, value);
    }
    store
}

/// Builds [`store`], then replaces all its keys. Also returns the revision before that change.
fn old_store() -> (Store, i64) {
    let mut store = store();
    let revision = store.reader.revision();
    store.delete("\0", "\0");
    store.put("b", "0");
    store.put("zz", "0");
    (store, revision)
}

/// The response that a client gets for a result.
fn decoded(result: RangeResult) -> RangeResponse {
    let RangeResult { mut response, records, encoded } = result;
    response.kvs.extend(records.into_iter().map(|record| KeyValue::decode(record).unwrap()));
    response.merge(&encoded.into_chunks().concat()[..]).unwrap();
    response
}

/// Checks that a range is the same whether or not its records are decoded, also without values.
fn check_stored(store: &Store, request: &RangeRequest) {
    for keys_only in [false, true] {
        let request = RangeRequest { keys_only, ..request.clone() };
        let stored = decoded(store.reader.range_stored(&request, usize::MAX).unwrap());
        assert_eq!(stored, store.reader.range(&request).unwrap(), "{request:?}");
    }
}

/// Checks a range at the current revision, and again as a historical read after later changes.
fn check(request: &RangeRequest, expected: &str, more: bool, count: i64) {
    let now = store();
    let (later, revision) = old_store();
    let old = RangeRequest { revision, ..request.clone() };
    for (store, request) in [(&now, request), (&later, &old)] {
        let response = store.reader.range(request).unwrap();
        assert_eq!(keys(&response.kvs), expected, "{request:?}");
        assert_eq!((response.more, response.count), (more, count), "{request:?}");
        assert_eq!(response.header.unwrap().revision, store.reader.revision());
        check_stored(store, request);
    }
}

fn sorted(order: SortOrder, target: SortTarget, limit: i64) -> RangeRequest {
    RangeRequest { sort_order: order as i32, sort_target: target as i32, limit, ..all() }
}

#[test]
fn intervals() {
    check(&all(), "a b c d e", false, 5);
    check(&range("b", "d"), "b c", false, 2);
    check(&range("c", "\0"), "c d e", false, 3);
    check(&range("d", "b"), "", false, 0);
    check(&range("d", "d"), "", false, 0);
    check(&get("c"), "c", false, 1);
    check(&get("cc"), "", false, 0);
}

#[test]
fn limits_cut_and_say_so_but_count_everything() {
    let limited = |limit| RangeRequest { limit, ..all() };
    check(&limited(2), "a b", true, 5);
    check(&limited(4), "a b c d", true, 5);
    check(&limited(5), "a b c d e", false, 5);
    check(&limited(9), "a b c d e", false, 5);
    check(&limited(-3), "a b c d e", false, 5);
}

#[test]
fn count_only_gives_nothing_but_the_count() {
    check(&RangeRequest { count_only: true, limit: 1, ..all() }, "", false, 5);
    check(&RangeRequest { count_only: true, ..get("a") }, "", false, 1);
    check(&RangeRequest { count_only: true, ..get("x") }, "", false, 0);
}

#[test]
fn sort_orders_and_targets() {
    use SortOrder::{Ascend, Descend};
    use SortTarget::{Create, Key, Mod, Value, Version};
    check(&sorted(Ascend, Key, 0), "a b c d e", false, 5);
    check(&sorted(Descend, Key, 2), "e d", true, 5);
    check(&sorted(Descend, Version, 1), "d", true, 5);
    check(&sorted(Ascend, Create, 3), "c a e", true, 5);
    check(&sorted(Descend, Create, 2), "d b", true, 5);
    check(&sorted(Ascend, Mod, 2), "e b", true, 5);
    check(&sorted(Descend, Mod, 0), "c d a b e", false, 5);
    check(&sorted(Ascend, Value, 2), "e a", true, 5);
    check(&sorted(Descend, Value, 3), "b c d", true, 5);
}

#[test]
fn without_an_order_the_limit_cuts_by_key_before_the_target_sorts() {
    use SortOrder::None as Unordered;
    use SortTarget::{Create, Mod, Value};
    // Without a sort order, limit 2 scans only keys a, b and c, sorts them and returns two.
    check(&sorted(Unordered, Create, 2), "c a", true, 5);
    check(&sorted(Unordered, Mod, 2), "b a", true, 5);
    check(&sorted(Unordered, Value, 2), "a c", true, 5);
    check(&sorted(Unordered, Create, 0), "c a e b d", false, 5);
    // With a revision filter, all keys are scanned before the limit applies.
    let filtered = RangeRequest { min_mod_revision: 1, ..sorted(Unordered, Create, 2) };
    check(&filtered, "c a", true, 5);
    let filtered = RangeRequest { min_mod_revision: 1, ..sorted(Unordered, Value, 1) };
    check(&filtered, "e", true, 5);
}

#[test]
fn filters_are_inclusive_and_come_before_the_limit() {
    // Mod revisions by key: a 8, b 5, c 10, d 9, e 4. Create revisions: c 2, a 3, e 4, b 5, d 6.
    check(&RangeRequest { min_mod_revision: 8, ..all() }, "a c d", false, 5);
    check(&RangeRequest { max_mod_revision: 8, ..all() }, "a b e", false, 5);
    check(&RangeRequest { min_create_revision: 4, ..all() }, "b d e", false, 5);
    check(&RangeRequest { max_create_revision: 3, ..all() }, "a c", false, 5);
    check(&RangeRequest { min_mod_revision: 8, limit: 2, ..all() }, "a c", true, 5);
    check(&RangeRequest { min_mod_revision: 8, limit: 3, ..all() }, "a c d", false, 5);
    let both = RangeRequest { min_mod_revision: 5, max_create_revision: 5, ..all() };
    check(&both, "a b c", false, 5);
    let descending =
        RangeRequest { min_mod_revision: 8, ..sorted(SortOrder::Descend, SortTarget::Key, 2) };
    check(&descending, "d c", true, 5);
    check(&RangeRequest { min_mod_revision: 99, ..get("a") }, "", false, 1);
}

#[test]
fn keys_only_leaves_out_the_value_and_nothing_else() {
    let mut store = Store::new();
    store.grant(7);
    let leased = crate::tests::support::put("k", "secret");
    store.try_put(etcd_proto::etcdserverpb::PutRequest { lease: 7, ..leased }).unwrap();
    let full = store.get("k").unwrap();
    store.put("k", "other");
    store.put("j", "a");
    let only = |revision| RangeRequest { keys_only: true, revision, ..all() };
    let old = store.reader.range(&only(2)).unwrap().kvs.pop().unwrap();
    assert_eq!(old, KeyValue { value: "".into(), ..full });
    let by_value = RangeRequest { sort_target: SortTarget::Value as i32, ..only(0) };
    let found = store.reader.range(&by_value).unwrap().kvs;
    assert_eq!(pairs(&found), [("j".into(), "".into()), ("k".into(), "".into())]);
    let now = store.reader.range(&only(0)).unwrap().kvs;
    assert_eq!(now, found);
    assert_eq!((now[1].version, now[1].create_revision, now[1].lease), (2, 2, 0));
}

#[test]
fn revisions_are_bounded() {
    let mut store = store();
    let at = |revision| RangeRequest { revision, ..get("c") };
    assert_eq!(store.reader.range(&at(2)).unwrap().kvs[0].value, "5");
    assert_eq!(store.reader.range(&at(1)).unwrap().kvs, []);
    assert_eq!(store.reader.range(&at(-7)).unwrap().kvs[0].value, "6");
    assert!(matches!(store.reader.range(&at(11)), Err(ReadError::FutureRevision)));
    store.compact(8);
    assert!(matches!(store.reader.range(&at(7)), Err(ReadError::Compacted)));
    assert_eq!(store.reader.range(&at(8)).unwrap().kvs[0].value, "5");
    assert_eq!(store.reader.range(&at(-7)).unwrap().kvs[0].value, "6");
}

#[test]
fn a_page_of_an_older_revision_takes_room_for_itself_only() {
    let mut store = Store::new();
    store.batch(updates(1_000, 1));
    let revision = store.reader.revision();
    store.delete("k", "l");
    // 8 KiB of memory for a range read cannot even hold the revision numbers of its 1000 keys.
    let room = 8 << 10;
    let page = |limit| RangeRequest { limit, revision, ..range("k", "l") };
    let response = decoded(store.reader.range_stored(&page(2), room).unwrap());
    assert_eq!(keys(&response.kvs), "k0000 k0001");
    assert_eq!((response.more, response.count), (true, 1_000));
    let whole = store.reader.range_stored(&page(0), room);
    assert!(matches!(whole, Err(ReadError::TooLarge(_))), "{whole:?}");
}

#[test]
fn pages_of_a_long_list_count_the_keys_of_its_revision_while_they_change() {
    let mut store = Store::new();
    store.batch(updates(1_500, 1));
    let revision = store.reader.revision();
    for first in [0, 100, 100, 250, 50, 400, 1_400, 1_499] {
        for end in ["l", "\0", "k1450"] {
            let page = range(&format!("k{first:04}"), end);
            check_stored(&store, &RangeRequest { limit: 10, revision, ..page.clone() });
            check_stored(&store, &RangeRequest { limit: 10, ..page });
        }
        store.delete(&format!("k{:04}", first + 20), &format!("k{:04}", first + 30));
        store.put(&format!("k{first:04}x"), "new");
    }
}

#[test]
fn previous_values_are_the_same_in_a_batch_and_one_by_one() {
    let mut store = Store::new();
    store.batch(updates(50, 1));
    store.batch(updates(60, 2));
    store.delete("k0010", "k0040");
    let mut store = store.reopen();
    for compacted in [2, 70] {
        let mut take = |_: Candidate<'_>| Choice::Take { prev_kv: true };
        let changes =
            store.reader.scan_history(Revision::new(2, 0), 200, &mut take).unwrap().changes;
        store.compact(compacted);
        let single = |change: &Change| {
            let kv = store.reader.prev_record(change.prev?, change.at.main).unwrap()?;
            Some(Bytes::from(kv.encode_to_vec()))
        };
        let expected: Vec<_> = changes.iter().map(single).collect();
        assert!(expected.iter().flatten().count() >= 30);
        assert_eq!(store.reader.prev_records(&changes, usize::MAX).unwrap(), expected);
        assert!(matches!(store.reader.prev_records(&changes, 20), Err(ReadError::TooLarge(_))));
    }
}

#[test]
fn unknown_sort_options_are_refused() {
    let store = store();
    for request in
        [RangeRequest { sort_order: 3, ..all() }, RangeRequest { sort_target: -1, ..all() }]
    {
        assert!(matches!(store.reader.range(&request), Err(ReadError::InvalidSortOption)));
    }
}

#[test]
fn a_stream_adds_up_to_the_range() {
    let mut store = Store::new();
    for n in 0..100 {
        store.put(&format!("k{n:03}"), "some value");
    }
    for (limit, revision, wanted) in
        [(0, 0, 64), (37, 0, 100_000), (0, 60, 64), (1, 0, 1), (100, 0, 1)]
    {
        let request = RangeRequest { limit, revision, ..range("k", "l") };
        let whole = store.reader.range(&request).unwrap();
        let mut stream = store.reader.range_stream(request, wanted).unwrap();
        let mut kvs = Vec::new();
        let mut last = None;
        let mut chunks = 0;
        while let Some(mut chunk) = stream.next_chunk().unwrap() {
            assert!(last.is_none(), "a header came before the last chunk");
            kvs.append(&mut chunk.kvs);
            chunks += 1;
            last = chunk.header.map(|header| (header.revision, chunk.more, chunk.count));
            // A key written while a range is being streamed must not appear in its chunks.
            store.put("k000x", "late");
        }
        assert_eq!(kvs, whole.kvs);
        assert_eq!(last.unwrap(), (whole.header.unwrap().revision, whole.more, whole.count));
        assert!(chunks > 1 || limit == 1, "{chunks}");
        store.delete("k000x", "");
    }
}

#[test]
fn a_stream_ends_when_its_revision_is_compacted() {
    let mut store = Store::new();
    for n in 0..30 {
        store.put(&format!("k{n:03}"), "v");
    }
    let mut stream = store.reader.range_stream(range("k", "l"), 50).unwrap();
    assert_eq!(stream.next_chunk().unwrap().unwrap().kvs.len(), 10);
    store.put("k000", "w");
    store.compact(32);
    assert!(matches!(stream.next_chunk(), Err(ReadError::Compacted)));
}

#[test]
fn a_range_stream_chunk_is_cut_short_when_values_grow() {
    let mut store = Store::new();
    for n in 0..200 {
        store.put(&format!("a{n:03}"), "v");
    }
    for n in 0..20 {
        store.put(&format!("b{n:03}"), &"v".repeat(10_000));
    }
    let mut stream = store.reader.range_stream(range("a", "c"), 20_000).unwrap();
    let mut found = Vec::new();
    while let Some(chunk) = stream.next_chunk().unwrap() {
        let bytes: usize = chunk.kvs.iter().map(|kv| kv.value.len()).sum();
        assert!(bytes <= 30_000, "{bytes} bytes in one chunk");
        found.extend(chunk.kvs);
    }
    assert_eq!(found, store.reader.range(&range("a", "c")).unwrap().kvs);
}
