//! Tests of trims, which compact only the history of the v2 API's keys.

use crate::Maintenance;
use crate::tests::support::{Store, all, pairs, put};
use etcd_proto::etcdserverpb::RangeRequest;
use etcd_proto::internal::TrimV2;
use etcd_proto::internal::request::Op;

/// v3 keys that sort immediately before and after the v2 prefix.
const NEIGHBOURS: [&str; 2] = ["/_etcd/v2", "/_etcd/v20"];

/// Puts 1,200 v2 keys (many index leaves) three times, deletes one, and returns that revision.
fn fill(store: &mut Store) -> i64 {
    for round in ["1", "2", "3"] {
        let v2 = (0..1200).map(|number| format!("/_etcd/v2/{number:04}"));
        let keys = NEIGHBOURS.map(str::to_owned).into_iter().chain(v2);
        store.batch(keys.map(|key| Op::Put(put(&key, round))).collect());
    }
    store.delete("/_etcd/v2/0007", "").0
}

fn trim(store: &mut Store, revision: i64) {
    store.run(Op::TrimV2(TrimV2 { revision })).result.unwrap();
}

#[test]
fn a_trim_frees_the_old_values_of_v2_keys_and_no_others() {
    let mut store = Store::new();
    fill(&mut store);
    let at = store.put("last", "1");
    store.put("last", "2");
    let contents = store.contents();
    let in_use = store.reader.sizes().in_use;
    trim(&mut store, at);
    assert!(store.reader.is_compacting());
    store.finish_maintenance();
    assert!(!store.reader.is_compacting());
    assert_eq!((store.reader.compacted(), store.reader.v2_trimmed()), (-1, at));
    assert_eq!(store.reader.key_counts().1, 1199 + 2 * 3 + 2);
    assert!(store.reader.sizes().in_use < in_use / 2);
    assert_eq!(store.contents(), contents);
    let first = store.reader.range(&RangeRequest { revision: 10, ..all() }).unwrap();
    assert_eq!(pairs(&first.kvs), NEIGHBOURS.map(|key| (key.to_owned(), "1".to_owned())));
    for late_or_early in [at - 1, at + 1, at + 2] {
        trim(&mut store, late_or_early);
        assert_eq!(store.reader.v2_trimmed(), at);
    }
}

#[test]
fn hashes_do_not_depend_on_how_far_a_trim_is_swept() {
    for compacted in [None, Some(1500)] {
        let mut store = Store::new();
        let deleted = fill(&mut store);
        store.put("last", "1");
        compacted.into_iter().for_each(|revision| store.compact(revision));
        trim(&mut store, deleted);
        let hashes =
            |store: &Store| [0, 1500, 2000, deleted].map(|at| store.reader.hash_kv(at).unwrap());
        let before = hashes(&store);
        while store.machine.maintain().unwrap() != Maintenance::Done {
            assert_eq!(hashes(&store), before);
        }
        assert_eq!(hashes(&store.reopen()), before);
    }
}

#[test]
fn a_trimmed_store_opens_with_any_checkpoint_and_deleted_keys_stay_deleted() {
    let mut store = Store::member();
    store.put("/_etcd/v2/gone", "1");
    // The restart checkpoints the index with this key, whose later tombstone the v2 trim deletes.
    let mut store = store.restart();
    store.delete("/_etcd/v2/gone", "");
    let at = fill(&mut store);
    store.put("last", "1");
    let contents = store.contents();
    trim(&mut store, at);
    store.finish_maintenance();
    let mut store = store.reopen();
    assert_eq!(store.contents(), contents);
    // The key index is checkpointed before old v2 values are trimmed; a restart must trim again.
    let at = fill(&mut store);
    store.put("last", "2");
    trim(&mut store, at);
    let mut store = store.restart();
    store.finish_maintenance();
    assert_eq!(store.reader.key_counts().1, 1199 + 1 + 2 * 6 + 2);
}
