//! Detects a follower that has lost log entries it had acknowledged, because its data directory was
//! deleted or restored from an older copy.
//!
//! Raft is safe only while members keep what they acknowledge, so such a member must be replaced.
//! It cannot notice the loss by itself. The leader therefore sends the acknowledged index with each
//! append, and both sides treat a conflict at or below that index as data loss.

use std::collections::HashMap;

use openraft::raft::{AppendError, AppendResult};
use parking_lot::Mutex;

use crate::raft::types::{TypeConfig, position};
use etcd_base::types::ids::MemberId;
use etcd_lifecycle::supersedes;

/// The highest 1-based index that each follower has acknowledged to this leader in its current
/// term.
#[derive(Default)]
pub(super) struct Acknowledged(Mutex<HashMap<MemberId, Follower>>);

#[derive(Default)]
struct Follower {
    incarnation: Option<u64>,
    term: u64,
    entry: u64,
}

impl Acknowledged {
    /// The highest index that `member` has acknowledged in `term`; 0 if none. The acknowledgements
    /// of a store that `incarnation` supersedes are dropped.
    pub(super) fn get(&self, term: u64, member: MemberId, incarnation: Option<u64>) -> u64 {
        let mut followers = self.0.lock();
        let follower = followers.entry(member).or_default();
        if incarnation.zip(follower.incarnation).is_some_and(|(new, old)| supersedes(new, old)) {
            *follower = Follower::default();
        }
        follower.incarnation = follower.incarnation.or(incarnation);
        if follower.term == term { follower.entry } else { 0 }
    }

    pub(super) fn record(&self, term: u64, member: MemberId, entry: u64) {
        let mut followers = self.0.lock();
        let follower = followers.entry(member).or_default();
        if (term, entry) > (follower.term, follower.entry) {
            follower.term = term;
            follower.entry = entry;
        }
    }
}

/// Whether `response` reports a conflict at an entry that was `acknowledged` before the request was
/// sent. If a newer leader had truncated the log, the response would carry its higher vote instead.
pub(super) fn is_reverted(response: &AppendResult<TypeConfig>, acknowledged: u64) -> bool {
    matches!(response, Err(AppendError::Conflict { log_id, .. }) if position(*log_id) <= acknowledged)
}

/// The error message for a member that has lost data, including the remedy.
pub(super) fn describe(member: MemberId, acknowledged: u64) -> String {
    format!(
        "member {member} has lost data: it had acknowledged the log up to entry {acknowledged}, \
         and no longer has those entries. {}",
        member.replacement_advice()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LogId;

    #[test]
    fn acknowledgements_count_within_their_term_only() {
        let acknowledged = Acknowledged::default();
        let member = MemberId(7);
        acknowledged.record(2, member, 10);
        acknowledged.record(2, member, 9);
        assert_eq!([2, 3].map(|term| acknowledged.get(term, member, None)), [10, 0]);
        acknowledged.record(3, member, 4);
        acknowledged.record(2, member, 11);
        assert_eq!([2, 3].map(|term| acknowledged.get(term, member, None)), [0, 4]);
    }

    #[test]
    fn only_a_store_that_supersedes_the_former_one_is_free_of_its_acknowledgements() {
        let acknowledged = Acknowledged::default();
        let member = MemberId(7);
        acknowledged.record(2, member, 10);
        let stores = [5, 6, u64::MAX];
        assert_eq!(stores.map(|store| acknowledged.get(2, member, Some(store))), [10, 10, 0]);
    }

    #[test]
    fn only_a_conflict_at_an_acknowledged_entry_is_a_loss() {
        let tenth = LogId::new_term_index(2, 9);
        let conflict = Err(AppendError::Conflict { log_id: tenth, hint: None });
        assert!(is_reverted(&conflict, 10));
        assert!(!is_reverted(&conflict, 9) && !is_reverted(&conflict, 0));
        assert!(!is_reverted(&Ok(Some(tenth)), 10));
    }
}
