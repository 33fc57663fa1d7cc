//! Decides when old values of v2 keys are trimmed. etcd keeps only the last 1,000 v2 events, for
//! long polls. Here every change is an MVCC revision, which would fill the quota until a
//! compaction.
//!
//! Each member counts the changes that it proposed since its start. A trim removes all older v2
//! history, whichever member proposed it.

use std::collections::VecDeque;

/// How many changes of v2 keys are kept when their history is trimmed, quota permitting.
const MAX_CHANGES: usize = 1000;
/// The history of v2 keys may use an eighth of the quota that other data leaves free.
const SHARE: u64 = 8;

/// The newest v2 changes that this member proposed.
#[derive(Default)]
pub(super) struct RecentChanges {
    /// The revision and size in bytes of each change to a v2 key, oldest first.
    changes: VecDeque<(i64, u64)>,
    bytes: u64,
}

impl RecentChanges {
    /// Records a v2 change. Once the v2 history is twice its target size, returns the revision up
    /// to which to delete it. `free` is the unused quota, which `members` members share.
    pub(super) fn add(
        &mut self,
        revision: i64,
        bytes: u64,
        free: u64,
        members: u64,
    ) -> Option<i64> {
        self.changes.push_back((revision, bytes));
        self.bytes += bytes;
        let max_bytes = (free / members.max(1)).saturating_add(self.bytes) / SHARE;
        if self.changes.len() <= 2 * MAX_CHANGES && self.bytes <= 2 * max_bytes {
            return None;
        }
        while self.changes.len() > MAX_CHANGES || self.bytes > max_bytes && self.changes.len() > 1 {
            self.pop();
        }
        self.changes.front().map(|(oldest, _)| oldest - 1)
    }

    /// Forgets the v2 changes up to revision `trimmed`, whose history some member has deleted.
    pub(super) fn forget_up_to(&mut self, trimmed: i64) {
        while self.changes.front().is_some_and(|(revision, _)| *revision <= trimmed) {
            self.pop();
        }
    }

    fn pop(&mut self) {
        self.bytes -= self.changes.pop_front().map_or(0, |(_, bytes)| bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thousand_changes_stay_however_many_revisions_lie_between_them() {
        let mut recent = RecentChanges::default();
        let trims = (1..=3002).filter_map(|number| recent.add(number * 10, 300, u64::MAX, 1));
        assert_eq!(trims.collect::<Vec<_>>(), [10_019, 20_029]);
    }

    #[test]
    fn fewer_stay_where_the_quota_is_scarce_even_right_after_a_restart() {
        let mut recent = RecentChanges::default();
        let trim = (1..=100)
            .find_map(|at| Some((at, recent.add(at, 10, 800 - 10 * at.unsigned_abs(), 1)?)));
        assert_eq!(trim, Some((21, 11)));
        recent.forget_up_to(15);
        assert_eq!(recent.bytes, 60);
        assert_eq!(RecentChanges::default().add(500, 10, 20, 1), Some(499));
    }
}
