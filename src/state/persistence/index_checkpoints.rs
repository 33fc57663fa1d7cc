//! When index checkpoints and their increments are written, and by which thread.
//!
//! A start reads the records above the newest of them, so one is due after a fixed amount of
//! writing. It is an increment until a good part of the index has changed, which keeps the cost of
//! full checkpoints proportional to the writes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::{CheckpointError, StateError};
use crate::machine::options::Options;
use crate::mvcc::checkpoint::{self, Increment, Stamp};
use crate::mvcc::compaction::{Scope, Sweep};
use crate::mvcc::index::Root;
use crate::mvcc::rebuild_index::Origin;
use crate::mvcc::write::Writer;
use crate::persistence::background_thread::spawn_or_warn;
use crate::persistence::progress::Compactions;
use etcd_base::failpoint::{self, Point};
use etcd_base::tasks::Supervisor;
use etcd_storage::disk_space::{FreeSpace, Space, is_full};
use etcd_storage::engine::Engine;
use etcd_storage::gradual_removal;

/// Bytes that a start reads in the time it needs to put one record into the index.
const BYTES_PER_RECORD: u64 = 1024;
/// A full checkpoint is written once one in this many of the index's records has come or gone.
const CHANGED_SHARE: u64 = 4;
/// Increments after which a full checkpoint is written, since a start merges all of them.
const INCREMENTS: usize = 32;
/// The limit during a compaction, which allows no full checkpoint: a start opens each of them.
const INCREMENTS_WHILE_SWEEPING: usize = 256;

/// Writes index checkpoints often enough to keep startup fast.
pub(crate) struct Checkpoints {
    path: Option<PathBuf>,
    interval: u64,
    /// Free disk space, checked before each index checkpoint.
    space: Space,
    supervisor: Option<Supervisor>,
    newest: Newest,
    /// Records that compactions have dropped from the index since it was loaded.
    dropped: u64,
    phase: Phase,
    status: Arc<Status>,
}

/// The most recently started full checkpoint with its increments.
struct Newest {
    stamp: Stamp,
    /// The number of increments; `None` if there is nothing that another one could continue.
    increments: Option<usize>,
    /// Records that the increments add, and records compacted away, since the full checkpoint.
    outdated: u64,
    /// Records, dropped ones included, and bytes that had been written at the stamp's revision.
    records: u64,
    bytes: u64,
}

impl Newest {
    const NONE: Self = Self {
        stamp: Stamp { revision: 0, compacted: -1 },
        increments: None,
        outdated: 0,
        records: 0,
        bytes: 0,
    };
}

/// How far the current compaction has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The index is untouched, or there is no compaction.
    Unswept,
    /// The index checkpoint that must precede the compaction has been started.
    Covering,
    /// The index no longer lists records that still have to be deleted.
    Sweeping,
}

/// What the writing thread reports.
#[derive(Default)]
struct Status {
    /// Set while a file is being written. Stays set after a failure, so that none is tried again.
    is_busy: AtomicBool,
    /// Whether the most recent file was left out, so that no increment may follow it.
    is_skipped: AtomicBool,
}

impl Checkpoints {
    pub(crate) fn new(options: &Options, origin: Origin, writer: &Writer) -> Self {
        let newest = origin.chain.map_or(Newest::NONE, |chain| Newest {
            stamp: chain.stamp,
            increments: Some(chain.increments),
            outdated: chain.added,
            records: records(writer).saturating_sub(origin.replayed),
            bytes: writer.written().saturating_sub(origin.replayed_bytes),
        });
        Self {
            path: options.checkpoint.clone(),
            interval: options.checkpoint_interval,
            space: options
                .intake
                .as_ref()
                .map_or_else(Space::unlimited, |intake| intake.engine.space.clone()),
            supervisor: options.supervisor.clone(),
            newest,
            dropped: 0,
            phase: Phase::Unswept,
            status: Arc::default(),
        }
    }

    /// Switches to the index checkpoint file of a newly installed snapshot. A checkpoint in
    /// progress still goes to the old file.
    pub(crate) fn move_to(&mut self, path: PathBuf) {
        self.path = self.path.is_some().then_some(path);
        self.newest = Newest::NONE;
        self.dropped = 0;
        self.phase = Phase::Unswept;
        self.status = Arc::default();
    }

    /// Starts an index checkpoint if one is due. Only for when no compaction is pending.
    pub(crate) fn start_if_due(
        &mut self,
        engine: &Engine,
        writer: &Writer,
        compactions: Compactions,
    ) -> Result<(), StateError> {
        if self.is_busy() || !self.is_due(writer, compactions) {
            return Ok(());
        }
        self.begin(engine, writer, compactions, self.wants_full(writer))
    }

    /// Starts an index checkpoint if one is due beside `sweep`, and returns whether that may do its
    /// next step.
    ///
    /// A start cannot replay deleted records. So unless the whole store is quickly read, a
    /// compaction waits until a checkpoint has reached its revision. The trims of API version 2 do
    /// not: writes may be waiting for them.
    pub(crate) fn admit(
        &mut self,
        sweep: &Sweep,
        engine: &Engine,
        writer: &Writer,
        compactions: Compactions,
    ) -> Result<bool, StateError> {
        if self.phase == Phase::Sweeping {
            let has_room = |count| count < INCREMENTS_WHILE_SWEEPING;
            let is_due = self.is_overtaken(compactions) || self.is_behind(writer);
            if is_due && !self.is_busy() && self.increments().is_some_and(has_room) {
                self.begin(engine, writer, compactions, false)?;
            }
            return Ok(true);
        }
        if sweep.scope == Scope::All && self.is_much(records(writer), writer.live()) {
            if self.phase == Phase::Unswept && !self.is_busy() {
                self.phase = Phase::Covering;
                let is_full = self.is_exhausted() || self.is_bloated(writer);
                if is_full || self.newest.stamp.revision < sweep.at {
                    self.begin(engine, writer, compactions, is_full)?;
                }
            }
            if self.phase == Phase::Unswept || self.is_busy() {
                return Ok(false);
            }
        }
        self.phase = Phase::Sweeping;
        if self.newest.stamp.revision < sweep.at {
            // The next increment would lack the tombstones that this compaction drops.
            self.newest.increments = None;
        }
        Ok(true)
    }

    /// Accounts for a compaction step that has dropped `records` from the index.
    pub(crate) fn swept(&mut self, records: u64, is_complete: bool) {
        self.dropped += records;
        self.newest.outdated += records;
        if is_complete {
            self.phase = Phase::Unswept;
        }
    }

    /// Whether no index checkpoint is in progress or due.
    pub(crate) fn is_idle(&self, writer: &Writer, compactions: Compactions) -> bool {
        !self.is_due(writer, compactions) && !self.is_busy()
    }

    fn is_busy(&self) -> bool {
        self.status.is_busy.load(Ordering::Acquire)
    }

    fn increments(&self) -> Option<usize> {
        self.newest.increments.filter(|_| !self.status.is_skipped.load(Ordering::Acquire))
    }

    /// Whether a start should be spared from reading this many records or bytes.
    fn is_much(&self, records: u64, bytes: u64) -> bool {
        self.path.is_some() && records.max(bytes / BYTES_PER_RECORD) >= self.interval
    }

    fn unlisted(&self, writer: &Writer) -> u64 {
        (records(writer) + self.dropped).saturating_sub(self.newest.records)
    }

    fn is_behind(&self, writer: &Writer) -> bool {
        self.is_much(self.unlisted(writer), writer.written().saturating_sub(self.newest.bytes))
    }

    /// Whether the newest file is below the compacted revision, and so of no use to the next start.
    fn is_overtaken(&self, compactions: Compactions) -> bool {
        (1..compactions.scheduled).contains(&self.newest.stamp.revision)
    }

    /// Whether a start would load many records that a compaction has dropped, and drop them again.
    fn is_bloated(&self, writer: &Writer) -> bool {
        let outdated = self.newest.outdated;
        self.is_much(outdated, 0) && outdated >= records(writer) / CHANGED_SHARE
    }

    /// Whether the next file must be a full checkpoint, however little has changed.
    fn is_exhausted(&self) -> bool {
        self.increments().is_none_or(|count| count >= INCREMENTS)
    }

    pub(crate) fn is_due(&self, writer: &Writer, compactions: Compactions) -> bool {
        self.is_overtaken(compactions) || self.is_bloated(writer) || self.is_behind(writer)
    }

    fn wants_full(&self, writer: &Writer) -> bool {
        let changed = self.newest.outdated.saturating_add(self.unlisted(writer));
        self.is_exhausted() || changed >= records(writer) / CHANGED_SHARE
    }

    fn begin(
        &mut self,
        engine: &Engine,
        writer: &Writer,
        compactions: Compactions,
        is_full: bool,
    ) -> Result<(), StateError> {
        let Some(path) = self.path.clone() else { return Ok(()) };
        let revision = writer.visible();
        let unlisted = self.unlisted(writer);
        let newest = &mut self.newest;
        let part = match newest.increments.filter(|_| !is_full) {
            Some(count) => {
                let number = count + 1;
                let above = newest.stamp.revision;
                newest.increments = Some(number);
                newest.stamp.revision = revision;
                newest.outdated += unlisted;
                Part::Increment(Increment { number, above, revision })
            }
            None => {
                newest.stamp = Stamp { revision, compacted: compactions.finished };
                newest.increments = Some(0);
                newest.outdated = 0;
                Part::Full(newest.stamp)
            }
        };
        newest.records = records(writer) + self.dropped;
        newest.bytes = writer.written();
        self.status = Arc::new(Status { is_busy: true.into(), ..Status::default() });
        let root = writer.root();
        let status = Arc::clone(&self.status);
        let engine = engine.clone();
        let space = self.space.clone();
        let job = move || {
            let replaced = save(&engine, &root, part, &path, &space)?;
            drop((root, engine));
            // Report now: shutdown need not wait while the replaced files are freed.
            status.end(replaced.is_none());
            for file in replaced.into_iter().flatten() {
                // If gradual truncation fails, closing the file frees its space anyway.
                let _ = gradual_removal::give_back(&file);
            }
            Ok(())
        };
        let Some(supervisor) = &self.supervisor else { return job() };
        if !spawn_or_warn(supervisor, "index-checkpoint", job) {
            self.status.end(true);
        }
        Ok(())
    }

    /// Writes a full index checkpoint, unless the newest one is up to date. Never call it during a
    /// compaction.
    pub(crate) fn write_now(
        &mut self,
        engine: &Engine,
        writer: &Writer,
        compactions: Compactions,
    ) -> Result<(), StateError> {
        let stamp = Stamp { revision: writer.visible(), compacted: compactions.finished };
        let fresh = self.newest.stamp == stamp && self.increments() == Some(0);
        let Some(path) = self.path.as_deref().filter(|_| !fresh) else { return Ok(()) };
        if self.is_busy() {
            return Ok(());
        }
        save(engine, &writer.root(), Part::Full(stamp), path, &self.space).map(drop)
    }
}

impl Status {
    fn end(&self, is_skipped: bool) {
        self.is_skipped.store(is_skipped, Ordering::Release);
        self.is_busy.store(false, Ordering::Release);
    }
}

fn records(writer: &Writer) -> u64 {
    writer.view().root.revisions()
}

#[derive(Clone, Copy, Debug)]
enum Part {
    Full(Stamp),
    Increment(Increment),
}

/// Writes an index checkpoint and returns the files it replaced; `None` for lack of space, which
/// only slows the next start. Any other error is a disk failure that puts other writes in doubt too.
fn save(
    engine: &Engine,
    root: &Root,
    part: Part,
    path: &Path,
    space: &Space,
) -> Result<Option<Vec<File>>, StateError> {
    let no_space = || {
        tracing::warn!(path = %path.display(), "skipped saving the key index because disk space \
             is low; the next startup may be slower");
        Ok(None)
    };
    // Skip the index checkpoint if disk space is scarce: accepted writes need the space more.
    if space.refresh() != FreeSpace::Ample || !space.takes(checkpoint::size(root)) {
        return no_space();
    }
    failpoint::hit(Point::CheckpointBegun);
    // Sync the records first: a checkpoint ahead of them would be rejected after a power cut.
    engine.persist()?;
    failpoint::hit(Point::CheckpointPersisted);
    let written = match part {
        Part::Full(stamp) => checkpoint::write(root, stamp, path, engine.cipher()),
        Part::Increment(increment) => {
            checkpoint::write_increment(root, increment, path, engine.cipher())
        }
    };
    match written {
        Ok(replaced) => {
            tracing::debug!(?part, "index checkpoint written");
            Ok(Some(replaced))
        }
        Err(CheckpointError::Io { source, .. }) if is_full(&source) => no_space(),
        Err(error) => Err(error.into()),
    }
}
