//! Replaces a voter with a new member in one step.
//!
//! The new member joins as a learner whose membership record names the voter it replaces, so later
//! leaders know too. Once it has caught up, joint consensus (Raft thesis, section 4.3) promotes it
//! and removes the old voter together, so the number of voters never changes. This takes two
//! entries: the joint configuration, which needs a majority of both voter sets, and then the new
//! one, appended by whoever leads by then. A leader that is being replaced transfers leadership
//! first.
//!
//! Two members cannot share a peer URL. So a dead voter whose URL is reused is removed at once, in
//! the entry that adds the learner; that is a single-voter change and loses no working vote. The
//! learner's record then names itself, and it is promoted normally once it has caught up.

use std::collections::BTreeSet;

use openraft::EntryPayload;
use openraft::raft::Precondition;

use super::leader_changes::{NextMembership, membership, outcome, peer};
use super::standby::learner;
use super::{ChangeError, Changed, Changes, Inner};
use crate::raft::types::{Peer, StoredMembership};
use etcd_base::failpoint::{self, Point};
use etcd_base::tasks::Stop;
use etcd_base::types::ids::MemberId;

/// Maximum entries by which a learner may lag when it replaces a voter; allows for entries in
/// flight.
const MAX_LAG: u64 = 1_000;

impl Changes {
    /// Advances pending member replacements whenever this member leads, until `stop`.
    pub(crate) async fn run_replacements(self, stop: Stop) {
        let pause = self.inner.shared.limits.election;
        while !stop.sleep(pause).await {
            if let Err(error) = self.advance_replacement().await {
                tracing::debug!(%error, "cannot complete the replacement of a member yet");
            }
        }
    }

    /// The learners that the leader promotes by itself once they have caught up.
    pub fn promotions(&self) -> Vec<MemberId> {
        promotions(&self.inner.observed()).collect()
    }

    async fn advance_replacement(&self) -> Result<(), ChangeError> {
        let _serial = self.inner.serial.lock().await;
        if !self.inner.shared.leadership.borrow().is_leader {
            return Ok(());
        }
        let observed = self.inner.finished_membership().await?;
        match self.inner.ready_learner(&observed) {
            Some(id) => self.inner.promote(&observed, id).await.map(drop),
            None => Ok(()),
        }
    }
}

impl Inner {
    /// Returns the current membership, after completing a joint configuration left by an earlier
    /// leader.
    pub(super) async fn finished_membership(&self) -> Result<StoredMembership, ChangeError> {
        let observed = self.observed();
        if observed.membership().get_joint_config().len() > 1 {
            self.finish(&observed, self.id).await?;
            return Ok(self.observed());
        }
        Ok(observed)
    }

    /// Adds the learner that will replace the voter `old`.
    pub(super) async fn replace(
        &self,
        observed: &StoredMembership,
        old: MemberId,
        peer_urls: &[String],
    ) -> Result<Changed, ChangeError> {
        let Some(known) = observed.membership().get_node(&old.0) else {
            return Err(ChangeError::NotFound);
        };
        if !observed.voter_ids().any(|id| id == old.0) {
            return Err(ChangeError::NotVoter);
        }
        let wanted: BTreeSet<&String> = peer_urls.iter().collect();
        if known.peer_urls.iter().any(|url| wanted.contains(url)) {
            return self.replace_in_place(observed, old, peer_urls).await;
        }
        if self.rules.strict {
            self.voters(observed).await.may_replace(old)?;
        }
        let new = Peer { replaces: old.0, ..peer(String::new(), peer_urls) };
        let (next, id) = self.with_new(NextMembership::from(observed), new, true)?;
        self.append(observed, next, id).await
    }

    /// Removes a dead voter and adds a learner with the same peer URL, in one entry.
    async fn replace_in_place(
        &self,
        observed: &StoredMembership,
        old: MemberId,
        peer_urls: &[String],
    ) -> Result<Changed, ChangeError> {
        let voters = self.voters(observed).await;
        if voters.present.contains(&old) {
            return Err(ChangeError::UrlExists);
        }
        if self.rules.strict {
            voters.may_replace(old)?;
            voters.may_remove(old)?;
        }
        let mut rest = NextMembership::from(observed);
        rest.nodes.remove(&old.0);
        rest.voters.remove(&old.0);
        let (mut next, id) = self.with_new(rest, peer(String::new(), peer_urls), true)?;
        // Member IDs derive from the peer URLs and the current second, so the two may be equal.
        if id == old {
            return Err(ChangeError::IdExists);
        }
        next.nodes.entry(id.0).and_modify(|new| new.replaces = id.0);
        self.append(observed, next, id).await
    }

    /// Lets a learner's record name itself, unless the learner replaces a voter.
    pub(super) async fn promote_later(
        &self,
        observed: &StoredMembership,
        id: MemberId,
    ) -> Result<Changed, ChangeError> {
        let known = learner(observed, id)?;
        let replaces = replaced(observed, id).unwrap_or(id).0;
        self.set_record(observed, id, Peer { replaces, ..known.clone() }).await
    }

    /// A learner that was added to replace a voter, has caught up, and can be promoted now.
    fn ready_learner(&self, observed: &StoredMembership) -> Option<MemberId> {
        let mut replacing = promotions(observed);
        let newest = self.matched(self.id.0);
        replacing.find(|id| self.responded_recently(*id) && self.matched(id.0) + MAX_LAG >= newest)
    }

    /// Promotes the learner `new` and removes the voter `old`, by joint consensus.
    pub(super) async fn exchange(
        &self,
        observed: &StoredMembership,
        new: MemberId,
        old: MemberId,
    ) -> Result<Changed, ChangeError> {
        if self.rules.strict {
            let (voters, is_responsive) =
                tokio::join!(self.voters(observed), self.is_responsive(new));
            voters.may_exchange(old, is_responsive)?;
        }
        self.transfer_before_removal(old).await?;
        let NextMembership { voters, nodes } = NextMembership::from(observed);
        let mut after = voters.clone();
        after.remove(&old.0);
        after.insert(new.0);
        let joint = membership(vec![voters, after], nodes)?;
        let unchanged =
            Precondition::LastMembershipLogId { last_membership_log_id: *observed.log_id() };
        let written = self.core.append_membership(joint.clone(), EntryPayload::Blank, [unchanged]);
        let written = tokio::time::timeout(self.shared.limits.timeout(), written);
        let written = written.await.map_err(|_| ChangeError::Timeout)?;
        let log_id = outcome(written)?;
        failpoint::hit(Point::MembersJoint);
        self.finish(&StoredMembership::new(Some(log_id), joint), new).await
    }

    /// Leaves joint consensus: appends the new configuration and drops the voters only in the old
    /// one.
    async fn finish(
        &self,
        joint: &StoredMembership,
        about: MemberId,
    ) -> Result<Changed, ChangeError> {
        let Some(voters) = joint.membership().get_joint_config().last().cloned() else {
            return Err(ChangeError::Unhealthy);
        };
        let mut next = NextMembership::from(joint);
        let leaving = &next.voters - &voters;
        next.nodes.retain(|id, _| !leaving.contains(id));
        next.voters = voters;
        let changed = self.append(joint, next, about).await?;
        for id in leaving {
            tracing::info!(removed = %MemberId(id), "replaced a member");
        }
        Ok(changed)
    }
}

fn promotions(observed: &StoredMembership) -> impl Iterator<Item = MemberId> {
    let learners = observed.membership().non_write_voter_ids().map(MemberId);
    learners.filter(|id| {
        let record = observed.membership().get_node(&id.0);
        replaced(observed, *id).is_some() || record.is_some_and(|peer| peer.replaces == id.0)
    })
}

/// The voter that the learner `new` is to replace, if it is still a voter.
pub(super) fn replaced(observed: &StoredMembership, new: MemberId) -> Option<MemberId> {
    let old = observed.membership().get_node(&new.0)?.replaces;
    observed.voter_ids().any(|id| id == old).then_some(MemberId(old))
}
