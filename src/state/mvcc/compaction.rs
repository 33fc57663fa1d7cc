//! Carrying out compactions: sweep the index a few leaves at a time, delete what it dropped.
//!
//! The compacted revision is on disk before the first record goes, so reads below it already fail.
//! After a restart the sweep of an unfinished compaction begins anew; deleting twice is harmless.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::index::Dropped;
use super::write::Writer;
use crate::state::error::StateError;
use crate::state::write_behind::{PendingDeletes, WriteBehind};
use crate::types::range::{KeyRange, V2_PREFIX};

/// Leaves of the index swept in one step.
const LEAVES: usize = 8;
/// Records deleted together: what is applied meanwhile is committed after them.
const RECORDS: usize = 512;
/// How soon to look again whether they are deleted.
const LOOK_AGAIN: Duration = Duration::from_millis(1);
/// How soon to look again whether records may be deleted.
const HELD_UP: Duration = Duration::from_millis(50);

/// How fast compactions go: batches of records, a pause after each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionThrottle {
    /// Records deleted in one batch, at least one.
    pub batch: usize,
    /// Pause after a batch; zero is none.
    pub pause: Duration,
}

impl Default for CompactionThrottle {
    /// No pause: apply does not wait for deletions. The size then matters little; it is etcd's.
    fn default() -> Self {
        Self { batch: 1000, pause: Duration::ZERO }
    }
}

/// The keys that a sweep compacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::state) enum Scope {
    All,
    /// Those of API version 2, after a trim.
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

/// A compaction being carried out.
pub(in crate::state) struct Sweep {
    /// The compacted revision.
    pub(in crate::state) at: i64,
    pub(in crate::state) scope: Scope,
    from: Option<Bytes>,
    swept: bool,
    /// Dropped from the index but not yet from the records.
    dropped: Dropped,
    /// The next of them; taken from the end, lowest revision last, so that neighbours on disk go
    /// together.
    doomed: PendingDeletes,
    under_way: Option<Deletion>,
    /// Records deleted so far.
    pub(in crate::state) deleted: u64,
    pub(in crate::state) begun: Instant,
    pace: CompactionThrottle,
    /// Records this batch may still delete.
    left: usize,
    /// End of the pause after the last batch.
    resumes: Option<Instant>,
}

/// Records that are being deleted.
struct Deletion {
    records: u64,
    freed: oneshot::Receiver<u64>,
}

/// What one step came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::state) enum Step {
    /// A part of the index was gone through.
    Searched,
    /// The deletion of some records was begun.
    Begun,
    /// Records are gone.
    Deleted,
    /// There is nothing to do before this moment.
    Waits(Instant),
    /// Everything is done.
    Complete,
}

impl Sweep {
    pub(in crate::state) fn new(
        scope: Scope,
        at: i64,
        begun: Instant,
        pace: CompactionThrottle,
    ) -> Self {
        let pace = CompactionThrottle { batch: pace.batch.max(1), ..pace };
        Self {
            at,
            scope,
            from: None,
            swept: false,
            dropped: Dropped::default(),
            doomed: PendingDeletes::new(),
            under_way: None,
            deleted: 0,
            begun,
            pace,
            left: pace.batch,
            resumes: None,
        }
    }

    /// Does a bounded piece at `now`.
    ///
    /// # Errors
    /// The store failed.
    pub(in crate::state) fn step(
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
            // What is searched meanwhile need not be waited for afterwards.
            return Ok(if self.search(writer) {
                Step::Searched
            } else {
                Step::Waits(now + LOOK_AGAIN)
            });
        }
        if let Some(resumes) = self.resumes.filter(|resumes| *resumes > now) {
            return Ok(Step::Waits(resumes));
        }
        if self.search(writer) {
            return Ok(Step::Searched);
        }
        if self.doomed.is_empty() {
            return Ok(Step::Complete);
        }
        let Some(right) = write_behind.may_delete() else { return Ok(Step::Waits(now + HELD_UP)) };
        let keep = self.doomed.len().saturating_sub(self.left.min(RECORDS));
        let mut due = self.doomed.split_off(keep);
        due.reverse();
        self.left -= due.len();
        let records = due.len() as u64;
        let freed = write_behind.delete(due, writer.freed(), right)?;
        self.under_way = Some(Deletion { records, freed });
        Ok(Step::Begun)
    }

    /// Finds more records to delete, unless there are some left, in a bounded part of the index.
    /// Returns whether it looked.
    fn search(&mut self, writer: &mut Writer) -> bool {
        if !self.doomed.is_empty() {
            return false;
        }
        let mut piece = self.dropped.next();
        if piece.is_none() {
            if self.swept {
                return false;
            }
            let step = writer.sweep(&self.scope.range(), self.at, self.from.take(), LEAVES);
            self.dropped = step.dropped;
            self.swept = step.next.is_none();
            self.from = step.next;
            piece = self.dropped.next();
        }
        self.doomed = piece.unwrap_or_default();
        self.doomed.sort_unstable_by_key(|(at, _)| std::cmp::Reverse(*at));
        true
    }
}
