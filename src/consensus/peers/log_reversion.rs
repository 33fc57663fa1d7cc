//! Finds a member that has lost log entries it had acknowledged: its data was deleted, or put back from an older copy.
//!
//! Raft is safe only while members keep what they acknowledge, so such a member must be replaced. It cannot know by
//! itself. The leader tells it how far it had acknowledged, and both ends take a conflict below that mark for the loss.

use std::collections::HashMap;

use openraft::raft::{StreamAppendError, StreamAppendResult};
use parking_lot::Mutex;

use crate::consensus::applying::state_machine::position;
use crate::consensus::raft::types::TypeConfig;
use crate::types::ids::MemberId;

/// The newest entry, counted from one, that each member has acknowledged to this leader in its current term.
#[derive(Default)]
pub(super) struct Acknowledged(Mutex<(u64, HashMap<MemberId, u64>)>);

impl Acknowledged {
    /// Zero if the member has acknowledged nothing in `term`.
    pub(super) fn get(&self, term: u64, member: MemberId) -> u64 {
        let (current, entries) = &*self.0.lock();
        entries.get(&member).copied().filter(|_| *current == term).unwrap_or_default()
    }

    pub(super) fn record(&self, term: u64, member: MemberId, entry: u64) {
        let (current, entries) = &mut *self.0.lock();
        if term > *current {
            *current = term;
            entries.clear();
        }
        if term == *current {
            let newest = entries.entry(member).or_default();
            *newest = entry.max(*newest);
        }
    }
}

/// Whether `response` says that an entry is missing which was `acknowledged` before the request was sent. Another leader
/// may have cut the log since, but then the response names its higher vote instead.
pub(super) fn is_reverted(response: &StreamAppendResult<TypeConfig>, acknowledged: u64) -> bool {
    matches!(response, Err(StreamAppendError::Conflict(at)) if position(*at) <= acknowledged)
}

/// What has happened to the member, and the remedy.
pub(super) fn describe(member: MemberId, acknowledged: u64) -> String {
    format!(
        "member {member} has lost data: it had acknowledged the log up to entry {acknowledged}, and no longer has \
         it. {}",
        member.replacement_advice()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::raft::types::LogId;

    #[test]
    fn acknowledgements_count_within_their_term_only() {
        let (acknowledged, member) = (Acknowledged::default(), MemberId(7));
        acknowledged.record(2, member, 10);
        acknowledged.record(2, member, 9);
        assert_eq!([2, 3].map(|term| acknowledged.get(term, member)), [10, 0]);
        acknowledged.record(3, member, 4);
        acknowledged.record(2, member, 11);
        assert_eq!([2, 3].map(|term| acknowledged.get(term, member)), [0, 4]);
    }

    #[test]
    fn only_a_conflict_at_an_acknowledged_entry_is_a_loss() {
        let tenth = LogId::new_term_index(2, 9);
        let conflict = Err(StreamAppendError::Conflict(tenth));
        assert!(is_reverted(&conflict, 10));
        assert!(!is_reverted(&conflict, 9) && !is_reverted(&conflict, 0));
        assert!(!is_reverted(&Ok(Some(tenth)), 10));
    }
}
