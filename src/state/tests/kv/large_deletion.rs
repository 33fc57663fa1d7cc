//! Large deletions, whose tombstones are produced on demand, compared with ordinary ones.

use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;

use crate::apply::deferred_reads::INLINE_READ_BYTES;
use crate::reader::Limits;
use crate::tests::support::{Store, all, delete, op_delete, op_put, op_range, put, then, updates};
use crate::tests::transfer::{check_counters, dump, receive};
use crate::{Maintenance, Options, Response};
use etcd_base::tasks::Supervisor;
use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
};
use etcd_proto::internal::request::Op;
use etcd_test_support::proptest_config;

/// Generates the requests of one Raft entry, on enough keys to fill several leaves of the index.
fn requests() -> impl Strategy<Value = Vec<Op>> {
    let key = |number: u32| format!("k{number:03}");
    let puts = move || {
        (0..200_u32, 1..90_u32, 0..3_i64).prop_map(move |(first, count, lease)| {
            let one = |number| op_put(PutRequest { lease, ..put(&key(number), "v") });
            (first..first + count).map(one).collect::<Vec<_>>()
        })
    };
    let deletion = move || {
        (0..200_u32, 0..150_u32, any::<bool>()).prop_map(move |(first, count, prev_kv)| {
            DeleteRangeRequest { prev_kv, ..delete(&key(first), &key(first + count)) }
        })
    };
    let mixed = (puts(), deletion(), puts(), deletion()).prop_map(|(before, one, after, other)| {
        let between = vec![op_delete(one), op_range(all())];
        vec![Op::Txn(then([before, between, after, vec![op_delete(other)]].concat()))]
    });
    let request = prop_oneof![
        3 => puts().prop_map(|puts| vec![Op::Txn(then(puts))]),
        2 => deletion().prop_map(|deletion| vec![Op::DeleteRange(deletion)]),
        1 => mixed,
        1 => (1..3_i64).prop_map(|id| vec![
            Op::LeaseRevoke(LeaseRevokeRequest { id }),
            Op::LeaseGrant(LeaseGrantRequest { id, ttl: 100 }),
        ]),
    ];
    vec(request, 1..4).prop_map(|requests| requests.concat())
}

fn assert_alike(large: &Store, ordinary: &Store) {
    assert_eq!(dump(large), dump(ordinary));
    check_counters(large);
    let from = ordinary.reader.compacted().max(1);
    let to = ordinary.reader.revision();
    let history = |store: &Store| {
        store.reader.history(&KeyRange::From("k".into()), from, to, Limits::default()).unwrap()
    };
    assert!(history(large) == history(ordinary));
}

fn play(entries: Vec<Vec<Op>>) {
    let mut large = Store::member();
    let mut ordinary = Store::new();
    for store in [&mut large, &mut ordinary] {
        store.grant(1);
        store.grant(2);
    }
    for (number, mut ops) in entries.into_iter().enumerate() {
        if number % 8 == 7 {
            let revision = ordinary.reader.revision() - 1;
            ops.push(Op::Compaction(CompactionRequest { revision, physical: false }));
        }
        large.machine.tables.writer.set_large_deletion(2);
        let [theirs, ours] = [&mut ordinary, &mut large].map(|store| {
            let outcomes = store.batch(ops.clone());
            store.finish_maintenance();
            outcomes.into_iter().map(|one| (one.revision, one.result)).collect::<Vec<_>>()
        });
        assert!(ours == theirs);
        match number % 12 {
            5 => large = large.reopen(),
            10 => large = large.restart(),
            _ => {}
        }
        large.finish_maintenance();
        assert_alike(&large, &ordinary);
    }
}

#[test]
fn large_deletions_leave_the_same_state_as_ordinary_ones() {
    proptest!(proptest_config(2, 5), |(entries in vec(requests(), 24))| play(entries));
}

/// Two stores with the same 300 keys, a third of them on a lease. The first has a write-behind
/// thread and takes every deletion as a large one.
fn loaded(supervisor: &Supervisor) -> (Store, Store) {
    let options = Options { supervisor: Some(supervisor.clone()), ..Options::default() };
    let mut large = Store::with(options);
    let mut ordinary = Store::new();
    large.machine.tables.writer.set_large_deletion(2);
    let one = |n| op_put(PutRequest { lease: i64::from(n % 3 == 0), ..put(&format!("k{n}"), "") });
    for store in [&mut large, &mut ordinary] {
        store.grant(1);
        store.txn(then((0..300).map(one).collect()));
        store.machine.persist().unwrap();
    }
    (large, ordinary)
}

/// Deletes nearly all keys of [`loaded`], by range and by lease, and writes one of them again.
fn delete_and_put(store: &mut Store) {
    assert_eq!(store.delete("k1", "k9").1.deleted, 288);
    store.revoke(1).1.unwrap();
    store.put("k7", "back");
}

#[tokio::test]
async fn a_half_written_deletion_is_read_sent_and_repeated_after_a_crash() {
    let supervisor = Supervisor::new();
    let (mut large, mut ordinary) = loaded(&supervisor);
    let before = dump(&ordinary);
    delete_and_put(&mut ordinary);
    let engine = large.machine.engine.clone();
    engine.without_commits(|write_chunk| {
        delete_and_put(&mut large);
        assert_alike(&large, &ordinary);
        (0..20).for_each(|_| write_chunk());
        assert_alike(&large, &ordinary);

        let mut joining = Store::member();
        let received = receive(&joining, &large);
        joining.machine.install_snapshot(received).unwrap();
        assert_alike(&joining.reopen(), &ordinary);

        let mut killed = large.killed_copy();
        assert_eq!(dump(&killed), before);
        killed.machine.tables.writer.set_large_deletion(2);
        delete_and_put(&mut killed);
        assert_alike(&killed.reopen(), &ordinary);
    });
    drop(engine);
    large.machine.persist().unwrap();
    large.options.supervisor = None;
    assert_alike(&large.crash(&supervisor).await, &ordinary);
}

#[tokio::test]
async fn a_compaction_deletes_tombstones_that_were_not_written_when_it_began() {
    let supervisor = Supervisor::new();
    let (mut large, mut ordinary) = loaded(&supervisor);
    delete_and_put(&mut ordinary);
    let revision = ordinary.reader.revision();
    ordinary.compact(revision);
    let engine = large.machine.engine.clone();
    engine.without_commits(|write_chunk| {
        delete_and_put(&mut large);
        write_chunk();
        large.accept_compaction(revision).unwrap();
        large.finish_maintenance();
        assert_eq!(large.reader.hash_kv(0).unwrap(), ordinary.reader.hash_kv(0).unwrap());
    });
    drop(engine);
    while large.machine.maintain().unwrap() != Maintenance::Done {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(large.deleted(), ordinary.deleted());
    large.machine.persist().unwrap();
    large.options.supervisor = None;
    assert_alike(&large.crash(&supervisor).await, &ordinary);
}

#[test]
fn previous_values_beyond_the_budget_are_read_after_a_large_deletion() {
    let mut store = Store::new();
    store.machine.tables.writer.set_large_deletion(2);
    let value = "v".repeat(INLINE_READ_BYTES / 4);
    store.batch((0..5).map(|n| Op::Put(put(&format!("k{n}"), &value))).collect());
    let before = store.contents();
    let deletion = Op::DeleteRange(DeleteRangeRequest { prev_kv: true, ..delete("k", "l") });
    let outcome = store.batch(vec![deletion, Op::Put(put("k1", "back"))]).remove(0);
    assert_eq!(outcome.late.len(), 1);
    let whole = store.reader.complete(&outcome.result.unwrap(), &outcome.late, usize::MAX);
    assert!(matches!(whole.unwrap(), Response::DeleteRange(whole) if whole.prev_kvs == before));
}

#[test]
fn watchers_are_sent_to_the_history_for_a_large_deletion() {
    let mut store = Store::new();
    store.batch(updates(10, 0));
    store.machine.tables.writer.set_large_deletion(2);
    let mixed = then(vec![op_put(put("a", "")), op_delete(delete("k", "l"))]);
    let outcomes = store.batch(vec![Op::Put(put("b", "")), Op::Txn(mixed), Op::Put(put("c", ""))]);
    let deleted = outcomes[1].revision;
    let events = store.reader.events();
    assert_eq!((events.since(deleted - 1), events.since(deleted)), (None, None));
    assert_eq!(events.since(deleted + 1).unwrap().len(), 1);
    assert_eq!(*events.revisions().borrow(), deleted + 1);
}
