//! Reads or deletes many records at once, with one scan for each run of neighbouring revisions.
//!
//! A point lookup in fjall searches the tables and verifies a whole block for one record. Keys that
//! were written one after another have neighbouring revisions, and a scan returns them far more
//! cheaply. Compaction scans too, because the quota needs the size of each deleted record.

use std::ops::Bound;

use bytes::Bytes;

use super::cache::Admission;
use super::record::{Accept, Records, StoredKey, detached, weight};
use super::spare_cores;
use crate::error::{ReadError, StateError};
use etcd_base::types::revision::Revision;
use etcd_storage::engine::{Batch, Space};

/// Records that a scan may skip to reach the next wanted one. A point lookup costs about three scan
/// steps.
const MAX_GAP: i64 = 3;
/// Minimum run length for a scan, whose setup costs as much as a few point lookups.
const MIN_SCAN_RUN: usize = 8;
/// The records that a thread reads at a time, which takes far longer than to start the thread.
const PART_RECORDS: usize = 1024;

/// Implements [`Fetch::fetch_each`](super::record::Fetch::fetch_each).
pub(super) fn fetch_each<T: Send>(
    records: &Records,
    at: &[Revision],
    accept: &Accept<'_, T>,
) -> Result<Vec<T>, ReadError> {
    fetch_with(records, at, accept, records.cache.admission(at))
}

/// Like [`fetch_each`], for records that are read once: none is added to the value cache.
pub(crate) fn fetch_uncached<T: Send>(
    records: &Records,
    at: &[Revision],
    accept: &Accept<'_, T>,
) -> Result<Vec<T>, ReadError> {
    fetch_with(records, at, accept, |_, _, _| ())
}

/// Reads the records that the value cache lacks in revision order, and passes each to `admit`.
fn fetch_with<T: Send>(
    records: &Records,
    at: &[Revision],
    accept: &Accept<'_, T>,
    admit: Admission,
) -> Result<Vec<T>, ReadError> {
    let mut found: Vec<Option<T>> = at.iter().map(|_| None).collect();
    let mut cold = Vec::new();
    for (at, slot) in at.iter().zip(&mut found) {
        match records.cache.get(*at) {
            Some(record) => *slot = accept(*at, record)?,
            None => cold.push((*at, slot)),
        }
    }
    cold.sort_unstable_by_key(|(at, _)| *at);
    let take = |(at, slot): &mut (Revision, &mut Option<T>), record: Option<Bytes>| {
        let record = record.ok_or(StateError::MissingRecord(*at))?;
        admit(&records.cache, *at, &record);
        accept(*at, record).map(|accepted| **slot = accepted)
    };
    spare_cores::try_for_each(cold.chunks_mut(PART_RECORDS), |part| {
        for run in part.chunk_by_mut(|(one, _), (next, _)| are_near(*one, *next)) {
            let key = |(at, _): &(Revision, _)| StoredKey::new(*at, false);
            let scanned = scan(records, run, key, |one, record| take(one, record.map(detached)))?;
            for one in run.iter_mut().skip(scanned) {
                take(one, records.load(one.0)?)?;
            }
        }
        Ok::<_, ReadError>(())
    })?;
    Ok(found.into_iter().flatten().collect())
}

/// Stages the deletion of records, given in ascending order with their tombstone flags. Returns the
/// bytes freed; records that are already gone count as zero.
pub(crate) fn delete_each(
    records: &Records,
    at: &[(Revision, bool)],
    batch: &mut Batch,
) -> Result<u64, StateError> {
    let mut bytes = 0;
    let key = |(at, tombstone): &(Revision, bool)| StoredKey::new(*at, *tombstone);
    let mut delete = |one: &mut (Revision, bool), record: Option<Bytes>| {
        if let Some(record) = record {
            let key = key(one);
            batch.delete(Space::Records, key.as_bytes());
            records.cache.remove(one.0);
            bytes += weight(key.as_bytes(), &record);
        }
        Ok::<_, StateError>(())
    };
    for run in at.to_vec().chunk_by_mut(|(one, _), (next, _)| are_near(*one, *next)) {
        let scanned = scan(records, run, key, &mut delete)?;
        for one in run.iter_mut().skip(scanned) {
            delete(one, records.engine.get(Space::Records, key(one).as_bytes())?)?;
        }
    }
    Ok(bytes)
}

fn are_near(one: Revision, next: Revision) -> bool {
    let main = next.main - one.main;
    let sub = next.sub - one.sub;
    if main == 0 { sub <= MAX_GAP } else { main <= MAX_GAP }
}

/// Scans a run of ascending keys and passes each record, or `None` if it is missing, to `visit`.
/// Returns how many keys it handled: none if the run is short, and only a prefix if too many other
/// records lie between them.
fn scan<W, E: From<StateError>>(
    records: &Records,
    run: &mut [W],
    key: impl Fn(&W) -> StoredKey,
    mut visit: impl FnMut(&mut W, Option<Bytes>) -> Result<(), E>,
) -> Result<usize, E> {
    let (Some(first), Some(last)) = (run.first().map(&key), run.last().map(&key)) else {
        return Ok(0);
    };
    if run.len() < MIN_SCAN_RUN {
        return Ok(0);
    }
    let from = Bound::Included(first.as_bytes());
    let to = Bound::Included(last.as_bytes());
    let mut pairs = records.engine.scan(Space::Records, from, to);
    let mut next = || pairs.next().transpose().map_err(StateError::from);
    let mut pair = next()?;
    let mut passes = run.len() * MAX_GAP as usize;
    for (position, wanted) in run.iter_mut().enumerate() {
        let key = key(wanted);
        while pair.as_ref().is_some_and(|(here, _)| here[..] < *key.as_bytes()) {
            if passes == 0 {
                return Ok(position);
            }
            passes -= 1;
            pair = next()?;
        }
        let found = pair.take_if(|(here, _)| here[..] == *key.as_bytes());
        if found.is_some() {
            pair = next()?;
        }
        visit(wanted, found.map(|(_, record)| record))?;
    }
    Ok(run.len())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::mvcc::cache::ValueCache;
    use crate::mvcc::record::read_key;
    use etcd_storage::engine::{Engine, Options};

    /// Stores 300 transactions of up to 30 changes, with tombstones and with gaps as compaction
    /// leaves them. Each value is its revision as text.
    fn records(dir: &tempfile::TempDir, cache: usize) -> (Records, Vec<Revision>) {
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let mut puts = Vec::new();
        let mut batch = engine.batch();
        for main in 2..302 {
            for sub in 0..(main * 7 % 31) {
                let at = Revision::new(main, sub);
                let tombstone = (main + sub) % 11 == 0;
                if (main * 31 + sub) % 5 == 0 {
                    continue;
                }
                let key = StoredKey::new(at, tombstone);
                batch.put(Space::Records, key.as_bytes(), format!("{at:?}").as_bytes());
                if !tombstone {
                    puts.push(at);
                }
            }
        }
        batch.commit().unwrap();
        (Records::new(engine, ValueCache::new(cache)), puts)
    }

    fn fetch_text(records: &Records, at: &[Revision]) -> Result<Vec<String>, ReadError> {
        let text = |_, record: Bytes| Ok(Some(String::from_utf8(record.to_vec()).unwrap()));
        fetch_each(records, at, &text)
    }

    #[test]
    fn batched_reads_match_point_lookups_in_request_order() {
        let dir = tempfile::tempdir().unwrap();
        let (records, puts) = records(&dir, 1 << 20);
        let mut scattered = puts.clone();
        scattered.sort_by_key(|at| (at.sub, at.main));
        let sparse: Vec<Revision> = puts.iter().copied().step_by(7).collect();
        let few = puts[40..44].to_vec();
        for at in [puts, scattered, sparse, few, Vec::new()] {
            let expected: Vec<String> = at.iter().map(|at| format!("{at:?}")).collect();
            assert_eq!(fetch_text(&records, &at).unwrap(), expected);
        }
    }

    #[test]
    fn filtered_records_leave_no_gaps_in_the_result() {
        let dir = tempfile::tempdir().unwrap();
        let (records, puts) = records(&dir, 0);
        let even = |at: Revision, _| Ok((at.main % 2 == 0).then_some(at));
        let expected: Vec<Revision> = puts.iter().copied().filter(|at| at.main % 2 == 0).collect();
        assert_eq!(fetch_each(&records, &puts, &even).unwrap(), expected);
    }

    #[test]
    fn an_absent_record_is_named_wherever_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let (records, puts) = records(&dir, 0);
        for position in [0, 100, puts.len() - 1] {
            let mut batch = records.engine.batch();
            delete_each(&records, &[(puts[position], false)], &mut batch).unwrap();
            batch.commit().unwrap();
            let error = fetch_text(&records, &puts).unwrap_err();
            let named = matches!(error, ReadError::State(StateError::MissingRecord(at)) if at == puts[position]);
            assert!(named, "{error:?}");
            let record = format!("{:?}", puts[position]);
            let mut batch = records.engine.batch();
            batch.put(Space::Records, &puts[position].to_bytes(), record.as_bytes());
            batch.commit().unwrap();
        }
    }

    #[test]
    fn the_first_refusal_ends_the_read() {
        let dir = tempfile::tempdir().unwrap();
        let (records, puts) = records(&dir, 0);
        let seen = AtomicUsize::new(0);
        let refuse = |_, _| -> Result<Option<()>, ReadError> {
            seen.fetch_add(1, Ordering::Relaxed);
            Err(ReadError::TooLarge(1))
        };
        assert!(matches!(
            fetch_each(&records, &puts[..PART_RECORDS], &refuse),
            Err(ReadError::TooLarge(1))
        ));
        assert_eq!(seen.into_inner(), 1);
    }

    #[test]
    fn deleting_frees_the_bytes_of_every_record_that_is_there_once() {
        let dir = tempfile::tempdir().unwrap();
        let (records, _) = records(&dir, 1 << 20);
        let all = || records.engine.scan(Space::Records, Bound::Unbounded, Bound::Unbounded);
        let stored: Vec<(Bytes, Bytes)> = all().map(Result::unwrap).collect();
        let bytes = |pairs: &[(Bytes, Bytes)]| -> u64 {
            pairs.iter().map(|(key, record)| weight(key, record)).sum()
        };
        let named = |pairs: &[(Bytes, Bytes)]| -> Vec<(Revision, bool)> {
            pairs.iter().map(|(key, _)| read_key(key).unwrap()).collect()
        };
        let delete = |at: &[(Revision, bool)]| {
            let mut batch = records.engine.batch();
            let freed = delete_each(&records, at, &mut batch).unwrap();
            batch.commit().unwrap();
            freed
        };
        let some = named(&stored[100..400]);
        let all_named = named(&stored);
        assert!(some.iter().any(|(_, tombstone)| *tombstone));
        assert_eq!(delete(&some), bytes(&stored[100..400]));
        assert_eq!(delete(&some), 0);
        let few: Vec<_> = all_named.iter().copied().step_by(50).collect();
        let left = bytes(&stored) - bytes(&stored[100..400]);
        assert_eq!(delete(&few) + delete(&all_named), left);
        assert_eq!(all().count(), 0);
    }
}
