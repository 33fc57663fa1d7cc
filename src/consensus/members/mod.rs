//! Membership changes: accepted by any member, then checked and appended by the leader.
//!
//! A change is one log entry that adds, removes, promotes or updates one member. Consecutive
//! configurations then share a quorum, so no joint consensus is needed (Raft thesis, section 4.1).
//! Only replacing a member, which etcd does not offer, takes two entries (`replace.rs`). The rules
//! that refuse a change, and their order, are etcd's.

mod change;
mod connected_voters;
mod leader_changes;
mod membership_log;
mod replace;
mod rules;
mod standby;

use std::sync::Arc;
use std::time::Duration;

pub use change::{Change, ChangeError};
pub use rules::Rules;

pub(crate) use change::{Changed, encode_result};
pub(crate) use membership_log::log_changes;

use super::node::Core;
use super::peers::Links;
use super::propose::forward_to_leader::never_sent;
use super::propose::proposer::Shared;
use etcd_base::types::ids::MemberId;
use etcd_proto::peer::raft_client::RaftClient;
use etcd_state::Reader;

/// How long to wait for a leader change before the request is sent to the leader again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The longest wait for a decided change to be applied; well below etcdctl's timeout of 5 s.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct Changes {
    inner: Arc<Inner>,
}

pub(super) struct Inner {
    core: Core,
    shared: Arc<Shared>,
    links: Links,
    /// The applied state, which records removed members and those that have published themselves.
    reader: Reader,
    rules: Rules,
    id: MemberId,
    /// Serializes membership changes, so that each is checked against the result of the previous
    /// one.
    serial: tokio::sync::Mutex<()>,
}

impl Changes {
    pub(crate) fn new(
        core: Core,
        shared: Arc<Shared>,
        links: Links,
        reader: Reader,
        rules: Rules,
    ) -> Self {
        let id = links.identity().member;
        let serial = tokio::sync::Mutex::new(());
        let inner = Inner { core, shared, links, reader, rules, id, serial };
        Self { inner: Arc::new(inner) }
    }

    /// Has the leader make a membership change, and waits until this member has applied it.
    pub async fn change(&self, change: Change) -> Result<MemberId, ChangeError> {
        let limit = self.inner.shared.limits.timeout();
        match tokio::time::timeout(limit, self.retry(&change)).await {
            Ok(result) => result,
            Err(_) => Err(ChangeError::Timeout),
        }
    }

    /// Sends a change to the leader, waiting for an election if needed. If the leader dies before
    /// it responds, the next leader gets the change, and refuses it if it was already made.
    async fn retry(&self, change: &Change) -> Result<MemberId, ChangeError> {
        let mut is_repeated = false;
        loop {
            let mut leadership = self.inner.shared.leadership.subscribe();
            let now = *leadership.borrow_and_update();
            let decided = match now.leader {
                Some(leader) if leader == self.inner.id => Some(self.decide(change).await),
                Some(leader) => self.forward(leader, change).await,
                None => Some(Err(ChangeError::NotLeader)),
            };
            match decided {
                Some(Ok(changed)) => {
                    // The leader sends a removed member no further entries.
                    let is_removed = matches!(change, Change::Remove(id) if *id == self.inner.id);
                    if !is_removed || now.leader == Some(self.inner.id) {
                        self.inner.wait_applied(changed.index).await;
                    }
                    return Ok(changed.id);
                }
                Some(Err(ChangeError::NotLeader)) => {}
                Some(Err(refusal)) if is_repeated => {
                    return self.inner.already_applied(change, refusal).await.ok_or(refusal);
                }
                Some(Err(refusal)) => return Err(refusal),
                None => is_repeated = true,
            }
            // Retry the membership change once the leader changes, or else after the interval.
            let _ = tokio::time::timeout(RETRY_INTERVAL, leadership.changed()).await;
        }
    }

    /// Forwards a change to the leader. `None` if there was no response and it may have been made.
    async fn forward(
        &self,
        leader: MemberId,
        change: &Change,
    ) -> Option<Result<Changed, ChangeError>> {
        let Some(channel) = self.inner.links.to(leader.0) else {
            return Some(Err(ChangeError::NotLeader));
        };
        let mut client = RaftClient::new(channel);
        match client.change_members(change.message()).await {
            Ok(encode_result) => Some(change::decode_result(encode_result.into_inner())),
            Err(status) if never_sent(&status) => Some(Err(ChangeError::NotLeader)),
            Err(status) => {
                let code = status.code();
                let error = status.message();
                tracing::warn!(?code, error, "the leader did not respond to a membership change");
                None
            }
        }
    }

    /// Makes a membership change as the leader. [`ChangeError::NotLeader`] means nothing was tried.
    pub(crate) async fn decide(&self, change: &Change) -> Result<Changed, ChangeError> {
        let _serial = self.inner.serial.lock().await;
        if !self.inner.shared.leadership.borrow().is_leader {
            return Err(ChangeError::NotLeader);
        }
        self.inner.decide(change).await
    }
}

impl Inner {
    /// Waits briefly for entry `index` to be applied. The entry does not commit if the new quorum
    /// needs a voter that has just died.
    async fn wait_applied(&self, index: u64) {
        let mut applied = self.shared.progress.watch_applied();
        let reached = applied.wait_for(|(applied, _)| *applied >= index);
        let _ = tokio::time::timeout(self.shared.limits.election.min(APPLY_TIMEOUT), reached).await;
    }

    /// After a retried change was refused, checks whether the first attempt had succeeded, and
    /// returns the affected member if so. Waits briefly for that attempt to be applied locally.
    async fn already_applied(&self, change: &Change, refusal: ChangeError) -> Option<MemberId> {
        let mut applied = self.shared.progress.watch_applied();
        let known = applied.wait_for(|_| self.affected_member(change, refusal).is_some());
        let _ = tokio::time::timeout(self.shared.limits.election.min(APPLY_TIMEOUT), known).await;
        self.affected_member(change, refusal)
    }

    fn affected_member(&self, change: &Change, refusal: ChangeError) -> Option<MemberId> {
        let known = self.reader.members();
        match change {
            Change::Remove(id) => known.is_removed(*id).then_some(*id),
            Change::Promote(id) => (refusal == ChangeError::NotLearner).then_some(*id),
            Change::Update { .. } | Change::PromoteLater(_) | Change::Standby(_) => None,
            Change::Add { peer_urls, .. } | Change::Replace { peer_urls, .. } => {
                let new = leader_changes::peer(String::new(), peer_urls);
                let observed = self.observed();
                let mut members = observed.nodes().map(|(id, peer)| (MemberId(*id), peer));
                // A member that has published its name and URLs existed before this `member add`.
                let is_new = |id| known.get(id).is_none();
                let found = members.find(|(id, it)| it.peer_urls == new.peer_urls && is_new(*id));
                found.map(|(id, _)| id)
            }
        }
    }
}
