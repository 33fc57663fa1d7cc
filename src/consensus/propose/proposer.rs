//! The entry point for writes: admits a request, queues it for the log, and waits for its outcome.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use prost::Message;
use tokio::sync::watch;
use tokio::time::timeout;

use super::grant_fence::{FencedIds, GrantFence};
use super::request_queue::{Queue, Queued};
use super::waiters::{Budget, Permit, Waiter, Waiters};
use crate::applying::trail::SharedTrail;
use crate::error::ProposeError;
use crate::metrics::Metrics;
use crate::peers::Links;
use crate::raft::log_retention::Retention;
use crate::status::{Leadership, Progress};
use etcd_base::tasks::FairShare;
use etcd_base::types::ids::LeaseId;
use etcd_proto::etcdserverpb::request_op::Request as Inner;
use etcd_proto::etcdserverpb::{LeaseCheckpointRequest, RequestOp, TxnRequest};
use etcd_proto::internal::Request;
use etcd_proto::internal::request::Op;
use etcd_state::auth::Caller;
use etcd_state::{Outcome, kind};

/// What etcd's own envelope adds to a request: a header field with a 64-bit id. Counted so that
/// the size limit falls on the same byte.
const ETCD_ENVELOPE_BYTES: usize = 14;
/// New requests wait while more than this many are committed but not applied; etcd refuses them.
const MAX_BACKLOG: u64 = 5000;
/// What a request that has waited for the backlog counts as at least. The budget then lets fewer
/// than [`MAX_BACKLOG`] of them go at once, which keeps the room above it for priority requests.
const DELAYED_REQUEST_BYTES: usize = 64 << 10;
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProposeLimits {
    /// Largest encoded request, in bytes.
    pub(crate) request_bytes: usize,
    /// Timeout of a request, excluding the allowance for a leader change.
    pub(crate) base_timeout: Duration,
    pub(crate) election: Duration,
    /// Whether the lease revocations of clients have priority (feature gate `PriorityRequest`).
    pub(crate) priority_requests: bool,
}

impl ProposeLimits {
    /// The timeout of a request, including two election timeouts for a leader change.
    pub(crate) fn timeout(&self) -> Duration {
        self.base_timeout + 2 * self.election
    }

    /// How long a command or a stop waits for a member that may hang. A long election timeout must
    /// not use up etcdctl's 5 s, and a fifth of it is still two round trips by etcd's advice.
    pub(crate) fn response_timeout(&self) -> Duration {
        Duration::from_secs(1).clamp(self.election / 5, self.election)
    }

    /// Whether a request has priority: it is admitted up to twice the backlog at which others have
    /// to wait. Requests that free memory or disk space, raise alarms, change limits or
    /// let a member start have it. `PriorityRequest=false` removes it from a client's lease
    /// revocation but not from the lessor's, since an expired lease must release its locks under
    /// any load.
    fn has_priority(&self, caller: &Caller, op: &Op) -> bool {
        match op {
            Op::LeaseRevoke(_) => self.priority_requests || matches!(caller, Caller::Member),
            Op::LeaseCheckpoint(_)
            | Op::Compaction(_)
            | Op::TrimV2(_)
            | Op::LimitSet(_)
            | Op::LimitDelete(_)
            | Op::Alarm(_)
            | Op::MemberAttributes(_)
            | Op::ClusterVersion(_) => true,
            _ => false,
        }
    }
}

/// Proposes requests to the cluster. Clones share one queue.
#[derive(Clone, Debug)]
pub struct Proposer {
    shared: Arc<Shared>,
}

/// The state that the tasks of one Raft node share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) queue: Queue,
    pub(crate) waiters: Waiters,
    pub(crate) fenced: FencedIds,
    pub(crate) progress: Progress,
    pub(crate) trail: SharedTrail,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) metrics: Metrics,
    pub(crate) retention: Retention,
    pub(crate) limits: ProposeLimits,
    /// Whether the quorum is missing because members run the Go etcd, which the server reports.
    pub(crate) is_among_go: AtomicBool,
    /// Whether the member is about to stop, which it says in response to probes.
    pub(crate) is_stopping: AtomicBool,
    budget: Budget,
}

impl Shared {
    pub(crate) fn new(applied: u64, metrics: Metrics, limits: ProposeLimits) -> Self {
        Self {
            queue: Queue::default(),
            waiters: Waiters::default(),
            fenced: FencedIds::default(),
            progress: Progress::new(applied),
            trail: SharedTrail::default(),
            leadership: watch::Sender::new(Leadership::default()),
            metrics,
            retention: Retention::new(),
            limits,
            is_among_go: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            budget: Budget::default(),
        }
    }

    /// Waits until applying has caught up and the budget has room for `size` bytes; `None` if that
    /// leaves the request too little of its timeout.
    async fn admit(&self, size: usize, privileged: bool) -> Option<Permit> {
        let max_backlog = if privileged { 2 * MAX_BACKLOG } else { MAX_BACKLOG };
        let has_caught_up = || self.progress.backlog() <= max_backlog;
        if has_caught_up()
            && let Some(permit) = self.budget.try_admit(size)
        {
            return Some(permit);
        }
        let size = if has_caught_up() { size } else { size.max(DELAYED_REQUEST_BYTES) };
        let waiting = async {
            self.progress.watch_applied().wait_for(|_| has_caught_up()).await.ok()?;
            self.budget.admit(size, privileged).await
        };
        Box::pin(timeout(self.limits.base_timeout, waiting)).await.ok()?
    }

    /// Refuses new requests and fails every waiting one with [`ProposeError::Stopped`].
    pub(crate) fn stop(&self) {
        self.queue.close();
        self.waiters.stop();
    }

    /// Fails the requests that have timed out. `links` show whether a lost connection is to blame.
    pub(crate) fn expire(&self, links: &Links) {
        let now = Instant::now();
        let Some(limit) = now.checked_sub(self.limits.timeout()) else { return };
        let known = *self.leadership.borrow();
        let error_for = |since| {
            let is_lost =
                known.leader.is_some_and(|leader| !links.has_contact_since(leader, since));
            self.timeout_error(since, known.since, is_lost)
        };
        let failed = self.queue.expire(limit) + self.waiters.expire(limit, error_for);
        self.metrics.failed.inc_by(failed as u64);
    }

    /// Chooses the timeout error as etcd does: a failed leader if the request began at most two
    /// election timeouts before the last election, else a lost connection if there was one.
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

    /// Proposes `op` with the server's own permissions, and waits until it is applied locally.
    ///
    /// Dropping the future does not withdraw the request. A refusal by the state machine is an
    /// outcome, not an error.
    pub async fn propose(&self, op: Op) -> Result<Outcome, ProposeError> {
        self.propose_for(&Caller::Member, op).await
    }

    /// Like [`Self::propose`], for a client whose permissions are checked when the request is
    /// applied.
    pub async fn propose_for(&self, caller: &Caller, op: Op) -> Result<Outcome, ProposeError> {
        self.submit(caller, op, None).await
    }

    /// Like [`Self::propose`], for a decision that this member made as the leader of `term`. It is
    /// never forwarded to another leader; once the term is over it fails with
    /// [`ProposeError::LeaderChanged`].
    pub(crate) async fn propose_in(&self, term: u64, op: Op) -> Result<Outcome, ProposeError> {
        self.submit(&Caller::Member, op, Some(term)).await
    }

    /// Blocks LeaseGrant requests for `ids` from entering the log of the leader of `term`, and
    /// waits until all earlier entries are applied. Until the returned fence is dropped, none of
    /// these IDs can come to name a new lease.
    pub(crate) async fn fence_grants(
        &self,
        term: u64,
        ids: Vec<LeaseId>,
    ) -> Result<GrantFence, ProposeError> {
        let fence = GrantFence::raise(Arc::clone(&self.shared), ids).await;
        // Wait for earlier entries by proposing an empty lease checkpoint, a no-op in all releases.
        self.propose_in(term, Op::LeaseCheckpoint(LeaseCheckpointRequest::default())).await?;
        Ok(fence)
    }

    async fn submit(
        &self,
        caller: &Caller,
        op: Op,
        term: Option<u64>,
    ) -> Result<Outcome, ProposeError> {
        let shared = &*self.shared;
        let privileged = shared.limits.has_priority(caller, &op);
        let (kind, name) = kind(&op);
        let mut request = Request { op: Some(op), ..Request::default() };
        caller.sign(&mut request);
        let size = request.encoded_len() + ETCD_ENVELOPE_BYTES;
        if size > shared.limits.request_bytes {
            return Err(ProposeError::TooLarge { size, limit: shared.limits.request_bytes });
        }
        let begun = Instant::now();
        let permit = shared.admit(size + entries_bytes(&request), privileged).await;
        let permit = permit.ok_or(ProposeError::TooManyRequests)?;
        let (waiter, response) = Waiter::new(begun, permit, term);
        let _pending = shared.metrics.pending();
        shared.queue.push(Queued { request, size, waiter }, FairShare::current());
        // The proposal's response channel closes without an outcome only if openraft fails.
        let outcome = response.await.unwrap_or(Err(ProposeError::Stopped));
        shared.metrics.requested(kind, name, outcome.is_ok(), Instant::now() - begun);
        outcome
    }

    #[cfg(test)]
    pub(crate) fn batches(&self) -> usize {
        self.shared.waiters.len()
    }

    #[cfg(test)]
    pub fn waiting(&self) -> usize {
        self.shared.budget.requests()
    }
}

/// The memory that the decoded lists of a transaction take, which can far exceed their encoded
/// size.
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

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_base::telemetry::metrics::Registry;

    #[test]
    fn a_timeout_names_a_failed_leader_or_a_lost_connection() {
        let second = Duration::from_secs(1);
        let limits = ProposeLimits {
            request_bytes: 1,
            base_timeout: second,
            election: second,
            priority_requests: false,
        };
        let shared = Shared::new(0, Metrics::new(&Registry::new()), limits);
        let elected = Instant::now() + 10 * second;
        for (since, is_lost, expected) in [
            (elected - 3 * second, false, ProposeError::Timeout),
            (elected - 3 * second, true, ProposeError::TimeoutConnectionLost),
            (elected - 2 * second, true, ProposeError::TimeoutLeaderFail),
            (elected, false, ProposeError::TimeoutLeaderFail),
            (elected + second, true, ProposeError::TimeoutConnectionLost),
            (elected + second, false, ProposeError::Timeout),
        ] {
            assert_eq!(shared.timeout_error(since, Some(elected), is_lost), expected);
        }
    }
}
