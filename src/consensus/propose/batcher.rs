//! Packs queued requests into log entries, and appends them or forwards them to the leader.
//!
//! There is no batching timer: whenever one of a few slots is free, all waiting requests become an
//! entry. A lone request leaves at once; under load, requests accumulate while the WAL syncs.
//!
//! A batch is appended only in the term for which it was made. If a leader change leaves its fate
//! open, the first applied entry of a later term decides it: terms never fall along the log, so a
//! batch that has not come by then never will, and its requests are queued again.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use tokio::time::{sleep, timeout};

use super::forward_to_leader::Forwarded;
use super::forwarder::Forwarder;
use super::proposer::Shared;
use super::request_queue::Queued;
use crate::error::ProposeError;
use crate::node::Core;
use crate::peers::Links;
use crate::raft::types::{Callback, Proposal, TypeConfig};
use crate::status::Leadership;
use etcd_base::tasks::{Stage, Stop, Supervisor, ticks};
use etcd_base::types::clock::unix_time;
use etcd_base::types::ids::{MemberId, RequestIds};
use etcd_proto::internal::ProposalBatch;

/// Maximum entries that are proposed but not committed. More would split the same requests over
/// more entries; fewer would leave the WAL idle while openraft works.
pub(super) const SLOTS: usize = 4;
/// Pause before a batch is proposed again after the leader refused it or was unreachable.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How often waiting requests are checked for their timeout.
const EXPIRE_EVERY: Duration = Duration::from_millis(250);

/// The task that moves requests from the proposal queue into openraft.
pub(crate) struct Batcher {
    shared: Arc<Shared>,
    raft: Core,
    links: Links,
    supervisor: Supervisor,
    id: MemberId,
    /// Generates batch IDs that differ from those of earlier runs, which the log may still hold.
    ids: RequestIds,
    in_flight: Arc<AtomicUsize>,
    forwarder: Arc<Forwarder>,
}

/// Counts a batch as in flight until it is dropped.
struct Slot {
    shared: Arc<Shared>,
    in_flight: Arc<AtomicUsize>,
}

impl Slot {
    fn take(shared: &Arc<Shared>, in_flight: &Arc<AtomicUsize>) -> Self {
        in_flight.fetch_add(1, Ordering::AcqRel);
        Self { shared: Arc::clone(shared), in_flight: Arc::clone(in_flight) }
    }

    /// Frees the slot after a pause, since a member that refuses does so at once and would cause a
    /// busy loop.
    async fn refused(self) {
        sleep(RETRY_INTERVAL).await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.in_flight.fetch_sub(1, Ordering::AcqRel);
        if !self.shared.queue.is_empty() {
            self.shared.queue.wake();
        }
    }
}

impl Batcher {
    pub(crate) fn new(
        shared: Arc<Shared>,
        raft: Core,
        links: Links,
        supervisor: Supervisor,
    ) -> Self {
        let id = links.identity().member;
        let started = unix_time().as_millis() as u64;
        let ids = RequestIds::new(id, started);
        let forwarder = Arc::new(Forwarder::new(Arc::clone(&shared), links.clone()));
        Self { shared, raft, links, supervisor, id, ids, in_flight: Arc::default(), forwarder }
    }

    pub(crate) async fn run(self, stop: Stop) {
        let mut leadership = self.shared.leadership.subscribe();
        let mut expiry = ticks(EXPIRE_EVERY);
        let mut stopped = pin!(stop.stopped());
        loop {
            tokio::select! {
                () = &mut stopped => break,
                () = self.shared.queue.filled() => {}
                _ = leadership.changed() => {}
                _ = expiry.tick() => self.shared.expire(&self.links),
            }
            // A leader takes requests only after it has applied an entry of its own term. Until
            // then they stay in the queue, where their timeout runs.
            let now = *leadership.borrow_and_update();
            let Some(leader) = self.target_leader(now) else { continue };
            while self.has_slot() && self.propose_next(leader, now.term).await {}
        }
    }

    fn has_slot(&self) -> bool {
        self.in_flight.load(Ordering::Acquire) < SLOTS
    }

    /// The leader to propose to, if there is one that is ready.
    fn target_leader(&self, now: Leadership) -> Option<MemberId> {
        now.leader.filter(|leader| now.is_leader || *leader != self.id)
    }

    /// Proposes the next batch to the leader of `term`; returns `false` if there is none.
    async fn propose_next(&self, leader: MemberId, term: u64) -> bool {
        let leads = leader == self.id;
        let (batch, window) =
            self.shared.queue.take_batch(leads.then_some(term), &self.shared.fenced);
        if batch.is_empty() {
            return false;
        }
        let id = self.ids.next_id();
        let mut requests = Vec::with_capacity(batch.len());
        let mut waiters = Vec::with_capacity(batch.len());
        for Queued { request, waiter, .. } in batch {
            requests.push(request);
            waiters.push(waiter);
        }
        self.shared.waiters.insert(id, waiters, window);
        let proposal = Proposal::new(ProposalBatch { origin: self.id.0, id, requests });
        let slot = Slot::take(&self.shared, &self.in_flight);
        if leads {
            // Bind the proposal to `term`: openraft may be a term ahead, and some requests are
            // valid only in the term they were made for.
            let callback = self.callback(term, proposal.clone(), slot);
            let write = self.raft.write(proposal).responder(callback).with_leader(term);
            if let Err(error) = write.await {
                tracing::error!(error = %error, "the Raft task has stopped");
                self.shared.stop();
            }
        } else {
            let forwarder = Arc::clone(&self.forwarder);
            let forwarding = forward(forwarder, leader, term, proposal, slot);
            spawn_until_stop(&self.supervisor, "forward", forwarding);
        }
        true
    }

    /// The callback for openraft's result of `proposal`: frees its slot, and requeues its requests
    /// if it will never be committed.
    fn callback(
        &self,
        term: u64,
        proposal: Proposal,
        slot: Slot,
    ) -> Callback<ClientWriteResult<TypeConfig>> {
        let supervisor = self.supervisor.clone();
        Callback::new(move |result: ClientWriteResult<TypeConfig>| match result {
            Ok(_) => drop(slot),
            Err(ClientWriteError::LogEntryDiscarded(_)) => {
                // Another member may still hold the entry, and a later leader commit it.
                let shared = Arc::clone(&slot.shared);
                spawn_until_stop(&supervisor, "propose-retry", async move {
                    let ended = timeout(shared.limits.timeout(), shared.waiters.term_ended(term));
                    if ended.await.is_ok() {
                        give_back_unapplied(&shared, &proposal);
                    }
                });
            }
            Err(error) => {
                tracing::debug!(error = %error, "the proposal was not accepted; waiting for a leader");
                give_back(&slot.shared, &proposal);
                spawn_until_stop(&supervisor, "propose-retry", slot.refused());
            }
        })
    }
}

/// Unlike [`Supervisor::spawn_until_stop`], this allocates the task once and polls it before the stop
/// token, because it runs for every batch that a follower forwards.
fn spawn_until_stop(
    supervisor: &Supervisor,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let stop = supervisor.stop_token(Stage::Consensus);
    supervisor.spawn(name, Stage::Consensus, async move {
        tokio::select! {
            biased;
            () = task => {}
            () = stop.stopped() => {}
        }
    });
}

/// Forwards a batch to the leader. Its clients get their outcomes when it is applied locally.
async fn forward(
    forwarder: Arc<Forwarder>,
    leader: MemberId,
    term: u64,
    proposal: Proposal,
    slot: Slot,
) {
    let shared = Arc::clone(&slot.shared);
    let id = proposal.batch().id;
    let mut leadership = shared.leadership.subscribe();
    let replaced = async {
        // The leadership channel closes only when the member stops.
        let _ = leadership.wait_for(|now| now.leader != Some(leader)).await;
    };
    let mut call = pin!(forwarder.forward(leader, term, &proposal));
    let (forwarded, slot) = tokio::select! {
        biased;
        forwarded = &mut call => (forwarded, Some(slot)),
        // The old leader may never respond, so stop counting this batch as in flight.
        () = replaced => {
            drop(slot);
            let Ok(forwarded) = timeout(shared.limits.timeout(), call).await else { return };
            (forwarded, None)
        }
    };
    match forwarded {
        Some(Forwarded::Committed(entry)) => {
            let lost = shared.waiters.committed(id, entry);
            return shared.metrics.failed.inc_by(lost as u64);
        }
        // The batch comes back through the log, or its clients time out.
        Some(Forwarded::MayBe) => return,
        Some(Forwarded::NotTaken) => give_back(&shared, &proposal),
        None => give_back_unapplied(&shared, &proposal),
    }
    if let Some(slot) = slot {
        slot.refused().await;
    }
}

/// Requeues a batch whose term has ended, unless it was applied or a snapshot may have held it.
fn give_back_unapplied(shared: &Shared, proposal: &Proposal) {
    let id = proposal.batch().id;
    if shared.waiters.may_be_skipped(id) {
        let failed = shared.waiters.fail(id, ProposeError::TimeoutLeaderFail);
        shared.metrics.failed.inc_by(failed as u64);
    } else {
        give_back(shared, proposal);
    }
}

/// Returns the requests of a batch that will never be committed, with their waiters, to the queue.
fn give_back(shared: &Shared, proposal: &Proposal) {
    let batch = proposal.batch();
    let waiters = shared.waiters.remove(batch.id);
    let queued = waiters.into_iter().zip(&batch.requests).filter_map(|(waiter, request)| {
        let request = request.clone();
        let size = prost::Message::encoded_len(&request);
        Some(Queued { request, size, waiter: waiter? })
    });
    let queued: Vec<Queued> = queued.collect();
    shared.queue.give_back(queued.into_iter());
}
