//! Recovery after a fjall write has hit a full disk.
//!
//! After a failed write fjall refuses further writes but still serves reads, and its journal has
//! every committed batch. So reads continue until there is space. Then the database is reopened,
//! which replays the journal and removes partial tables, and the write is retried. Readers block
//! while it is closed.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::RwLockWriteGuard;

use super::database::{Database, check_cut};
use super::{Engine, Inner, StorageError};
use crate::disk_space::FreeSpace;
use crate::fjall_workarounds::{foreign, journal, write_stall};
use crate::keyspace::Space;
use etcd_base::telemetry::engine_errors::EngineErrors;

/// Pause between attempts to reopen fjall after a full disk, during which readers proceed.
const PAUSE: Duration = Duration::from_millis(100);
/// Number of pauses after which a repeatedly failing write is retried even though disk space is
/// still low.
const PAUSES_WHILE_LOW: u32 = 100;
/// A write that fails this soon after reopening fjall shows that the disk is still full.
const SAME_SHORTAGE: Duration = Duration::from_secs(5);
/// How long new readers are blocked so that running ones can finish before the database is closed.
const DRAIN_MILLIS: u32 = 20;

type Slot<'a> = RwLockWriteGuard<'a, Option<Arc<Database>>>;

impl Engine {
    /// Runs `work`, reopening the database and retrying for as long as it fails on a full disk. The
    /// caller must exclude concurrent commits.
    pub(super) fn retry_while_full(
        &self,
        work: impl Fn(&Database) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut is_retry = false;
        loop {
            let database = self.database()?;
            // Flush the recovered memtables before a retry; otherwise writes would be accepted just
            // before the same flush fails again.
            let flushed = if is_retry { flush_recovered(&database) } else { Ok(()) };
            match flushed.and_then(|()| work(&database)) {
                Err(error) if self.can_reopen(&database, &error) => {
                    drop(database);
                    // A background flush can start, and fail again, just after the retried write
                    // has succeeded.
                    let reopened_at = *self.inner.reopened_at.lock();
                    let fails_again =
                        reopened_at.is_some_and(|at| Instant::now() - at < SAME_SHORTAGE);
                    self.reopen(&error, is_retry || fails_again)?;
                    *self.inner.reopened_at.lock() = Some(Instant::now());
                    is_retry = true;
                }
                result => {
                    if is_retry {
                        self.inner.options.space.set_state_stalled(false);
                    }
                    return result;
                }
            }
        }
    }

    /// Like [`Self::retry_while_full`], but commits are excluded only if `work` has to be retried.
    pub(super) fn retry_beside_commits(
        &self,
        work: impl Fn(&Database) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let database = self.database()?;
        match work(&database) {
            Err(error) if self.can_reopen(&database, &error) => {
                drop(database);
                self.inner.pending.exclusively(|| self.retry_while_full(work))
            }
            result => result,
        }
    }

    /// Whether a full disk is the only error so far, and this database should wait for space. Tools
    /// report the error instead, and a snapshot being received is sent again.
    pub(super) fn can_reopen(&self, database: &Database, error: &StorageError) -> bool {
        let before = database.errors_before;
        let now = EngineErrors::now();
        let is_poisoned =
            matches!(error, StorageError::Engine { source: fjall::Error::Poisoned, .. });
        (error.is_no_space() || (is_poisoned && now.no_space > before.no_space))
            && now.other == before.other
            && self.inner.options.space.is_watched()
            && !self.is_expendable()
    }

    /// Waits for space, then closes and reopens fjall. The caller must hold no [`Database`], and
    /// must exclude concurrent commits.
    pub(super) fn reopen(&self, cause: &StorageError, is_retry: bool) -> Result<(), StorageError> {
        let Inner { options, dir, .. } = &*self.inner;
        if is_retry {
            options.space.set_state_stalled(true);
            for _ in 0..PAUSES_WHILE_LOW {
                thread::park_timeout(PAUSE);
                if options.space.poll_disks() == FreeSpace::Ample {
                    break;
                }
            }
        } else {
            tracing::error!(error = %cause, "the disk is full; the state database is waiting for space");
        }
        let mut slot = self.lock_with_space();
        let closing = slot.take().ok_or_else(|| self.closed())?;
        let newest = closing.newest();
        let before = closing.errors_before;
        drop(closing);
        // Closing syncs the journal, and a failed sync is fatal.
        if EngineErrors::now().other != before.other {
            return Err(self.closed());
        }
        foreign::clear_way(dir)?;
        if let Some(cut) = journal::failed_batch(dir)? {
            check_cut(&cut, newest)?;
            cut.truncate()?;
        }
        *slot = Some(Arc::new(Database::open(dir, options)?));
        tracing::warn!(dir = %dir.display(), "reopened the state database after the disk was full");
        Ok(())
    }

    /// Waits until there is disk space and no other thread holds the database, and returns the
    /// write guard that keeps other threads out.
    fn lock_with_space(&self) -> Slot<'_> {
        let space = &self.inner.options.space;
        loop {
            if space.poll_disks() > FreeSpace::Full && space.grants() {
                let slot = self.inner.database.write();
                // Wait only briefly for the database's other users: one may need this lock again
                // before it releases the database.
                for _ in 0..DRAIN_MILLIS {
                    if slot.as_ref().is_none_or(|database| Arc::strong_count(database) == 1) {
                        return slot;
                    }
                    thread::park_timeout(Duration::from_millis(1));
                }
            }
            space.set_state_stalled(true);
            thread::park_timeout(PAUSE);
        }
    }
}

/// Waits until the memtables that were recovered from the journals are in tables.
pub(super) fn flush_recovered(database: &Database) -> Result<(), StorageError> {
    let flush = |space| write_stall::flush_recovered(&database.db, space, database.space(space));
    Space::ALL.into_iter().try_for_each(flush)
}
