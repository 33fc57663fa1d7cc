//! When old values of version 2 keys are trimmed. etcd keeps the last 1,000 events for long polls and nothing else; here
//! every change is a revision, which would stay until a compaction and fill the quota.
//!
//! Each member counts the changes that it proposed itself, and forgets them when it restarts. A trim takes everything
//! older, whoever proposed it.

use std::collections::VecDeque;

/// Changes that a trim leaves, as long as they fit.
const MAX_CHANGES: usize = 1000;
/// A trim leaves changes of an eighth of the room that the rest leaves in the quota.
const SHARE: u64 = 8;

/// The newest changes that this member proposed.
#[derive(Default)]
pub(super) struct RecentChanges {
    /// Revision and bytes of each, oldest first.
    changes: VecDeque<(i64, u64)>,
    bytes: u64,
}

impl RecentChanges {
    /// Counts a change. Once there is twice as much as should stay, returns the revision to trim at. `free` is what is
    /// left of the quota, which `members` share.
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

    /// Forgets the changes that a trim has taken, such as that of another member.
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
