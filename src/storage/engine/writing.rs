//! Commits to the database, and when its memory buffers are written into tables.
//!
//! fjall writes a sealed buffer into a table as soon as one of its threads is free. That thread syncs the journal and
//! then takes every buffer that is sealed by then. Of a buffer that was sealed in between, the journal on disk may lack
//! the end: after a power cut a table would hold a part of a batch of which nothing else is left. So buffers are
//! sealed here, right after a sync, while no commit is under way, and before they are so full that fjall would do it.

use fjall::{AbstractTree, PersistMode};

use super::{Database, Engine, StorageError};
use crate::failpoint::{self, Point};
use crate::storage::disk_space::Room;
use crate::storage::keyspace::Space;
use crate::storage::pending_writes::{Changes, size_of};
use crate::storage::write_stall;

/// Journals that may wait for keyspaces to be written into tables; with more, idle keyspaces are written too.
const MOST_JOURNALS: usize = 3;
/// No keyspace has such a key.
const NO_KEY: &[u8] = b"\0";

impl Engine {
    /// Gives fjall changes as one batch. Only one thread may do so at a time.
    pub(super) fn write(&self, changes: &Changes) -> Result<(), StorageError> {
        let buffered = self.database()?.db.write_buffer_size();
        self.inner.options.space.wait(buffered);
        self.retry_while_full(|database| self.commit(database, changes))
    }

    fn commit(&self, database: &Database, changes: &Changes) -> Result<(), StorageError> {
        self.make_room(database, changes)?;
        let mut batch = database.db.batch();
        for (space, keys) in changes.spaces() {
            let keyspace = database.space(space);
            for (key, value) in keys {
                match value {
                    Some(value) => batch.insert(keyspace, key.clone(), value.clone()),
                    None => batch.remove(keyspace, key.clone()),
                }
            }
        }
        // fjall seals a buffer that one batch alone makes too large. It cannot write that out before the sync.
        let too_large =
            changes.spaces().filter(|(space, keys)| size_of(keys) > space.buffer_bytes());
        let unwritten: Vec<_> =
            too_large.map(|(space, _)| database.space(space).tree.get_flush_lock()).collect();
        batch.commit().map_err(self.failed("commit"))?;
        if !unwritten.is_empty() {
            self.sync(database)?;
        }
        drop(unwritten);
        for (space, _) in changes.spaces() {
            self.inner.buffers.hold(space, database.space(space));
        }
        Ok(())
    }

    /// Seals the buffers that `changes` do not fit into, and waits until each keyspace can take them.
    fn make_room(&self, database: &Database, changes: &Changes) -> Result<(), StorageError> {
        let is_full = |space: Space, bytes: u64| {
            let keyspace = database.space(space);
            let buffered = keyspace.tree.active_memtable().size();
            buffered > 0 && buffered + bytes > space.flush_bytes(keyspace.disk_space())
        };
        let full = changes.spaces().filter(|(space, keys)| is_full(*space, size_of(keys)));
        let full: Vec<Space> = full.map(|(space, _)| space).collect();
        if !full.is_empty() {
            self.seal(database, &full)?;
        }
        for (space, _) in changes.spaces() {
            let keyspace = database.space(space);
            write_stall::wait_for_room(&database.db, space, keyspace, || self.is_merging())?;
        }
        Ok(())
    }

    /// Has the buffers of these keyspaces written into tables, and of all others too where a journal waits for them.
    /// The caller makes sure that no commit is under way.
    fn seal(&self, database: &Database, spaces: &[Space]) -> Result<(), StorageError> {
        let journals = database.db.journal_count();
        if journals > MOST_JOURNALS {
            self.write_to_idle_keyspaces(database)?;
        }
        self.sync(database)?;
        let spaces = if journals > 1 { &Space::ALL[..] } else { spaces };
        for space in spaces {
            let sealed = database.space(*space).rotate_memtable();
            sealed.map_err(self.failed("seal a buffer"))?;
        }
        Ok(())
    }

    /// A journal is removed once each keyspace has a table that reaches its newest change there. Where that was a
    /// deletion and is merged away, no table does, until something newer is written.
    fn write_to_idle_keyspaces(&self, database: &Database) -> Result<(), StorageError> {
        let mut batch = database.db.batch();
        for keyspace in &database.spaces {
            if keyspace.tree.get_highest_memtable_seqno().is_none() {
                batch.remove(keyspace, NO_KEY);
            }
        }
        batch.commit().map_err(self.failed("commit"))
    }

    fn failed(&self, what: &'static str) -> impl FnOnce(fjall::Error) -> StorageError {
        move |error| StorageError::engine(what, &self.inner.dir)(error)
    }

    fn sync(&self, database: &Database) -> Result<(), StorageError> {
        let done = database.db.persist(PersistMode::SyncAll);
        done.map_err(self.failed("fsync"))
    }

    /// Makes everything committed before this call survive a power cut.
    ///
    /// # Errors
    /// As [`Self::commit_pending`].
    pub fn persist(&self) -> Result<(), StorageError> {
        self.commit_pending()?;
        self.retry_beside_commits(|database| self.sync(database)).inspect_err(|_| self.give_up())
    }

    /// Writes everything committed so far into tables, so that the next start has little to replay.
    /// Does nothing on a disk without room for them.
    ///
    /// # Errors
    /// The disk failed, or is too slow. What [`Self::persist`] made durable stays so.
    pub fn flush(&self) -> Result<(), StorageError> {
        if self.inner.options.space.look() != Room::Ample {
            return Ok(());
        }
        self.write_out(&Space::ALL)
    }

    fn write_out(&self, spaces: &[Space]) -> Result<(), StorageError> {
        self.commit_pending()?;
        let seal = || self.retry_while_full(|database| self.seal(database, spaces));
        self.inner.pending.alone(seal).inspect_err(|_| self.give_up())?;
        self.retry_beside_commits(|database| {
            let wait = |space: &Space| {
                write_stall::written_out(&database.db, *space, database.space(*space))
            };
            spaces.iter().try_for_each(wait)
        })
    }

    /// Merges all tables of a space, so that what was deleted takes no room any more. Until that is done both the old
    /// ones and the new ones are there. Takes seconds for each gigabyte; reads and writes go on. The database merges
    /// nothing else meanwhile: when gigabytes are written before it is done, writes wait for the end.
    ///
    /// # Errors
    /// As [`Self::commit_pending`]; but the database goes on after [`StorageError::NoSpaceToMerge`].
    pub fn merge(&self, space: Space) -> Result<(), StorageError> {
        self.write_out(&[space])?;
        let database = self.database()?;
        self.inner.merges.store(true, std::sync::atomic::Ordering::Release);
        failpoint::hit(Point::MergeBefore);
        let merged = database.space(space).major_compact();
        self.inner.merges.store(false, std::sync::atomic::Ordering::Release);
        if let Err(error) = merged.map_err(self.failed("merge")) {
            if !self.can_reopen(&database, &error) {
                self.give_up();
                return Err(error);
            }
            drop(database);
            // Only reopening removes the unfinished tables.
            let reopen = || {
                self.reopen(&error, false)?;
                self.inner.options.space.set_state_stalled(false);
                Ok(())
            };
            self.inner.pending.alone(reopen).inspect_err(|_: &StorageError| self.give_up())?;
            return Err(StorageError::NoSpaceToMerge);
        }
        failpoint::hit(Point::MergeAfter);
        Ok(())
    }
}
