//! Going on after a write of fjall found the disk full.
//!
//! fjall takes no write after a failed one, but it still reads, and its journal has every batch that it committed. So
//! reads go on until there is space. Then the database is closed and opened again, which replays the journal and removes
//! unfinished tables, and the failed write is repeated. Readers wait while it is closed.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::RwLockWriteGuard;

use super::database::{Database, check_cut};
use super::{Engine, Inner, StorageError};
use crate::storage::disk_space::Room;
use crate::storage::keyspace::Space;
use crate::storage::{journal, write_stall};
use crate::telemetry::engine_errors::EngineErrors;
use crate::types::clock::Clock;

/// Between attempts, so that readers get their turn.
const PAUSE: Duration = Duration::from_millis(100);
/// Pauses after which a write that failed again is repeated although space is still low.
const PAUSES_WHILE_LOW: u32 = 100;
/// A write that fails so soon after reopening shows that space has not returned.
const SAME_SHORTAGE: Duration = Duration::from_secs(5);
/// New readers are held back for so many milliseconds, so that those under way can finish.
const DRAIN_MILLIS: u32 = 20;

type Slot<'a> = RwLockWriteGuard<'a, Option<Arc<Database>>>;

impl Engine {
    /// Runs `work`, and again on a reopened database for as long as it fails for lack of space. The caller makes sure
    /// that no commit is under way.
    pub(super) fn retry_while_full(
        &self,
        work: impl Fn(&Database) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut is_retry = false;
        loop {
            let database = self.database()?;
            // Otherwise writes would be accepted just before the same flush fails again.
            let flushed = if is_retry { flush_recovered(&database) } else { Ok(()) };
            match flushed.and_then(|()| work(&database)) {
                Err(error) if self.can_reopen(&database, &error) => {
                    drop(database);
                    // A flush may begin, and fail again, only after the repeated write has succeeded.
                    let reopened_at = *self.inner.reopened_at.lock();
                    let fails_again =
                        reopened_at.is_some_and(|at| Clock.now() - at < SAME_SHORTAGE);
                    self.reopen(&error, is_retry || fails_again)?;
                    *self.inner.reopened_at.lock() = Some(Clock.now());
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

    /// The same for `work` that commits need not wait for, unless it has to be repeated.
    pub(super) fn retry_beside_commits(
        &self,
        work: impl Fn(&Database) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let database = self.database()?;
        match work(&database) {
            Err(error) if self.can_reopen(&database, &error) => {
                drop(database);
                self.inner.pending.alone(|| self.retry_while_full(work))
            }
            result => result,
        }
    }

    /// Whether lack of space is all that went wrong. A tool reports that instead of waiting, and a snapshot that is
    /// being received is sent again.
    pub(super) fn can_reopen(&self, database: &Database, error: &StorageError) -> bool {
        let (before, now) = (database.errors_before, EngineErrors::now());
        let is_poisoned =
            matches!(error, StorageError::Engine { source: fjall::Error::Poisoned, .. });
        (error.is_no_space() || (is_poisoned && now.no_space > before.no_space))
            && now.other == before.other
            && self.inner.options.space.is_watched()
            && !self.is_expendable()
    }

    /// Waits for space, then closes the database and opens it again. The caller does not hold it, and makes sure that
    /// no commit is under way.
    pub(super) fn reopen(&self, cause: &StorageError, is_retry: bool) -> Result<(), StorageError> {
        let Inner { options, dir, .. } = &*self.inner;
        if is_retry {
            options.space.set_state_stalled(true);
            for _ in 0..PAUSES_WHILE_LOW {
                thread::park_timeout(PAUSE);
                if options.space.poll_disks() == Room::Ample {
                    break;
                }
            }
        } else {
            tracing::error!(error = %cause, "the disk is full; the state waits for space");
        }
        let mut slot = self.lock_with_space();
        let closing = slot.take().ok_or_else(|| self.closed())?;
        let (newest, before) = (closing.newest(), closing.errors_before);
        drop(closing);
        // Closing syncs the journal.
        if EngineErrors::now().other != before.other {
            return Err(self.closed());
        }
        if let Some(cut) = journal::failed_batch(dir)? {
            check_cut(&cut, newest)?;
            cut.carry_out()?;
        }
        *slot = Some(Arc::new(Database::open(dir, options)?));
        tracing::warn!(dir = %dir.display(), "reopened the state database after the disk was full");
        Ok(())
    }

    /// Waits until there is space and nobody else holds the database; nobody can while the guard lives.
    fn lock_with_space(&self) -> Slot<'_> {
        let space = &self.inner.options.space;
        loop {
            if space.poll_disks() > Room::Full && space.grants() {
                let slot = self.inner.database.write();
                // Bounded, because a holder may need it a second time before it lets go.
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
