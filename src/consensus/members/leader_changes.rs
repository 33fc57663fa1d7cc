//! Membership changes on the leader: check the rules, then append the new configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::{ClientWriteResponse, Precondition};
use openraft::{ChangeMembers, EntryPayload};

use super::replace::replaced;
use super::rules::is_ready;
use super::{Change, ChangeError, Changed, Inner};
use crate::raft::leadership_transfer::hand_over;
use crate::raft::progress;
use crate::raft::types::{LogId, Membership, Peer, StoredMembership, TypeConfig};
use etcd_base::types::clock::unix_time;
use etcd_base::types::ids::MemberId;

type Written =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

impl Inner {
    pub(super) async fn decide(&self, change: &Change) -> Result<Changed, ChangeError> {
        let observed = self.finished_membership().await?;
        match change {
            Change::Add { peer_urls, is_learner } => {
                self.add(&observed, peer_urls, *is_learner).await
            }
            Change::Remove(id) => self.remove(&observed, *id).await,
            Change::Update { id, peer_urls } => self.update(&observed, *id, peer_urls).await,
            Change::Promote(id) => {
                let decided = self.promote(&observed, *id).await;
                self.shared.metrics.promotion(&decided);
                decided
            }
            Change::PromoteLater(id) => self.promote_later(&observed, *id).await,
            Change::Standby(id) => self.make_standby(&observed, *id).await,
            Change::Replace { id, peer_urls } => self.replace(&observed, *id, peer_urls).await,
        }
    }

    pub(super) fn observed(&self) -> StoredMembership {
        StoredMembership::clone(&self.core.server_metrics().borrow_watched().membership_config)
    }

    async fn add(
        &self,
        observed: &StoredMembership,
        peer_urls: &[String],
        is_learner: bool,
    ) -> Result<Changed, ChangeError> {
        if self.rules.strict {
            self.voters(observed).await.may_add(is_learner)?;
        }
        let new = peer(String::new(), peer_urls);
        let (next, id) = self.with_new(NextMembership::from(observed), new, is_learner)?;
        self.append(observed, next, id).await
    }

    /// Adds `new` to a membership, after checking its ID, its peer URLs and the learner limit.
    pub(super) fn with_new(
        &self,
        mut next: NextMembership,
        new: Peer,
        is_learner: bool,
    ) -> Result<(NextMembership, MemberId), ChangeError> {
        let now = unix_time().as_secs().cast_signed();
        let id = MemberId::derive(&new.peer_urls, "", Some(now));
        if self.reader.members().is_removed(id) {
            return Err(ChangeError::NotFound);
        }
        if next.nodes.contains_key(&id.0) {
            return Err(ChangeError::IdExists);
        }
        next.check_urls(&new.peer_urls, None)?;
        if is_learner && next.counted_learners() >= self.rules.max_learners {
            return Err(ChangeError::TooManyLearners);
        }
        next.nodes.insert(id.0, new);
        if !is_learner {
            next.voters.insert(id.0);
        }
        Ok((next, id))
    }

    async fn remove(
        &self,
        observed: &StoredMembership,
        id: MemberId,
    ) -> Result<Changed, ChangeError> {
        let mut next = NextMembership::from(observed);
        if !next.nodes.contains_key(&id.0) {
            return Err(ChangeError::NotFound);
        }
        if self.rules.strict {
            self.voters(observed).await.may_remove(id)?;
        }
        next.nodes.remove(&id.0);
        next.voters.remove(&id.0);
        if next.voters.is_empty() {
            return Err(ChangeError::NotEnoughStarted);
        }
        self.transfer_before_removal(id).await?;
        self.append(observed, next, id).await
    }

    /// If the member to be removed is this leader, first transfers leadership to another voter,
    /// which then removes it (Raft thesis, section 4.2.2). This avoids an election timeout without
    /// a leader. Returns [`ChangeError::NotLeader`] if the transfer succeeds; otherwise the removal
    /// proceeds here.
    pub(super) async fn transfer_before_removal(
        &self,
        leaving: MemberId,
    ) -> Result<(), ChangeError> {
        if leaving != self.id {
            return Ok(());
        }
        match hand_over(&self.core, &self.shared, &self.links).await {
            true => Err(ChangeError::NotLeader),
            false => Ok(()),
        }
    }

    async fn update(
        &self,
        observed: &StoredMembership,
        id: MemberId,
        peer_urls: &[String],
    ) -> Result<Changed, ChangeError> {
        let next = NextMembership::from(observed);
        let Some(known) = next.nodes.get(&id.0) else { return Err(ChangeError::NotFound) };
        next.check_urls(peer_urls, Some(id))?;
        let moved = Peer { replaces: known.replaces, ..peer(known.name.clone(), peer_urls) };
        self.set_record(observed, id, moved).await
    }

    pub(super) async fn set_record(
        &self,
        observed: &StoredMembership,
        id: MemberId,
        record: Peer,
    ) -> Result<Changed, ChangeError> {
        let set = ChangeMembers::SetNodes(BTreeMap::from([(id.0, record)]));
        self.wait_until_decided(observed, id, self.core.change_membership(set, false)).await
    }

    pub(super) async fn promote(
        &self,
        observed: &StoredMembership,
        id: MemberId,
    ) -> Result<Changed, ChangeError> {
        let mut next = NextMembership::from(observed);
        if !next.nodes.contains_key(&id.0) {
            return Err(ChangeError::NotFound);
        }
        if next.voters.contains(&id.0) {
            return Err(ChangeError::NotLearner);
        }
        if next.is_standby(id.0) {
            return Err(ChangeError::IsStandby);
        }
        if !is_ready(self.matched(id.0), self.matched(self.id.0)) {
            return Err(ChangeError::LearnerNotReady);
        }
        if let Some(old) = replaced(observed, id) {
            return self.exchange(observed, id, old).await;
        }
        if self.rules.strict {
            let (voters, is_responsive) =
                tokio::join!(self.voters(observed), self.is_responsive(id));
            voters.may_promote(is_responsive)?;
        }
        next.voters.insert(id.0);
        self.append(observed, next, id).await
    }

    /// The number of log entries that a member is known to have (Raft's `matchIndex`).
    pub(super) fn matched(&self, id: u64) -> u64 {
        let metrics = self.core.metrics();
        let metrics = metrics.borrow_watched();
        if id == self.id.0 {
            return metrics.last_log_index.map_or(0, |index| index + 1);
        }
        progress::matched(&metrics, id).map_or(0, |id| id.index + 1)
    }

    /// Whether a member has responded to the leader within the last election timeout.
    pub(super) fn responded_recently(&self, id: MemberId) -> bool {
        if id == self.id {
            return true;
        }
        let metrics = self.core.metrics();
        progress::responded_recently(&metrics.borrow_watched(), id.0, self.shared.limits.election)
    }

    pub(super) async fn append(
        &self,
        observed: &StoredMembership,
        next: NextMembership,
        id: MemberId,
    ) -> Result<Changed, ChangeError> {
        let membership = membership(vec![next.voters], next.nodes)?;
        let unchanged =
            Precondition::LastMembershipLogId { last_membership_log_id: *observed.log_id() };
        let written = self.core.append_membership(membership, EntryPayload::Blank, [unchanged]);
        self.wait_until_decided(observed, id, written).await
    }

    /// Waits until a membership entry is committed, or stored by a quorum of the previous voters.
    /// etcd waits for the latter, and nothing more is possible when the new quorum needs a member
    /// that has not started yet.
    async fn wait_until_decided(
        &self,
        observed: &StoredMembership,
        id: MemberId,
        written: impl Future<Output = Written>,
    ) -> Result<Changed, ChangeError> {
        let limit = self.shared.limits.timeout();
        let log_id = tokio::select! {
            written = written => Some(outcome(written)?),
            held = self.replicated_to_old_quorum(observed) => self.can_commit().then_some(held),
            () = tokio::time::sleep(limit) => return Err(ChangeError::Timeout),
        };
        Ok(Changed { id, index: log_id.map_or(0, |log_id| log_id.index + 1) })
    }

    /// Whether a majority of the voters of the newest membership entry responds.
    fn can_commit(&self) -> bool {
        let newest = Arc::clone(&self.core.metrics().borrow_watched().membership_config);
        let responding = newest.voter_ids().filter(|id| self.responded_recently(MemberId(*id)));
        responding.count() > newest.voter_ids().count() / 2
    }

    /// Waits until a quorum of the voters of `before` has stored the next membership entry.
    async fn replicated_to_old_quorum(&self, before: &StoredMembership) -> LogId {
        let mut metrics = self.core.metrics();
        loop {
            let held = {
                let now = metrics.borrow_watched();
                let next = *now.membership_config.log_id();
                next.filter(|_| next != *before.log_id())
            };
            if let Some(next) = held {
                let has = |id: &u64| self.durable(*id) > next.index;
                let all = before.voter_ids().count();
                let have = before.voter_ids().filter(has).count();
                if have > all / 2 {
                    return next;
                }
            }
            if metrics.changed().await.is_err() {
                // openraft has stopped; the pending write reports that.
                std::future::pending::<()>().await;
            }
        }
    }

    /// The number of log entries that a member is known to have synced to disk.
    fn durable(&self, id: u64) -> u64 {
        if id != self.id.0 {
            return self.matched(id);
        }
        let flushed = self.core.watch_log_progress().get();
        flushed.and_then(|point| point.last_log_id).map_or(0, |id| id.index + 1)
    }
}

/// Builds the membership record of a member, with its peer URLs sorted as in etcd.
pub(super) fn peer(name: String, peer_urls: &[String]) -> Peer {
    let mut peer_urls = peer_urls.to_vec();
    peer_urls.sort_unstable();
    Peer { name, peer_urls, replaces: 0 }
}

/// The membership that a change is about to append.
pub(super) struct NextMembership {
    pub(super) voters: BTreeSet<u64>,
    pub(super) nodes: BTreeMap<u64, Peer>,
}

impl From<&StoredMembership> for NextMembership {
    fn from(observed: &StoredMembership) -> Self {
        let nodes = observed.nodes().map(|(id, peer)| (*id, peer.clone()));
        Self { voters: observed.voter_ids().collect(), nodes: nodes.collect() }
    }
}

impl NextMembership {
    /// Refuses peer URLs that belong to a member other than `own`.
    fn check_urls(&self, peer_urls: &[String], own: Option<MemberId>) -> Result<(), ChangeError> {
        let wanted: BTreeSet<&String> = peer_urls.iter().collect();
        let mut others = self.nodes.iter().filter(|(id, _)| own.is_none_or(|own| own.0 != **id));
        let taken = others.any(|(_, peer)| peer.peer_urls.iter().any(|url| wanted.contains(url)));
        if taken { Err(ChangeError::UrlExists) } else { Ok(()) }
    }
}

pub(super) fn membership(
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, Peer>,
) -> Result<Membership, ChangeError> {
    Membership::new(configs, nodes).map_err(|error| refused("the new configuration", &error))
}

/// The log ID of a committed membership change, or the reason why it failed.
pub(super) fn outcome(written: Written) -> Result<LogId, ChangeError> {
    match written {
        Ok(response) => Ok(response.log_id),
        Err(RaftError::APIError(error)) => Err(to_change_error(&error)),
        Err(RaftError::Fatal(_)) => Err(ChangeError::Stopped),
    }
}

/// Maps openraft's error for a membership write to a [`ChangeError`].
fn to_change_error(error: &ClientWriteError<TypeConfig>) -> ChangeError {
    match error {
        ClientWriteError::ForwardToLeader(_) | ClientWriteError::PreconditionFailed(_) => {
            ChangeError::NotLeader
        }
        // An earlier change is still uncommitted, or this leader has not committed an entry in its
        // term yet.
        ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        ) => ChangeError::Unhealthy,
        ClientWriteError::LogEntryDiscarded(_) => ChangeError::Timeout,
        error => refused("a membership change", error),
    }
}

fn refused(what: &str, error: &impl std::fmt::Display) -> ChangeError {
    tracing::error!(%error, "consensus refused {what}");
    ChangeError::Unhealthy
}
