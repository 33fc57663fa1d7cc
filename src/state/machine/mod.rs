//! [`Machine`], the single writer of the replicated state.

mod applying;
mod held_history;
mod inline_apply;
pub(super) mod options;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use tokio::sync::{broadcast, watch};

use super::alarm::Alarms;
use super::apply::Tables;
use super::error::StateError;
use super::hash::baseline::Comparable;
use super::hash::reported::ReportedHashes;
use super::metrics::{DiskMetrics, Metrics};
use super::mvcc::compaction::{CompactionThrottle, Scope, Step, Sweep};
use super::mvcc::holds::Holds;
use super::mvcc::recent_events::RecentEvents;
use super::persistence::index_checkpoints::Checkpoints;
use super::persistence::load::{Loaded, LogState};

use super::hash::recent::RecentHashes;
use super::persistence::progress;
use super::persistence::write_behind::WriteBehind;
use super::published::Published;
use super::quota;
use super::reader::Reader;
use super::shared::Shared;
use super::snapshot::receive::SnapshotInbox;
use super::snapshot::replaced_states::ReplacedStates;
use etcd_base::failpoint::{self, Point};
use etcd_base::tasks::Supervisor;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::clock::unix_time;
use etcd_base::types::ids::MemberId;
use etcd_storage::encryption::Cipher;
use etcd_storage::engine::Engine;

use options::Options;

/// Capacity of the lease event channel. A subscriber that lags further must reload the lease table.
const LEASE_EVENTS: usize = 8192;
/// Polling interval while a compaction or an index checkpoint waits for the checkpoint before it,
/// or a compaction for earlier readers.
const CHECKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// When [`Machine::maintain`] should be called again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Maintenance {
    /// No background work is due before the next applied entry.
    Done,
    /// Background work is pending and should continue immediately.
    More,
    /// Background work should continue at this instant, or after the next applied entry.
    Rest(Instant),
}

/// The replicated state and its single writer.
pub struct Machine {
    pub(super) engine: Engine,
    pub(super) write_behind: WriteBehind,
    pub(super) tables: Tables,
    pub(super) log_state: LogState,
    pub(super) sweep: Option<Sweep>,
    pace: CompactionThrottle,
    pub(super) cache_bytes: usize,
    intake: Option<SnapshotInbox>,
    /// See [`Self::respond_as`].
    responder: Option<MemberId>,
    /// The trail that the next batch stores.
    unsaved_trail: Option<Bytes>,
    pub(super) checkpoints: Checkpoints,
    pub(super) replaced_states: ReplacedStates,
    pub(super) supervisor: Option<Supervisor>,
    pub(super) shared: Arc<Shared>,
}

impl Machine {
    /// Opens the state in an engine: rebuilds the index and resumes an unfinished compaction.
    pub fn open(
        engine: Engine,
        options: &Options,
        registry: &Registry,
    ) -> Result<(Self, Reader), StateError> {
        let cipher = engine.cipher().cloned();
        Self::open_with(|| Ok(engine), cipher.as_ref(), options, registry)
    }

    /// As [`Self::open`], reading the index checkpoint while `open` opens the engine, which
    /// must have `cipher`.
    pub fn open_with<E: From<StateError>>(
        open: impl FnOnce() -> Result<Engine, E>,
        cipher: Option<&Cipher>,
        options: &Options,
        registry: &Registry,
    ) -> Result<(Self, Reader), E> {
        let (engine, loaded) = Loaded::open(open, options.checkpoint.as_deref(), cipher)?;
        tracing::info!(
            "current-rev" = loaded.log_state.progress.revision,
            "applied-index" = loaded.log_state.progress.applied,
            "replayed-records" = loaded.origin.replayed,
            "from-checkpoint" = loaded.origin.chain.is_some(),
            "kvstore restored"
        );
        let origin = loaded.origin;
        let quota = quota::bytes(options.quota);
        let (log_state, mut tables) =
            loaded.into_tables(&engine, Arc::default(), options.cache_bytes, quota);
        tables.tolerates_excess = options.tolerates_excess;
        let revision = log_state.progress.revision;
        let compacted = tables.compactions.scheduled;
        let shared = Arc::new(Shared {
            published: ArcSwap::from_pointee(snapshot(&tables, &log_state)),
            recent_hashes: RecentHashes::new(log_state.rolling.at(log_state.progress.applied)),
            comparable: Comparable::new(log_state.rolling.content, log_state.progress.applied),
            reported_hashes: ReportedHashes::default(),
            leases: Arc::clone(&tables.leases),
            lease_events: broadcast::Sender::new(LEASE_EVENTS),
            auth_changes: watch::Sender::new(()),
            recent: RecentEvents::new(revision, compacted, options.recent_bytes),
            holds: Holds::default(),
            tokens: Arc::clone(&options.tokens),
            quota,
            has_rates: AtomicBool::new(tables.limits.has_rates()),
            metrics: Metrics::new(registry),
        });

        shared.metrics.alarms(&Alarms::default(), &tables.alarms);
        let reader = Reader::new(Arc::clone(&shared));
        let supervisor = options.supervisor.clone();
        let machine = Self {
            engine,
            write_behind: WriteBehind::new(
                &tables.records,
                &shared.metrics.disk,
                supervisor.as_ref(),
            ),
            checkpoints: Checkpoints::new(options, origin, &tables.writer),
            tables,
            log_state,
            sweep: None,
            pace: options.pace,
            cache_bytes: options.cache_bytes,
            intake: options.intake.clone(),
            responder: None,
            unsaved_trail: None,
            replaced_states: ReplacedStates::new(supervisor.clone()),
            supervisor,
            shared,
        };
        Ok((machine, reader))
    }

    /// Log ID of the newest applied Raft entry; `None` before the first.
    pub fn applied(&self) -> Option<Bytes> {
        self.log_state.started.then(|| self.log_state.progress.log_id.clone())
    }

    /// The newest applied Raft membership, in the consensus layer's encoding.
    pub fn membership(&self) -> Option<Bytes> {
        self.log_state.membership.clone()
    }

    /// The terms of the applied entries, in the consensus layer's encoding.
    pub fn trail(&self) -> Result<Option<Bytes>, StateError> {
        progress::trail(&self.engine.view())
    }

    /// Replaces the trail, atomically with the next entries that are applied.
    pub fn set_trail(&mut self, trail: Bytes) {
        self.unsaved_trail = Some(trail);
    }

    /// Log ID of the last snapshot installed from another member. Equals [`Self::applied`] until
    /// the next entry is applied.
    pub fn received(&self) -> Option<Bytes> {
        self.log_state.received.clone()
    }

    /// The inbox that stores Raft snapshots arriving from other members, if one is configured.
    pub fn intake(&self) -> Option<SnapshotInbox> {
        self.intake.clone()
    }

    /// Makes the current state visible to readers.
    pub(super) fn publish(&self) {
        let state = Arc::new(snapshot(&self.tables, &self.log_state));
        let before = self.shared.published.swap(Arc::clone(&state));
        if !Arc::ptr_eq(&before.alarms, &state.alarms) {
            self.shared.metrics.alarms(&before.alarms, &state.alarms);
        }
        if !Arc::ptr_eq(&before.limits, &state.limits) {
            self.shared.has_rates.store(state.limits.has_rates(), Ordering::Relaxed);
        }
        if before.auth.revision() != state.auth.revision()
            || before.auth.is_enabled() != state.auth.is_enabled()
        {
            self.shared.auth_changes.send_replace(());
        }
        self.shared.metrics.published(&state);
    }

    /// Does a bounded step of background work: compaction first, then an index checkpoint if one is
    /// due.
    pub fn maintain(&mut self) -> Result<Maintenance, StateError> {
        let compactions = self.tables.compactions;
        let now = Instant::now();
        if let Some(mut sweep) = self.sweep.take().or_else(|| self.due_sweep(now)) {
            if self.checkpoints.admit(&sweep, &self.engine, &self.tables.writer, compactions)?
                && self.may_sweep(&mut sweep, now)
            {
                return self.sweep(sweep, now);
            }
            self.sweep = Some(sweep);
            return Ok(Maintenance::Rest(now + CHECKPOINT_POLL_INTERVAL));
        }
        self.checkpoints.start_if_due(&self.engine, &self.tables.writer, compactions)?;
        let is_put_off = self.checkpoints.is_due(&self.tables.writer, compactions);
        let wait = self.replaced_states.tidy().or(is_put_off.then_some(CHECKPOINT_POLL_INTERVAL));
        Ok(wait.map_or(Maintenance::Done, |wait| Maintenance::Rest(now + wait)))
    }

    fn due_sweep(&self, now: Instant) -> Option<Sweep> {
        let compactions = self.tables.compactions;
        let trim = self.tables.v2_trim;
        if compactions.finished < compactions.scheduled {
            return Some(Sweep::new(Scope::All, compactions.scheduled, now, self.pace));
        }
        // Compacting the v2 API's history is not throttled: it is small, and writes may be waiting
        // for the quota it frees.
        let pace = CompactionThrottle::default();
        trim.is_unfinished().then(|| Sweep::new(Scope::V2, trim.revision, now, pace))
    }

    /// Whether no background work is pending or running, and fjall keeps up with writes.
    pub(super) fn is_idle(&self) -> bool {
        let compactions = self.tables.compactions;
        self.engine.takes_more()
            && self.sweep.is_none()
            && compactions.finished >= compactions.scheduled
            && !self.tables.v2_trim.is_unfinished()
            && self.checkpoints.is_idle(&self.tables.writer, compactions)
            && self.replaced_states.is_empty()
    }

    /// Does the next step of a compaction.
    fn sweep(&mut self, mut sweep: Sweep, begun: Instant) -> Result<Maintenance, StateError> {
        let dropped = sweep.dropped;
        let step = sweep.step(begun, &mut self.tables.writer, &mut self.write_behind)?;
        self.checkpoints.swept(sweep.dropped - dropped, step == Step::Complete);
        match step {
            Step::Searched => {
                self.shared.metrics.compaction_index_step(Instant::now() - begun);
                self.publish();
            }
            Step::Deleted => self.publish(),
            Step::Complete => {
                match sweep.scope {
                    Scope::All => self.finish(&sweep)?,
                    Scope::V2 => self.tables.v2_trim.finished = sweep.at,
                }
                self.publish();
                return Ok(Maintenance::More);
            }
            Step::Begun | Step::Waits(_) => {}
        }
        self.sweep = Some(sweep);
        Ok(if let Step::Waits(end) = step { Maintenance::Rest(end) } else { Maintenance::More })
    }

    /// Records that a compaction has finished and wakes the clients waiting for it.
    fn finish(&mut self, sweep: &Sweep) -> Result<(), StateError> {
        self.tables.compactions.finished = sweep.at;
        let mut batch = self.engine.batch();
        self.tables.compactions.store(&mut batch);
        progress::store_swept(sweep.at, self.tables.writer.freed(), &mut batch);
        self.write_behind.submit(batch)?;
        failpoint::hit(Point::CompactionDone);
        let took = Instant::now() - sweep.begun;
        self.shared.metrics.compaction(took, unix_time());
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

    /// Wakes the clients waiting for a physical compaction at or below `finished`.
    pub(super) fn release(&mut self, finished: i64) {
        let waiters = std::mem::take(&mut self.tables.waiters);
        for waiter in waiters {
            if waiter.at <= finished {
                // Sending fails only if the client no longer waits for the compaction.
                let _ = waiter.done.send(());
            } else {
                self.tables.waiters.push(waiter);
            }
        }
    }

    /// Syncs everything applied so far to disk. Returns the log ID of the newest entry covered; the
    /// Raft log may be purged up to it.
    pub fn persist(&mut self) -> Result<Option<Bytes>, StateError> {
        self.persisting().finish()?;
        Ok(self.applied())
    }

    /// Like [`Self::persist`], but returns a handle with which another thread waits for the sync.
    pub fn persisting(&self) -> Persisting {
        Persisting { engine: self.engine.clone(), disk: self.shared.metrics.disk.clone() }
    }

    /// Shuts down cleanly: syncs, writes an index checkpoint and flushes fjall's memtables, so that
    /// the next start is fast. A failed flush is only logged.
    pub fn close(mut self) -> Result<(), StateError> {
        if self.sweep.is_none() {
            let compactions = self.tables.compactions;
            self.checkpoints.write_now(&self.engine, &self.tables.writer, compactions)?;
        }
        self.engine.persist()?;
        if let Err(error) = self.engine.flush() {
            tracing::warn!(%error, "memtables were not flushed; etcd will replay their writes at the next startup");
        }
        Ok(())
    }
}

/// A pending sync of everything that was applied before this handle was created.
pub struct Persisting {
    engine: Engine,
    disk: DiskMetrics,
}

impl Persisting {
    /// Blocks until the state is synced to disk.
    pub fn finish(self) -> Result<(), StateError> {
        failpoint::hit(Point::PersistBefore);
        let begun = Instant::now();
        self.engine.persist()?;
        self.disk.snapshot(Instant::now() - begun);
        failpoint::hit(Point::PersistAfter);
        Ok(())
    }
}

fn snapshot(tables: &Tables, log_state: &LogState) -> Published {
    let progress = &log_state.progress;
    Published {
        records: Arc::clone(&tables.records),
        root: tables.writer.root(),
        revision: progress.revision,
        compacted: tables.writer.compacted(),
        retained: tables.retained,
        v2_trim: tables.v2_trim,
        applied: progress.applied,
        hash: log_state.rolling.at(progress.applied),
        live: tables.writer.live(),
        freed: tables.writer.freed(),
        compacting: tables.compactions.finished < tables.compactions.scheduled,
        alarms: Arc::clone(&tables.alarms),
        members: Arc::clone(&tables.members),
        auth: Arc::clone(&tables.auth),
        limits: Arc::clone(&tables.limits),
    }
}
