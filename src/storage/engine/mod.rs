//! The state database: sorted keyspaces with atomic batches, on fjall.
//!
//! A committed batch has reached the OS but not the disk: it survives a killed process, not a power
//! cut. A [staged](Batch::stage) batch survives neither. What is lost is always a suffix of whole
//! batches, which the WAL replays. [`Engine::persist`] is called before the WAL is purged.

use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::damage::DamageRecord;
use super::disk_space::Space as DiskSpace;
use super::encryption::Cipher;
use super::error::StorageError;
use super::fjall_workarounds::foreign;
use super::fjall_workarounds::journal::Tail;
use super::fjall_workarounds::journal_repair;
use super::fjall_workarounds::memtable_release::Memtables;
pub use super::fjall_workarounds::pending_writes::Staged;
use super::fjall_workarounds::pending_writes::{Changes, Pending};
use super::fjall_workarounds::stored_options;
use super::fjall_workarounds::verify;
use super::fjall_workarounds::writeback::Writeback;
use super::gradual_removal;
pub use super::keyspace::{EARLIER_RECORDS_BLOCK, Space};
pub(super) use database::Database;
use database::{check_cut, check_last_batch};
use etcd_base::failpoint::{self, Point, scaled};
use etcd_base::memory::shares;
use etcd_base::types::opaque::Opaque;
pub use runs::Run;
use runs::{BoundedRun, RunQueue};
pub use tables::Table;
pub use view::{Scan, View};

/// Keys per batch of [`Engine::delete_many`]; one such batch takes about a millisecond.
const DELETE_CHUNK: usize = 4096;

#[derive(Clone, Debug)]
pub struct Options {
    /// fjall's threads for flushes and compactions; at least 1.
    pub worker_threads: usize,
    pub space: DiskSpace,
    /// What the database is encrypted with, from its creation on.
    pub cipher: Option<Cipher>,
    /// Where a read reports damage.
    pub damage: DamageRecord,
}

impl Default for Options {
    /// Three threads: one flushes, one compacts, and one takes further compaction requests, which
    /// fjall would otherwise requeue in a busy loop.
    fn default() -> Self {
        Self {
            worker_threads: 3,
            space: DiskSpace::unlimited(),
            cipher: None,
            damage: DamageRecord::default(),
        }
    }
}

/// The state database. Clones share it; it closes when the last clone, view and batch is dropped.
#[derive(Clone)]
pub struct Engine {
    inner: Opaque<Inner>,
}

struct Inner {
    /// The open fjall database; `None` after reopening it has failed.
    database: RwLock<Option<Arc<Database>>>,
    reopened_at: Mutex<Option<Instant>>,
    /// When records were last sealed, unless their memtable has been released since.
    sealed_at: Mutex<Option<Instant>>,
    memtables: Memtables,
    pending: Pending,
    runs: RunQueue,
    options: Options,
    merges: AtomicBool,
    /// The last result of [`Engine::disk_bytes`].
    disk_bytes: AtomicU64,
    /// Whether the process survives a failed write, because this database can be discarded.
    expendable: AtomicBool,
    dir: PathBuf,
    last_in_tables: Option<Bytes>,
    /// Tables that were created before this time have the layout of an earlier release.
    layout_since: u128,
    _writeback: Option<Writeback>,
}

impl Engine {
    /// Opens or creates the database in `dir`, and waits until memtables recovered from the
    /// journals are flushed.
    pub fn open(dir: &Path, options: &Options) -> Result<Self, StorageError> {
        foreign::clear_way(dir)?;
        verify::manifests(dir)?;
        let Tail { last, cut, .. } = obsolete_journals::repair_or_remove(dir, options)?;
        let layout_since = stored_options::update(dir)?;
        // Read first, because fjall begins to flush as soon as it is open.
        let listed = verify::listed_tables(&dir.join(database::RECORDS)).unwrap_or_default();
        let database = Database::open(dir, options)?;
        let last_in_tables = database.last_record_in(&listed.into_iter().collect());
        if let Some(cut) = cut {
            // fjall syncs a journal before flushing its batches to a table. So if a table holds a
            // batch that journal repair cut off, the repair removed damage, not a torn write.
            check_cut(&cut, database.newest_in_tables())?;
            journal_repair::clear_cut(dir)?;
        }
        if let Some((journal, last)) = last {
            check_last_batch(journal, last, database.newest_in_tables())?;
        }
        let tables = database.space(Space::Records).path().join("tables");
        let writeback = Writeback::of(&[dir.to_path_buf(), tables]);
        let engine = Self::around(database, dir, options, last_in_tables, layout_since, writeback);
        engine.verify_checksums(&*engine.database()?)?;
        engine.retry_while_full(reopen::flush_recovered)?;
        engine.undo_runs()?;
        failpoint::hit(Point::StartState);
        Ok(engine)
    }

    fn around(
        database: Database,
        dir: &Path,
        options: &Options,
        last_in_tables: Option<Bytes>,
        layout_since: u128,
        writeback: Option<Writeback>,
    ) -> Self {
        let inner = Inner {
            database: RwLock::new(Some(Arc::new(database))),
            reopened_at: Mutex::new(None),
            sealed_at: Mutex::new(None),
            memtables: Memtables::default(),
            pending: Pending::default(),
            runs: RunQueue::default(),
            options: options.clone(),
            merges: AtomicBool::new(false),
            disk_bytes: AtomicU64::new(0),
            expendable: AtomicBool::new(false),
            dir: dir.to_path_buf(),
            last_in_tables,
            layout_since,
            _writeback: writeback,
        };
        Self { inner: Opaque::new(inner) }
    }

    /// The highest key of [`Space::Records`] that was in a table before the database was opened.
    ///
    /// The journals have supplied the records above it. They may have gaps in a copy of a running
    /// member, which can have older tables than its journals presuppose.
    pub fn last_record_in_tables(&self) -> Option<&[u8]> {
        self.inner.last_in_tables.as_deref()
    }

    /// Commits all staged changes to fjall as one batch. May block for seconds on a busy disk, and
    /// for as long as the disk is full.
    ///
    /// After an error the database takes no more writes, and the process must stop.
    pub fn commit_pending(&self) -> Result<(), StorageError> {
        self.inner.pending.commit_pending(|changes| {
            self.write_runs()?;
            failpoint::hit(Point::ApplyUncommitted);
            self.write_or_bypass(changes).inspect_err(|error| self.give_up(error))?;
            failpoint::hit(Point::ApplyCommitted);
            Ok(())
        })
    }

    /// How long the current commit has been running. Zero if there is none, or while
    /// [`Self::merge`] may be delaying it.
    pub fn at_work(&self) -> Duration {
        if self.is_merging() {
            return Duration::ZERO;
        }
        self.inner.pending.at_work().min(self.inner.runs.since_advanced())
    }

    /// Whether [`Self::merge`] is running. Bulk deletions should wait for its end, because each
    /// table of tombstones would overlap all other tables.
    pub fn is_merging(&self) -> bool {
        self.inner.merges.load(Ordering::Acquire)
    }

    /// Whether a few kilobytes can be [staged](Batch::stage) now without blocking on fjall.
    pub fn takes_more(&self) -> bool {
        self.inner.pending.waiting() < scaled(shares().staged) / 2
    }

    /// The open fjall database; blocks while it is being reopened.
    pub(super) fn database(&self) -> Result<Arc<Database>, StorageError> {
        self.inner.database.read().clone().ok_or_else(|| self.closed())
    }

    pub(super) fn closed(&self) -> StorageError {
        StorageError::Closed { dir: self.inner.dir.clone() }
    }

    /// Sets whether the process survives a failed write to this database, as it does while a
    /// snapshot is received into it. An expendable database is closed and removed normally after a
    /// failure.
    pub fn set_expendable(&self, expendable: bool) {
        self.inner.expendable.store(expendable, Ordering::Release);
    }

    fn is_expendable(&self) -> bool {
        self.inner.expendable.load(Ordering::Acquire)
    }

    /// Handles a failed write, which ends the process. Leaks the database, because closing it would
    /// repeat the failed write and sync.
    fn give_up(&self, error: &StorageError) {
        if self.is_expendable() {
            return;
        }
        // A compaction of fjall that meets damage leaves no more than a poisoned database.
        if let StorageError::Engine { source, .. } = error
            && (error.is_damage() || matches!(source, fjall::Error::Poisoned))
            && let Some(database) = self.inner.database.try_read().and_then(|open| open.clone())
        {
            self.find_damage(&database, source);
        }
        std::mem::forget(self.clone());
        journal_repair::mark_unsynced(&self.inner.dir);
    }

    /// The newest value of `key`. It may keep a block of a few KiB in memory.
    pub fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        if let Some(value) = self.inner.pending.get(space, key) {
            return Ok(value);
        }
        if let Some(value) = self.inner.runs.unwritten().get(space, key) {
            return Ok(Some(value));
        }
        let database = self.database()?;
        let key = self.stored_key(space, key);
        let value = database.space(space).get(&*key);
        let value = value.map_err(|error| self.read_error(&database, "read", error))?;
        value.map(|value| Ok(self.decrypt_value(space, &key, value.into())?.1)).transpose()
    }

    /// Starts an empty write batch.
    pub fn batch(&self) -> Batch {
        Batch { engine: self.clone(), changes: Changes::default(), runs: Vec::new() }
    }

    /// Iterates in key order over a range of the current contents.
    pub fn scan(&self, space: Space, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        self.view().scan(space, from, to)
    }

    /// Takes a consistent snapshot of the database in constant time.
    ///
    /// While a view exists, fjall keeps obsolete tables on disk and flushed memtables in memory.
    /// Drop it as soon as it has been read.
    pub fn view(&self) -> View {
        let database = self.database().ok();
        let snapshot = || database.map(|database| (database.db.snapshot(), database));
        let (pending, (runs, stored)) =
            self.inner.pending.with(|| (self.inner.runs.unwritten(), snapshot()));
        View::new(self.clone(), stored, pending, runs)
    }

    /// Deletes many keys, in several batches: not atomic as a whole, but bounded in memory.
    pub fn delete_many<K: AsRef<[u8]>>(
        &self,
        space: Space,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<(), StorageError> {
        let mut batch = self.batch();
        for key in keys {
            batch.delete(space, key.as_ref());
            if batch.len() >= DELETE_CHUNK {
                batch.commit()?;
                batch = self.batch();
            }
        }
        batch.commit()
    }

    /// Bulk-loads ascending pairs directly into tables of an empty database, and returns their
    /// number. They become visible and durable together. Gets are slow until the database is reopened,
    /// because only then does fjall keep the indexes of these tables in memory.
    pub fn load<E: From<StorageError>>(
        &self,
        space: Space,
        pairs: impl IntoIterator<Item = Result<(Bytes, Bytes), E>>,
    ) -> Result<u64, E> {
        let failed = || StorageError::engine("bulk load", &self.inner.dir);
        let database = self.database()?;
        let mut ingestion =
            database.space(space).start_ingestion().map_err(|e| E::from(failed()(e)))?;
        let mut count: u64 = 0;
        let mut last: Option<Bytes> = None;
        for pair in pairs {
            let (key, value) = self.encrypt(space, pair?)?;
            // fjall panics on unsorted input, and the input comes from another machine.
            if last.is_some_and(|last| last >= key) {
                return Err(StorageError::Unsorted { space: space.name(), position: count }.into());
            }
            // A table's index holds keys until it is complete; a slice would pin its whole buffer.
            let key = Bytes::copy_from_slice(&key);
            last = Some(key.clone());
            ingestion.write(key, value).map_err(|e| E::from(failed()(e)))?;
            count += 1;
        }
        ingestion.finish().map_err(|e| E::from(failed()(e)))?;
        *database.checksums.lock() = None;
        Ok(count)
    }

    /// Whether this is the only handle: no clone, view, scan or batch besides.
    pub fn is_alone(&self) -> bool {
        Opaque::is_last(&self.inner)
    }

    /// Closes the database and deletes its directory, unless another handle exists. Waits for
    /// running compactions. A failure to delete is only logged.
    pub fn remove(self) {
        if !self.is_alone() {
            return;
        }
        let dir = self.inner.dir.clone();
        drop(self);
        let remove =
            || gradual_removal::remove_folder(&dir).map_err(StorageError::io("remove", &dir));
        if let Err(error) = foreign::rescue(&dir).and_then(|()| remove()) {
            tracing::warn!(dir = %dir.display(), %error, "cannot remove a replaced state database");
        }
    }

    /// Size of all tables and memtables. Journals are left out, because they are preallocated.
    /// Blocks while fjall syncs a manifest.
    pub fn disk_bytes(&self) -> u64 {
        let Ok(database) = self.database() else { return 0 };
        let bytes = database.table_bytes().saturating_add(database.db.write_buffer_size());
        self.inner.disk_bytes.store(bytes, Ordering::Relaxed);
        bytes
    }

    /// What [`Self::disk_bytes`] has returned last. It never blocks.
    pub fn known_disk_bytes(&self) -> u64 {
        self.inner.disk_bytes.load(Ordering::Relaxed)
    }
}

/// Changes that become visible and durable atomically.
pub struct Batch {
    engine: Engine,
    changes: Changes,
    runs: Vec<BoundedRun>,
}

impl Batch {
    /// Sets `key` to `value`, copying both.
    pub fn put(&mut self, space: Space, key: &[u8], value: &[u8]) {
        self.put_bytes(space, Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
    }

    /// Sets `key` to `value` without copying either.
    pub fn put_bytes(&mut self, space: Space, key: Bytes, value: Bytes) {
        self.changes.set(space, key, Some(value));
    }

    /// Removes `key`, present or not.
    pub fn delete(&mut self, space: Space, key: &[u8]) {
        self.changes.set(space, Bytes::copy_from_slice(key), None);
    }

    /// Number of keys that the batch changes.
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Makes the changes visible, then calls [`Engine::commit_pending`].
    pub fn commit(self) -> Result<(), StorageError> {
        self.engine.inner.runs.add(self.runs);
        self.engine.inner.pending.stage(self.changes);
        self.engine.commit_pending()
    }

    /// Makes the changes visible without waiting for fjall. Until the next
    /// [`Engine::commit_pending`] a killed process loses them. Commits at once if too many bytes
    /// are staged.
    pub fn stage(self) -> Result<(), StorageError> {
        self.engine.inner.runs.add(self.runs);
        let waiting = self.engine.inner.pending.stage(self.changes);
        let limit = scaled(shares().staged);
        if waiting > limit { self.engine.throttle(limit) } else { Ok(()) }
    }
}

mod checksums;
mod database;
mod encrypted;
mod gathering;
mod journal_bypass;
mod obsolete_journals;
mod reopen;
mod runs;
mod tables;
#[cfg(any(test, feature = "testing"))]
mod testing;
mod view;
mod writing;

#[cfg(test)]
mod tests;
