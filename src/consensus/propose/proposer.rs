//! The door to the log: checks that a request may enter, queues it, waits for its outcome.

use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message;
use tokio::sync::watch;

use super::grant_fence::{FencedIds, GrantFence};
use super::request_queue::{Queue, Queued};
use super::waiters::{Budget, Waiter, Waiters};
use crate::consensus::error::ProposeError;
use crate::consensus::metrics::Metrics;
use crate::consensus::peers::Links;
use crate::consensus::raft::log_retention::Retention;
use crate::consensus::status::{Leadership, Progress};
use crate::proto::etcdserverpb::request_op::Request as Inner;
use crate::proto::etcdserverpb::{LeaseCheckpointRequest, RequestOp, TxnRequest};
use crate::proto::internal::Request;
use crate::proto::internal::request::Op;
use crate::state::auth::Caller;
use crate::state::{Outcome, kind};
use crate::types::clock::Clock;
use crate::types::ids::LeaseId;

/// What etcd's own envelope adds to a request: a header field with a 64-bit id. Counted so that
/// the size limit falls on the same byte.
const ETCD_ENVELOPE_BYTES: usize = 14;
/// Requests committed and not applied above which new ones are refused, as in etcd.
const MAX_BACKLOG: u64 = 5000;
/// Limits and timers of proposals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProposeLimits {
    /// Largest encoded request, in bytes.
    pub(crate) request_bytes: usize,
    /// What a request may take beside a change of leader.
    pub(crate) base_timeout: Duration,
    /// The election timeout.
    pub(crate) election: Duration,
}

impl ProposeLimits {
    /// How long a request may take, so that a change of leader fits in.
    pub(crate) fn timeout(&self) -> Duration {
        self.base_timeout + 2 * self.election
    }
}

/// Proposes requests to the cluster. Clones share one queue.
#[derive(Clone, Debug)]
pub struct Proposer {
    shared: Arc<Shared>,
}

/// What the proposer, the batcher and the applying side share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) queue: Queue,
    pub(crate) waiters: Waiters,
    pub(crate) fenced: FencedIds,
    pub(crate) progress: Progress,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) metrics: Metrics,
    pub(crate) retention: Retention,
    pub(crate) limits: ProposeLimits,
    pub(crate) clock: Clock,
    budget: Arc<Budget>,
}

impl Shared {
    /// Nothing queued, nothing committed beyond `applied`, no leader.
    pub(crate) fn new(applied: u64, metrics: Metrics, limits: ProposeLimits, clock: Clock) -> Self {
        Self {
            queue: Queue::default(),
            waiters: Waiters::default(),
            fenced: FencedIds::default(),
            progress: Progress::new(applied),
            leadership: watch::Sender::new(Leadership::default()),
            metrics,
            retention: Retention::new(clock),
            limits,
            clock,
            budget: Arc::default(),
        }
    }

    /// Refuses new requests and answers every waiting client that the member stops.
    pub(crate) fn stop(&self) {
        self.queue.close();
        self.waiters.stop();
    }

    /// Answers clients whose requests have timed out. `links` know who has been in touch.
    pub(crate) fn expire(&self, links: &Links) {
        let now = self.clock.now();
        let Some(limit) = now.checked_sub(self.limits.timeout()) else { return };
        let known = *self.leadership.borrow();
        let why = |since| {
            let is_lost = known.leader.is_some_and(|leader| !links.is_held(leader, since));
            self.timeout_error(since, known.since, is_lost)
        };
        let failed = self.queue.expire(limit) + self.waiters.expire(limit, why);
        self.metrics.failed.inc_by(failed as u64);
    }

    /// etcd blames a failed leader when the request began at most two election timeouts before the present leader was
    /// elected, and else a lost connection if the present leader has not been in touch since the request began.
    fn timeout_error(
        &self,
        since: Instant,
        elected: Option<Instant>,
        is_lost: bool,
    ) -> ProposeError {
        let has_failed = elected.is_some_and(|elected| {
            since <= elected && elected.duration_since(since) <= 2 * self.limits.election
        });
        match (has_failed, is_lost) {
            (true, _) => ProposeError::TimeoutLeaderFail,
            (false, true) => ProposeError::TimeoutConnectionLost,
            (false, false) => ProposeError::Timeout,
        }
    }
}

impl Proposer {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Proposes `op` on the member's own account and waits until it is applied on this member.
    ///
    /// Dropping the future abandons the wait, not the request: it may still be applied.
    ///
    /// # Errors
    /// When the request was not admitted, not applied in time, or
    /// the member stops. A refusal by the state machine is an outcome, not an error.
    pub async fn propose(&self, op: Op) -> Result<Outcome, ProposeError> {
        self.propose_for(&Caller::Member, op).await
    }

    /// As [`Self::propose`], for a caller whose permission is checked when it is applied.
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub async fn propose_for(&self, caller: &Caller, op: Op) -> Result<Outcome, ProposeError> {
        self.enter(caller, op, None).await
    }

    /// As [`Self::propose`], of what this member decided as the leader of `term`: it is never handed to
    /// another leader, who may know better by now, nor kept for a later term.
    ///
    /// # Errors
    /// As [`Self::propose`], and [`ProposeError::LeaderChanged`] once that term is over.
    pub async fn propose_in(&self, term: u64, op: Op) -> Result<Outcome, ProposeError> {
        self.enter(&Caller::Member, op, Some(term)).await
    }

    /// Keeps grants of these IDs out of the log of the leader of `term`, and waits until all that the log held before
    /// is applied. While the fence stands, each ID means the lease that the state has now, or none.
    ///
    /// # Errors
    /// As [`Self::propose_in`].
    pub async fn fence_grants(
        &self,
        term: u64,
        ids: Vec<LeaseId>,
    ) -> Result<GrantFence, ProposeError> {
        let fence = GrantFence::raise(Arc::clone(&self.shared), ids).await;
        // A checkpoint of no lease changes nothing, in any version.
        self.propose_in(term, Op::LeaseCheckpoint(LeaseCheckpointRequest::default())).await?;
        Ok(fence)
    }

    async fn enter(
        &self,
        caller: &Caller,
        op: Op,
        term: Option<u64>,
    ) -> Result<Outcome, ProposeError> {
        let shared = &*self.shared;
        let (privileged, kind) = (makes_room(&op), kind(&op));
        let mut request = Request { op: Some(op), ..Request::default() };
        caller.sign(&mut request);
        let size = request.encoded_len() + ETCD_ENVELOPE_BYTES;
        if size > shared.limits.request_bytes {
            return Err(ProposeError::TooLarge { size, limit: shared.limits.request_bytes });
        }
        let limit = if privileged { 2 * MAX_BACKLOG } else { MAX_BACKLOG };
        if shared.progress.backlog() > limit {
            return Err(ProposeError::TooManyRequests);
        }
        let place = shared
            .budget
            .admit(size + entries_bytes(&request), privileged)
            .ok_or(ProposeError::TooManyRequests)?;
        let begun = shared.clock.now();
        let (waiter, answer) = Waiter::new(begun, place, term);
        let _pending = shared.metrics.pending();
        shared.queue.push(Queued { request, size, waiter });
        // A waiter that is dropped without an answer was lost to a failing core.
        let outcome = answer.await.unwrap_or(Err(ProposeError::Stopped));
        shared.metrics.requested(kind, outcome.is_ok(), shared.clock.now() - begun);
        outcome
    }

    /// Batches without an outcome.
    #[cfg(test)]
    pub(crate) fn batches(&self) -> usize {
        self.shared.waiters.len()
    }

    /// Requests that wait for an outcome.
    #[cfg(test)]
    pub fn waiting(&self) -> usize {
        self.shared.budget.requests()
    }
}

/// What the lists of a transaction take decoded, which may be far more than their encoding.
fn entries_bytes(request: &Request) -> usize {
    fn entries(txn: &TxnRequest) -> usize {
        let ops = txn.success.iter().chain(&txn.failure);
        let inner = ops.map(|op| match &op.request {
            Some(Inner::RequestTxn(inner)) => 1 + entries(inner),
            _ => 1,
        });
        txn.compare.len() + inner.sum::<usize>()
    }
    match &request.op {
        Some(Op::Txn(txn)) => entries(txn) * size_of::<RequestOp>(),
        _ => 0,
    }
}

/// Requests that free memory or space, or tell of its lack, go ahead when others are refused.
fn makes_room(op: &Op) -> bool {
    matches!(
        op,
        Op::LeaseRevoke(_)
            | Op::LeaseCheckpoint(_)
            | Op::Compaction(_)
            | Op::TrimV2(_)
            | Op::Alarm(_)
            | Op::MemberAttributes(_)
            | Op::ClusterVersion(_)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::metrics::Registry;

    #[test]
    fn a_request_that_is_late_hears_what_may_be_to_blame() {
        let second = Duration::from_secs(1);
        let limits = ProposeLimits { request_bytes: 1, base_timeout: second, election: second };
        let shared = Shared::new(0, Metrics::new(&Registry::new()), limits, Clock);
        let elected = Clock.now() + 10 * second;
        for (since, is_lost, told) in [
            (elected - 3 * second, false, ProposeError::Timeout),
            (elected - 3 * second, true, ProposeError::TimeoutConnectionLost),
            (elected - 2 * second, true, ProposeError::TimeoutLeaderFail),
            (elected, false, ProposeError::TimeoutLeaderFail),
            (elected + second, true, ProposeError::TimeoutConnectionLost),
            (elected + second, false, ProposeError::Timeout),
        ] {
            assert_eq!(shared.timeout_error(since, Some(elected), is_lost), told);
        }
    }
}
