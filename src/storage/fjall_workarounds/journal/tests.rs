//! Tests of journal validation after power cuts and damage.

use std::fs;

use super::*;
use crate::engine::{Engine, Options};
use crate::keyspace::Space;

/// Writes 20 batches of two keys each. Returns the journal's path and the offset at which its
/// batches end.
fn journal(dir: &Path) -> (PathBuf, u64) {
    let engine = Engine::open(dir, &Options::default()).unwrap();
    for number in 0..20_u32 {
        let mut batch = engine.batch();
        batch.put(Space::Records, &number.to_be_bytes(), &[7; 3000]);
        batch.put(Space::Meta, b"newest", &number.to_be_bytes());
        batch.commit().unwrap();
    }
    engine.persist().unwrap();
    drop(engine);
    let path = list(dir).unwrap().pop().unwrap().1;
    let end = Journal::open(&path).unwrap().read(None).unwrap();
    assert_eq!(end.problem, None);
    assert!(end.offset > 60_000, "{end:?}");
    (path, end.offset)
}

fn overwrite(path: &Path, offset: u64, bytes: &[u8]) {
    use std::os::unix::fs::FileExt;
    OpenOptions::new().write(true).open(path).unwrap().write_all_at(bytes, offset).unwrap();
}

/// Start offset, end offset and sequence number of every batch in a journal.
fn batches(path: &Path) -> Vec<(u64, u64, u64)> {
    let mut journal = Journal::open(path).unwrap();
    let mut found = Vec::new();
    loop {
        let begin = journal.offset;
        let mut number = None;
        if !matches!(journal.batch(&mut number), Ok(true)) {
            return found;
        }
        found.push((begin, journal.offset, number.unwrap()));
    }
}

/// fjall does not checksum a batch's sequence number; a wrong one could let an old value win.
#[test]
fn a_batch_whose_number_changed_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let (path, _) = journal(dir.path());
    let batches = batches(&path);
    let middle = batches.len() / 2;
    let last = batches.len() - 1;
    // Make a batch's sequence number too low or too high, mid-journal and in the last batch.
    for (index, number) in [(middle, 1_u64), (middle, 1 << 40), (last, 1), (last, 1 << 62)] {
        let (begin, _, good) = batches[index];
        overwrite(&path, begin + 5, &number.to_le_bytes());
        let error = repair(dir.path()).unwrap_err().to_string();
        assert!(error.contains(".jnl is damaged (the batch at byte"), "{index}: {error}");
        overwrite(&path, begin + 5, &good.to_le_bytes());
        assert_eq!(repair(dir.path()).unwrap(), None);
    }
    // A newer fjall journal that repeats a sequence number of the older one counts as damaged.
    let (begin, end, _) = batches[middle];
    let bytes = fs::read(&path).unwrap();
    let batch = &bytes[usize::try_from(begin).unwrap()..usize::try_from(end).unwrap()];
    fs::write(dir.path().join("7.jnl"), batch).unwrap();
    let error = repair(dir.path()).unwrap_err().to_string();
    assert!(error.contains("7.jnl is damaged (the batch at byte 0 is out of order"), "{error}");
}

/// A power cut can keep a batch's first sector and lose the next, which holds most of its sequence
/// number.
#[test]
fn a_number_that_lost_its_upper_bytes_is_not_taken_for_a_lower_one() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path(), &Options::default()).unwrap();
    for number in 0..300_u32 {
        let mut batch = engine.batch();
        batch.put(Space::Meta, b"newest", &number.to_be_bytes());
        batch.commit().unwrap();
    }
    engine.persist().unwrap();
    drop(engine);
    let path = list(dir.path()).unwrap().pop().unwrap().1;
    let batches = batches(&path);
    let (begin, end, last) = *batches.last().unwrap();
    assert!(last > 255, "{last}");
    let upper = begin + 1 + 4 + 1;
    overwrite(&path, upper, &vec![0; usize::try_from(end - upper).unwrap()]);
    let cut = repair(dir.path()).unwrap().unwrap();
    assert_eq!((cut.offset, cut.seqno), (begin, Some(last)));
}

/// Returns how many batches survived, and asserts that they form a prefix without partial batches.
fn held(dir: &Path) -> u32 {
    let engine = Engine::open(dir, &Options::default()).unwrap();
    let newest = engine.get(Space::Meta, b"newest").unwrap();
    let count = newest.map_or(0, |n| u32::from_be_bytes(n[..].try_into().unwrap()) + 1);
    for number in 0..20 {
        let record = engine.get(Space::Records, &u32::to_be_bytes(number)).unwrap();
        assert_eq!(record.is_some(), number < count, "record {number} of {count}");
    }
    count
}

#[test]
fn a_journal_that_ends_with_whole_batches_is_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    journal(dir.path());
    assert_eq!(repair(dir.path()).unwrap(), None);
    assert_eq!(held(dir.path()), 20);
}

#[test]
fn holes_in_the_end_cost_the_batches_from_there_on() {
    for (back, zeros) in [(512, 512), (2000, 100), (3500, 3000), (9000, 512), (9000, 9000)] {
        let dir = tempfile::tempdir().unwrap();
        let (path, end) = journal(dir.path());
        overwrite(&path, end - back, &vec![0; zeros]);
        let left = held(dir.path());
        assert!((16..20).contains(&left), "{back}: {left}");
        assert_eq!(repair(dir.path()).unwrap(), None, "it was cut for good");
    }
}

#[test]
fn a_database_without_a_journal_is_damaged() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(repair(dir.path()).unwrap(), None, "there is no database yet");
    let (path, _) = journal(dir.path());
    fs::remove_file(path).unwrap();
    let error = repair(dir.path()).unwrap_err().to_string();
    assert!(error.contains("without its journal"), "{error}");
}

#[test]
fn what_was_synced_before_a_newer_journal_is_damage_when_it_changes() {
    let dir = tempfile::tempdir().unwrap();
    let (path, end) = journal(dir.path());
    fs::write(dir.path().join("7.jnl"), []).unwrap();
    assert_eq!(repair(dir.path()).unwrap(), None);
    overwrite(&path, end / 2, b"?");
    let error = repair(dir.path()).unwrap_err().to_string();
    assert!(error.contains(".jnl is damaged (a batch at byte"), "{error}");
}
