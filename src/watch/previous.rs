//! Loads the previous values of many changes in batches, within a limit on their memory.

use bytes::Bytes;

use super::event_source::Source;
use etcd_state::reader::Change;

/// The assumed size of a deleted value. One that was overwritten is assumed to be like the new one.
const DELETED_BYTES: usize = 1 << 10;
/// The factor by which a batch may grow after it fitted, or shrinks after it did not.
const STEP: usize = 4;

/// The previous values of the first of `changes`: of at least one, and of as many as bring them to
/// `limit` bytes, or up to three times that if their sizes vary. Blocks on disk.
pub(super) fn load(changes: &[Change], source: &dyn Source, limit: usize) -> Vec<Option<Bytes>> {
    let assumed =
        |change: &Change| if change.is_delete { DELETED_BYTES } else { change.record.len() };
    let all: usize = changes.iter().filter(|change| change.prev.is_some()).map(assumed).sum();
    let fitting = |room: usize, bytes: usize, count: usize| room / (bytes / count.max(1) + 1) + 1;
    // Batches are as large as possible, so that neighbouring records are read by one scan.
    let mut count = fitting(limit, all, changes.len());
    let mut found = Vec::with_capacity(changes.len());
    let mut bytes = 0;
    while bytes < limit {
        let rest = changes.get(found.len()..).unwrap_or_default();
        let batch = rest.get(..count).unwrap_or(rest);
        let records = match batch {
            [] => break,
            [_] => source.previous_records(batch, usize::MAX).or_else(|| Some(vec![None])),
            _ => source.previous_records(batch, 2 * limit),
        };
        let Some(records) = records else {
            count = batch.len().div_ceil(STEP);
            continue;
        };
        bytes += records.iter().flatten().map(Bytes::len).sum::<usize>();
        found.extend(records);
        count = fitting(limit.saturating_sub(bytes), bytes, found.len()).min(batch.len() * STEP);
    }
    found
}
