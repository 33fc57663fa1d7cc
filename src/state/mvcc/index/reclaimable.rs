//! How much space a compaction would free, by its revision.

use std::ops::ControlFlow;

use super::Root;
use super::key_history::Record;

/// The history is divided into at most this many spans of revisions.
const SPANS: i64 = 4096;
/// Upper bound of what a put's record takes besides key and value, for revisions below 2^35.
const PUT_OVERHEAD: u64 = 57;
/// The same for a tombstone.
const TOMBSTONE_OVERHEAD: u64 = 24;

/// A compaction at `revision` frees at most `bytes`, and at least their keys and values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reclaimable {
    pub revision: i64,
    pub bytes: u64,
}

impl Root {
    /// The compactions above `compacted` and up to `revision` that free something, ascending in
    /// revision and in bytes. Walks the whole index.
    pub(crate) fn reclaimable(&self, compacted: i64, revision: i64) -> Vec<Reclaimable> {
        let first = compacted.max(0) + 1;
        if revision < first {
            return Vec::new();
        }
        let width = (revision - first) / SPANS + 1;
        let span_of = |at: i64| ((at - first) / width) as usize;
        let mut spans = vec![Reclaimable { revision: first, bytes: 0 }; span_of(revision) + 1];
        self.for_each_slot(compacted - 1, |key, slot| {
            let mut superseded = i64::MAX;
            for record in slot.newest_first() {
                let at = dropped_at(record, superseded).max(first);
                if at <= revision {
                    let span = &mut spans[span_of(at)];
                    span.revision = span.revision.max(at);
                    span.bytes += key.len() as u64 + size_without_key(record);
                }
                superseded = record.main;
            }
            ControlFlow::Continue(())
        });
        spans.retain(|span| span.bytes > 0);
        let mut sum = 0;
        for span in &mut spans {
            sum += span.bytes;
            span.bytes = sum;
        }
        spans
    }
}

/// The lowest compaction that drops a record whose successor has the revision `superseded`.
fn dropped_at(record: Record, superseded: i64) -> i64 {
    if record.is_tombstone() { superseded.min(record.main + 1) } else { superseded }
}

fn size_without_key(record: Record) -> u64 {
    record.value_len().map_or(TOMBSTONE_OVERHEAD, |length| u64::from(length) + PUT_OVERHEAD)
}
