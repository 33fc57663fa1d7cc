//! Write-behind of applied changes to fjall.
//!
//! fjall blocks writers for 50 ms and more while it merges millions of records. Applied entries are
//! already in the Raft log, so responses need not wait for that: a separate thread commits the
//! accumulated changes as one batch and deletes compacted records. Changes lost in a crash are
//! applied again from the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedRwLockWriteGuard, oneshot};

use crate::error::StateError;
use crate::metrics::DiskMetrics;
use crate::mvcc::batched_reads;
use crate::mvcc::record::Records;
use crate::persistence::background_thread::spawn_or_warn;
use crate::persistence::progress;
use etcd_base::failpoint::{self, Point};
use etcd_base::tasks::Supervisor;
use etcd_base::types::revision::Revision;
use etcd_storage::engine::{Batch, Staged};

/// How long applied changes accumulate before they are committed to fjall together.
const COMMIT_DELAY: Duration = Duration::from_millis(50);
/// A commit that waits for more changes checks at doubling intervals, up to this one, whether they
/// still arrive.
const MAX_GATHER_STEP: Duration = Duration::from_secs(1);
/// How long after the last flush its memtable is freed. Under load the next flush does that.
const RELEASE_DELAY: Duration = Duration::from_secs(3);
/// Interval for sampling the size on disk, which walks all of fjall's tables.
const SIZE_INTERVAL: Duration = Duration::from_secs(1);

/// Records to delete, ascending, and whether each is a tombstone.
pub(crate) type PendingDeletes = Vec<(Revision, bool)>;

/// The lock that compaction holds while it deletes MVCC records.
pub(crate) type DeletionLock = OwnedRwLockWriteGuard<()>;

enum Job {
    /// Applied changes have begun to wait for their commit to fjall.
    Commit(Waiting),
    /// Those changes have crossed a limit.
    Check,
    Delete(Deletion),
}

#[derive(Clone, Copy)]
struct Waiting {
    since: Instant,
    /// When a check last found that more had arrived.
    grown: Instant,
    /// When the changes are next checked, and their size at the last check.
    due: Instant,
    staged: Staged,
}

struct Deletion {
    to_delete: PendingDeletes,
    /// Total bytes that earlier deletions of compacted records have freed.
    freed: u64,
    /// Receives the number of bytes that deleting these records freed.
    done: oneshot::Sender<u64>,
    lock: DeletionLock,
}

/// Queues applied changes and deletions for fjall.
pub(crate) struct WriteBehind {
    committer: Committer,
    /// The write-behind thread. With `None`, writes happen inline.
    thread: Option<Thread>,
}

struct Thread {
    jobs: Sender<Job>,
    /// Whether the write-behind thread has a commit scheduled that it has not yet begun.
    commit_scheduled: Arc<AtomicBool>,
    /// What was staged after the last batch.
    staged: Staged,
}

impl WriteBehind {
    /// Creates the writer for the database of `records`; without a supervisor it writes inline.
    pub(crate) fn new(
        records: &Arc<Records>,
        disk: &DiskMetrics,
        supervisor: Option<&Supervisor>,
    ) -> Self {
        let committer =
            Committer { records: Arc::clone(records), disk: disk.clone(), measured: None };
        let thread = supervisor.and_then(|supervisor| committer.clone().on_thread(supervisor));
        Self { committer, thread }
    }

    /// Makes a batch of applied changes visible to reads and schedules its commit to fjall.
    pub(crate) fn submit(&mut self, batch: Batch) -> Result<(), StateError> {
        batch.stage()?;
        let Some(thread) = &mut self.thread else { return self.committer.commit() };
        let staged = self.committer.records.engine.staged();
        // Sending fails only if the commit thread has failed, which stops the process.
        if !thread.commit_scheduled.swap(true, Ordering::AcqRel) {
            let since = Instant::now();
            let waiting = Waiting { since, grown: since, due: since + COMMIT_DELAY, staged };
            let _ = thread.jobs.send(Job::Commit(waiting));
        }
        if staged.has_crossed_limit(std::mem::replace(&mut thread.staged, staged)) {
            let _ = thread.jobs.send(Job::Check);
        }
        Ok(())
    }

    /// Takes the lock for deleting records. Returns `None` during defragmentation or a snapshot
    /// export.
    pub(crate) fn may_delete(&self) -> Option<DeletionLock> {
        let records = &self.committer.records;
        let is_merging = records.engine.is_merging();
        (!is_merging).then(|| Arc::clone(&records.deletion_lock).try_write_owned().ok()).flatten()
    }

    /// Schedules the deletion of records and returns a receiver for the bytes freed. `freed` is the
    /// total from earlier deletions.
    pub(crate) fn delete(
        &mut self,
        to_delete: PendingDeletes,
        freed: u64,
        lock: DeletionLock,
    ) -> Result<oneshot::Receiver<u64>, StateError> {
        let (done, deleted) = oneshot::channel();
        let deletion = Deletion { to_delete, freed, done, lock };
        match &self.thread {
            None => self.committer.delete(deletion)?,
            Some(thread) => drop(thread.jobs.send(Job::Delete(deletion))),
        }
        Ok(deleted)
    }
}

/// Performs the commits and deletions, on the write-behind thread or inline.
#[derive(Clone)]
struct Committer {
    records: Arc<Records>,
    disk: DiskMetrics,
    measured: Option<Instant>,
}

impl Committer {
    /// Starts the write-behind thread. If that fails, inline writes are only slower.
    fn on_thread(mut self, supervisor: &Supervisor) -> Option<Thread> {
        let (jobs, queue) = mpsc::channel();
        let commit_scheduled = Arc::new(AtomicBool::new(false));
        let scheduled = Arc::clone(&commit_scheduled);
        let serve = move || self.serve(&queue, &scheduled);
        spawn_or_warn(supervisor, "state", serve).then_some(Thread {
            jobs,
            commit_scheduled,
            staged: Staged::default(),
        })
    }

    /// The write-behind thread's loop: runs commits and deletions until the job queue closes.
    fn serve(
        &mut self,
        queue: &Receiver<Job>,
        commit_scheduled: &AtomicBool,
    ) -> Result<(), StateError> {
        let engine = self.records.engine.clone();
        let mut waiting: Option<Waiting> = None;
        loop {
            let release = engine.sealed_at().map(|sealed| sealed + RELEASE_DELAY);
            let due = waiting.map(|waiting| waiting.due).into_iter().chain(release).min();
            let job = match due {
                None => queue.recv().map_err(|_| RecvTimeoutError::Disconnected),
                Some(due) => queue.recv_timeout(due.saturating_duration_since(Instant::now())),
            };
            match job {
                Ok(Job::Commit(changes)) => waiting = Some(changes),
                Ok(Job::Delete(deletion)) => self.delete(deletion)?,
                Err(RecvTimeoutError::Timeout) if due == release => engine.release_memtables()?,
                Ok(Job::Check) | Err(RecvTimeoutError::Timeout) => {
                    let Some(changes) = waiting else { continue };
                    waiting = self.prolong(changes);
                    if waiting.is_none() {
                        // Clear `commit_scheduled` first, so that later changes schedule a new commit.
                        commit_scheduled.store(false, Ordering::Release);
                        self.commit()?;
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
    }

    /// Lets changes wait for more, if that pays.
    fn prolong(&self, waiting: Waiting) -> Option<Waiting> {
        let engine = &self.records.engine;
        let staged = engine.staged();
        let now = Instant::now();
        let waited = now - waiting.since;
        let due = now + waited.clamp(COMMIT_DELAY, MAX_GATHER_STEP);
        let grown = if staged == waiting.staged { waiting.grown } else { now };
        engine.gathers(waited, now - grown).then_some(Waiting { grown, due, staged, ..waiting })
    }

    fn commit(&mut self) -> Result<(), StateError> {
        let begun = Instant::now();
        let bytes = self.records.engine.staged().bytes();
        self.records.engine.commit_pending()?;
        let ended = Instant::now();
        self.disk.committed(ended - begun, bytes);
        if self.measured.is_none_or(|then| ended - then > SIZE_INTERVAL) {
            self.measured = Some(ended);
            self.disk.allocated(self.records.engine.disk_bytes());
        }
        Ok(())
    }

    fn delete(&self, deletion: Deletion) -> Result<(), StateError> {
        let Deletion { to_delete, freed, done, lock } = deletion;
        let begun = Instant::now();
        let mut batch = self.records.engine.batch();
        let bytes = batched_reads::delete_each(&self.records, &to_delete, &mut batch)?;
        // Store the total of freed bytes in the same batch as the deletions, so that a repeated
        // compaction cannot count them twice.
        progress::store_freed(freed + bytes, &mut batch);
        failpoint::hit(Point::CompactionUncommitted);
        batch.commit()?;
        failpoint::hit(Point::CompactionCommitted);
        self.disk.deleted(Instant::now() - begun, to_delete.len() as u64);
        // Unlock before reporting the freed bytes: compaction may then delete its next batch.
        drop(lock);
        // Reporting the freed bytes fails only if a snapshot has replaced the state.
        let _ = done.send(bytes);
        Ok(())
    }
}
