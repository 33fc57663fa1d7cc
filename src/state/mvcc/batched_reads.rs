//! Reads or deletes many records at once, with one scan for each run of neighbouring revisions.
//!
//! A point lookup in fjall searches the tables and verifies a whole block for one record. Keys that
//! were written one after another have neighbouring revisions, and a scan returns them far more
//! cheaply. Scanned records bypass the value cache, so that a large range does not evict hot
//! entries. Compaction scans too, because the quota needs the size of each deleted record.

use std::cell::Cell;
use std::ops::Bound;

use bytes::Bytes;

use super::record::{Accept, Fetch, Records, StoredKey, detached, weight};
use crate::error::{ReadError, StateError};
use etcd_base::types::revision::Revision;
use etcd_storage::engine::{Batch, Space};

/// Records that a scan may skip to reach the next wanted one. A point lookup costs about eight scan
/// steps.
const MAX_GAP: i64 = 4;
/// Minimum run length for a scan, whose setup costs as much as a few point lookups.
const MIN_SCAN_RUN: usize = 8;
/// Records of a warm-up that a page may load for each of its own, which bounds the page's delay.
const PRELOADED_PER_RECORD: usize = 8;

pub(super) fn fetch_each<T>(
    records: &Records,
    at: &[Revision],
    accept: &Accept<'_, T>,
) -> Result<Vec<T>, ReadError> {
    fetch_with(records, at, accept, |at| records.fetch(at))
}

/// Like [`Fetch::fetch_each`], for records that are read once: none is added to the value cache.
pub(crate) fn fetch_uncached<T>(
    records: &Records,
    at: &[Revision],
    accept: &Accept<'_, T>,
) -> Result<Vec<T>, ReadError> {
    fetch_with(records, at, accept, |at| records.load(at))
}

/// Like [`Fetch::fetch_each`], for a page of a list. Before a point lookup it calls `warm_up`, which
/// returns how many records it has loaded into the value cache.
pub(super) fn fetch_page<T>(
    records: &Records,
    at: &[Revision],
    caches_misses: bool,
    warm_up: &dyn Fn() -> usize,
    accept: &Accept<'_, T>,
) -> Result<Vec<T>, ReadError> {
    let allowance = Cell::new(at.len() * PRELOADED_PER_RECORD);
    fetch_with(records, at, accept, |at| {
        while allowance.get() > 0
            && let loaded @ 1.. = warm_up()
        {
            allowance.set(allowance.get().saturating_sub(loaded));
        }
        if caches_misses {
            return records.fetch(at);
        }
        match records.cache.get(at) {
            None => records.load_missed(at),
            cached => Ok(cached),
        }
    })
}

/// Takes records from the value cache, from scans, and those that are far apart from `get`.
fn fetch_with<T>(
    records: &Records,
    at: &[Revision],
    accept: &Accept<'_, T>,
    get: impl Fn(Revision) -> Result<Option<Bytes>, StateError>,
) -> Result<Vec<T>, ReadError> {
    let mut found = Vec::with_capacity(at.len());
    let mut cold = Vec::new();
    for (position, at) in at.iter().enumerate() {
        match records.cache.get(*at) {
            Some(record) => found.push(accept(*at, record)?),
            None => {
                cold.push((*at, position));
                found.push(None);
            }
        }
    }
    cold.sort_unstable();
    let mut take = |(at, position): (Revision, usize), record: Bytes| -> Result<(), ReadError> {
        if let Some(slot) = found.get_mut(position) {
            *slot = accept(at, record)?;
        }
        Ok(())
    };
    for run in cold.chunk_by(|(one, _), (next, _)| are_near(*one, *next)) {
        let key = |(at, _): &(Revision, usize)| StoredKey::new(*at, false);
        let scanned = scan(records, run, key, |wanted, record| {
            take(*wanted, detached(record.ok_or(StateError::MissingRecord(wanted.0))?))
        })?;
        for wanted in run.iter().skip(scanned) {
            let record = get(wanted.0)?;
            take(*wanted, record.ok_or(StateError::MissingRecord(wanted.0))?)?;
        }
    }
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
    let mut delete = |one: &(Revision, bool), record: Option<Bytes>| {
        if let Some(record) = record {
            let key = key(one);
            batch.delete(Space::Records, key.as_bytes());
            records.cache.remove(one.0);
            bytes += weight(key.as_bytes(), &record);
        }
        Ok::<_, StateError>(())
    };
    for run in at.chunk_by(|(one, _), (next, _)| are_near(*one, *next)) {
        let scanned = scan(records, run, key, &mut delete)?;
        for one in run.iter().skip(scanned) {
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
    run: &[W],
    key: impl Fn(&W) -> StoredKey,
    mut visit: impl FnMut(&W, Option<Bytes>) -> Result<(), E>,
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
    for (position, wanted) in run.iter().enumerate() {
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
        let seen = Cell::new(0);
        let refuse = |_, _| -> Result<Option<()>, ReadError> {
            seen.set(seen.get() + 1);
            Err(ReadError::TooLarge(1))
        };
        assert!(matches!(fetch_each(&records, &puts, &refuse), Err(ReadError::TooLarge(1))));
        assert_eq!(seen.get(), 1);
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
