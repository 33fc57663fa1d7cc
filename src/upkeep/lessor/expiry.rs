//! The lessor's task: follows leases and leadership, and proposes revocations and checkpoints while this member leads.
//!
//! Both are proposed behind [`crate::consensus::Proposer::fence_grants`], so neither can hit a later lease with the same ID.

use std::collections::HashSet;

use futures::future::{join_all, try_join_all};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};
use tokio::time::{Duration, MissedTickBehavior};

use super::{Inner, LessorError};
use crate::consensus::{Leadership, ProposeError};
use crate::proto::etcdserverpb::{LeaseCheckpoint, LeaseCheckpointRequest, LeaseRevokeRequest};
use crate::proto::internal::request::Op;
use crate::state::ApplyError;
use crate::state::lease::LeaseEvent;
use crate::types::ids::LeaseId;

/// How often expired leases are looked for.
const ROUND: Duration = Duration::from_millis(500);
/// Leases that fall due in one round: 1000 a second, as in etcd.
const REVOKES_PER_ROUND: usize = 500;
/// Revocations proposed together; well below the backlog at which clients' requests are refused.
const MAX_REVOKES_IN_FLIGHT: usize = 2000;
/// Checkpoints in one request.
const MAX_CHECKPOINTS: usize = 1000;

impl Inner {
    pub(super) async fn run(
        &self,
        mut events: broadcast::Receiver<LeaseEvent>,
        mut leadership: watch::Receiver<Leadership>,
    ) {
        let mut round = tokio::time::interval(ROUND);
        round.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // One of each at most: a slow checkpoint must not hold up revocations.
        let (mut revokes, mut checkpoints) = (FuturesUnordered::new(), FuturesUnordered::new());
        let mut due: Vec<LeaseId> = Vec::new();
        let mut term = leadership.borrow().term;
        loop {
            tokio::select! {
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let now = *leadership.borrow_and_update();
                    // Within a term they may still be appended, so their fences have to stay.
                    if std::mem::replace(&mut term, now.term) != now.term {
                        revokes.clear();
                        checkpoints.clear();
                        due.clear();
                    }
                    self.lead(now);
                }
                event = events.recv() => match event {
                    Ok(event) => self.follow(event),
                    Err(RecvError::Lagged(_)) => self.catch_up(),
                    Err(RecvError::Closed) => return,
                },
                _ = round.tick() => {
                    let leading = self.leading_term();
                    let has_room = leading.is_some() && due.len() < MAX_REVOKES_IN_FLIGHT;
                    let limit = if has_room { REVOKES_PER_ROUND } else { 0 };
                    // Also with a limit of zero: it moves lease time on.
                    due.extend(self.with_deadlines(|deadlines| deadlines.due(limit)));
                    if let Some(term) = leading.filter(|_| checkpoints.is_empty()) {
                        checkpoints.push(self.checkpoint(term));
                    }
                }
                () = self.urgent_added.notified() => {}
                Some(()) = revokes.next() => {}
                Some(()) = checkpoints.next() => {}
            }
            if let Some(term) = self.leading_term().filter(|_| revokes.is_empty()) {
                let ids = self.next_revokes(&mut due);
                if !ids.is_empty() {
                    revokes.push(self.expire(ids, term));
                }
            }
        }
    }

    /// The leases to revoke next, those first that a renewal waits for.
    fn next_revokes(&self, due: &mut Vec<LeaseId>) -> Vec<LeaseId> {
        let mut urgent = self.urgent.lock();
        let mut ids: Vec<LeaseId> =
            std::iter::from_fn(|| urgent.pop_first()).take(MAX_REVOKES_IN_FLIGHT).collect();
        drop(urgent);
        ids.extend(due.drain(..due.len().min(MAX_REVOKES_IN_FLIGHT - ids.len())));
        let mut seen = HashSet::new();
        ids.retain(|id| seen.insert(*id));
        ids
    }

    /// Revokes those of the leases that are still expired once the log has drained. The proposals are bound to `term`:
    /// a later leader may have renewed them.
    async fn expire(&self, mut ids: Vec<LeaseId>, term: u64) {
        let _fence = match self.proposer.fence_grants(term, ids.clone()).await {
            Ok(fence) => fence,
            Err(error) => {
                tracing::warn!(leases = ids.len(), %error, "failed to revoke lease");
                return;
            }
        };
        if self.leading_term() != Some(term) {
            return;
        }
        self.with_deadlines(|deadlines| {
            ids.retain(|id| {
                self.refresh(deadlines, *id);
                deadlines.begin_revoke(*id)
            });
        });
        self.metrics.expired.inc_by(ids.len() as u64);
        join_all(ids.into_iter().map(|id| self.revoke(id, term))).await;
    }

    async fn revoke(&self, id: LeaseId, term: u64) {
        let request = LeaseRevokeRequest { id: id.0 };
        match self.proposer.propose_in(term, Op::LeaseRevoke(request)).await {
            Ok(outcome) => match outcome.result {
                // Its client may have been quicker.
                Ok(_) | Err(ApplyError::LeaseNotFound) => {}
                Err(error) => tracing::warn!(lease = %id, %error, "failed to revoke lease"),
            },
            Err(error) => tracing::warn!(lease = %id, %error, "failed to revoke lease"),
        }
    }

    /// Replicates what long leases have left, so that a new leader does not start them anew.
    async fn checkpoint(&self, term: u64) {
        if !self.with_deadlines(|deadlines| deadlines.is_checkpoint_due()) {
            return;
        }
        let _order = self.checkpoint_order.write().await;
        let mut due = self.with_deadlines(|deadlines| deadlines.due_checkpoints(MAX_CHECKPOINTS));
        if due.is_empty() {
            return;
        }
        let stored = async {
            let ids = due.iter().map(|(id, _)| *id).collect();
            let _fence = self.proposer.fence_grants(term, ids).await?;
            self.with_deadlines(|deadlines| {
                due.retain(|(id, _)| {
                    self.refresh(deadlines, *id);
                    deadlines.has_checkpoint(*id)
                });
            });
            self.propose_checkpoints(&due, term).await
        };
        if let Err(error) = stored.await {
            tracing::warn!(%error, "failed to checkpoint leases");
        }
    }

    /// Removes the checkpoints of leases that were renewed; the next leader would end them early.
    pub(super) async fn clear_checkpoints(
        &self,
        ids: &[LeaseId],
        term: u64,
    ) -> Result<(), LessorError> {
        if ids.is_empty() {
            return Ok(());
        }
        let _order = self.checkpoint_order.read().await;
        let cleared: Vec<(LeaseId, i64)> = ids.iter().map(|id| (*id, 0)).collect();
        let requests =
            cleared.chunks(MAX_CHECKPOINTS).map(|chunk| self.propose_checkpoints(chunk, term));
        if let Err(error) = try_join_all(requests).await {
            tracing::warn!(%error, "failed to checkpoint leases");
            return Err(LessorError::NotLeader);
        }
        self.with_deadlines(|deadlines| ids.iter().for_each(|id| deadlines.checkpointed(*id, 0)));
        Ok(())
    }

    async fn propose_checkpoints(
        &self,
        remaining: &[(LeaseId, i64)],
        term: u64,
    ) -> Result<(), ProposeError> {
        let checkpoints = remaining
            .iter()
            .map(|(id, seconds)| LeaseCheckpoint { id: id.0, remaining_ttl: *seconds })
            .collect();
        let request = LeaseCheckpointRequest { checkpoints };
        self.proposer.propose_in(term, Op::LeaseCheckpoint(request)).await.map(drop)
    }
}
