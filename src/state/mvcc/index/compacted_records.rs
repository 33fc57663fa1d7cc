//! The records that a compaction dropped from the index, yielded in chunks.

use super::key_history::{History, Record};
use etcd_base::types::revision::Revision;

/// Max compacted revisions of one key that are copied out of the key index. Longer histories are
/// shared until deleted, so that a key with millions of versions does not need its memory twice.
const SHORT: usize = if cfg!(test) { 4 } else { 1024 };
/// Records per chunk when a long history is yielded.
const CHUNK_RECORDS: usize = if cfg!(test) { 3 } else { 4096 };

/// Compacted records with their tombstone flags. Each key's records are yielded oldest first, so
/// that an interrupted deletion never leaves an old value as the newest.
#[derive(Clone, Debug, Default)]
pub struct Dropped {
    records: Vec<(Revision, bool)>,
    long: Vec<History>,
}

impl Dropped {
    pub(super) fn push(&mut self, record: Record) {
        self.records.push((record.revision(), record.is_tombstone()));
    }

    pub(super) fn extend(&mut self, mut history: History) {
        if history.len() > SHORT {
            self.long.push(history);
            return;
        }
        while let Some(records) = history.pop(SHORT) {
            records.iter().for_each(|record| self.push(*record));
        }
    }

    /// Number of compacted records copied out of the key index; long histories are shared instead.
    pub(super) fn gathered(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len() + self.long.iter().map(History::len).sum::<usize>()
    }
}

impl Iterator for Dropped {
    type Item = Vec<(Revision, bool)>;

    fn next(&mut self) -> Option<Self::Item> {
        while let Some(history) = self.long.last_mut() {
            if let Some(records) = history.pop(CHUNK_RECORDS) {
                let entry = |record: Record| (record.revision(), record.is_tombstone());
                return Some(records.into_iter().map(entry).collect());
            }
            self.long.pop();
        }
        // Yield the compacted records copied from the key index last: they may be newer than those
        // in a long history of the same key, which was shared instead of copied.
        let records = std::mem::take(&mut self.records);
        (!records.is_empty()).then_some(records)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::mvcc::index::key_history::HistoryChunk;

    #[test]
    fn a_long_history_is_dropped_in_chunks_oldest_first() {
        let mut past = None;
        for main in 0..10_000 {
            HistoryChunk::push(
                &mut past,
                Record::new(Revision::new(main, 0), (main % 7 != 0).then_some(1)),
            );
        }
        let past: Arc<HistoryChunk> = past.unwrap();
        let mut dropped = Dropped::default();
        dropped.extend(History::of(past));
        assert_eq!((dropped.gathered(), dropped.len()), (0, 10_000));
        let mut all = Vec::new();
        dropped.push(Record::new(Revision::new(10_000, 0), Some(1)));
        for chunk in dropped {
            assert!((1..=CHUNK_RECORDS).contains(&chunk.len()));
            all.extend(chunk);
        }
        let expected: Vec<_> =
            (0..=10_000).map(|main| (Revision::new(main, 0), main % 7 == 0)).collect();
        assert!(all == expected);
    }
}
