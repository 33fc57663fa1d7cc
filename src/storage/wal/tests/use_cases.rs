//! Tests of the WAL without faults.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::disk::{Plan, TestDisk};
use super::{append, done, entry, open, open_with, pos, purge, small, take, truncate, vote};
use crate::wal::{Frame, Wal, WalError, WalOptions};

fn entries(range: std::ops::Range<u64>) -> Vec<Frame> {
    range.map(|index| entry(index, 1, 300)).collect()
}

fn file_count(dir: &std::path::Path) -> usize {
    std::fs::read_dir(dir).unwrap().count()
}

#[test]
fn everything_is_there_after_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, fresh) = open(dir.path());
    assert_eq!((fresh.first, fresh.last, fresh.vote), (0, None, None));
    append(&wal, entries(0..40)).unwrap();
    vote(&wal, "me").unwrap();
    wal.save_committed(Bytes::from_static(b"39"));
    truncate(&wal, 30).unwrap();
    append(&wal, (30..60).map(|index| entry(index, 2, 300)).collect()).unwrap();
    purge(&wal, pos(20, 1)).unwrap();
    wal.close().unwrap();

    let (wal, found) = open(dir.path());
    assert_eq!(found.vote, Some(Bytes::from_static(b"me")));
    assert_eq!(found.committed, Some(Bytes::from_static(b"39")));
    assert_eq!((found.purged, found.first, found.last), (Some(pos(20, 1)), 21, Some(pos(59, 2))));
    let mut expected = entries(21..30);
    expected.extend((30..60).map(|index| entry(index, 2, 300)));
    assert_eq!(wal.read(0..1000).unwrap(), expected);
}

#[test]
fn a_removed_segment_gives_its_space_back_bit_by_bit() {
    let dir = tempfile::tempdir().unwrap();
    let options = WalOptions { segment_bytes: 9 << 20, ..small() };
    let (wal, _) = Wal::open(dir.path(), options).unwrap();
    let oldest = std::fs::read_dir(dir.path()).unwrap().next().unwrap().unwrap().path();
    let oldest = std::fs::File::open(oldest).unwrap();
    let size = || oldest.metadata().unwrap().len();
    assert_eq!(size(), 9 << 20);
    (0..10).for_each(|index| append(&wal, vec![entry(index, 1, 1 << 20)]).unwrap());
    purge(&wal, pos(9, 1)).unwrap();
    let start = Instant::now();
    while size() != 1 << 20 {
        assert!(start.elapsed() < Duration::from_secs(30), "it has {} bytes", size());
        thread::yield_now();
    }
}

#[test]
fn entries_are_readable_before_they_are_durable() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    let (first, outcome) = done();
    wal.append(entries(5..9), first);
    assert_eq!(wal.read(0..u64::MAX).unwrap(), entries(5..9));
    assert_eq!(wal.positions().last, Some(pos(8, 1)));
    outcome.recv().unwrap().unwrap();
}

#[test]
fn a_limited_read_brings_what_fits_and_one_entry_at_least() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Arc::new(TestDisk(Plan::smooth()));
    let (wal, _, mut stepper) = Wal::open_stepped(disk, dir.path(), small()).unwrap();
    // Write entries 0 to 2 to disk, and leave the others in memory.
    wal.append(entries(0..3), |outcome| outcome.unwrap());
    assert!(stepper.begin());
    stepper.complete();
    wal.append(entries(3..6), |_| {});
    let mut counts = BTreeSet::new();
    for max_bytes in (0..2500).step_by(50) {
        let frames = wal.read_some(0..6, max_bytes).unwrap();
        let bytes: usize = frames.iter().map(|frame| frame.payload.len()).sum();
        assert!(bytes as u64 <= max_bytes || frames.len() == 1, "{bytes} of {max_bytes} bytes");
        assert_eq!(frames, entries(0..frames.len() as u64));
        counts.insert(frames.len());
    }
    assert!(counts.into_iter().eq(1..=6));
}

#[test]
fn segments_are_prepared_only_while_writes_are_small() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Arc::new(TestDisk(Plan::smooth()));
    let options = WalOptions { segment_bytes: 1 << 20, ..small() };
    let (wal, _, mut stepper) = Wal::open_stepped(disk, dir.path(), options).unwrap();
    let mut has_spare_after = |indexes: std::ops::Range<u64>, bytes| {
        for index in indexes {
            wal.append(vec![entry(index, 1, bytes)], |outcome| outcome.unwrap());
            assert!(stepper.begin());
            stepper.complete();
        }
        let (_, newest) = take(dir.path()).pop_last().unwrap();
        newest[0] == 0
    };
    assert!(has_spare_after(0..1, 600_000), "one large write changes nothing");
    assert!(!has_spare_after(1..21, 600_000));
    assert!(has_spare_after(21..121, 10));
}

#[test]
fn a_log_with_a_vote_is_not_empty() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, found) = open(dir.path());
    assert!(found.is_empty());
    wal.close().unwrap();
    let (wal, found) = open(dir.path());
    assert!(found.is_empty());
    vote(&wal, "me").unwrap();
    wal.close().unwrap();
    assert!(!open(dir.path()).1.is_empty());
}

#[test]
fn an_inline_append_is_durable_when_the_call_returns() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    vote(&wal, "x").unwrap();
    let mut next = 0..10_000;
    // `append_here` hands its write to the WAL's sync thread while that is busy, so retry until a
    // write runs on the calling thread.
    let first = next.find(|index| {
        let (done, outcome) = done();
        wal.append_here(entries(*index..index + 1), done);
        let here = outcome.try_recv();
        here.or_else(|_| outcome.recv().map(|_| Err(io::ErrorKind::WouldBlock.into())))
            .unwrap()
            .is_ok()
    });
    let end = first.unwrap() + 1;
    wal.close().unwrap();
    assert_eq!(open(dir.path()).0.read(0..end + 1).unwrap(), entries(0..end));
}

#[test]
fn callbacks_come_in_the_order_of_the_calls() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    let (sender, outcomes) = mpsc::channel();
    for index in 0..500 {
        let sender = sender.clone();
        let report = move |outcome: io::Result<()>| {
            sender.send((index, outcome.is_ok())).unwrap();
        };
        // An `append_here` must complete after the calls already queued for the sync thread.
        if index % 3 == 0 {
            wal.append_here(entries(index..index + 1), report);
        } else {
            wal.append(entries(index..index + 1), report);
        }
    }
    let order: Vec<_> = outcomes.iter().take(500).collect();
    assert_eq!(order, (0..500).map(|index| (index, true)).collect::<Vec<_>>());
}

#[test]
fn inline_appends_stay_in_order_with_idle_markers() {
    let dir = tempfile::tempdir().unwrap();
    let options = WalOptions { confirm_after: Some(Duration::from_micros(1)), ..small() };
    let (wal, _) = open_with(dir.path(), options).unwrap();
    let failed = Arc::new(AtomicBool::new(false));
    for index in 0..5000 {
        let failed = Arc::clone(&failed);
        let note = move |outcome: io::Result<()>| {
            failed.fetch_or(outcome.is_err(), Ordering::Relaxed);
        };
        if index % 5 == 0 {
            wal.append(entries(index..index + 1), note);
        } else {
            wal.append_here(entries(index..index + 1), note);
        }
    }
    wal.close().unwrap();
    assert!(!failed.load(Ordering::Relaxed));
}

#[test]
fn an_entry_larger_than_a_segment_gets_a_larger_segment() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    let frames = vec![entry(0, 1, 10), entry(1, 1, 100_000), entry(2, 1, 10)];
    append(&wal, frames.clone()).unwrap();
    wal.close().unwrap();
    assert_eq!(open(dir.path()).0.read(0..3).unwrap(), frames);
}

#[test]
fn purging_removes_files_and_the_log_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    vote(&wal, "kept").unwrap();
    append(&wal, entries(0..500)).unwrap();
    let before = file_count(dir.path());
    purge(&wal, pos(498, 1)).unwrap();
    wal.close().unwrap();
    assert!(file_count(dir.path()) + 15 < before, "{before} files");
    let (wal, found) = open(dir.path());
    assert_eq!(found.vote, Some(Bytes::from_static(b"kept")));
    assert_eq!(wal.read(0..1000).unwrap(), entries(499..500));
    append(&wal, entries(500..510)).unwrap();
}

#[test]
fn purging_beyond_the_end_moves_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    append(&wal, entries(0..50)).unwrap();
    purge(&wal, pos(1000, 7)).unwrap();
    assert_eq!(wal.positions().last, Some(pos(1000, 7)));
    append(&wal, entries(50..51)).unwrap_err();
    append(&wal, entries(1001..1003)).unwrap();
    wal.close().unwrap();
    let (wal, found) = open(dir.path());
    assert_eq!((found.first, found.last), (1001, Some(pos(1002, 1))));
    assert_eq!(wal.read(0..2000).unwrap(), entries(1001..1003));
}

#[test]
fn a_gap_is_refused_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    append(&wal, entries(0..3)).unwrap();
    let error = append(&wal, entries(4..5)).unwrap_err();
    assert!(error.to_string().contains("next index is 3"), "{error}");
    append(&wal, entries(3..4)).unwrap();
    assert_eq!(wal.read(0..9).unwrap(), entries(0..4));
}

#[test]
fn a_log_that_must_exist_is_not_created() {
    let dir = tempfile::tempdir().unwrap();
    let options = WalOptions { must_exist: true, ..small() };
    let error = Wal::open(dir.path(), options).map(|_| ()).unwrap_err();
    assert!(matches!(error, WalError::Missing { id: 1, .. }), "{error}");
    assert_eq!(file_count(dir.path()), 0);
}

#[test]
fn a_log_of_the_go_etcd_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("0000000000000000-0000000000000000.wal"), b"x").unwrap();
    let error = Wal::open(dir.path(), small()).map(|_| ()).unwrap_err();
    assert!(matches!(error, WalError::Foreign { .. }), "{error}");
}

#[test]
fn files_that_are_no_segments_are_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let names = ["._0000000000000001.wal", "0000000000000001 - Copy.wal", "notes.wal"];
    let others = names.map(|name| dir.path().join(name));
    others.iter().for_each(|path| std::fs::write(path, "theirs").unwrap());
    let (wal, _) = open(dir.path());
    append(&wal, vec![entry(0, 1, 10)]).unwrap();
    wal.close().unwrap();
    assert_eq!(open(dir.path()).0.read(0..1).unwrap(), [entry(0, 1, 10)]);
    crate::wal::remove(dir.path()).unwrap();
    assert!(others.iter().all(|path| path.exists()));
}

#[test]
fn calls_after_closing_fail() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    wal.close().unwrap();
    assert!(append(&wal, entries(0..1)).unwrap_err().to_string().contains("closed"));
    wal.close().unwrap();
}

#[test]
fn a_reader_is_not_disturbed_by_writes_and_purges() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    let stop = Arc::new(AtomicBool::new(false));
    let reader = thread::spawn({
        let wal = wal.clone();
        let stop = Arc::clone(&stop);
        move || {
            let mut seen = 0;
            while !stop.load(Ordering::Relaxed) {
                let frames = wal.read(0..u64::MAX).unwrap();
                for (frame, next) in frames.iter().zip(frames.iter().skip(1)) {
                    assert_eq!(frame.index + 1, next.index);
                }
                for frame in &frames {
                    assert_eq!(*frame, entry(frame.index, 1, 300));
                }
                seen += frames.len();
            }
            seen
        }
    });
    for round in 0..60 {
        append(&wal, entries(round * 10..round * 10 + 10)).unwrap();
        if round > 3 {
            purge(&wal, pos(round * 10 - 30, 1)).unwrap();
        }
    }
    stop.store(true, Ordering::Relaxed);
    assert!(reader.join().unwrap() > 0);
}

#[test]
fn copied_and_uncopied_payloads_of_one_write_read_back() {
    let dir = tempfile::tempdir().unwrap();
    let options = || WalOptions { segment_bytes: 256 << 10, ..small() };
    let (wal, _) = open_with(dir.path(), options()).unwrap();
    let limit = crate::wal::writer::UNCOPIED_PAYLOAD;
    let sizes = [limit, 0, limit - 1, limit + 1, limit + 2, 7, 3 * limit, limit];
    let frames: Vec<Frame> = (0..).zip(sizes).map(|(index, size)| entry(index, 1, size)).collect();
    append(&wal, frames.clone()).unwrap();
    assert_eq!(wal.read(0..8).unwrap(), frames);
    wal.close().unwrap();
    assert_eq!(open_with(dir.path(), options()).unwrap().0.read(0..8).unwrap(), frames);
}
