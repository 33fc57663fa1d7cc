//! Applies committed entries to the state machine and responds to the clients that wait for them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::EntryPayload;

use crate::peers::Removal;
use crate::propose::proposer::Shared;
use crate::raft::types::{
    LogEntry, LogId, StoredMembership, decode_log_id, decode_membership, encode_log_id,
    encode_membership, position,
};
#[cfg(test)]
use crate::simulation;
use etcd_base::failpoint::{self, Point};
use etcd_base::tasks::Supervisor;
use etcd_base::types::ids::MemberId;
use etcd_proto::internal::ProposalBatch;
use etcd_state::{
    Entry, Image, Machine, Maintenance, Outcome, Payload, Persisting, Reader, Received,
    RequestText, StateError,
};
use etcd_storage::applied_mark::AppliedMark;
use etcd_storage::wal::Latency;

/// Maximum number of requests that are applied inline. Above it, the apply thread is faster,
/// because openraft can append the next entries meanwhile.
const QUICK_REQUESTS: usize = 128;
/// Maximum bytes of entries that are applied inline; applying copies and hashes every byte.
const QUICK_BYTES: usize = 64 << 10;

/// Clients get their responses after this many requests are applied, while the rest is still being
/// applied. Smaller groups would cost more in state writes than they save in latency.
const RESPONSE_BATCH: usize = 16;

/// The last applied entry and the membership of a state that is synced to disk.
#[derive(Clone, Debug)]
pub(crate) struct Durable {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

/// Owns the state machine and delivers the outcomes of proposals to their clients.
pub(crate) struct Apply {
    pub(crate) machine: Machine,
    pub(crate) mark: AppliedMark,
    pub(crate) wal_latency: Latency,
    pub(crate) shared: Arc<Shared>,
    pub(crate) id: MemberId,
    pub(crate) reader: Reader,
    /// Set when an applied entry removes this member from the cluster.
    pub(crate) removal: Removal,
    /// Applying for longer than this logs a warning (`--warning-apply-duration`).
    pub(crate) slow: Duration,
    pub(crate) supervisor: Supervisor,
}

/// Decodes the last applied log ID and the membership that the state machine has stored.
pub(crate) fn applied_state(machine: &Machine) -> std::io::Result<Durable> {
    let applied = machine.applied().as_deref().map(decode_log_id).transpose()?;
    let membership = machine.membership().map(decode_membership).transpose()?.unwrap_or_default();
    Ok(Durable { applied, membership })
}

/// A state machine error while applying, syncing or installing a snapshot stops the process: the
/// state is then unknown, and the next start rebuilds it from the log.
impl Apply {
    pub(crate) fn entries(&mut self, entries: Vec<LogEntry>) -> Result<(), StateError> {
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            let mut requests = 0;
            let next = || {
                let next = entries.next_if(|_| requests < RESPONSE_BATCH)?;
                requests += request_count(&next);
                Some(next)
            };
            let applied = self.apply(std::iter::from_fn(next).collect());
            self.report_failure(applied)?;
        }
        Ok(())
    }

    /// Returns a job that another thread runs to make everything applied so far durable.
    pub(crate) fn persist(&mut self) -> Result<Persist, StateError> {
        let state = self.report_failure(self.state())?;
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
        self.report_failure(image)
    }

    /// Replaces the state with a snapshot received from the leader.
    pub(crate) fn install_snapshot(&mut self, received: Received) -> Result<(), StateError> {
        let before = self.shared.progress.applied().0;
        let installed = self.machine.install_snapshot(received).and_then(|()| self.installed());
        let lost = self.shared.waiters.skip(&(before + 1..=self.shared.progress.applied().0));
        self.shared.metrics.failed.inc_by(lost as u64);
        self.shared.waiters.reach_term(self.shared.progress.applied().1);
        self.report_failure(installed)
    }

    pub(crate) fn maintain(&mut self) -> Result<Maintenance, StateError> {
        let maintained = self.machine.maintain();
        self.report_failure(maintained)
    }

    /// Whether applying `entries` takes at most about a millisecond; see [`Machine::is_quick`].
    pub(crate) fn is_quick(&self, entries: &[LogEntry]) -> bool {
        if self.wal_latency.is_sluggish() {
            return false;
        }
        let mut bytes = 0;
        let mut requests = 0;
        entries.iter().all(|entry| {
            let EntryPayload::Normal(proposal) = &entry.payload else { return false };
            bytes += proposal.len();
            requests += request_count(entry);
            bytes <= QUICK_BYTES
                && requests <= QUICK_REQUESTS
                && self.machine.is_quick(proposal.batch())
        })
    }

    /// Closes the state machine at a clean shutdown, after every committed entry was applied.
    pub(crate) fn close(self) {
        if let Err(error) = self.machine.close() {
            self.supervisor.fail("apply", error.to_string());
        }
    }

    /// Updates the known-peers metric, and signals if the applied membership has removed this
    /// member.
    pub(crate) fn observe_members(&self) {
        let members = self.reader.members();
        self.shared.metrics.peers.known(self.id, &members);
        if members.is_removed(self.id) {
            self.removal.set();
        }
    }

    fn installed(&self) -> Result<(), StateError> {
        let state = self.state()?;
        self.shared.trail.load(&self.machine, true).map_err(|error| damaged(&error))?;
        #[cfg(test)]
        simulation::is_durable(self.id);
        if let Some(last) = state.applied {
            let index = position(last);
            self.shared.progress.apply(index, last.leader_id.term, 0);
            self.shared.metrics.applied.set(index.cast_signed());
        }
        self.observe_members();
        Ok(())
    }

    /// Reports a state machine error to the supervisor before any waiter sees it. The first
    /// reported error becomes the exit message, and openraft would only say that applying has
    /// ended.
    fn report_failure<T>(&self, result: Result<T, StateError>) -> Result<T, StateError> {
        result.inspect_err(|error| self.supervisor.fail("apply", error.to_string()))
    }

    fn state(&self) -> Result<Durable, StateError> {
        applied_state(&self.machine).map_err(|error| damaged(&error))
    }

    fn apply(&mut self, entries: Vec<LogEntry>) -> Result<(), StateError> {
        let Some(last) = entries.last().map(|entry| entry.log_id) else { return Ok(()) };
        let began = Instant::now();
        let batches: Vec<_> = entries.iter().map(batch_of).collect();
        let requests = entries.iter().map(backlog).sum::<u64>();
        let changes = entries.iter().any(is_membership_change);
        self.shared.trail.save(&mut self.machine);
        let outcomes = self.machine.apply(entries.into_iter().map(state_entry).collect())?;
        if changes {
            self.observe_members();
        }
        if self.needs_mark(&batches) {
            self.mark.write(&encode_log_id(last));
        }
        failpoint::hit(Point::ApplyUnanswered);
        let index = position(last);
        self.shared.progress.apply(index, last.leader_id.term, requests);
        self.shared.metrics.applied.set(index.cast_signed());
        for (batch, outcomes) in batches.iter().zip(outcomes) {
            self.respond(batch.as_deref(), outcomes);
        }
        self.shared.waiters.reach_term(last.leader_id.term);
        self.warn_if_slow(began, &batches);
        Ok(())
    }

    /// The leader and the member that responds keep the [`AppliedMark`]. Nobody can replace the entries
    /// of a sole member.
    fn needs_mark(&self, batches: &[Option<Arc<ProposalBatch>>]) -> bool {
        let responds = batches.iter().flatten().any(|batch| batch.origin == self.id.0);
        (responds || self.shared.leadership.borrow().is_leader)
            && self.reader.members().present().any(|id| id != self.id)
    }

    /// Delivers the outcomes of a batch to its waiting clients, if this member proposed the batch.
    fn respond(&self, batch: Option<&ProposalBatch>, outcomes: Option<Vec<Outcome>>) {
        let own = batch.filter(|batch| batch.origin == self.id.0);
        if let (Some(batch), Some(outcomes)) = (own, outcomes) {
            self.shared.waiters.resolve(batch.id, outcomes);
        }
    }

    fn warn_if_slow(&self, began: Instant, batches: &[Option<Arc<ProposalBatch>>]) {
        let took = Instant::now().duration_since(began);
        if took > self.slow {
            self.shared.metrics.slow_applies.inc();
            let requests = || batches.iter().flatten().flat_map(|batch| &batch.requests);
            let request = RequestText::all(requests().filter_map(|request| request.op.as_ref()));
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

/// A job that syncs the applied state to disk, off the apply thread so that applying continues.
pub(crate) struct Persist {
    work: Persisting,
    state: Durable,
    supervisor: Supervisor,
    #[cfg(test)]
    id: MemberId,
}

impl Persist {
    /// Syncs the state and returns the entry up to which it is durable. A disk error stops the
    /// process.
    pub(crate) fn finish(self) -> Result<Durable, StateError> {
        self.work.finish().inspect_err(|error| self.supervisor.fail("apply", error.to_string()))?;
        #[cfg(test)]
        simulation::is_durable(self.id);
        Ok(self.state)
    }
}

fn damaged(error: &std::io::Error) -> StateError {
    StateError::Damaged { what: "applied entry".into(), why: error.to_string() }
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

fn backlog(entry: &LogEntry) -> u64 {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.backlog(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

fn is_membership_change(entry: &LogEntry) -> bool {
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
