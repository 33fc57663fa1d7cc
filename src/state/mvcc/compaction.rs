//! Runs compactions in steps: sweeps the index a few leaves at a time, then deletes the records
//! that it has dropped in the order of their revisions.
//!
//! The compacted revision is on disk before the first record is deleted, so reads below it already
//! fail. After a restart an unfinished sweep starts over; deleting twice is harmless.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::holds::Delay;
use super::index::{DeletionQueue, Dropped};
use super::write::Writer;
use crate::error::StateError;
use crate::persistence::write_behind::WriteBehind;
use etcd_base::types::range::{KeyRange, V2_PREFIX};

/// Maximum leaves of the key index that one compaction step visits.
const LEAVES: usize = 32;
/// Maximum records per deletion batch. Entries applied meanwhile are committed after that batch.
/// A step through the index ends once it has found as many.
const RECORDS: usize = 512;
/// Polling interval while a deletion batch is in progress.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Polling interval while defragmentation or a snapshot export blocks deletions.
const BLOCKED_INTERVAL: Duration = Duration::from_millis(50);

/// Limits compaction speed: records are deleted in batches, with a pause after each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionThrottle {
    /// How many compacted MVCC records are deleted in one batch, at least one.
    pub batch: usize,
    /// The pause after each batch of compaction deletions; zero for none.
    pub pause: Duration,
}

impl Default for CompactionThrottle {
    fn default() -> Self {
        Self { batch: 1000, pause: Duration::ZERO }
    }
}

/// Which keys a compaction covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    /// Only the keys of the v2 API, whose history is compacted separately.
    V2,
}

impl Scope {
    fn range(self) -> KeyRange {
        match self {
            Self::All => KeyRange::From(Bytes::new()),
            Self::V2 => KeyRange::prefix(Bytes::from_static(V2_PREFIX)),
        }
    }
}

pub(crate) struct Sweep {
    pub(crate) at: i64,
    pub(crate) scope: Scope,
    pub(crate) delay: Delay,
    from: Option<Bytes>,
    swept: bool,
    /// The records dropped from the last leaf that are not queued yet.
    found: Dropped,
    /// MVCC records that compaction has removed from the key index but not yet from disk.
    to_delete: DeletionQueue,
    /// Number of records removed from the key index.
    pub(crate) dropped: u64,
    under_way: Option<Deletion>,
    pub(crate) deleted: u64,
    pub(crate) begun: Instant,
    pace: CompactionThrottle,
    /// Records that may still be deleted before the next throttle pause.
    left: usize,
    /// When the throttle pause after the last batch of compaction deletions ends.
    resumes: Option<Instant>,
}

/// A deletion batch in progress on the write-behind thread.
struct Deletion {
    records: u64,
    freed: oneshot::Receiver<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Part of the key index was searched for records to compact.
    Searched,
    /// Deleting a batch of compacted records has started.
    Begun,
    /// Deleting a batch of compacted records has finished.
    Deleted,
    /// The compaction cannot continue before this instant.
    Waits(Instant),
    Complete,
}

impl Sweep {
    pub(crate) fn new(scope: Scope, at: i64, begun: Instant, pace: CompactionThrottle) -> Self {
        let pace = CompactionThrottle { batch: pace.batch.max(1), ..pace };
        Self {
            at,
            scope,
            delay: Delay::new(at, begun),
            from: None,
            swept: false,
            found: Dropped::default(),
            to_delete: DeletionQueue::default(),
            dropped: 0,
            under_way: None,
            deleted: 0,
            begun,
            pace,
            left: pace.batch,
            resumes: None,
        }
    }

    /// Does one bounded step of the compaction.
    pub(crate) fn step(
        &mut self,
        now: Instant,
        writer: &mut Writer,
        write_behind: &mut WriteBehind,
    ) -> Result<Step, StateError> {
        if let Some(deletion) = &mut self.under_way {
            if let Ok(freed) = deletion.freed.try_recv() {
                writer.shrink(freed);
                self.deleted += deletion.records;
                self.under_way = None;
                if self.left == 0 {
                    self.left = self.pace.batch;
                    self.resumes = now.checked_add(self.pace.pause);
                }
                return Ok(Step::Deleted);
            }
            return Ok(Step::Waits(now + POLL_INTERVAL));
        }
        if let Some(resumes) = self.resumes.filter(|resumes| *resumes > now) {
            return Ok(Step::Waits(resumes));
        }
        if self.search(writer) {
            return Ok(Step::Searched);
        }
        if self.to_delete.is_empty() {
            return Ok(Step::Complete);
        }
        let Some(lock) = write_behind.may_delete() else {
            return Ok(Step::Waits(now + BLOCKED_INTERVAL));
        };
        let due = self.to_delete.pop(self.left.min(RECORDS));
        self.left -= due.len();
        let records = due.len() as u64;
        let freed = write_behind.delete(due, writer.freed(), lock)?;
        self.under_way = Some(Deletion { records, freed });
        Ok(Step::Begun)
    }

    /// Queues the records that a bounded part of the key index drops. Returns `false` if the whole
    /// index has been searched before.
    fn search(&mut self, writer: &mut Writer) -> bool {
        let mut leaves = 0;
        let mut queued = 0;
        while queued < RECORDS {
            if let Some(records) = self.found.next() {
                queued += records.len();
                self.to_delete.extend(records);
            } else if self.swept || leaves == LEAVES {
                break;
            } else {
                let step = writer.sweep(&self.scope.range(), self.at, self.from.take(), 1);
                self.dropped += step.dropped.len() as u64;
                self.found = step.dropped;
                self.swept = step.next.is_none();
                self.from = step.next;
                leaves += 1;
            }
        }
        leaves + queued > 0
    }
}
