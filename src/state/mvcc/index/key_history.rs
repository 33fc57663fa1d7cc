//! The older records of one key, as a linked list of chunks, newest first.
//!
//! With one vector, a frequently written key would have its whole history copied in every batch.
//! Here only the small newest chunk is copied, and full chunks are merged into larger ones to keep
//! the list short.

use std::ops::Range;
use std::sync::Arc;

use etcd_base::types::revision::Revision;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) main: i64,
    pub(super) sub: u32,
    /// The length of the value, or [`TOMBSTONE`].
    length: u32,
}

const TOMBSTONE: u32 = u32::MAX;

impl Record {
    /// A put of a value of this length, or with `None` a tombstone.
    pub(super) fn new(at: Revision, value_len: Option<u32>) -> Self {
        let length = value_len.map_or(TOMBSTONE, |length| length.min(TOMBSTONE - 1));
        // A sub revision fits in `u32`: 2^32 changes in one transaction would not fit in memory.
        Self { main: at.main, sub: u32::try_from(at.sub).unwrap_or(u32::MAX), length }
    }

    pub(super) fn is_tombstone(self) -> bool {
        self.length == TOMBSTONE
    }

    /// The length of the value, or `None` for a tombstone.
    pub(super) fn value_len(self) -> Option<u32> {
        (!self.is_tombstone()).then_some(self.length)
    }

    pub(super) fn revision(self) -> Revision {
        Revision::new(self.main, i64::from(self.sub))
    }

    /// Whether a compaction at `at` keeps this record, given that it is the key's newest at or
    /// below `at`. A tombstone exactly at `at` is kept, because a watch may start there.
    pub(super) fn stays(self, at: i64) -> bool {
        !self.is_tombstone() || self.main == at
    }

    /// The record's revision, or `None` for a tombstone.
    pub(super) fn value(self) -> Option<Revision> {
        (!self.is_tombstone()).then(|| self.revision())
    }
}

/// Records in the newest history chunk before a new one is started.
const CHUNK: usize = 16;
/// Maximum size of a merged history chunk, which bounds the copying that one write can cause.
const MERGED: usize = 4096;

/// The numbers of a key that do not fit the 32 bits of its index entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Overflow {
    pub(super) create: i64,
    pub(super) version: i64,
}

/// A chunk of a key's records in ascending order, linked to the older chunks.
#[derive(Clone, Debug, Default)]
pub(super) struct HistoryChunk {
    records: Box<[Record]>,
    older: Option<Arc<Self>>,
    /// Only read from the newest chunk.
    pub(super) overflow: Overflow,
}

impl HistoryChunk {
    /// Appends a record that is newer than all others in the history.
    pub(super) fn push(past: &mut Option<Arc<Self>>, record: Record) {
        let overflow = past.as_ref().map(|past| past.overflow).unwrap_or_default();
        if let Some(chunk) = past.as_mut().filter(|chunk| chunk.records.len() < CHUNK) {
            // Copy the history chunk at its exact size: readers nearly always share it, and
            // clone-then-push would allocate twice.
            let records = [&*chunk.records, &[record]].concat().into();
            *chunk = Arc::new(Self { records, older: chunk.older.clone(), overflow });
            return;
        }
        let older = past.take().map(Self::merge_small_chunks);
        *past = Some(Arc::new(Self { records: Box::new([record]), older, overflow }));
    }

    fn merge_small_chunks(mut chunk: Arc<Self>) -> Arc<Self> {
        while let Some(older) = chunk.older.clone() {
            let new = chunk.records.len();
            let old = older.records.len();
            if old > new || old + new > MERGED {
                break;
            }
            let records = [&*older.records, &*chunk.records].concat().into();
            chunk = Arc::new(Self {
                records,
                older: older.older.clone(),
                overflow: Overflow::default(),
            });
        }
        chunk
    }

    /// Builds a one-chunk history from ascending records; `None` if there is nothing to store.
    pub(super) fn from_records(records: Vec<Record>, overflow: Overflow) -> Option<Arc<Self>> {
        (!records.is_empty() || overflow != Overflow::default())
            .then(|| Arc::new(Self { records: records.into(), older: None, overflow }))
    }

    fn chunks(&self) -> impl Iterator<Item = &[Record]> {
        std::iter::successors(Some(self), |chunk| chunk.older.as_deref())
            .map(|chunk| &*chunk.records)
    }

    /// All records in the key's history, newest first.
    pub(super) fn newest_first(&self) -> impl Iterator<Item = Record> + '_ {
        self.chunks().flat_map(|records| records.iter().rev().copied())
    }

    pub(super) fn len(&self) -> usize {
        self.chunks().map(<[Record]>::len).sum()
    }

    /// The total length of all values in the history.
    pub(super) fn value_bytes(&self) -> u64 {
        self.chunks().flatten().map(|record| u64::from(record.value_len().unwrap_or(0))).sum()
    }

    /// Splits the history for a compaction at `at` into kept records, ascending, and dropped ones.
    /// The key must have a record newer than `at`.
    pub(super) fn split(self: &Arc<Self>, at: i64) -> (Vec<Record>, Option<History>) {
        let mut kept = Vec::new();
        let mut next = Some(self);
        let mut gone = None;
        while let Some(chunk) = next {
            let older = chunk.records.partition_point(|record| record.main <= at);
            let keeps = chunk.records[..older].last().is_some_and(|newest| newest.stays(at));
            let (below, above) = chunk.records.split_at(older - usize::from(keeps));
            kept.push(above);
            next = chunk.older.as_ref();
            if older > 0 {
                gone = Some(History::up_to(Arc::clone(chunk), below.len()));
                next = None;
            }
        }
        kept.reverse();
        (kept.concat(), gone)
    }

    /// The newest record at or below a main revision.
    pub(super) fn at(&self, rev: i64) -> Option<Record> {
        let records = self
            .chunks()
            .find(|records| records.first().is_some_and(|oldest| oldest.main <= rev))?;
        let above = records.partition_point(|record| record.main <= rev);
        records.get(above.checked_sub(1)?).copied()
    }
}

impl Drop for HistoryChunk {
    /// Frees the list iteratively, because recursion could overflow the stack.
    fn drop(&mut self) {
        let mut next = self.older.take();
        while let Some(mut chunk) = next.and_then(Arc::into_inner) {
            next = chunk.older.take();
        }
    }
}

/// A cursor over the oldest records of a key's history, oldest first.
#[derive(Clone, Debug)]
pub(super) struct History {
    /// The chunks of a key's history, newest first, each with the range of records not yet yielded.
    chunks: Vec<(Arc<HistoryChunk>, Range<usize>)>,
}

impl History {
    pub(super) fn of(newest: Arc<HistoryChunk>) -> Self {
        let all = newest.records.len();
        Self::up_to(newest, all)
    }

    /// A cursor over the first `records` records of the newest history chunk, and all older chunks.
    fn up_to(newest: Arc<HistoryChunk>, records: usize) -> Self {
        let older = std::iter::successors(newest.older.clone(), |chunk| chunk.older.clone());
        let mut chunks: Vec<_> =
            older.map(|chunk| (Arc::clone(&chunk), 0..chunk.records.len())).collect();
        chunks.insert(0, (newest, 0..records));
        Self { chunks }
    }

    pub(super) fn len(&self) -> usize {
        self.chunks.iter().map(|(_, left)| left.len()).sum()
    }

    /// Removes and returns up to `max` of the oldest records; `None` when none are left.
    pub(super) fn pop(&mut self, max: usize) -> Option<Vec<Record>> {
        loop {
            let (chunk, left) = self.chunks.last_mut()?;
            if left.start >= left.end {
                self.chunks.pop();
                continue;
            }
            let end = left.end.min(left.start + max);
            let records = chunk.records.get(left.start..end)?.to_vec();
            left.start = end;
            return Some(records);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_history_is_searched_in_few_chunks_and_copied_in_small_ones() {
        let mut past = None;
        for main in 0..100_000 {
            HistoryChunk::push(&mut past, Record::new(Revision::new(main * 2, 0), Some(3)));
            if main % 1000 == 0 {
                // A reader's clone of the key history must not see later pushes.
                let held = past.clone().unwrap();
                HistoryChunk::push(&mut past, Record::new(Revision::new(main * 2 + 1, 0), None));
                assert_eq!(held.newest_first().next().unwrap().main, main * 2);
            }
        }
        let past = past.unwrap();
        assert_eq!((past.len(), past.value_bytes()), (100_100, 300_000));
        assert!(past.chunks().count() < 40, "{}", past.chunks().count());
        for main in [0, 1, 2, 77_777, 150_000, 199_998, 500_000] {
            let slow = past.newest_first().find(|record| record.main <= main);
            assert_eq!(past.at(main), slow);
        }
        assert_eq!(past.at(-1), None);
    }

    #[test]
    fn a_chain_of_any_length_is_freed_without_recursion() {
        let mut past: Option<Arc<HistoryChunk>> = None;
        for _ in 0..1_000_000 {
            let records = Box::default();
            let overflow = Overflow::default();
            past = Some(Arc::new(HistoryChunk { records, older: past, overflow }));
        }
        drop(past);
    }
}
