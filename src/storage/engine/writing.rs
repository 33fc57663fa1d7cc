//! Commits batches to fjall, and decides when memtables are sealed.
//!
//! fjall's flush thread syncs the journal and then flushes every memtable that is sealed by then.
//! If a memtable is sealed between those two steps, its batches may not be durable in the journal,
//! and after a power cut a table would hold part of an otherwise lost batch. So this module seals
//! memtables itself: right after a sync, with no commit running, and before they reach fjall's own
//! size limit.

use std::time::Instant;

use fjall::{AbstractTree, PersistMode};

use super::{Database, Engine, StorageError};
use crate::disk_space::FreeSpace;
use crate::fjall_workarounds::pending_writes::{Changes, Keys, size_of};
use crate::fjall_workarounds::write_stall;
use crate::keyspace::Space;
use etcd_base::failpoint::{self, Point};

/// With more journals than this, idle keyspaces are flushed too, so that fjall can remove old
/// journals.
const MAX_JOURNALS: usize = 3;
/// Level-0 runs at which a small keyspace is merged inline, well before they would stall commits.
const MAX_RUNS_BESIDE_MERGE: usize = 16;
/// A key that no keyspace uses, so that writing a tombstone for it deletes nothing.
const NO_KEY: &[u8] = b"\0";

impl Engine {
    /// Commits `changes` to fjall as one batch. Must not be called concurrently.
    pub(super) fn write(&self, changes: &Changes) -> Result<(), StorageError> {
        let buffered = self.database()?.db.write_buffer_size();
        self.inner.options.space.set_stored(self.database()?.table_bytes());
        self.inner.options.space.wait(buffered);
        self.retry_while_full(|database| self.commit(database, changes))
    }

    pub(super) fn commit(
        &self,
        database: &Database,
        changes: &Changes,
    ) -> Result<(), StorageError> {
        let encrypted = self.encrypt_all(changes)?;
        let changes = encrypted.as_ref().unwrap_or(changes);
        let (sums, meta) = self.checksums_after(database, changes)?.unzip();
        let spaces = changes.spaces().filter(|(space, _)| *space != Space::Meta);
        let spaces: Vec<_> = spaces.chain(meta.iter().map(|keys| (Space::Meta, keys))).collect();
        self.make_room(database, &spaces)?;
        let mut batch = database.db.batch();
        for (space, keys) in &spaces {
            let keyspace = database.space(*space);
            for (key, value) in *keys {
                match value {
                    Some(value) => batch.insert(keyspace, key.clone(), value.clone()),
                    None => batch.remove(keyspace, key.clone()),
                }
            }
        }
        // fjall seals a memtable that a single batch overfills. Hold its flush lock until the
        // journal is synced.
        let too_large =
            spaces.iter().filter(|(space, keys)| size_of(keys) > space.max_memtable_bytes());
        let unwritten: Vec<_> =
            too_large.map(|(space, _)| database.space(*space).tree.get_flush_lock()).collect();
        batch.commit().map_err(self.failed("commit"))?;
        if sums.is_some() {
            *database.checksums.lock() = sums;
        }
        if !unwritten.is_empty() {
            self.sync(database)?;
        }
        drop(unwritten);
        for (space, _) in spaces {
            self.inner.memtables.retain(space, database.space(space));
        }
        Ok(())
    }

    /// Seals the memtables that `changes` would overfill, and waits until no keyspace would stall
    /// the commit.
    fn make_room(
        &self,
        database: &Database,
        changes: &[(Space, &Keys)],
    ) -> Result<(), StorageError> {
        let is_full = |space: Space, bytes: u64| {
            let keyspace = database.space(space);
            let buffered = keyspace.tree.active_memtable().size();
            buffered > 0 && buffered + bytes > space.flush_bytes(keyspace.disk_space())
        };
        let full = changes.iter().filter(|(space, keys)| is_full(*space, size_of(keys)));
        let full: Vec<Space> = full.map(|(space, _)| *space).collect();
        if !full.is_empty() {
            self.seal(database, &full)?;
        }
        for &(space, _) in changes {
            let keyspace = database.space(space);
            // While the records are merged, fjall's compaction threads all wait for that.
            if space != Space::Records
                && self.is_merging()
                && keyspace.tree.l0_run_count() >= MAX_RUNS_BESIDE_MERGE
            {
                keyspace.major_compact().map_err(self.failed("merge"))?;
            }
            write_stall::wait_for_room(&database.db, space, keyspace)?;
        }
        Ok(())
    }

    /// Seals the memtables of `spaces`, or of all keyspaces if an old journal is waiting for them.
    /// The caller must exclude concurrent commits.
    pub(super) fn seal(&self, database: &Database, spaces: &[Space]) -> Result<(), StorageError> {
        let journals = database.db.journal_count();
        if journals > MAX_JOURNALS {
            self.write_to_idle_keyspaces(database)?;
        }
        self.sync(database)?;
        let spaces = if journals > 1 { &Space::ALL[..] } else { spaces };
        for space in spaces {
            let sealed = database.space(*space).rotate_memtable();
            if sealed.map_err(self.failed("seal a buffer"))? && *space == Space::Records {
                *self.inner.sealed_at.lock() = Some(Instant::now());
            }
            self.inner.memtables.retain(*space, database.space(*space));
        }
        Ok(())
    }

    /// Writes a tombstone to each idle keyspace. fjall removes a journal only when every keyspace
    /// has a table as new as its last change in that journal; if that change was a deletion that
    /// has been compacted away, no such table exists.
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
    pub fn persist(&self) -> Result<(), StorageError> {
        self.commit_pending()?;
        self.retry_beside_commits(|database| self.sync(database))
            .inspect_err(|error| self.give_up(error))
    }

    /// Flushes all memtables, so that the next start has little journal to replay. Does nothing if
    /// disk space is low. A failure does not affect what [`Self::persist`] made durable.
    pub fn flush(&self) -> Result<(), StorageError> {
        if self.inner.options.space.refresh() != FreeSpace::Ample {
            return Ok(());
        }
        self.write_out(&Space::ALL)
    }

    fn write_out(&self, spaces: &[Space]) -> Result<(), StorageError> {
        self.commit_pending()?;
        let seal = || self.retry_while_full(|database| self.seal(database, spaces));
        self.inner.pending.exclusively(seal).inspect_err(|error| self.give_up(error))?;
        self.retry_beside_commits(|database| {
            let wait = |space: &Space| {
                write_stall::written_out(&database.db, *space, database.space(*space))
            };
            spaces.iter().try_for_each(wait)
        })
    }

    /// Runs a major compaction of a keyspace to reclaim the space of deleted keys.
    ///
    /// Needs space for both old and new tables, and takes seconds per gigabyte. Reads and writes
    /// continue, but fjall runs no other compaction meanwhile, so gigabytes of writes will stall
    /// until the end. The database stays usable after [`StorageError::NoSpaceToMerge`]; other
    /// errors are fatal.
    pub fn merge(&self, space: Space) -> Result<(), StorageError> {
        self.write_out(&[space])?;
        let database = self.database()?;
        self.inner.merges.store(true, std::sync::atomic::Ordering::Release);
        failpoint::hit(Point::MergeBefore);
        let merged = database.space(space).major_compact();
        self.inner.merges.store(false, std::sync::atomic::Ordering::Release);
        if let Err(error) = merged.map_err(self.failed("merge")) {
            if !self.can_reopen(&database, &error) {
                self.give_up(&error);
                return Err(error);
            }
            drop(database);
            // Reopen the database, because only then does fjall remove partly written tables.
            let reopen = || {
                self.reopen(&error, false)?;
                self.inner.options.space.set_state_stalled(false);
                Ok(())
            };
            self.inner
                .pending
                .exclusively(reopen)
                .inspect_err(|error: &StorageError| self.give_up(error))?;
            return Err(StorageError::NoSpaceToMerge);
        }
        failpoint::hit(Point::MergeAfter);
        drop(database);
        self.release()
    }

    /// When records were last sealed, unless [`Self::release_memtables`] has run since.
    pub fn sealed_at(&self) -> Option<Instant> {
        *self.inner.sealed_at.lock()
    }

    /// Frees the memtables that are flushed. That takes a write, so it is skipped if space is low.
    pub fn release_memtables(&self) -> Result<(), StorageError> {
        if self.inner.options.space.refresh() == FreeSpace::Ample {
            self.release()?;
        }
        *self.inner.sealed_at.lock() = None;
        Ok(())
    }

    fn release(&self) -> Result<(), StorageError> {
        let release = || self.retry_while_full(|database| self.release_replaced_tables(database));
        self.inner.pending.as_commit(release).inspect_err(|error| self.give_up(error))
    }

    /// Makes fjall drop flushed memtables and the tables that a merge has replaced, unless a view needs
    /// them. It does so only when it seals a later memtable, which in a quiet store may be never.
    fn release_replaced_tables(&self, database: &Database) -> Result<(), StorageError> {
        let mut batch = database.db.batch();
        batch.remove(database.space(Space::Meta), NO_KEY);
        batch.commit().map_err(self.failed("commit"))?;
        self.seal(database, &[Space::Meta])
    }
}
