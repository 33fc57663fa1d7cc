//! Tests with I/O failures: the WAL reports the first one for good, and keeps all that it
//! acknowledged.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::disk::{Plan, Step, TestDisk};
use super::{append, entry, open, pos, purge, small, vote};
use crate::wal::{Wal, WalError, WalOptions};

const EIO: i32 = 5;
const ENOSPC: i32 = 28;

fn open_failing(dir: &Path, plan: &Arc<Plan>) -> Result<Wal, WalError> {
    let disk = Arc::new(TestDisk(Arc::clone(plan)));
    Wal::open_on(disk, dir, small()).map(|(wal, _)| wal)
}

/// Appends, votes and purges. Returns the number of acknowledged entries and the last acknowledged
/// vote.
fn run_script(wal: &Wal) -> (u64, Option<Bytes>) {
    let mut entries = 0;
    let mut voted = None;
    let mut failed = false;
    for round in 0..30 {
        let frames = (round * 2..round * 2 + 2).map(|index| entry(index, 1, 500)).collect();
        let outcome = append(wal, frames);
        assert!(!(failed && outcome.is_ok()), "round {round}: success after a failure");
        failed |= outcome.is_err();
        entries = if outcome.is_ok() { round * 2 + 2 } else { entries };
        let outcome = vote(wal, &round.to_string());
        assert!(!(failed && outcome.is_ok()), "round {round}: success after a failure");
        failed |= outcome.is_err();
        voted = if outcome.is_ok() { Some(Bytes::from(round.to_string())) } else { voted };
        if round == 20 && !failed {
            failed |= purge(wal, pos(10, 1)).is_err();
        }
    }
    assert_eq!(wal.close().is_err(), failed || wal.close().is_err());
    (entries, voted)
}

#[test]
fn a_failure_at_any_call_is_final_and_loses_nothing_acknowledged() {
    use Step::{Allocate, Create, Remove, Rename, Sync, SyncDir, Write};
    for step in [Create, Allocate, Write, Sync, Rename, SyncDir, Remove] {
        for after in 0..18 {
            let dir = tempfile::tempdir().unwrap();
            let plan = Plan::new(step, after, false, EIO);
            let (entries, voted) = match open_failing(dir.path(), &plan) {
                Ok(wal) => run_script(&wal),
                Err(_) => (0, None),
            };
            let (wal, found) = open(dir.path());
            let acknowledged: Vec<_> =
                (found.first..entries).map(|index| entry(index, 1, 500)).collect();
            let held = wal.read(0..entries).unwrap();
            assert_eq!(held, acknowledged, "{step:?} after {after}");
            assert!(found.first <= 11);
            let number = |vote: Option<Bytes>| {
                vote.map(|vote| String::from_utf8(vote.to_vec()).unwrap().parse::<u64>().unwrap())
            };
            assert!(number(found.vote) >= number(voted), "{step:?} after {after}");
        }
    }
}

#[test]
fn calls_queued_behind_a_failure_fail_too() {
    let dir = tempfile::tempdir().unwrap();
    // Let the first fsync, which creates the WAL segment, succeed.
    let plan = Plan::new(Step::Sync, 1, false, EIO);
    let wal = open_failing(dir.path(), &plan).unwrap();
    let (sender, outcomes) = std::sync::mpsc::channel();
    for index in 0..50 {
        let sender = sender.clone();
        wal.append(vec![entry(index, 1, 10)], move |outcome| {
            sender.send((index, outcome.map_err(|error| error.to_string()))).unwrap();
        });
    }
    for (expected, (index, outcome)) in outcomes.iter().take(50).enumerate() {
        assert_eq!(index, expected as u64);
        assert!(outcome.unwrap_err().contains("the Raft log failed"));
    }
}

/// Appends until a write waits for space. Returns the number of acknowledged entries, and the
/// receiver for the waiting append's result.
fn append_until_stalled(wal: &Wal, bytes: usize) -> (u64, Receiver<io::Result<()>>) {
    let start = Instant::now();
    let mut held = 0;
    loop {
        let (sender, result) = std::sync::mpsc::channel();
        wal.append(vec![entry(held, 1, bytes)], move |outcome| sender.send(outcome).unwrap());
        loop {
            assert!(start.elapsed() < Duration::from_secs(30), "the log never waits");
            match result.recv_timeout(Duration::from_millis(1)) {
                Ok(outcome) => break outcome.unwrap(),
                Err(_) if wal.is_stalled() => return (held, result),
                Err(_) => {}
            }
        }
        held += 1;
    }
}

#[test]
fn a_write_on_a_full_disk_waits_for_space() {
    use Step::{Allocate, Create, Rename, Write};
    // The 40,000-byte entries do not fit into one WAL segment.
    for (step, after) in [(Create, 1), (Allocate, 1), (Allocate, 2), (Rename, 1), (Write, 4)] {
        for bytes in [1000, 40_000] {
            let dir = tempfile::tempdir().unwrap();
            let plan = Plan::new(step, after, true, ENOSPC);
            let wal = open_failing(dir.path(), &plan).unwrap();
            let (held, result) = append_until_stalled(&wal, bytes);
            plan.end();
            result.recv().unwrap().unwrap();
            assert!(!wal.is_stalled());
            wal.close().unwrap();
            let all: Vec<_> = (0..=held).map(|index| entry(index, 1, bytes)).collect();
            assert!(open(dir.path()).0.read(0..held + 1).unwrap() == all, "{step:?} {after}");
        }
    }
}

#[test]
fn a_full_disk_is_reported_early_and_prevents_neither_closing_nor_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let plan = Plan::new(Step::Allocate, 1, true, ENOSPC);
    let wal = open_failing(dir.path(), &plan).unwrap();
    let (held, result) = append_until_stalled(&wal, 1000);
    assert!(held > 2);
    while !wal.low_space() {
        thread::yield_now();
    }
    drop(wal);
    let error = result.recv().unwrap().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{error}");
    let wal = open_failing(dir.path(), &plan).unwrap();
    assert_eq!(wal.read(0..held).unwrap().len() as u64, held);
}

#[test]
fn a_sync_that_fails_for_lack_of_space_is_final_too() {
    for step in [Step::Sync, Step::SyncDir] {
        let dir = tempfile::tempdir().unwrap();
        let wal = open_failing(dir.path(), &Plan::new(step, 1, false, ENOSPC)).unwrap();
        let fails = |index| append(&wal, vec![entry(index, 1, 1000)]).is_err();
        assert!((0..100).any(fails) || wal.fault().is_some(), "{step:?}");
    }
}

#[test]
fn a_log_that_misses_no_segment_does_not_lack_space() {
    let dir = tempfile::tempdir().unwrap();
    // The disk has space for the first WAL segment and one spare.
    let plan = Plan::new(Step::Allocate, 2, true, ENOSPC);
    let options = WalOptions { segment_bytes: 64 << 10, ..small() };
    let (wal, _) = Wal::open_on(Arc::new(TestDisk(plan)), dir.path(), options).unwrap();
    let start = Instant::now();
    let comes = |low: bool| {
        while wal.low_space() != low {
            assert!(start.elapsed() < Duration::from_secs(30), "low on space: {}", !low);
            thread::yield_now();
        }
    };
    // Fill more than half of the WAL segment, so that two spare segments are needed.
    append(&wal, vec![entry(0, 1, 40_000)]).unwrap();
    comes(true);
    // The next append switches to the prepared segment and barely uses it, so no spare is needed.
    append(&wal, vec![entry(1, 1, 100)]).unwrap();
    comes(false);
}

#[test]
fn without_fsync_nothing_is_synced() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    wal.close().unwrap();
    let plan = Plan::new(Step::Sync, 0, true, EIO);
    let disk = Arc::new(TestDisk(plan));
    let options = WalOptions { fsync: false, segment_bytes: 1 << 20, ..small() };
    let (wal, _) = Wal::open_on(disk, dir.path(), options).unwrap();
    append(&wal, vec![entry(0, 1, 1000)]).unwrap();
    wal.close().unwrap();
}
