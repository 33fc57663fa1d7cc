//! Simulates replacing a member by joint consensus: a learner catches up, then takes over the old
//! vote.
//!
//! The replacement is requested and proceeds during other faults, so its outcome may be unknown.
//! Some faults wait for the moment of the joint configuration.

use std::sync::Arc;
use std::time::Duration;

use super::member::{Crash, ELECTION, Running, Slot};
use super::network::address;
use super::replacement::{RETRY_INTERVAL, TIMEOUT};
use super::run::Cluster;
use crate::{Change, ChangeError, Member};
use etcd_base::types::ids::MemberId;

/// How long the simulation delays injecting a fault until a Raft joint configuration appears.
const SOON: Duration = ELECTION.saturating_mul(5);

/// The indexes in the simulated cluster of the member being replaced and of its replacement.
#[derive(Clone, Copy)]
pub(super) struct Exchange {
    pub(super) old: usize,
    pub(super) new: usize,
}

impl Exchange {
    pub(super) fn concerns(self, index: usize) -> bool {
        [self.old, self.new].contains(&index)
    }
}

impl Cluster {
    /// Requests the replacement of a member, and starts the new one if that succeeds.
    pub(super) async fn request_replacement(&mut self, old: usize) {
        if self.exchange.is_some() || self.pending_removals.contains(&old) {
            return;
        }
        self.indexes += 1;
        let exchange = Exchange { old, new: self.indexes - 1 };
        self.exchange = Some(exchange);
        let Some(via) = self.other_member(self.world.pick(&self.indexes())) else { return };
        let change = self.change(exchange);
        let done = via.node.changes().change(change.clone()).await;
        self.world.note(format_args!("{change:?}: {done:?}"));
        if let Ok(id) = done {
            self.comes(exchange.new, id).await;
        }
    }

    fn change(&self, exchange: Exchange) -> Change {
        Change::Replace { id: self.slots[&exchange.old].id, peer_urls: vec![address(exchange.new)] }
    }

    /// Starts a new member with an empty disk.
    async fn comes(&mut self, index: usize, id: MemberId) {
        self.world.note(format_args!("{index} is {id}"));
        let slot = Slot::of(self, index, id, None);
        self.slots.insert(index, slot);
        self.start(index).await;
    }

    /// Waits until some member has a joint configuration; returns `false` on timeout.
    pub(super) async fn is_joint(&self) -> bool {
        let between = async {
            while !self.slots.keys().any(|index| self.knows(*index, Running::is_joint)) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let is_joint = tokio::time::timeout(SOON, between).await.is_ok();
        self.world.count("between", usize::from(is_joint));
        is_joint
    }

    fn knows(&self, index: usize, what: impl FnOnce(&Running) -> bool) -> bool {
        self.running(index).is_some_and(|running| what(&running))
    }

    /// Completes the pending replacement of a simulated member, if there is one.
    pub(super) async fn finish_exchange(&mut self) {
        let Some(exchange) = self.exchange else { return };
        let finished = tokio::time::timeout(TIMEOUT, self.exchange(exchange)).await;
        if finished.is_err() {
            let id = self.slots[&exchange.old].id;
            self.world.fail(format!("nothing replaced member {id} within {TIMEOUT:?}"));
        }
        self.exchange = None;
    }

    async fn exchange(&mut self, exchange: Exchange) {
        let Exchange { old, new } = exchange;
        if !self.slots.contains_key(&new) {
            // `UrlExists` means that an earlier request succeeded and its response was lost.
            let is_made = |error| error == ChangeError::UrlExists;
            let via = self.retry_change(old, self.change(exchange), is_made).await;
            let id = successor(&via, self.slots[&old].id, &address(new)).await;
            self.comes(new, id).await;
        }
        if self.world.chance(300) {
            self.crash_random_member().await;
        }
        let leaves = self.slots[&old].id;
        let takes = self.slots[&new].id;
        // The leader promotes the learner and removes the old member by itself.
        let done = |running: &Running| {
            let members = running.node.members();
            let votes = |member: &Member| member.id == takes && !member.is_learner;
            members.iter().any(votes) && members.iter().all(|member| member.id != leaves)
        };
        // Ignore members whose removal is pending, since they may already be gone.
        let mut others = self.others(old);
        others.retain(|index| !self.pending_removals.contains(index));
        while !others.iter().all(|index| self.knows(*index, done)) {
            self.start(new).await;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        self.crash(old, Crash::Process);
        self.slots.remove(&old);
        self.world.count("exchanged", 1);
    }
}

/// Waits until `via` knows the successor of `old` at `address`, and returns its ID. A member that
/// lags may still list `old` there.
pub(super) async fn successor(via: &Arc<Running>, old: MemberId, address: &str) -> MemberId {
    loop {
        let mut members = via.node.members();
        members.retain(|member| member.id != old);
        let found = members.iter().find(|member| member.peer_urls.iter().any(|url| url == address));
        if let Some(member) = found {
            return member.id;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
