//! The machine: the single writer of the state.

use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use bytes::Bytes;
use tokio::sync::broadcast;

use super::answered_hashes::AnsweredHashes;
use super::apply::{self, Tables, TokenEvent};
use super::changes::Changes;
use super::command::{Entry, Payload};
use super::deferred_reads::EARLY_BYTES;
use super::error::StateError;
use super::index_checkpoints::Checkpoints;
use super::load::{Facts, Loaded};
use super::metrics::{Disk, Metrics};
use super::mvcc::compaction::{CompactionThrottle, Scope, Step, Sweep};
use super::mvcc::read::Meter;
use super::mvcc::recent_events::Recent;
use super::options::Options;
use super::outcome::Outcome;
use super::progress;
use super::published::{Published, Shared};
use super::quota;
use super::reader::Reader;
use super::recent_hashes::RecentHashes;
use super::rolling_hash::AppliedHash;
use super::snapshot::receive::Intake;
use super::snapshot::replaced_states::Retired;
use super::write_behind::WriteBehind;
use crate::failpoint::{self, Point};
use crate::storage::engine::{Batch, Engine};
use crate::tasks::Supervisor;
use crate::telemetry::metrics::Registry;
use crate::types::clock::Clock;

/// Lease events a slow subscriber may fall behind before it has to read the table anew.
const LEASE_EVENTS: usize = 8192;

/// When [`Machine::maintain`] has something to do again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Upkeep {
    /// After the next change.
    Done,
    /// Right away.
    More,
    /// At this moment, or after the next change.
    Rest(Instant),
}

/// The replicated state and its single writer.
pub struct Machine {
    pub(super) engine: Engine,
    pub(super) write_behind: WriteBehind,
    pub(super) tables: Tables,
    pub(super) facts: Facts,
    pub(super) sweep: Option<Sweep>,
    pace: CompactionThrottle,
    pub(super) cache_bytes: usize,
    intake: Option<Intake>,
    pub(super) checkpoints: Checkpoints,
    pub(super) retired: Retired,
    pub(super) supervisor: Option<Supervisor>,
    pub(super) shared: Arc<Shared>,
    /// For durations in metrics; nothing that is applied sees it.
    clock: Clock,
}

impl Machine {
    /// Opens the state in an engine: rebuilds the index and resumes an unfinished compaction.
    ///
    /// # Errors
    /// The store failed or holds what it should not.
    pub fn open(
        engine: Engine,
        options: &Options,
        registry: &Registry,
    ) -> Result<(Self, Reader), StateError> {
        let loaded = Loaded::load(&engine, options.checkpoint.as_deref())?;
        tracing::info!(
            "current-rev" = loaded.facts.progress.revision,
            "applied-index" = loaded.facts.progress.applied,
            "replayed-records" = loaded.replayed,
            "from-checkpoint" = loaded.stamp.is_some(),
            "kvstore restored"
        );
        let (stamp, quota) = (loaded.stamp, quota::bytes(options.quota));
        let (facts, tables) =
            loaded.into_tables(&engine, Arc::default(), options.cache_bytes, quota);
        let (revision, compacted) = (facts.progress.revision, tables.compactions.scheduled);
        let shared = Arc::new(Shared {
            published: ArcSwap::from_pointee(snapshot(&tables, &facts)),
            recent_hashes: RecentHashes::new(facts.rolling.at(facts.progress.applied)),
            told: AnsweredHashes::default(),
            leases: Arc::clone(&tables.leases),
            lease_events: broadcast::Sender::new(LEASE_EVENTS),
            recent: Recent::new(revision, compacted, options.recent_bytes),
            tokens: Arc::clone(&options.tokens),
            quota,
            metrics: Metrics::new(registry),
        });
        shared.metrics.cluster_version(tables.members.cluster_version());
        let reader = Reader::new(Arc::clone(&shared));
        let supervisor = options.supervisor.clone();
        let machine = Self {
            engine,
            write_behind: WriteBehind::new(
                &tables.records,
                &shared.metrics.disk,
                supervisor.as_ref(),
            ),
            tables,
            facts,
            sweep: None,
            pace: options.pace,
            cache_bytes: options.cache_bytes,
            intake: options.intake.clone(),
            checkpoints: Checkpoints::new(options, stamp),
            retired: Retired::new(supervisor.clone()),
            supervisor,
            shared,
            clock: Clock,
        };
        Ok((machine, reader))
    }

    /// The id of the newest applied entry, as it was given; `None` before the first.
    pub fn applied(&self) -> Option<Bytes> {
        self.facts.started.then(|| self.facts.progress.log_id.clone())
    }

    /// The newest applied membership, as it was given.
    pub fn membership(&self) -> Option<Bytes> {
        self.facts.membership.clone()
    }

    /// If the whole state was received from another member: the id of the entry it was received at.
    /// Equal to [`Self::applied`] as long as nothing was applied since.
    pub fn received(&self) -> Option<Bytes> {
        self.facts.received.clone()
    }

    /// Where states of other members are received, if this machine was given a place for it.
    pub fn intake(&self) -> Option<Intake> {
        self.intake.clone()
    }

    /// Applies entries in order, in one batch of the engine. Entries that were applied before are
    /// skipped. For each entry with requests comes a list with their outcomes.
    ///
    /// # Errors
    /// The store failed or entries are missing: the process must stop, and the state in memory must
    /// not be used any more.
    pub fn apply(&mut self, entries: Vec<Entry>) -> Result<Vec<Option<Vec<Outcome>>>, StateError> {
        let mut changes = Changes::new(self.engine.batch(), self.facts.rolling);
        let compacted = self.tables.compactions.scheduled;
        let mut outcomes = Vec::with_capacity(entries.len());
        let mut passed = Vec::with_capacity(entries.len());
        let early = Meter::new(EARLY_BYTES);
        for entry in entries {
            if !self.follows(entry.index)? {
                outcomes.push(None);
                continue;
            }
            outcomes.push(self.apply_entry(&entry, &mut changes, &early)?);
            self.tables.writer.fold(&mut changes.rolling);
            self.facts.progress.applied = entry.index;
            self.facts.progress.log_id = entry.log_id;
            self.facts.started = true;
            passed.push(changes.rolling.at(entry.index));
        }
        if !passed.is_empty() {
            let (batch, rolling) = changes.into_parts();
            self.facts.rolling = rolling;
            self.commit(batch, &passed)?;
        }
        if self.tables.compactions.scheduled > compacted {
            self.shared.recent.compacted_to(self.tables.compactions.scheduled);
        }
        Ok(outcomes)
    }

    /// Whether an entry is the next one; `false` if it has been applied.
    fn follows(&self, index: u64) -> Result<bool, StateError> {
        if !self.facts.started {
            return Ok(true);
        }
        let expected = self.facts.progress.applied + 1;
        if index > expected {
            return Err(StateError::Gap { expected, got: index });
        }
        Ok(index == expected)
    }

    fn apply_entry(
        &mut self,
        entry: &Entry,
        changes: &mut Changes,
        early: &Meter,
    ) -> Result<Option<Vec<Outcome>>, StateError> {
        match &entry.payload {
            Payload::Blank => Ok(None),
            Payload::Membership { record, members } => {
                progress::store_membership(record, changes.apart());
                self.facts.membership = Some(record.clone());
                Arc::make_mut(&mut self.tables.members).configure(members, changes);
                Ok(None)
            }
            Payload::Batch(proposal) => {
                let mut outcomes = Vec::with_capacity(proposal.requests.len());
                let mut begun = self.clock.now();
                for request in &proposal.requests {
                    let outcome =
                        apply::apply(&mut self.tables, changes, (entry.index, request), early)?;
                    let ended = self.clock.now();
                    self.shared.metrics.applied(request, &outcome, ended - begun);
                    begun = ended;
                    outcomes.push(outcome);
                }
                Ok(Some(outcomes))
            }
        }
    }

    /// Has what was staged written, and shows it. Readers never see what could still be lost: it is in the log.
    fn commit(&mut self, mut batch: Batch, passed: &[AppliedHash]) -> Result<(), StateError> {
        self.tables.writer.flush(&mut batch);
        self.facts.progress.revision = self.tables.writer.visible();
        self.facts.progress.written = self.tables.writer.written();
        self.facts.progress.store(&mut batch);
        self.facts.rolling.store(self.facts.progress.applied, &mut batch);
        self.write_behind.leave(batch)?;
        let events = self.tables.writer.committed();
        self.shared.recent_hashes.add(passed);
        self.tell_tokens();
        self.publish();
        self.shared.metrics.events(&events, &std::mem::take(&mut self.tables.tally));
        self.shared.recent.push(events);
        for event in self.tables.lease_events.drain(..) {
            // Fails only when there are no receivers.
            let _ = self.shared.lease_events.send(event);
        }
        Ok(())
    }

    /// Tells of tokens: before the state is seen in which they hold or hold no more.
    fn tell_tokens(&mut self) {
        let tokens = &self.shared.tokens;
        for event in self.tables.token_events.drain(..) {
            match event {
                TokenEvent::Issued { user, token } => tokens.issue(&user, token.0),
                TokenEvent::User(user) => tokens.end_of(&user),
                TokenEvent::All => tokens.end_all(),
            }
        }
    }

    /// Shows the present state to readers.
    pub(super) fn publish(&self) {
        let state = snapshot(&self.tables, &self.facts);
        let before = self.shared.published.swap(Arc::new(state));
        let state = self.shared.published.load();
        self.shared.metrics.published(&state);
        if !Arc::ptr_eq(&before.members, &state.members) {
            self.shared.metrics.cluster_version(state.members.cluster_version());
        }
    }

    /// Does a bounded piece of background work: compaction first, then an index checkpoint when one
    /// is due. Returns when there is more to do.
    ///
    /// # Errors
    /// The store failed: the process must stop.
    pub fn maintain(&mut self) -> Result<Upkeep, StateError> {
        let marks = self.tables.compactions;
        let now = self.clock.now();
        if let Some(sweep) = self.sweep.take().or_else(|| self.due_sweep(now)) {
            return self.sweep(sweep, now);
        }
        self.checkpoints.consider(&self.engine, &self.tables.writer, marks)?;
        Ok(self.retired.tidy().map_or(Upkeep::Done, |wait| Upkeep::Rest(now + wait)))
    }

    fn due_sweep(&self, now: Instant) -> Option<Sweep> {
        let (marks, trim) = (self.tables.compactions, self.tables.v2_trim);
        if marks.finished < marks.scheduled {
            return Some(Sweep::new(Scope::All, marks.scheduled, now, self.pace));
        }
        // A trim is small, and writes may wait for the room that it makes: no pauses.
        let pace = CompactionThrottle::default();
        trim.is_unfinished().then(|| Sweep::new(Scope::V2, trim.revision, now, pace))
    }

    /// Whether [`Self::maintain`] has nothing to do, nor is anything done that it began, and the database
    /// keeps up.
    pub(super) fn is_at_rest(&self) -> bool {
        let marks = self.tables.compactions;
        self.engine.takes_more()
            && self.sweep.is_none()
            && marks.finished >= marks.scheduled
            && !self.tables.v2_trim.is_unfinished()
            && self.checkpoints.is_at_rest(&self.tables.writer, marks)
            && self.retired.is_empty()
    }

    /// Does the next step of a compaction.
    fn sweep(&mut self, mut sweep: Sweep, begun: Instant) -> Result<Upkeep, StateError> {
        let step = sweep.step(begun, &mut self.tables.writer, &mut self.write_behind)?;
        match step {
            Step::Searched => {
                self.shared.metrics.compaction_index_step(self.clock.now() - begun);
                self.publish();
            }
            Step::Deleted => self.publish(),
            Step::Complete => {
                match sweep.scope {
                    Scope::All => self.finish(&sweep)?,
                    Scope::V2 => self.tables.v2_trim.finished = sweep.at,
                }
                self.publish();
                return Ok(Upkeep::More);
            }
            Step::Begun | Step::Waits(_) => {}
        }
        self.sweep = Some(sweep);
        Ok(if let Step::Waits(end) = step { Upkeep::Rest(end) } else { Upkeep::More })
    }

    /// Notes that a compaction is carried out, and tells those who wait for it.
    fn finish(&mut self, sweep: &Sweep) -> Result<(), StateError> {
        self.tables.compactions.finished = sweep.at;
        let mut batch = self.engine.batch();
        self.tables.compactions.store(&mut batch);
        self.write_behind.leave(batch)?;
        failpoint::hit(Point::CompactionDone);
        let took = self.clock.now() - sweep.begun;
        self.shared.metrics.compaction(took, self.clock.unix());
        let in_use = self.tables.writer.live();
        tracing::info!(
            "compact-revision" = sweep.at,
            ?took,
            "deleted-records" = sweep.deleted,
            "current-db-size-bytes" = self.engine.disk_bytes().max(in_use),
            "current-db-size-in-use-bytes" = in_use,
            "finished scheduled compaction"
        );
        self.release(sweep.at);
        Ok(())
    }

    /// Wakes those who wait for a compaction up to `finished`.
    pub(super) fn release(&mut self, finished: i64) {
        let waiters = std::mem::take(&mut self.tables.waiters);
        for waiter in waiters {
            if waiter.at <= finished {
                // Fails only when the waiter went away.
                let _ = waiter.done.send(());
            } else {
                self.tables.waiters.push(waiter);
            }
        }
    }

    /// Makes everything applied so far survive a power cut. Returns the id of the newest entry it
    /// covers, as [`Self::applied`]: the log up to there may go.
    ///
    /// # Errors
    /// The store failed: the process must stop.
    pub fn persist(&mut self) -> Result<Option<Bytes>, StateError> {
        self.persisting().finish()?;
        Ok(self.applied())
    }

    /// As [`Self::persist`], for another thread to wait for the disk.
    pub fn persisting(&self) -> Persisting {
        Persisting { engine: self.engine.clone(), disk: self.shared.metrics.disk.clone() }
    }

    /// Persists, writes an index checkpoint in place and has the memory buffers written out, so that the
    /// next start is quick; for an orderly stop. What is only for speed and fails is logged.
    ///
    /// # Errors
    /// The store failed.
    pub fn close(mut self) -> Result<(), StateError> {
        if self.sweep.is_none() {
            let marks = self.tables.compactions;
            self.checkpoints.write_now(&self.engine, &self.tables.writer, marks)?;
        }
        self.engine.persist()?;
        if let Err(error) = self.engine.flush() {
            tracing::warn!(%error, "memory buffers are not written out; the next start replays them");
        }
        Ok(())
    }
}

/// Makes what was applied before it was made survive a power cut, once it is finished.
pub struct Persisting {
    engine: Engine,
    disk: Disk,
}

impl Persisting {
    /// Waits for the disk.
    ///
    /// # Errors
    /// The store failed: the process must stop.
    pub fn finish(self) -> Result<(), StateError> {
        failpoint::hit(Point::PersistBefore);
        let begun = Clock.now();
        self.engine.persist()?;
        self.disk.snapshot(Clock.now() - begun);
        failpoint::hit(Point::PersistAfter);
        Ok(())
    }
}

fn snapshot(tables: &Tables, facts: &Facts) -> Published {
    let progress = &facts.progress;
    Published {
        records: Arc::clone(&tables.records),
        root: tables.writer.root(),
        revision: progress.revision,
        compacted: tables.writer.compacted(),
        v2_trim: tables.v2_trim,
        applied: progress.applied,
        hash: facts.rolling.at(progress.applied),
        live: tables.writer.live(),
        freed: tables.writer.freed(),
        compacting: tables.compactions.finished < tables.compactions.scheduled,
        alarms: Arc::clone(&tables.alarms),
        members: Arc::clone(&tables.members),
        auth: Arc::clone(&tables.auth),
    }
}
