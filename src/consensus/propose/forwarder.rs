//! Brings a follower's batches to the leader, also across broken connections.
//!
//! A call that breaks off may or may not have delivered its batch. So the call is repeated, and the
//! leader drops the copies (`sessions.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::forward_to_leader::{self, Forwarded};
use super::proposer::Shared;
use crate::peers::Links;
use crate::raft::types::Proposal;
use etcd_base::tasks::Backoff;
use etcd_base::types::clock::unix_time;
use etcd_base::types::ids::MemberId;
use etcd_proto::peer::ForwardRequest;

/// The pause before a call is first repeated; it doubles up to a quarter of the election timeout.
const FIRST_PAUSE: Duration = Duration::from_millis(10);

/// This process's session with whichever member leads.
pub(super) struct Forwarder {
    shared: Arc<Shared>,
    links: Links,
    session: u64,
    sequences: Mutex<Sequences>,
}

#[derive(Default)]
struct Sequences {
    last: u64,
    /// The numbers of the batches that may still be sent.
    open: BTreeSet<u64>,
}

/// The number of a batch in its session, open until this is dropped.
struct Sequence<'a> {
    all: &'a Mutex<Sequences>,
    number: u64,
}

impl<'a> Sequence<'a> {
    fn next(all: &'a Mutex<Sequences>) -> Self {
        let mut sequences = all.lock();
        sequences.last += 1;
        let number = sequences.last;
        sequences.open.insert(number);
        Self { all, number }
    }

    fn oldest(&self) -> u64 {
        self.all.lock().open.first().copied().unwrap_or(self.number)
    }
}

impl Drop for Sequence<'_> {
    fn drop(&mut self) {
        self.all.lock().open.remove(&self.number);
    }
}

impl Forwarder {
    pub(super) fn new(shared: Arc<Shared>, links: Links) -> Self {
        let session = getrandom::u64().unwrap_or_else(|_| unix_time().as_nanos() as u64);
        Self { shared, links, session, sequences: Mutex::default() }
    }

    /// Forwards a batch to the leader of `term`. `None` if that term has ended without a response,
    /// so that the batch is committed by now or never.
    pub(super) async fn forward(
        &self,
        leader: MemberId,
        term: u64,
        proposal: &Proposal,
    ) -> Option<Forwarded> {
        tokio::select! {
            biased;
            () = self.shared.waiters.term_ended(term) => None,
            forwarded = self.repeat_until_known(leader, term, proposal) => Some(forwarded),
        }
    }

    /// Calls `Forward` until the batch is committed, certainly not appended, or no longer awaited.
    async fn repeat_until_known(
        &self,
        leader: MemberId,
        term: u64,
        proposal: &Proposal,
    ) -> Forwarded {
        let sequence = Sequence::next(&self.sequences);
        let call = || {
            let request = ForwardRequest {
                record: proposal.record().clone(),
                term,
                session: self.session,
                sequence: sequence.number,
                oldest: sequence.oldest(),
            };
            forward_to_leader::forward(self.links.to(leader.0), request, proposal)
        };
        let first = call().await;
        if first != Forwarded::MayBe {
            return first;
        }
        // From here on a refusal proves nothing: an earlier call may have arrived, or still arrive.
        let mut backoff = Backoff::new(FIRST_PAUSE, self.shared.limits.election / 4);
        loop {
            tokio::time::sleep(backoff.next_pause()).await;
            if !self.shared.waiters.is_awaited(proposal.batch().id) {
                return Forwarded::MayBe;
            }
            if let committed @ Forwarded::Committed(_) = call().await {
                return committed;
            }
        }
    }
}
