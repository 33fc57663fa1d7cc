use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use super::*;
use crate::engine::{Batch, Options, View, checksums};
use crate::fjall_workarounds::journal;

/// With four such records a batch is large enough for a small store.
const RECORD_BYTES: usize = 1 << 20;

fn open(dir: &Path) -> Engine {
    Engine::open(dir, &Options::default()).unwrap()
}

/// A batch of large records, each filled with its key, and a `progress` that says where they end.
fn batch(engine: &Engine, keys: Range<u8>) -> Batch {
    let mut batch = engine.batch();
    batch.put(Space::Meta, b"progress", &[keys.end]);
    keys.for_each(|key| batch.put(Space::Records, &[key], &vec![key; RECORD_BYTES]));
    batch
}

fn assert_holds(view: &View, keys: Range<u8>) {
    let all = |space| view.scan(space, Bound::Unbounded, Bound::Unbounded).map(Result::unwrap);
    let meta: Vec<_> = all(Space::Meta).collect();
    assert_eq!(meta, [(Bytes::from("progress"), Bytes::from(vec![keys.end]))]);
    let key_of = |(key, value): (Bytes, Bytes)| {
        assert!(value == vec![key[0]; RECORD_BYTES]);
        key[0]
    };
    assert_eq!(all(Space::Records).map(key_of).collect::<Vec<_>>(), keys.collect::<Vec<_>>());
}

fn undo_records(engine: &Engine) -> usize {
    let database = engine.database().unwrap();
    let keys = database.space(Space::Meta).prefix("undo/").map(|pair| pair.key().unwrap());
    keys.filter(|key| **key != *checksums::KEY).count()
}

fn is_in_a_journal(dir: &Path, key: u8) -> bool {
    use std::io::Read;
    journal::list(dir).unwrap().iter().any(|(_, path)| {
        let mut bytes = Vec::new();
        std::fs::File::open(path).unwrap().take(16 << 20).read_to_end(&mut bytes).unwrap();
        bytes.chunks(4096).any(|page| page == [key; 4096])
    })
}

#[test]
fn large_records_skip_the_journal_and_survive_a_restart_with_their_batch() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    batch(&engine, 1..3).commit().unwrap();
    let before = engine.view();
    let mut large = batch(&engine, 3..12);
    large.delete(Space::Records, &[1]);
    large.commit().unwrap();
    assert!(is_in_a_journal(dir.path(), 2) && !is_in_a_journal(dir.path(), 4));
    assert_holds(&before, 1..3);
    assert_holds(&engine.view(), 2..12);
    assert_eq!(undo_records(&engine), 0);
    drop((before, engine));
    assert_holds(&open(dir.path()).view(), 2..12);
}

#[test]
fn a_crash_before_the_rest_is_committed_loses_the_whole_batch() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = open(dir.path());
    batch(&engine, 1..2).commit().unwrap();
    for has_table in [false, true] {
        let bypass = engine.prepare_bypass(&batch(&engine, 2..11).changes).unwrap().unwrap();
        let database = engine.database().unwrap();
        if has_table {
            // The second attempt is the one that follows a full disk.
            (0..2).for_each(|_| engine.write_table(&database, &bypass).unwrap());
        } else {
            engine.commit(&database, &bypass.opening).unwrap();
        }
        assert_eq!(undo_records(&engine), 1);
        let visible = engine.scan(Space::Meta, Bound::Included(b"undo/"), Bound::Unbounded).count();
        assert_eq!(visible, 0, "a snapshot would contain the undo record");
        drop((database, engine));
        engine = open(dir.path());
        assert_holds(&engine.view(), 1..2);
        assert_eq!(undo_records(&engine), 0);
    }
    batch(&engine, 2..11).commit().unwrap();
    drop(engine);
    assert_holds(&open(dir.path()).view(), 1..11);
}

#[test]
fn records_that_are_few_or_not_above_all_others_take_the_journal() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    batch(&engine, 9..10).commit().unwrap();
    let bypasses = |batch: Batch| engine.prepare_bypass(&batch.changes).unwrap().is_some();
    assert!(bypasses(batch(&engine, 10..19)));
    assert!(!bypasses(batch(&engine, 10..13)));
    assert!(!bypasses(batch(&engine, 9..18)));
    let mut interrupted = batch(&engine, 10..19);
    interrupted.delete(Space::Records, &[15]);
    assert!(!bypasses(interrupted));
}

#[test]
fn a_commit_waits_only_while_large_records_arrive_steadily_and_fit() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let gathers = |millis| engine.gathers(Duration::from_millis(millis), Duration::ZERO);
    let mut small = engine.batch();
    small.put(Space::Records, &[0], &[0; 1000]);
    small.stage().unwrap();
    assert!(gathers(50) && !gathers(500));
    let value = Bytes::from(vec![0; RECORD_BYTES]);
    let stage = |keys: Range<u8>| {
        let mut batch = engine.batch();
        keys.for_each(|key| batch.put_bytes(Space::Records, vec![key].into(), value.clone()));
        batch.stage().unwrap();
    };
    stage(1..2);
    assert!(gathers(8_000) && !gathers(10_000));
    stage(2..33);
    assert!(!gathers(50) && engine.takes_more());
    stage(33..42);
    assert!(!engine.takes_more());
}

#[test]
fn members_users_and_alarms_never_wait_for_more() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    for (key, space) in (1..).zip(Space::ALL) {
        let mut batch = batch(&engine, key..key + 1);
        batch.put(space, b"k", b"v");
        batch.stage().unwrap();
        let may_wait = matches!(space, Space::Records | Space::Leases | Space::Meta);
        assert_eq!(engine.gathers(Duration::ZERO, Duration::ZERO), may_wait, "{space:?}");
        engine.commit_pending().unwrap();
    }
}

#[test]
fn records_that_are_in_a_table_leave_the_memory_without_further_writes() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    assert_eq!(engine.sealed_at(), None);
    let value = Bytes::from(vec![7; RECORD_BYTES]);
    let mut batch = engine.batch();
    (1..9).for_each(|key| batch.put_bytes(Space::Records, vec![key].into(), value.clone()));
    batch.commit().unwrap();
    assert!(engine.sealed_at().is_some() && !value.is_unique());
    engine.release_memtables().unwrap();
    assert_eq!(engine.sealed_at(), None);
    let start = std::time::Instant::now();
    while !value.is_unique() {
        assert!(start.elapsed() < Duration::from_secs(60), "the memtable is still held");
        std::thread::park_timeout(Duration::from_millis(5));
    }
}
