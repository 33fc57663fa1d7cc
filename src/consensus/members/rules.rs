//! etcd's rules for refusing a membership change that could cost the quorum.

use std::collections::BTreeSet;

use super::ChangeError;
use etcd_base::types::ids::MemberId;

#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub max_learners: usize,
    /// Whether to refuse changes that could cost the quorum (`--strict-reconfig-check`).
    pub strict: bool,
}

/// The leader's view of the voters when it decides a membership change.
#[derive(Clone, Debug, Default)]
pub(super) struct Voters {
    pub(super) all: BTreeSet<MemberId>,
    /// Voters that have a name, from `--initial-cluster` or because they have published one.
    pub(super) started: BTreeSet<MemberId>,
    /// Voters that respond to the leader right now, including the leader.
    pub(super) present: BTreeSet<MemberId>,
    /// Responding voters that have been connected to the leader for at least five seconds.
    pub(super) steady: BTreeSet<MemberId>,
}

impl Voters {
    /// Whether a member may be added. As in etcd, adding a learner also requires a healthy cluster.
    pub(super) fn may_add(&self, is_learner: bool) -> Result<(), ChangeError> {
        let started = self.started.len();
        let after = self.all.len() + 1;
        // Adding the second member always costs the quorum until that member starts, so it is
        // allowed.
        let is_second = after == 2;
        let are_enough = started >= quorum(after) || is_second && started == 1;
        if !is_learner && !are_enough {
            return Err(ChangeError::NotEnoughStarted);
        }
        healthy(is_second || self.steady.len() >= quorum(after))
    }

    /// Whether a member may be removed without costing the quorum.
    pub(super) fn may_remove(&self, id: MemberId) -> Result<(), ChangeError> {
        if !self.all.contains(&id) {
            return Ok(());
        }
        let after = self.all.len() - 1;
        if others(&self.started, id) < quorum(after) {
            return Err(ChangeError::NotEnoughStarted);
        }
        // Removing an unresponsive voter cannot hurt, so the others need not have been connected
        // for long.
        let counted = if self.present.contains(&id) { &self.steady } else { &self.present };
        healthy(others(counted, id) >= quorum(after))
    }

    /// Whether a learner may be added to replace the possibly dead voter `old`. The other voters
    /// must form a quorum by themselves; if they are too few for that, all of them must be
    /// connected.
    pub(super) fn may_replace(&self, old: MemberId) -> Result<(), ChangeError> {
        self.enough_for_exchange(old)?;
        let needed = quorum(self.all.len()).min(others(&self.all, old));
        healthy(others(&self.steady, old) >= needed)
    }

    /// Whether a learner may replace the voter `old` now. `is_responsive` refers to the learner.
    pub(super) fn may_exchange(
        &self,
        old: MemberId,
        is_responsive: bool,
    ) -> Result<(), ChangeError> {
        self.enough_for_exchange(old)?;
        healthy(others(&self.steady, old) + usize::from(is_responsive) >= quorum(self.all.len()))
    }

    fn enough_for_exchange(&self, old: MemberId) -> Result<(), ChangeError> {
        let enough = others(&self.started, old) + 1 >= quorum(self.all.len());
        if enough { Ok(()) } else { Err(ChangeError::NotEnoughStarted) }
    }

    /// Whether a learner may be promoted. It must respond, but need not have been connected as long
    /// as the voters, since it has just caught up.
    pub(super) fn may_promote(&self, is_responsive: bool) -> Result<(), ChangeError> {
        let after = self.all.len() + 1;
        if self.started.len() + 1 < quorum(after) {
            return Err(ChangeError::NotEnoughStarted);
        }
        healthy(self.steady.len() + usize::from(is_responsive) >= quorum(after))
    }
}

fn others(ids: &BTreeSet<MemberId>, than: MemberId) -> usize {
    ids.iter().filter(|id| **id != than).count()
}

fn healthy(is_healthy: bool) -> Result<(), ChangeError> {
    if is_healthy { Ok(()) } else { Err(ChangeError::Unhealthy) }
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// Whether a learner has at least 90% of the leader's log, etcd's condition for a promotion.
pub(super) fn is_ready(learner: u64, leader: u64) -> bool {
    u128::from(learner) * 10 >= u128::from(leader) * 9
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNHEALTHY: Result<(), ChangeError> = Err(ChangeError::Unhealthy);
    const TOO_FEW: Result<(), ChangeError> = Err(ChangeError::NotEnoughStarted);

    /// Test voters with IDs 1 to `all`: the first `started` have started, the first `present`
    /// respond, and the first `steady` have been connected for long enough.
    fn voters(all: u64, started: u64, present: u64, steady: u64) -> Voters {
        let ids = |count| (1..=count).map(MemberId).collect();
        Voters { all: ids(all), started: ids(started), present: ids(present), steady: ids(steady) }
    }

    fn alive(all: u64, alive: u64) -> Voters {
        voters(all, all, alive, alive)
    }

    #[test]
    fn a_member_joins_if_a_quorum_with_it_is_there_without_it() {
        for (all, needed) in [(1, 1), (2, 2), (3, 3), (4, 3), (5, 4), (6, 4), (7, 5)] {
            for there in 1..=all {
                let may = if there >= needed { Ok(()) } else { UNHEALTHY };
                assert_eq!(alive(all, there).may_add(false), may, "{there} of {all}");
                assert_eq!(alive(all, there).may_add(true), may, "{there} of {all}");
            }
        }
        assert_eq!(voters(2, 1, 2, 2).may_add(false), TOO_FEW);
        assert_eq!(voters(2, 1, 2, 2).may_add(true), Ok(()));
        assert_eq!(voters(3, 3, 3, 2).may_add(false), UNHEALTHY, "one came a moment ago");
    }

    #[test]
    fn a_voter_leaves_when_the_others_are_a_quorum() {
        assert_eq!(alive(1, 1).may_remove(MemberId(1)), TOO_FEW);
        assert_eq!(alive(2, 2).may_remove(MemberId(2)), Ok(()));
        assert_eq!(alive(3, 2).may_remove(MemberId(3)), Ok(()));
        assert_eq!(alive(3, 2).may_remove(MemberId(2)), UNHEALTHY);
        assert_eq!(alive(5, 3).may_remove(MemberId(5)), Ok(()));
        assert_eq!(alive(5, 3).may_remove(MemberId(3)), UNHEALTHY);
        assert_eq!(alive(3, 3).may_remove(MemberId(9)), Ok(()), "a learner");
        assert_eq!(voters(3, 3, 3, 1).may_remove(MemberId(3)), UNHEALTHY, "all came just now");
        assert_eq!(voters(3, 3, 2, 1).may_remove(MemberId(3)), Ok(()), "a dead one costs nothing");
    }

    #[test]
    fn a_voter_is_replaced_when_the_others_are_a_quorum_or_all_there() {
        for size in 1..=5 {
            assert_eq!(alive(size, size).may_replace(MemberId(1)), Ok(()), "{size}");
        }
        assert_eq!(alive(3, 2).may_replace(MemberId(3)), Ok(()));
        assert_eq!(alive(3, 2).may_replace(MemberId(2)), UNHEALTHY);
        assert_eq!(alive(5, 3).may_replace(MemberId(5)), Ok(()), "one of two dead ones");
        assert_eq!(voters(3, 1, 3, 3).may_replace(MemberId(1)), TOO_FEW);
        assert_eq!(alive(1, 1).may_exchange(MemberId(1), true), Ok(()));
        assert_eq!(alive(1, 1).may_exchange(MemberId(1), false), UNHEALTHY);
        assert_eq!(alive(3, 2).may_exchange(MemberId(2), true), Ok(()));
        assert_eq!(alive(3, 2).may_exchange(MemberId(2), false), UNHEALTHY);
    }

    #[test]
    fn a_learner_is_promoted_when_a_quorum_is_there_with_it() {
        assert_eq!(alive(1, 1).may_promote(true), Ok(()));
        assert_eq!(alive(1, 1).may_promote(false), UNHEALTHY);
        assert_eq!(alive(3, 2).may_promote(true), Ok(()));
        assert_eq!(alive(3, 2).may_promote(false), UNHEALTHY);
        assert_eq!(voters(3, 1, 3, 3).may_promote(true), TOO_FEW);
    }

    #[test]
    fn a_learner_is_ready_when_it_has_nearly_everything() {
        assert!(is_ready(90, 100) && !is_ready(89, 100) && is_ready(0, 0));
    }
}
