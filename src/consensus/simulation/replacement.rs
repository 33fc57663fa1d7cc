//! Simulates replacing a member as an operator does: remove it, add an empty learner, promote that.
//!
//! The removal is requested during other faults, so its outcome may be unknown. The rest follows
//! after they end, sometimes with a crash in between.

use std::sync::Arc;
use std::time::Duration;

use super::joint_consensus::successor;
use super::member::{Crash, ELECTION, Running};
use super::network::address;
use super::run::Cluster;
use crate::{Change, ChangeError};
use etcd_base::tasks::Stage;

/// Pause between two attempts of a membership change.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How long a replacement may take in a healthy cluster.
pub(super) const TIMEOUT: Duration = ELECTION.saturating_mul(100);

impl Cluster {
    /// Requests the removal of a member, without waiting for the response.
    pub(super) fn request_removal(&mut self, index: usize) {
        if self.exchange.is_some_and(|exchange| exchange.concerns(index)) {
            return;
        }
        self.pending_removals.insert(index);
        let Some(via) = self.other_member(index) else { return };
        let id = self.slots[&index].id;
        let world = Arc::clone(&self.world);
        self.owner.spawn("operator", Stage::Serving, async move {
            tokio::select! {
                biased;
                () = via.death() => {}
                removed = via.node.changes().change(Change::Remove(id)) => {
                    world.note(format_args!("{id} leaves: {removed:?}"));
                }
            }
        });
    }

    /// Completes the replacement of every member whose removal was requested.
    pub(super) async fn finish_removals(&mut self) {
        while let Some(index) = self.pending_removals.pop_first() {
            let replaced = tokio::time::timeout(TIMEOUT, self.replace(index)).await;
            if replaced.is_err() {
                let id = self.slots[&index].id;
                self.world.fail(format!("member {id} is not replaced within {TIMEOUT:?}"));
            }
        }
    }

    async fn replace(&mut self, index: usize) {
        let old = self.slots[&index].id;
        self.retry_change(index, Change::Remove(old), |error| error == ChangeError::NotFound).await;
        self.crash(index, Crash::Process);
        let add = Change::Add { peer_urls: vec![address(index)], is_learner: true };
        // `UrlExists` means that an earlier request succeeded and its response was lost.
        let via = self.retry_change(index, add, |error| error == ChangeError::UrlExists).await;
        let id = successor(&via, old, &address(index)).await;
        self.slots.get_mut(&index).unwrap().renew(id);
        self.keep_starting(index).await;
        if self.world.chance(300) {
            self.crash_random_member().await;
        }
        self.retry_change(index, Change::Promote(id), |error| error == ChangeError::NotLearner)
            .await;
        self.world.count("replaced", 1);
    }

    /// Crashes a random member and restarts it shortly afterwards.
    pub(super) async fn crash_random_member(&mut self) {
        let unlucky = self.world.pick(&self.indexes());
        self.die(unlucky).await;
        self.pause(0, 300).await;
        self.keep_starting(unlucky).await;
    }

    /// Retries a change through other members until it succeeds, or `is_made` shows that it already
    /// had.
    pub(super) async fn retry_change(
        &self,
        index: usize,
        change: Change,
        is_made: impl Fn(ChangeError) -> bool,
    ) -> Arc<Running> {
        loop {
            if let Some(via) = self.other_member(index) {
                let done = via.node.changes().change(change.clone()).await;
                self.world.note(format_args!("{change:?}: {done:?}"));
                if done.is_ok() || done.is_err_and(&is_made) {
                    return via;
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// A random running member other than the one in slot `index`.
    pub(super) fn other_member(&self, index: usize) -> Option<Arc<Running>> {
        let others = self.others(index).into_iter().filter_map(|other| self.running(other));
        let others: Vec<Arc<Running>> = others.collect();
        (!others.is_empty()).then(|| Arc::clone(&others[self.world.below(others.len())]))
    }
}
