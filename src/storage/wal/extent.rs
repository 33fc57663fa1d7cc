//! The range of indexes that the WAL holds.
//!
//! The same rules apply when calls are queued, when frames are written and when they are recovered;
//! sharing this type keeps the three consistent.

use std::ops::Range;

use super::types::LogPos;

/// The live index range of the WAL, and the last purged entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) purged: Option<LogPos>,
    /// First and next index. `None` while the WAL is empty and was never purged; any index may then
    /// come first.
    pub(crate) bounds: Option<(u64, u64)>,
}

impl Extent {
    /// Index of the oldest WAL entry, or of the next one if the WAL is empty.
    pub(crate) fn first(&self) -> u64 {
        self.bounds.map_or(0, |(first, _)| first)
    }

    /// The indexes of all entries in the WAL.
    pub(crate) fn live(&self) -> Range<u64> {
        self.bounds.map_or(0..0, |(first, next)| first..next)
    }

    /// Extends the WAL's index range by one entry; the error is the expected index.
    pub(crate) fn append(&mut self, index: u64) -> Result<(), u64> {
        let (first, next) = self.bounds.unwrap_or((index, index));
        // `u64::MAX` is refused, so that the next index never overflows.
        if index != next || index == u64::MAX {
            return Err(next);
        }
        self.bounds = Some((first, next + 1));
        Ok(())
    }

    /// Drops the WAL entries from index `from` on.
    pub(crate) fn truncate(&mut self, from: u64) {
        let Some((first, next)) = self.bounds else { return };
        let next = from.clamp(first, next);
        let vanished = first == next && self.purged.is_none();
        self.bounds = (!vanished).then_some((first, next));
    }

    /// Drops the entries up to and including `pos`, present or not, from the WAL's index range.
    /// Returns whether anything changed.
    pub(crate) fn purge(&mut self, pos: &LogPos) -> bool {
        if self.purged.as_ref().is_some_and(|old| old.index >= pos.index) {
            return false;
        }
        let start = pos.index.saturating_add(1);
        let (first, next) = self.bounds.unwrap_or((start, start));
        self.bounds = Some((first.max(start), next.max(start)));
        self.purged = Some(pos.clone());
        true
    }
}
