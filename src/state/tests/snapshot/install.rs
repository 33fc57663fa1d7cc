//! Installing a snapshot from another member while readers continue.

use crate::lease::LeaseEvent;
use crate::tests::support::{Store, all, entry, keys, log_id, put};
use crate::tests::transfer::{chunks, dump, fill, receive};
use crate::{Maintenance, ReadError};
use etcd_base::types::ids::LeaseId;
use etcd_proto::etcdserverpb::{CompactionRequest, RangeRequest};
use etcd_proto::internal::request::Op;

/// Builds two stores from the same Raft log: one that lags, and one that is ahead of it.
fn behind_and_ahead() -> (Store, Store) {
    let mut behind = Store::member();
    let mut ahead = Store::new();
    for store in [&mut behind, &mut ahead] {
        store.grant(1);
        store.put("a", "1");
        store.put("b", "1");
    }
    fill(&mut ahead);
    (behind, ahead)
}

fn install_snapshot(store: &mut Store, from: &Store) {
    let received = receive(store, from);
    store.machine.install_snapshot(received).unwrap();
    store.index = from.index;
}

#[test]
fn every_reader_sees_the_new_state_and_both_go_on_alike() {
    let (mut behind, mut ahead) = behind_and_ahead();
    let before = behind.reader.clone();
    assert_eq!(keys(&behind.contents()), "a b");
    install_snapshot(&mut behind, &ahead);
    assert_eq!(dump(&behind), dump(&ahead));
    assert_eq!(before.range(&all()).unwrap(), ahead.reader.range(&all()).unwrap());
    assert_eq!(before.applied_index(), ahead.index);
    for store in [&mut behind, &mut ahead] {
        store.put("k06", "after");
        store.revoke(5).1.unwrap();
        store.finish_maintenance();
        store.compact(70);
    }
    assert_eq!(dump(&behind), dump(&ahead));
    drop(before);
    let behind = behind.reopen();
    assert_eq!(dump(&behind), dump(&ahead));
    assert_eq!(dump(&behind.restart()), dump(&ahead));
}

#[test]
fn the_log_id_of_an_installed_snapshot_is_stored() {
    let (mut behind, ahead) = behind_and_ahead();
    assert_eq!(behind.machine.received(), None);
    install_snapshot(&mut behind, &ahead);
    assert_eq!(behind.machine.received(), behind.machine.applied());
    let mut behind = behind.reopen();
    assert_eq!(behind.machine.received(), Some(log_id(ahead.index)));
    behind.put("k", "v");
    assert_eq!(behind.machine.received(), Some(log_id(ahead.index)));
    assert_eq!(behind.machine.applied(), Some(log_id(ahead.index + 1)));
    // `received()` is not copied by a snapshot: each member records the log ID of the one it got.
    let mut third = Store::member();
    install_snapshot(&mut third, &behind);
    assert_eq!(third.machine.received(), Some(log_id(ahead.index + 1)));
}

#[test]
fn a_crash_leaves_the_old_state_or_the_new_one() {
    let (behind, ahead) = behind_and_ahead();
    let old = dump(&behind);
    // Restarting saves the key index to a checkpoint, which must not be used for a received state.
    let behind = behind.restart();
    assert!(behind.options.checkpoint.as_ref().unwrap().exists());
    // Crash before the received snapshot replaces the state, leaving its directory behind.
    let received = receive(&behind, &ahead);
    std::mem::forget(received.fresh);
    drop(received.engine);
    let behind = behind.reopen();
    assert_eq!(dump(&behind), old);
    // Crash right after the received snapshot has replaced the state.
    let received = receive(&behind, &ahead);
    received.fresh.make_valid().unwrap();
    drop(received.engine);
    let behind = behind.reopen();
    assert_eq!(dump(&behind), dump(&ahead));
    assert_eq!(behind.machine.received(), Some(log_id(ahead.index)));
}

#[test]
fn the_old_state_stays_for_those_who_read_it_and_goes_afterwards() {
    let (mut behind, ahead) = behind_and_ahead();
    let old = behind.state_dir();
    let image = behind.machine.image().unwrap();
    install_snapshot(&mut behind, &ahead);
    behind.finish_maintenance();
    assert!(matches!(behind.machine.maintain().unwrap(), Maintenance::Rest(_)));
    assert!(old.exists());
    assert_eq!(chunks(&image).len(), 2);
    drop(image);
    assert_eq!(behind.machine.maintain().unwrap(), Maintenance::Done);
    assert!(!old.exists() && behind.state_dir().exists());
}

#[test]
fn a_state_that_is_not_ahead_is_dropped() {
    let (mut behind, ahead) = behind_and_ahead();
    install_snapshot(&mut behind, &ahead);
    let before = dump(&behind);
    for received in [receive(&behind, &ahead), receive(&behind, &Store::new())] {
        behind.machine.install_snapshot(received).unwrap();
    }
    assert_eq!(dump(&behind), before);
    behind.machine.apply(vec![entry(ahead.index + 1, vec![Op::Put(put("k", "v"))])]).unwrap();
    assert_eq!(behind.reader.applied_index(), ahead.index + 1);
}

#[test]
fn a_snapshot_makes_lease_subscribers_reload() {
    let (mut behind, ahead) = behind_and_ahead();
    let mut events = behind.reader.lease_events();
    let reader = behind.reader.clone();
    install_snapshot(&mut behind, &ahead);
    assert_eq!(events.try_recv().unwrap(), LeaseEvent::Replaced);
    assert_eq!(reader.leases(), ahead.reader.leases());
    assert_eq!(reader.lease_table().get(LeaseId(6)).unwrap().remaining, 7);
    assert_eq!(reader.lease_keys(LeaseId(5)), ["leased"]);
}

#[test]
fn a_snapshot_completes_pending_physical_compactions() {
    let (mut behind, mut ahead) = behind_and_ahead();
    let wait = |revision| Op::Compaction(CompactionRequest { revision, physical: true });
    let mut early = behind.run(wait(2)).physical.unwrap();
    let mut late = behind.run(wait(3)).physical.unwrap();
    ahead.finish_maintenance();
    install_snapshot(&mut behind, &ahead);
    assert_eq!((early.try_recv(), late.try_recv()), (Ok(()), Ok(())));
}

#[test]
fn a_stream_of_a_range_goes_on_or_says_that_it_is_compacted() {
    let mut behind = Store::member();
    let mut ahead = Store::new();
    for n in 0..50 {
        for store in [&mut behind, &mut ahead] {
            store.put(&format!("k{n:02}"), "old");
        }
    }
    let begin = |store: &Store| {
        let request = RangeRequest { limit: 0, ..all() };
        let mut stream = store.reader.range_stream(request, 100).unwrap();
        let first = stream.next_chunk().unwrap().unwrap().kvs;
        (stream, first)
    };
    let (mut stream, mut kvs) = begin(&behind);
    for n in 0..50 {
        ahead.put(&format!("k{n:02}"), "new");
    }
    install_snapshot(&mut behind, &ahead);
    while let Some(chunk) = stream.next_chunk().unwrap() {
        kvs.extend(chunk.kvs);
    }
    assert_eq!(kvs.len(), 50);
    assert!(kvs.iter().all(|kv| kv.value == "old"), "all of one revision");
    let (mut stream, _) = begin(&behind);
    ahead.put("k00", "newer");
    ahead.compact(102);
    install_snapshot(&mut behind, &ahead);
    assert!(matches!(stream.next_chunk(), Err(ReadError::Compacted)));
}

#[test]
fn metrics_quota_and_events_follow() {
    let (mut behind, ahead) = behind_and_ahead();
    let mut revisions = behind.reader.events().revisions();
    revisions.borrow_and_update();
    install_snapshot(&mut behind, &ahead);
    assert!(revisions.has_changed().unwrap());
    assert_eq!(*revisions.borrow(), ahead.reader.revision());
    let events = behind.reader.events();
    assert_eq!(events.since(ahead.reader.revision()), None, "read from history");
    assert_eq!(events.since(ahead.reader.revision() + 1), Some(vec![]));
    assert_eq!(*events.compactions().borrow(), 30);
    assert_eq!(behind.reader.quota_used(), ahead.reader.quota_used());
    let gauge = |name: &str| behind.registry().gauge(name, "").get();
    assert_eq!(gauge("etcd_debugging_mvcc_current_revision"), ahead.reader.revision());
    assert_eq!(gauge("etcd_debugging_mvcc_compact_revision"), 30);
}
