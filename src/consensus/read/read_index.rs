//! Confirms that a leader was still the leader when a read began: after that moment, a quorum must
//! report no newer term.
//!
//! This is `ReadIndex` (Raft thesis, section 6.4), using each voter's latest vote instead of a
//! heartbeat response. A newer leader needs a quorum of votes, and so one from a polled voter. That
//! vote can only come after the poll, so everything the newer leader commits is later than the
//! read.
//!
//! openraft's core task is bypassed on both sides, because waking it would take longer than the
//! rest of the read. The needed values are published outside it before a client can rely on them:
//! votes and memberships when they reach the log, the commit index before it is sent or applied.

use std::collections::BTreeSet;

use openraft::metrics::RaftServerMetrics;

use crate::raft::log_store::LatestMarks;
use crate::raft::types::TypeConfig;
use crate::status::Progress;
use etcd_base::types::ids::MemberId;

/// Whether this member is the leader and has applied an entry of its own term, and so everything
/// that earlier leaders committed.
pub(crate) fn leads(server: &RaftServerMetrics<TypeConfig>, progress: &Progress) -> bool {
    server.state.is_leader() && progress.applied().1 == server.vote.leader_id.term
}

pub(crate) struct LeaderState {
    leader: u64,
    pub(crate) term: u64,
    /// The highest 1-based index that any member or client may know to be committed.
    pub(crate) committed: u64,
    /// The voter sets: two during joint consensus, otherwise one.
    configs: Vec<BTreeSet<u64>>,
}

impl LeaderState {
    /// This member's term, commit index and voters, if it [`leads`].
    pub(crate) fn of(
        server: &RaftServerMetrics<TypeConfig>,
        newest: &LatestMarks,
        progress: &Progress,
    ) -> Option<Self> {
        let term = server.vote.leader_id.term;
        if !leads(server, progress) || newest.term() != term {
            return None;
        }
        let published = &server.membership_config;
        let appended = newest.members().filter(|members| members.log_id() > published.log_id());
        let members = appended.as_ref().unwrap_or(published);
        let configs = members.membership().get_joint_config().clone();
        let committed = progress.committed();
        Some(Self { leader: server.id, term, committed, configs })
    }

    /// The voters other than the leader.
    pub(crate) fn others(&self) -> BTreeSet<u64> {
        self.configs.iter().flatten().copied().filter(|id| *id != self.leader).collect()
    }

    /// Whether the leader and `others` are a majority of every voter set.
    pub(crate) fn is_confirmed_by(&self, others: &BTreeSet<u64>) -> bool {
        self.configs.iter().all(|voters| {
            let own = usize::from(voters.contains(&self.leader));
            2 * (own + voters.intersection(others).count()) > voters.len()
        })
    }

    /// Whether the leader and the requesting follower, whose current term is `term`, are a quorum
    /// by themselves, as in a cluster of three.
    pub(crate) fn is_confirmed_with(&self, requester: MemberId, term: u64) -> bool {
        term <= self.term && self.is_confirmed_by(&BTreeSet::from([requester.0]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn confirms(others: &[u64], configs: &[&[u64]]) -> bool {
        let configs = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        let lead = LeaderState { leader: 1, term: 2, committed: 3, configs };
        lead.is_confirmed_by(&others.iter().copied().collect())
    }

    #[test]
    fn more_than_half_of_the_voters_of_every_configuration_confirm() {
        assert!(confirms(&[], &[&[1]]));
        assert!(confirms(&[2], &[&[1, 2, 3]]));
        assert!(!confirms(&[], &[&[1, 2]]));
        assert!(!confirms(&[2], &[&[1, 2, 3, 4]]));
        assert!(!confirms(&[4], &[&[1, 2, 3]]), "one of them is a learner");
        assert!(!confirms(&[2], &[&[2, 3, 4]]), "the leader is about to leave");
        assert!(confirms(&[2], &[&[1, 2, 3], &[1, 2, 4]]));
        assert!(!confirms(&[2], &[&[1, 2, 3], &[1, 3, 4]]));
    }

    #[test]
    fn a_member_with_a_newer_term_does_not_confirm_the_leader() {
        let lead =
            LeaderState { leader: 1, term: 2, committed: 3, configs: vec![[1, 2, 3].into()] };
        assert!(lead.is_confirmed_with(MemberId(2), 2));
        assert!(!lead.is_confirmed_with(MemberId(2), 3));
        assert!(!lead.is_confirmed_with(MemberId(4), 2), "a learner");
    }
}
