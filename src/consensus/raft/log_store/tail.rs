//! The newest entries of the log, kept decoded for applying and replicating.

use std::collections::VecDeque;
use std::ops::Range;

use openraft::EntryPayload;

use crate::raft::types::LogEntry;
use etcd_base::memory::shares;

/// Committed entries stay cached for slightly lagging followers while within either of these
/// limits. A decoded entry takes about three times its encoded size.
const COMMITTED_BYTES: usize = 512 << 10;
const COMMITTED_ENTRIES: u64 = 16;
/// Obsolete cached Raft entries freed per append. Freeing all at once takes tens of milliseconds.
const FREED: usize = 4;

/// A cache of the newest Raft log entries, decoded and without gaps.
#[derive(Debug, Default)]
pub(super) struct Tail {
    entries: VecDeque<LogEntry>,
    bytes: usize,
    /// The first Raft log index that is not purged.
    first: u64,
    pub(super) committed: u64,
}

impl Tail {
    pub(super) fn push(&mut self, entry: LogEntry) {
        let follows =
            self.entries.back().is_none_or(|last| last.log_id.index + 1 == entry.log_id.index);
        if !follows {
            self.entries.clear();
            self.bytes = 0;
        }
        self.bytes += size(&entry);
        self.entries.push_back(entry);
        while self.bytes > shares().log_tail && self.entries.len() > 1 {
            self.drop_front();
        }
        for _ in 0..FREED {
            if self.entries.front().is_some_and(|oldest| self.is_spent(oldest.log_id.index)) {
                self.drop_front();
            }
        }
    }

    fn is_spent(&self, index: u64) -> bool {
        index < self.first
            || (index + COMMITTED_ENTRIES < self.committed && self.bytes > COMMITTED_BYTES)
    }

    /// The entries of `range`, or `None` unless all of them are cached.
    pub(super) fn get(&self, range: &Range<u64>) -> Option<Vec<LogEntry>> {
        if range.start < self.first {
            return None;
        }
        let first = self.entries.front()?.log_id.index;
        let from = usize::try_from(range.start.checked_sub(first)?).ok()?;
        let to = usize::try_from(range.end.checked_sub(first)?).ok()?;
        (to <= self.entries.len()).then(|| self.entries.range(from..to).cloned().collect())
    }

    pub(super) fn truncate(&mut self, from: u64) {
        while self.entries.back().is_some_and(|last| last.log_id.index >= from) {
            if let Some(entry) = self.entries.pop_back() {
                self.bytes -= size(&entry);
            }
        }
    }

    /// Marks the entries up to `upto` as purged; later appends free them gradually.
    pub(super) fn purge(&mut self, upto: u64) {
        self.first = upto + 1;
    }

    fn drop_front(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= size(&entry);
        }
    }
}

/// The approximate bytes of a cached Raft entry; never zero, so that empty entries count too.
pub(super) fn size(entry: &LogEntry) -> usize {
    let own = size_of::<LogEntry>();
    match &entry.payload {
        EntryPayload::Normal(proposal) => own + proposal.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LogId;

    fn blank(index: u64) -> LogEntry {
        LogEntry { log_id: LogId::new_term_index(1, index), payload: EntryPayload::Blank }
    }

    #[test]
    fn the_tail_returns_only_ranges_that_it_holds_completely() {
        let mut tail = Tail::default();
        for index in 5..10 {
            tail.push(blank(index));
        }
        assert_eq!(tail.get(&(6..8)).map(|entries| entries.len()), Some(2));
        assert!(tail.get(&(4..8)).is_none());
        assert!(tail.get(&(6..11)).is_none());
        tail.truncate(8);
        assert!(tail.get(&(7..9)).is_none());
        tail.purge(6);
        assert_eq!(tail.get(&(7..8)).map(|entries| entries.len()), Some(1));
        tail.push(blank(20));
        assert!(tail.get(&(7..8)).is_none(), "a gap starts the tail anew");
        tail.purge(20);
        assert!(tail.get(&(20..21)).is_none());
    }

    #[test]
    fn purged_entries_are_freed_gradually() {
        let mut tail = Tail::default();
        (0..100).for_each(|index| tail.push(blank(index)));
        tail.purge(89);
        assert_eq!(tail.entries.len(), 100, "nobody waits for it");
        tail.push(blank(100));
        assert_eq!(tail.entries.len(), 101 - FREED);
        (101..130).for_each(|index| tail.push(blank(index)));
        assert_eq!(tail.entries.front().map(|oldest| oldest.log_id.index), Some(90));
        assert_eq!(tail.bytes, 40 * size(&blank(0)));
    }

    #[test]
    fn few_committed_entries_stay_and_all_that_are_not_committed() {
        let mut tail = Tail::default();
        for index in 0..100_000 {
            tail.committed = index;
            tail.push(blank(index));
        }
        assert!((COMMITTED_BYTES / 2..=COMMITTED_BYTES).contains(&tail.bytes));
        (100_000..150_000).for_each(|index| tail.push(blank(index)));
        assert!(tail.get(&(100_000..150_000)).is_some());
    }
}
