//! The WAL as callers see it: appended entries are readable at once, before they are written.
//!
//! Only unwritten entries are kept here. `consensus/raft/log_store/mod.rs` caches recent entries in
//! decoded form.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;

use super::extent::Extent;
use super::types::{Frame, LogPos, Positions};

/// The WAL's index range, and the entries that are not yet on disk.
#[derive(Default)]
pub(crate) struct Log {
    extent: Extent,
    last: Option<LogPos>,
    /// The WAL entries not yet on disk, consecutive, each with the number of its append call.
    unwritten: Unwritten,
}

pub(crate) type Unwritten = VecDeque<(u64, Frame)>;

impl Log {
    pub(crate) fn new(extent: Extent, last: Option<LogPos>) -> Self {
        Self { extent, last, unwritten: VecDeque::new() }
    }

    /// Adds the entries of WAL append number `call`. On a gap in the indexes it adds nothing and
    /// returns the expected index.
    pub(crate) fn append(&mut self, call: u64, frames: &[Frame]) -> Result<(), u64> {
        let mut extent = self.extent.clone();
        for frame in frames {
            extent.append(frame.index)?;
        }
        self.extent = extent;
        self.unwritten.extend(frames.iter().map(|frame| (call, frame.clone())));
        if let Some(frame) = frames.last() {
            self.last = Some(LogPos { index: frame.index, id: frame.id.clone() });
        }
        Ok(())
    }

    /// Drops the WAL entries from index `from` on; `last` is the entry before that index.
    pub(crate) fn truncate(&mut self, from: u64, last: Option<LogPos>) {
        self.extent.truncate(from);
        while self.unwritten.back().is_some_and(|(_, frame)| frame.index >= from) {
            self.unwritten.pop_back();
        }
        self.last = last.or_else(|| self.extent.purged.clone());
    }

    /// Drops the WAL entries up to and including `pos`.
    pub(crate) fn purge(&mut self, pos: &LogPos) {
        if !self.extent.purge(pos) {
            return;
        }
        if self.extent.live().is_empty() {
            self.last = Some(pos.clone());
            // The purge emptied the log: drop unwritten entries, as the next index may leave a gap.
            self.unwritten.clear();
        }
    }

    /// Removes and returns the entries of WAL appends up to number `newest`, which are now on disk.
    /// The caller should drop them after releasing the lock, because freeing them is slow.
    pub(crate) fn written(&mut self, newest: u64) -> Unwritten {
        let count = self.unwritten.partition_point(|(call, _)| *call <= newest);
        let left = self.unwritten.split_off(count);
        mem::replace(&mut self.unwritten, left)
    }

    /// The WAL entry at `index`, if it is still in memory waiting to be written.
    fn unwritten(&self, index: u64) -> Option<&Frame> {
        let (_, oldest) = self.unwritten.front()?;
        let at = usize::try_from(index.checked_sub(oldest.index)?).ok()?;
        self.unwritten.get(at).map(|(_, frame)| frame)
    }

    /// Splits a range of WAL indexes, clamped to the log, into the part on disk and that in memory.
    pub(crate) fn range(&self, range: &Range<u64>) -> (Range<u64>, Vec<Frame>) {
        let live = self.extent.live();
        let start = range.start.max(live.start);
        let end = range.end.min(live.end);
        let border = self
            .unwritten
            .front()
            .map_or(live.end, |(_, frame)| frame.index)
            .clamp(start, end.max(start));
        let newest = (border..end).filter_map(|index| self.unwritten(index).cloned()).collect();
        (start..border, newest)
    }

    pub(crate) fn positions(&self) -> Positions {
        Positions {
            purged: self.extent.purged.clone(),
            first: self.extent.first(),
            last: self.last.clone(),
        }
    }
}
