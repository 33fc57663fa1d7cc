//! What a start after a crash has to read stays bounded, whatever was going on.

use std::path::PathBuf;
use std::time::Duration;

use tempfile::TempDir;

use crate::mvcc::rebuild_index::Origin;
use crate::persistence::load::Loaded;
use crate::tests::support::{Store, op_put, put, then, updates};
use crate::{CompactionThrottle, Options};
use etcd_base::tasks::Supervisor;
use etcd_proto::internal::TrimV2;
use etcd_proto::internal::request::Op;
use etcd_proto::mvccpb::KeyValue;

const INTERVAL: u64 = 10;

/// A store of 200 keys with a full checkpoint.
fn store(dir: &TempDir, supervisor: Option<&Supervisor>) -> Store {
    let mut store = Store::with(Options {
        checkpoint: Some(dir.path().join("index")),
        checkpoint_interval: INTERVAL,
        pace: CompactionThrottle { batch: 4, pause: Duration::ZERO },
        supervisor: supervisor.cloned(),
        ..Options::default()
    });
    store.batch(updates(200, 0));
    store.finish_maintenance();
    store
}

/// What a start would build the index from now.
fn origin(store: &Store) -> Origin {
    Loaded::load(&store.machine.engine, store.options.checkpoint.as_deref()).unwrap().origin
}

fn increments(store: &Store) -> usize {
    origin(store).chain.unwrap().increments
}

fn dump(store: &Store) -> (Vec<KeyValue>, (u64, u64), u32, u64) {
    let reader = &store.reader;
    let hash = store.reader.hash_kv(0).unwrap().hash;
    (store.contents(), reader.key_counts(), hash, reader.sizes().in_use)
}

#[test]
fn a_checkpoint_is_due_by_records_and_by_bytes_however_few_the_revisions() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = store(&dir, None);
    store.put("small", "");
    store.finish_maintenance();
    assert_eq!((increments(&store), origin(&store).replayed), (0, 1));
    store.txn(then((1..INTERVAL).map(|n| op_put(put(&format!("t{n}"), ""))).collect()));
    store.finish_maintenance();
    assert_eq!((increments(&store), origin(&store).replayed), (1, 0));
    // What was replayed at a start counts towards the next checkpoint.
    store.put("large", &"v".repeat(6 << 10));
    let mut store = store.reopen();
    store.finish_maintenance();
    assert_eq!((increments(&store), origin(&store).replayed), (1, 1));
    store.put("large", &"v".repeat(6 << 10));
    store.finish_maintenance();
    assert_eq!((increments(&store), origin(&store).replayed), (2, 0));
    let before = dump(&store);
    assert_eq!(dump(&store.reopen()), before);
}

#[test]
fn a_full_checkpoint_follows_when_a_quarter_of_the_index_has_changed_and_at_a_stop() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = store(&dir, None);
    let mut counts = Vec::new();
    for round in 1..=5 {
        store.batch(updates(20, round));
        store.finish_maintenance();
        counts.push(increments(&store));
    }
    assert_eq!(counts, [1, 2, 3, 0, 1]);
    let store = store.restart();
    assert_eq!((increments(&store), origin(&store).replayed), (0, 0));
    let files = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    assert_eq!(files.collect::<Vec<PathBuf>>(), [dir.path().join("index")]);
}

#[test]
fn a_checkpoint_that_lists_many_compacted_records_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = store(&dir, None);
    store.delete("k0020", "\0");
    let revision = store.put("last", "");
    store.compact(revision);
    assert_eq!(origin(&store).chain.unwrap().stamp.compacted, revision);
    assert_eq!(store.reopen().reader.key_counts(), (21, 21));
}

/// Schedules a compaction of records on both sides of the checkpoint, and does `steps` of it between
/// further writes.
fn compact_for(store: &mut Store, steps: u32) {
    store.batch(updates(3, 1));
    store.delete("k0002", "k0006");
    let revision = store.put("k0003", "back");
    store.accept_compaction(revision).unwrap();
    for step in 0..steps {
        store.machine.maintain().unwrap();
        store.batch(updates(2, step));
        store.delete(&format!("k01{step:02}"), "");
    }
}

#[test]
fn a_start_uses_the_checkpoint_wherever_a_compaction_breaks_off() {
    for steps in [1, 2, 4, 7, 12] {
        let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut crashed = store(&dir, None);
        let mut whole = store(&other, None);
        compact_for(&mut crashed, steps);
        compact_for(&mut whole, steps);
        let origin = origin(&crashed);
        assert!(origin.chain.is_some() && origin.replayed < INTERVAL + 3, "{steps}: {origin:?}");
        let mut crashed = crashed.reopen();
        crashed.finish_maintenance();
        whole.finish_maintenance();
        assert_eq!(dump(&crashed), dump(&whole), "after {steps} steps");
    }
}

#[test]
fn a_checkpoint_below_a_compaction_is_used_until_that_deletes() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = store(&dir, None);
    for gone in ["k0010", "k0011"] {
        store.delete(gone, "");
        let revision = store.put("k0003", gone);
        store.accept_compaction(revision).unwrap();
        assert!(origin(&store).chain.unwrap().stamp.revision < revision);
        // Keep the files of this moment, as if the next checkpoint had found no space.
        let old = tempfile::tempdir().unwrap();
        for file in std::fs::read_dir(dir.path()).unwrap().map(Result::unwrap) {
            std::fs::copy(file.path(), old.path().join(file.file_name())).unwrap();
        }
        let is_old_used = |store: &Store| {
            let loaded = Loaded::load(&store.machine.engine, Some(&old.path().join("index")));
            loaded.unwrap().origin.chain.is_some()
        };
        let freed = store.reader.sizes().freed;
        store = store.reopen();
        assert!(is_old_used(&store));
        while store.reader.sizes().freed == freed {
            store.machine.maintain().unwrap();
        }
        assert!(!is_old_used(&store));
        store.finish_maintenance();
        assert!(!is_old_used(&store) && store.get(gone).is_none());
    }
}

#[test]
fn a_compaction_that_waits_for_another_gets_its_increment_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = store(&dir, None);
    compact_for(&mut store, 2);
    let revision = store.put("k0003", "again");
    store.accept_compaction(revision).unwrap();
    store.machine.maintain().unwrap();
    assert_eq!(origin(&store).chain.unwrap().stamp.revision, revision);
}

#[test]
fn crashes_between_random_writes_and_compaction_steps_change_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut crashed = store(&dir, None);
    let mut whole = Store::new();
    whole.batch(updates(200, 0));
    let mut rng = fastrand::Rng::with_seed(3);
    for round in 1..=400 {
        let key = format!("k{:04}", rng.u8(..30));
        let action = rng.u8(..16);
        for store in [&mut crashed, &mut whole] {
            if action < 5 {
                store.delete(&key, "");
                continue;
            }
            let revision = store.put(&key, &round.to_string()) - round % 4;
            if action == 5 && revision > store.reader.compacted().max(1) {
                store.accept_compaction(revision).unwrap();
            }
        }
        if rng.bool() {
            crashed.machine.maintain().unwrap();
        }
        if round % 40 == 0 {
            crashed = crashed.reopen();
            assert_eq!(crashed.contents(), whole.contents(), "round {round}");
        }
    }
    crashed.finish_maintenance();
    whole.finish_maintenance();
    assert_eq!(dump(&crashed), dump(&whole));
}

#[test]
fn no_increment_follows_a_trim_above_the_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = store(&dir, None);
    store.batch((0..INTERVAL).map(|_| Op::Put(put("/_etcd/v2/gone", ""))).collect());
    store.finish_maintenance();
    store.delete("/_etcd/v2/gone", "");
    let revision = store.put("next", "");
    store.batch(updates(20, 1));
    store.run(Op::TrimV2(TrimV2 { revision }));
    store.finish_maintenance();
    assert_eq!((increments(&store), origin(&store).replayed), (0, 0));
    assert_eq!(store.reopen().get("/_etcd/v2/gone"), None);
}

#[tokio::test]
async fn a_compaction_drops_nothing_before_a_checkpoint_has_reached_it() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = Supervisor::new();
    let mut store = store(&dir, Some(&supervisor));
    compact_for(&mut store, 0);
    let records = store.reader.key_counts().1;
    let first_drop = async {
        while store.reader.key_counts().1 == records {
            store.machine.maintain().unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), first_drop).await.unwrap();
    // No further checkpoint is due, so none replaces the files while they are read.
    assert_eq!(origin(&store).chain.unwrap().stamp.revision, store.reader.compacted());
    drop(store);
    assert!(supervisor.shutdown(Duration::from_secs(60)).await.is_empty());
}
