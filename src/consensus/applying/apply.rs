//! Applying what was committed: to the state machine, and to the clients that wait for it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::EntryPayload;

use super::state_machine::{Durable, position};
use crate::consensus::peers::Removal;
use crate::consensus::propose::proposer::Shared;
use crate::consensus::raft::types::{
    LogEntry, StoredMembership, decode_log_id, decode_membership, encode_log_id, encode_membership,
};
#[cfg(test)]
use crate::consensus::simulation;
use crate::failpoint::{self, Point};
use crate::proto::internal::ProposalBatch;
use crate::state::{
    Entry, Image, Machine, Outcome, Payload, Persisting, Reader, Received, Shown, StateError,
    Upkeep,
};
use crate::tasks::Supervisor;
use crate::types::ids::MemberId;

/// Requests that may be quick together. With more, it pays that the core logs the next ones meanwhile.
const QUICK_REQUESTS: usize = 128;
/// Bytes of entries that may be quick: what is written is copied, and hashed.
const QUICK_BYTES: usize = 64 << 10;

/// Once so many requests are applied their clients are answered, and go on while the rest is applied. To answer fewer at
/// once would cost more in writes of the state than it gains.
const ANSWERED_TOGETHER: usize = 16;

/// Owns the state machine and answers clients.
pub(crate) struct Apply {
    pub(crate) machine: Machine,
    pub(crate) shared: Arc<Shared>,
    pub(crate) id: MemberId,
    /// What the state has published.
    pub(crate) reader: Reader,
    /// Set when an entry removes this member.
    pub(crate) removal: Removal,
    /// Applying longer than this is worth a line in the log.
    pub(crate) slow: Duration,
    pub(crate) supervisor: Supervisor,
}

/// What the state machine says it has applied.
///
/// # Errors
/// `InvalidData` when it does not read back.
pub(crate) fn applied_state(machine: &Machine) -> std::io::Result<Durable> {
    let applied = machine.applied().as_deref().map(decode_log_id).transpose()?;
    let membership = machine.membership().map(decode_membership).transpose()?.unwrap_or_default();
    Ok(Durable { applied, membership })
}

/// A failure of the state in any of these stops the process: what it holds is then unknown, and the log
/// rebuilds it.
impl Apply {
    pub(crate) fn entries(&mut self, entries: Vec<LogEntry>) -> Result<(), StateError> {
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            let mut requests = 0;
            let next = || {
                let next = entries.next_if(|_| requests < ANSWERED_TOGETHER)?;
                requests += request_count(&next);
                Some(next)
            };
            let applied = self.apply(std::iter::from_fn(next).collect());
            self.reported(applied)?;
        }
        Ok(())
    }

    /// Handles for a thread that makes everything applied so far durable.
    pub(crate) fn persist(&mut self) -> Result<Persist, StateError> {
        let state = self.reported(self.state())?;
        Ok(Persist {
            work: self.machine.persisting(),
            state,
            supervisor: self.supervisor.clone(),
            #[cfg(test)]
            id: self.id,
        })
    }

    pub(crate) fn image(&mut self) -> Result<Image, StateError> {
        let image = self.machine.image();
        self.reported(image)
    }

    /// Goes on from the state of another member.
    pub(crate) fn install_snapshot(&mut self, received: Received) -> Result<(), StateError> {
        let before = self.shared.progress.applied().0;
        let installed = self.machine.install_snapshot(received).and_then(|()| self.installed());
        let lost = self.shared.waiters.skip(&(before + 1..=self.shared.progress.applied().0));
        self.shared.metrics.failed.inc_by(lost as u64);
        self.reported(installed)
    }

    /// As [`Machine::maintain`].
    pub(crate) fn maintain(&mut self) -> Result<Upkeep, StateError> {
        let maintained = self.machine.maintain();
        self.reported(maintained)
    }

    /// Whether they are applied within about a millisecond: [`Machine::is_quick`].
    pub(crate) fn is_quick(&self, entries: &[LogEntry]) -> bool {
        let (mut bytes, mut requests) = (0, 0);
        entries.iter().all(|entry| {
            let EntryPayload::Normal(proposal) = &entry.payload else { return false };
            bytes += proposal.len();
            requests += request_count(entry);
            bytes <= QUICK_BYTES
                && requests <= QUICK_REQUESTS
                && self.machine.is_quick(proposal.batch())
        })
    }

    /// For an orderly stop, with everything applied.
    pub(crate) fn close(self) {
        if let Err(error) = self.machine.close() {
            self.supervisor.fail("apply", error.to_string());
        }
    }

    /// Shows who belongs to the cluster, and takes note if this member does no longer.
    pub(crate) fn look_at_members(&self) {
        let members = self.reader.members();
        self.shared.metrics.peers.known(self.id, &members);
        if members.is_removed(self.id) {
            self.removal.heard();
        }
    }

    fn installed(&self) -> Result<(), StateError> {
        let state = self.state()?;
        #[cfg(test)]
        simulation::is_durable(self.id);
        if let Some(last) = state.applied {
            let index = position(last);
            self.shared.progress.apply(index, last.leader_id.term, 0);
            self.shared.metrics.applied.set(index.cast_signed());
        }
        self.look_at_members();
        Ok(())
    }

    /// Reports a failure before the waiters learn that the work is not done: consensus would say only that,
    /// and it is the first words that end the process.
    fn reported<T>(&self, result: Result<T, StateError>) -> Result<T, StateError> {
        result.inspect_err(|error| self.supervisor.fail("apply", error.to_string()))
    }

    fn state(&self) -> Result<Durable, StateError> {
        applied_state(&self.machine).map_err(|error| StateError::Damaged {
            what: "applied entry".into(),
            why: error.to_string(),
        })
    }

    fn apply(&mut self, entries: Vec<LogEntry>) -> Result<(), StateError> {
        let Some(last) = entries.last().map(|entry| entry.log_id) else { return Ok(()) };
        let began = self.shared.clock.now();
        let batches: Vec<_> = entries.iter().map(batch_of).collect();
        let requests = entries.iter().map(request_count).sum::<usize>();
        let changes = entries.iter().any(is_change_of_members);
        let outcomes = self.machine.apply(entries.into_iter().map(state_entry).collect())?;
        if changes {
            self.look_at_members();
        }
        failpoint::hit(Point::ApplyUnanswered);
        let index = position(last);
        self.shared.progress.apply(index, last.leader_id.term, requests as u64);
        self.shared.metrics.applied.set(index.cast_signed());
        for (batch, outcomes) in batches.iter().zip(outcomes) {
            self.answer(batch.as_deref(), outcomes);
        }
        self.note_duration(began, &batches);
        Ok(())
    }

    /// Answers the clients that wait for a batch that this member proposed.
    fn answer(&self, batch: Option<&ProposalBatch>, outcomes: Option<Vec<Outcome>>) {
        let own = batch.filter(|batch| batch.origin == self.id.0);
        if let (Some(batch), Some(outcomes)) = (own, outcomes) {
            self.shared.waiters.resolve(batch.id, outcomes);
        }
    }

    fn note_duration(&self, began: Instant, batches: &[Option<Arc<ProposalBatch>>]) {
        let took = self.shared.clock.now().duration_since(began);
        if took > self.slow {
            self.shared.metrics.slow_applies.inc();
            let requests = || batches.iter().flatten().flat_map(|batch| &batch.requests);
            let request = Shown::all(requests().filter_map(|request| request.op.as_ref()));
            tracing::warn!(
                took = ?took,
                "expected-duration" = ?self.slow,
                prefix = "",
                request,
                requests = requests().count(),
                "apply request took too long"
            );
        }
    }
}

/// Makes durable what a member had applied at some moment. The disk may take its time, which applying need not
/// wait for.
pub(crate) struct Persist {
    work: Persisting,
    state: Durable,
    supervisor: Supervisor,
    #[cfg(test)]
    id: MemberId,
}

impl Persist {
    /// Returns up to which entry the state is durable.
    ///
    /// # Errors
    /// When the disk failed, which stops the process.
    pub(crate) fn finish(self) -> Result<Durable, StateError> {
        self.work.finish().inspect_err(|error| self.supervisor.fail("apply", error.to_string()))?;
        #[cfg(test)]
        simulation::is_durable(self.id);
        Ok(self.state)
    }
}

fn batch_of(entry: &LogEntry) -> Option<Arc<ProposalBatch>> {
    match &entry.payload {
        EntryPayload::Normal(proposal) => Some(Arc::clone(proposal.batch())),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

fn request_count(entry: &LogEntry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.batch().requests.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

fn is_change_of_members(entry: &LogEntry) -> bool {
    matches!(entry.payload, EntryPayload::Membership(_))
}

pub(crate) fn state_entry(entry: LogEntry) -> Entry {
    let log_id = entry.log_id;
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(proposal) => Payload::Batch(Arc::clone(proposal.batch())),
        EntryPayload::Membership(membership) => {
            let members = membership.nodes().map(|(id, _)| MemberId(*id)).collect();
            let record = encode_membership(&StoredMembership::new(Some(log_id), membership));
            Payload::Membership { record, members }
        }
    };
    Entry { log_id: encode_log_id(log_id), index: position(log_id), payload }
}
