//! A standby is a learner that is never promoted, and does not count towards `--max-learners`.

use super::leader_changes::NextMembership;
use super::{ChangeError, Changed, Changes, Inner};
use crate::raft::types::{Peer, StoredMembership};
use etcd_base::types::ids::MemberId;

/// What a standby's record has in place of the voter that it replaces. No voter has this ID.
const STANDBY: u64 = u64::MAX;

impl Changes {
    pub fn is_standby(&self, id: MemberId) -> bool {
        NextMembership::from(&self.inner.observed()).is_standby(id.0)
    }
}

impl NextMembership {
    pub(super) fn is_standby(&self, id: u64) -> bool {
        !self.voters.contains(&id) && self.nodes.get(&id).is_some_and(|it| it.replaces == STANDBY)
    }

    /// The number of learners that count towards `--max-learners`.
    pub(super) fn counted_learners(&self) -> usize {
        self.nodes.keys().filter(|id| !self.voters.contains(id) && !self.is_standby(**id)).count()
    }
}

impl Inner {
    pub(super) async fn make_standby(
        &self,
        observed: &StoredMembership,
        id: MemberId,
    ) -> Result<Changed, ChangeError> {
        let known = learner(observed, id)?;
        self.set_record(observed, id, Peer { replaces: STANDBY, ..known.clone() }).await
    }
}

/// The record of a learner.
pub(super) fn learner(observed: &StoredMembership, id: MemberId) -> Result<&Peer, ChangeError> {
    if observed.voter_ids().any(|voter| voter == id.0) {
        return Err(ChangeError::NotLearner);
    }
    observed.membership().get_node(&id.0).ok_or(ChangeError::NotFound)
}
