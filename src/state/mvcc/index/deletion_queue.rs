//! Sorts the records that a compaction drops into the order in which they are stored.
//!
//! The index yields them in key order, in which each deletion would read another block of the
//! store. They wait here in sorted runs of about three bytes a record, far less than the index has
//! freed by dropping them, and are merged on the way out.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use super::codec::{Reader, put_number};
use etcd_base::types::revision::Revision;

/// Records in a sorted run. Sorting them delays applying by less than a millisecond.
const RUN: usize = if cfg!(test) { 100 } else { 16 * 1024 };

/// Compacted records with their tombstone flags. Taking them in ascending order deletes each key's
/// oldest first, so that an interrupted deletion never leaves an old value as the newest.
#[derive(Debug, Default)]
pub struct DeletionQueue {
    unsorted: Vec<(Revision, bool)>,
    runs: BinaryHeap<Reverse<Run>>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Run {
    head: (Revision, bool),
    /// The records after `head`, each as varints of its distance from the one before.
    packed: Box<[u8]>,
    /// Bytes at the end of `packed` that are not decoded yet.
    left: usize,
}

impl DeletionQueue {
    pub fn extend(&mut self, records: Vec<(Revision, bool)>) {
        self.unsorted.extend(records);
        if self.unsorted.len() >= RUN {
            self.end_run();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.unsorted.is_empty() && self.runs.is_empty()
    }

    /// Removes and returns up to `max` of the lowest records, ascending.
    pub fn pop(&mut self, max: usize) -> Vec<(Revision, bool)> {
        self.end_run();
        let mut records = Vec::new();
        while records.len() < max
            && let Some(mut run) = self.runs.peek_mut()
        {
            records.push(run.0.head);
            if run.0.advance().is_none() {
                PeekMut::pop(run);
            }
        }
        records
    }

    fn end_run(&mut self) {
        self.unsorted.sort_unstable();
        let mut records = self.unsorted.drain(..);
        let Some(head) = records.next() else { return };
        let mut packed = Vec::new();
        let mut last = head.0;
        for (at, tombstone) in records {
            let sub = if at.main == last.main { at.sub - last.sub } else { at.sub };
            put_number(&mut packed, at.main.wrapping_sub(last.main).cast_unsigned());
            put_number(&mut packed, (sub.cast_unsigned() << 1) | u64::from(tombstone));
            last = at;
        }
        self.runs.push(Reverse(Run { head, left: packed.len(), packed: packed.into() }));
    }
}

impl Run {
    /// Makes the next record the head; `None` at the end of the run.
    fn advance(&mut self) -> Option<()> {
        let mut reader = Reader::new(&self.packed[self.packed.len() - self.left..]);
        let distance = reader.number()?.cast_signed();
        let flagged = reader.number()?;
        let last = self.head.0;
        let sub = (flagged >> 1).cast_signed();
        let sub = if distance == 0 { last.sub + sub } else { sub };
        self.head = (Revision::new(last.main.wrapping_add(distance), sub), flagged & 1 == 1);
        self.left = reader.remaining();
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_come_out_in_the_order_of_their_revisions() {
        let mains = [2, 3, 500, 1 << 40, i64::MAX];
        let subs = (0..300).chain([i64::from(u32::MAX)]);
        let record = |main, sub| (Revision::new(main, sub), sub % 3 == 0);
        let of = |main| subs.clone().map(move |sub| record(main, sub));
        let sorted: Vec<_> = mains.into_iter().flat_map(of).collect();
        let mut shuffled = sorted.clone();
        fastrand::Rng::with_seed(1).shuffle(&mut shuffled);
        let mut queue = DeletionQueue::default();
        shuffled.chunks(37).for_each(|chunk| queue.extend(chunk.to_vec()));
        assert!(queue.runs.len() > 10 && !queue.unsorted.is_empty());
        for expected in sorted.chunks(64) {
            assert!(!queue.is_empty());
            assert_eq!(queue.pop(64), expected);
        }
        assert!(queue.is_empty() && queue.pop(64).is_empty());
    }
}
