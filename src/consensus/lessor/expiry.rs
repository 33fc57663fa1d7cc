//! The lessor's task: follows leases and leadership, and proposes revocations and checkpoints while this member leads.
//!
//! Both are proposed behind [`crate::Proposer::fence_grants`], so neither can hit a later lease with the same ID.

use std::iter::once;

use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};
use tokio::time::Duration;

use super::revocation::{Expired, RevokeFailed};
use super::{Inner, LessorError};
use crate::{Leadership, ProposeError};
use etcd_base::tasks::ticks;
use etcd_base::types::ids::LeaseId;
use etcd_proto::etcdserverpb::{LeaseCheckpoint, LeaseCheckpointRequest};
use etcd_proto::internal::request::Op;
use etcd_state::lease::LeaseEvent;

/// How often the lessor checks for expired leases.
const ROUND: Duration = Duration::from_millis(500);
/// Maximum lease events that are followed under one hold of the deadlines' lock.
const MAX_EVENTS: usize = 1024;
/// Maximum lease checkpoints in one request.
const MAX_CHECKPOINTS: usize = 1000;

impl Inner {
    pub(super) async fn run(
        &self,
        mut events: broadcast::Receiver<LeaseEvent>,
        mut leadership: watch::Receiver<Leadership>,
    ) {
        let mut round = ticks(ROUND);
        // Revocations and lease checkpoints each hold one grant fence at a time, so neither delays
        // the other.
        let mut revokes = FuturesUnordered::new();
        let mut checkpoints = FuturesUnordered::new();
        let mut v2_corrections = FuturesUnordered::new();
        let mut expired = Expired::default();
        let mut term = leadership.borrow().term;
        loop {
            tokio::select! {
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let now = *leadership.borrow_and_update();
                    // Cancel pending revocations and checkpoints only in a new term. Until then
                    // they may still be appended, so grants of their lease IDs must stay blocked.
                    if std::mem::replace(&mut term, now.term) != now.term {
                        revokes.clear();
                        checkpoints.clear();
                        expired = Expired::default();
                    }
                    self.lead(now);
                }
                event = events.recv() => match event {
                    Ok(event) => self.receive(Some(event), &mut events),
                    Err(RecvError::Lagged(_)) => self.receive(None, &mut events),
                    Err(RecvError::Closed) => return,
                },
                _ = round.tick() => {
                    // Lease time advances by a limited step, so even an idle member must read it.
                    self.with_deadlines(|_| ());
                    expired.begin_round();
                    if let Some(term) = self.leading_term().filter(|_| checkpoints.is_empty()) {
                        checkpoints.push(self.checkpoint(term));
                    }
                }
                () = self.urgent_added.notified() => {}
                Some(revoked) = revokes.next() => {
                    // A failure ends the round; the deadlines report its leases again later.
                    if let Err(RevokeFailed) = revoked {
                        expired = Expired::default();
                    }
                }
                Some(()) = checkpoints.next() => {}
                Some(()) = v2_corrections.next() => {}
            }
            if self.leading_term().is_some()
                && v2_corrections.is_empty()
                && self.deadlines.lock().take_extended()
            {
                v2_corrections.push(self.restore_v2_deadlines());
            }
            if let Some(term) = self.leading_term().filter(|_| revokes.is_empty()) {
                let batches = self.next_revokes(&mut expired);
                if !batches.is_empty() {
                    revokes.push(self.expire(batches, term));
                }
            }
        }
    }

    /// The batches of leases to revoke next, starting with those that a renewal waits for.
    fn next_revokes(&self, expired: &mut Expired) -> Vec<Vec<LeaseId>> {
        expired.refill(|limit| self.with_deadlines(|deadlines| deadlines.due(limit)));
        let leases = self.reader.lease_table();
        expired.take_batches(&mut self.urgent.lock(), |id| leases.key_count(id))
    }

    /// Follows the event that was `received` and those that wait behind it; `None` means that events
    /// were missed.
    pub(super) fn receive(
        &self,
        received: Option<LeaseEvent>,
        events: &mut broadcast::Receiver<LeaseEvent>,
    ) {
        let waiting = (0..events.len().min(MAX_EVENTS)).map(|_| events.try_recv().ok());
        match once(received).chain(waiting).collect::<Option<Vec<_>>>() {
            Some(batch) if !batch.contains(&LeaseEvent::Replaced) => self.follow(&batch),
            _ => {
                // Skip the waiting events, which the reload covers: a channel that stayed full
                // would overflow again during it.
                *events = events.resubscribe();
                self.catch_up();
            }
        }
    }

    /// Replicates the remaining TTL of long leases, so that a new leader does not restart them in
    /// full.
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
