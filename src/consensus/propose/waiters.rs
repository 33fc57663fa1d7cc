//! Clients that wait for the outcome of a proposal, and the limits on their number and size.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};

use super::flood_window::WindowShare;
use crate::error::ProposeError;
use etcd_base::memory::shares;
use etcd_state::Outcome;

pub(crate) type ProposeResult = Result<Outcome, ProposeError>;

/// What a request counts as at least, which also limits their number.
const MIN_REQUEST_BYTES: usize = 4 << 10;

/// Maximum total bytes of the proposed requests that wait for their outcome.
fn max_bytes() -> usize {
    shares().proposals - reserve_bytes()
}

/// Further bytes for priority requests, like compactions and alarms.
fn reserve_bytes() -> usize {
    shares().proposals / 8
}

/// The memory of the proposed requests that have no response yet. A permit is a byte.
#[derive(Debug)]
pub(crate) struct Budget {
    free: Arc<Semaphore>,
    reserve: Arc<Semaphore>,
}

impl Default for Budget {
    fn default() -> Self {
        let bytes = |count| Arc::new(Semaphore::new(count));
        Self { free: bytes(max_bytes()), reserve: bytes(reserve_bytes()) }
    }
}

impl Budget {
    /// A permit for a request of `size` bytes, unless it would have to wait.
    pub(crate) fn try_admit(&self, size: usize) -> Option<Permit> {
        Arc::clone(&self.free).try_acquire_many_owned(cost(size, max_bytes())).ok()
    }

    /// Waits for a permit. `privileged` requests wait for the reserve, and so not behind others.
    pub(crate) async fn admit(&self, size: usize, privileged: bool) -> Option<Permit> {
        let (pool, max) =
            if privileged { (&self.reserve, reserve_bytes()) } else { (&self.free, max_bytes()) };
        Arc::clone(pool).acquire_many_owned(cost(size, max)).await.ok()
    }

    /// Each permit holds a reference to its semaphore.
    #[cfg(test)]
    pub(crate) fn requests(&self) -> usize {
        Arc::strong_count(&self.free) + Arc::strong_count(&self.reserve) - 2
    }
}

/// A request above `max` takes all permits, and so is admitted when no other is pending.
fn cost(size: usize, max: usize) -> u32 {
    u32::try_from(size.clamp(MIN_REQUEST_BYTES, max)).unwrap_or(u32::MAX)
}

/// An admitted request's part of the budget; freed when dropped.
pub(crate) type Permit = OwnedSemaphorePermit;

#[derive(Debug)]
pub(crate) struct Waiter {
    reply: oneshot::Sender<ProposeResult>,
    since: Instant,
    permit: Permit,
    /// If set, the request may be proposed only by the leader of this term.
    term: Option<u64>,
}

impl Waiter {
    /// Creates a waiter and the channel on which its client receives the outcome.
    pub(crate) fn new(
        since: Instant,
        permit: Permit,
        term: Option<u64>,
    ) -> (Self, oneshot::Receiver<ProposeResult>) {
        let (reply, response) = oneshot::channel();
        (Self { reply, since, permit, term }, response)
    }

    /// Whether the request may be proposed now; `leading` is the term in which this member leads.
    pub(crate) fn may_propose_in(&self, leading: Option<u64>) -> bool {
        self.term.is_none() || self.term == leading
    }

    /// Sends the outcome to the client, if it is still waiting.
    pub(crate) fn respond(self, response: ProposeResult) {
        // Release the permit first, so that a client that has its response no longer counts as
        // waiting.
        drop(self.permit);
        let _ = self.reply.send(response);
    }

    pub(crate) fn is_gone(&self) -> bool {
        self.reply.is_closed()
    }

    pub(crate) fn since(&self) -> Instant {
        self.since
    }
}

/// The clients that wait for the outcomes of proposed batches, by batch ID.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    batches: Mutex<HashMap<u64, Batch>>,
    /// The term of the last applied entry. It is raised only after the clients of that entry and of
    /// all before it have their outcomes, which is later than the applied index shows it.
    term: watch::Sender<u64>,
}

/// A proposed batch that has not been applied yet.
#[derive(Debug, Default)]
struct Batch {
    /// One waiter per request, in order; `None` for those that have already timed out.
    waiters: Vec<Option<Waiter>>,
    /// The 1-based log index of the batch, once the leader has reported it.
    entry: Option<u64>,
    /// Index ranges that were covered by snapshots while the batch waited, and so are never applied
    /// here.
    skipped: Vec<RangeInclusive<u64>>,
    /// Held until the batch is applied or given up.
    _window: Option<WindowShare>,
}

impl Batch {
    /// Whether the batch reached this member inside a snapshot, which holds no outcomes.
    fn is_skipped(&self) -> bool {
        let holds = |entry| self.skipped.iter().any(|skipped| skipped.contains(&entry));
        self.entry.is_some_and(holds)
    }
}

impl Waiters {
    /// Remembers the clients of a batch, in the order of its requests.
    pub(crate) fn insert(&self, batch: u64, waiters: Vec<Waiter>, window: Option<WindowShare>) {
        let waiters = waiters.into_iter().map(Some).collect();
        self.batches.lock().insert(batch, Batch { waiters, _window: window, ..Batch::default() });
    }

    pub(crate) fn remove(&self, batch: u64) -> Vec<Option<Waiter>> {
        self.batches.lock().remove(&batch).unwrap_or_default().waiters
    }

    /// Sends each client of a batch the outcome of its request.
    pub(crate) fn resolve(&self, batch: u64, outcomes: Vec<Outcome>) {
        for (waiter, outcome) in self.remove(batch).into_iter().zip(outcomes) {
            if let Some(waiter) = waiter {
                waiter.respond(Ok(outcome));
            }
        }
    }

    /// Fails the clients of a batch, and returns their number.
    pub(crate) fn fail(&self, batch: u64, error: ProposeError) -> usize {
        self.remove(batch).into_iter().flatten().map(|waiter| waiter.respond(Err(error))).count()
    }

    /// Whether any client still waits for a batch.
    pub(crate) fn is_awaited(&self, batch: u64) -> bool {
        let waits = |batch: &Batch| batch.waiters.iter().flatten().any(|waiter| !waiter.is_gone());
        self.batches.lock().get(&batch).is_some_and(waits)
    }

    /// Whether a snapshot was installed while a batch waited.
    pub(crate) fn may_be_skipped(&self, batch: u64) -> bool {
        self.batches.lock().get(&batch).is_some_and(|batch| !batch.skipped.is_empty())
    }

    /// Records that all batches up to an entry of `term` are resolved or skipped.
    pub(crate) fn reach_term(&self, term: u64) {
        self.term.send_if_modified(|known| std::mem::replace(known, term) != term);
    }

    /// Waits until every batch that `term` has added to the committed log is resolved or skipped.
    pub(crate) async fn term_ended(&self, term: u64) {
        // The channel cannot close, since `self` holds its sender.
        let _ = self.term.subscribe().wait_for(|reached| *reached > term).await;
    }

    /// Records the 1-based index at which a batch was committed. If a snapshot has covered it,
    /// fails its clients with an unknown outcome and returns their number.
    pub(crate) fn committed(&self, batch: u64, entry: u64) -> usize {
        let mut batches = self.batches.lock();
        let Some(known) = batches.get_mut(&batch) else { return 0 };
        known.entry = Some(entry);
        let skipped = if known.is_skipped() { batches.remove(&batch) } else { None };
        drop(batches);
        lose(skipped)
    }

    /// Records that a snapshot covered `entries`. Fails the clients of batches in that range with
    /// an unknown outcome, and returns their number.
    pub(crate) fn skip(&self, entries: &RangeInclusive<u64>) -> usize {
        if entries.is_empty() {
            return 0;
        }
        let mut batches = self.batches.lock();
        batches.values_mut().for_each(|batch| batch.skipped.push(entries.clone()));
        let skipped: Vec<Batch> =
            batches.extract_if(|_, batch| batch.is_skipped()).map(|(_, batch)| batch).collect();
        drop(batches);
        lose(skipped)
    }

    /// Fails every request that began before `limit`, with the error that `error_for` gives for its
    /// start.
    pub(crate) fn expire(
        &self,
        limit: Instant,
        error_for: impl Fn(Instant) -> ProposeError,
    ) -> usize {
        let mut late = Vec::new();
        // Drop batches without waiters: one that a later leader discarded is never applied.
        self.batches.lock().retain(|_, Batch { waiters, .. }| {
            let over =
                |waiter: &&mut Option<Waiter>| waiter.as_ref().is_some_and(|one| one.since < limit);
            late.extend(waiters.iter_mut().filter(over).filter_map(Option::take));
            waiters.iter().any(Option::is_some)
        });
        let count = late.len();
        for waiter in late {
            let error = error_for(waiter.since);
            waiter.respond(Err(error));
        }
        count
    }

    /// Fails every waiting request with [`ProposeError::Stopped`].
    pub(crate) fn stop(&self) {
        let batches = std::mem::take(&mut *self.batches.lock());
        for waiter in batches.into_values().flat_map(|batch| batch.waiters).flatten() {
            waiter.respond(Err(ProposeError::Stopped));
        }
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.batches.lock().len()
    }
}

/// Fails the clients of these batches with [`ProposeError::OutcomeUnknown`]; returns their number.
fn lose(batches: impl IntoIterator<Item = Batch>) -> usize {
    let waiters = batches.into_iter().flat_map(|batch| batch.waiters).flatten();
    waiters.map(|waiter| waiter.respond(Err(ProposeError::OutcomeUnknown))).count()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_batch_whose_clients_have_all_given_up_is_forgotten() {
        let budget = Budget::default();
        let waiters = Waiters::default();
        let start = Instant::now();
        let waiter = |after: u64| {
            let since = start + Duration::from_secs(after);
            Waiter::new(since, budget.try_admit(1).unwrap(), None)
        };
        let (first, mut early) = waiter(0);
        let (second, mut late) = waiter(2);
        waiters.insert(1, vec![first, second], None);
        let expire =
            |after| waiters.expire(start + Duration::from_secs(after), |_| ProposeError::Timeout);
        assert_eq!((expire(1), waiters.len()), (1, 1));
        assert!(matches!(early.try_recv(), Ok(Err(ProposeError::Timeout))));
        assert!(late.try_recv().is_err(), "its time is not up");
        assert_eq!((expire(3), waiters.len()), (1, 0));
    }

    #[test]
    fn a_proposal_covered_by_a_snapshot_fails_at_once_with_an_unknown_outcome() {
        let budget = Budget::default();
        let waiters = Waiters::default();
        let mut responses = Vec::new();
        for batch in 1..=4 {
            let permit = budget.try_admit(1).unwrap();
            let (waiter, response) = Waiter::new(Instant::now(), permit, None);
            waiters.insert(batch, vec![waiter], None);
            responses.push(response);
        }
        let mut error_of =
            |batch: usize| responses[batch - 1].try_recv().ok().and_then(Result::err);
        let lost = Some(ProposeError::OutcomeUnknown);
        // Batch 1's log index is reported before the snapshot arrives, batch 2's afterwards.
        assert_eq!(waiters.committed(1, 7), 0);
        assert_eq!(waiters.skip(&(5..=9)), 1);
        assert_eq!(error_of(1), lost);
        assert_eq!(waiters.committed(2, 9), 1);
        assert_eq!(error_of(2), lost);
        // Proposals committed at indexes that the snapshot did not cover still wait to be applied.
        assert_eq!((waiters.committed(3, 4), waiters.committed(4, 10)), (0, 0));
        assert_eq!(waiters.skip(&RangeInclusive::new(11, 10)), 0);
        assert_eq!((error_of(3), error_of(4), waiters.len()), (None, None, 2));
    }

    #[tokio::test]
    async fn requests_wait_for_permits_and_privileged_ones_pass() {
        let budget = Budget::default();
        let huge = budget.try_admit(max_bytes() * 2).expect("its own size refuses no request");
        let mut next = Box::pin(budget.admit(1, false));
        assert!(futures::poll!(&mut next).is_pending() && budget.try_admit(0).is_none());
        assert!(budget.admit(1, true).await.is_some());
        drop(huge);
        assert!(next.await.is_some());
        assert_eq!(budget.requests(), 0);
    }
}
