//! The state database: keyspaces of sorted bytes with atomic batches, on fjall.
//!
//! What is committed reaches the operating system, not the disk: it survives a killed process, and after
//! a power cut the newest batches may be gone. What is only [left](Batch::leave) a killed process loses,
//! too. It is always a whole suffix of batches, and the Raft log fills it in again; [`Engine::persist`] is
//! called before that log is purged.

use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fjall::Keyspace;
use parking_lot::{Mutex, RwLock};

use super::buffer_release::Buffers;
use super::disk_space::Space as DiskSpace;
pub use super::engine_snapshot::{Scan, View};
use super::error::StorageError;
use super::gradual_removal;
use super::journal_repair;
pub use super::keyspace::Space;
use super::pending_writes::{Changes, Pending};
use super::verify::{self, is_damage};
use super::writeback::Writeback;
use crate::failpoint::{self, Point, scaled};
pub(super) use database::Database;
use database::check_cut;

/// Items per internal batch of [`Engine::delete_many`]: bounds how long readers' views see it half
/// done to a millisecond.
const DELETE_CHUNK: usize = 4096;
/// Bytes that may wait to be given to the database; a writer that leaves more commits them itself. Enough for
/// what is written while fjall holds its locks for a tenth of a second.
const MOST_LEFT: u64 = 16 << 20;

/// How to open an [`Engine`].
#[derive(Clone, Debug)]
pub struct Options {
    /// Memory for blocks read from disk, in bytes.
    pub cache_bytes: u64,
    /// Background threads that flush and merge; at least 1.
    pub worker_threads: usize,
    /// The room there is for what is written.
    pub space: DiskSpace,
}

impl Default for Options {
    /// 32 MiB of cache, as the system caches the files too; one thread flushes, one merges, and one takes the
    /// other merges that are asked for: as long as one of them waits, the first would ask for it over and over.
    fn default() -> Self {
        Self { cache_bytes: 32 << 20, worker_threads: 3, space: DiskSpace::unlimited() }
    }
}

/// The state database. Clones share it; it is closed when the last clone, view and batch is gone.
#[derive(Clone)]
pub struct Engine {
    inner: Arc<Inner>,
}

struct Inner {
    /// None once reopening has failed.
    database: RwLock<Option<Arc<Database>>>,
    reopened_at: Mutex<Option<Instant>>,
    buffers: Buffers,
    pending: Pending,
    options: Options,
    /// Whether all tables of a space are being merged.
    merges: AtomicBool,
    /// Whether a failure is ignored: its data is not needed any more.
    expendable: AtomicBool,
    dir: PathBuf,
    _writeback: Option<Writeback>,
}

impl Engine {
    /// Opens the database in `dir`, creating it if there is none, and waits until data recovered
    /// after a crash is settled.
    pub fn open(dir: &Path, options: &Options) -> Result<Self, StorageError> {
        verify::manifests(dir)?;
        let cut = journal_repair::repair(dir)?;
        let database = Database::open(dir, options)?;
        if let Some(cut) = cut {
            // A journal is synced before anything in it goes into a table. So whatever a table holds was on
            // disk in the journal too, and was no unfinished end.
            check_cut(&cut, database.newest_in_tables())?;
            journal_repair::passed(dir)?;
        }
        let tables = database.space(Space::Records).path().join("tables");
        let inner = Inner {
            database: RwLock::new(Some(Arc::new(database))),
            reopened_at: Mutex::new(None),
            buffers: Buffers::default(),
            pending: Pending::default(),
            options: options.clone(),
            merges: AtomicBool::new(false),
            expendable: AtomicBool::new(false),
            dir: dir.to_path_buf(),
            _writeback: Writeback::of(&[dir.to_path_buf(), tables]),
        };
        let engine = Self { inner: Arc::new(inner) };
        engine.retry_while_full(reopen::flush_recovered)?;
        failpoint::hit(Point::StartState);
        Ok(engine)
    }

    /// Gives the database everything that was left for it, as one batch, which a killed process does not
    /// lose. May wait for the disk, seconds in bad times, and for as long as it is full.
    ///
    /// # Errors
    /// The database failed. It takes no more writes then and the process must stop.
    pub fn commit_pending(&self) -> Result<(), StorageError> {
        self.inner.pending.commit_pending(|changes| {
            failpoint::hit(Point::ApplyUncommitted);
            self.write(changes).inspect_err(|_| self.give_up())?;
            failpoint::hit(Point::ApplyCommitted);
            Ok(())
        })
    }

    /// How long the present commit to the database has taken; zero without one, and while a
    /// [merge](Self::merge) may hold that up.
    pub fn at_work(&self) -> Duration {
        if self.is_merging() { Duration::ZERO } else { self.inner.pending.at_work() }
    }

    /// Whether all tables of a space are being merged. Deletions should wait for that: each table of
    /// them would lie across all others.
    pub fn is_merging(&self) -> bool {
        self.inner.merges.load(Ordering::Acquire)
    }

    /// Whether a few kilobytes can be [left](Batch::leave) now without waiting for the database.
    pub fn takes_more(&self) -> bool {
        self.inner.pending.waiting() < scaled(MOST_LEFT) / 2
    }

    /// The open database; waits while it is being reopened.
    pub(super) fn database(&self) -> Result<Arc<Database>, StorageError> {
        self.inner.database.read().clone().ok_or_else(|| self.closed())
    }

    pub(super) fn closed(&self) -> StorageError {
        StorageError::Closed { dir: self.inner.dir.clone() }
    }

    /// The error of a read; of damage it names the file.
    pub(super) fn unread(
        &self,
        database: &Database,
        what: &'static str,
        error: fjall::Error,
    ) -> StorageError {
        match is_damage(&error).then(|| verify::damaged_table(&database.spaces)).flatten() {
            Some(path) => StorageError::Damaged { path, why: error.to_string() },
            None => StorageError::engine(what, &self.inner.dir)(error),
        }
    }

    /// Says whether the process goes on without this database when a write fails, as while a state is received into
    /// it. Then it is closed and removed like any other.
    pub fn set_expendable(&self, expendable: bool) {
        self.inner.expendable.store(expendable, Ordering::Release);
    }

    fn is_expendable(&self) -> bool {
        self.inner.expendable.load(Ordering::Acquire)
    }

    /// A write has failed. That ends the process, and until then the database must not be closed: that would
    /// write and sync once more what has failed.
    fn give_up(&self) {
        if self.is_expendable() {
            return;
        }
        std::mem::forget(self.clone());
        journal_repair::doubt(&self.inner.dir);
    }

    /// The newest value of `key`. It may share memory with a cached block of a few KiB.
    pub fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        if let Some(value) = self.inner.pending.get(space, key) {
            return Ok(value);
        }
        let database = self.database()?;
        let value = database.space(space).get(key);
        Ok(value.map_err(|error| self.unread(&database, "read", error))?.map(Bytes::from))
    }

    /// Starts an empty batch.
    pub fn batch(&self) -> Batch {
        Batch { engine: self.clone(), changes: Changes::default() }
    }

    /// The pairs with keys between the bounds, in key order, as of now.
    pub fn scan(&self, space: Space, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        self.view().scan(space, from, to)
    }

    /// Everything as of now, in constant time. While a view lives, nothing that was there at its
    /// moment or came since is given up: merged and deleted tables stay on disk, and memory buffers
    /// written out since stay in memory too. Keep one no longer than it takes to read it.
    pub fn view(&self) -> View {
        let database = self.database().ok();
        let snapshot = || database.map(|database| (database.db.snapshot(), database));
        let (pending, stored) = self.inner.pending.with(snapshot);
        View::new(self.clone(), stored, pending)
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

    /// Writes pairs in ascending key order straight into tables, for filling an empty database;
    /// returns how many. The pairs are visible and on disk together, when this returns.
    pub fn load<E: From<StorageError>>(
        &self,
        space: Space,
        pairs: impl IntoIterator<Item = Result<(Bytes, Bytes), E>>,
    ) -> Result<u64, E> {
        let failed = || StorageError::engine("bulk load", &self.inner.dir);
        let database = self.database()?;
        let mut ingestion =
            database.space(space).start_ingestion().map_err(|e| E::from(failed()(e)))?;
        let (mut count, mut last): (u64, Option<Bytes>) = (0, None);
        for pair in pairs {
            let (key, value) = pair?;
            // fjall panics on unsorted input, and the input comes from another machine.
            if last.is_some_and(|last| last >= key) {
                return Err(StorageError::Unsorted { space: space.name(), position: count }.into());
            }
            last = Some(key.clone());
            ingestion.write(key, value).map_err(|e| E::from(failed()(e)))?;
            count += 1;
        }
        ingestion.finish().map_err(|e| E::from(failed()(e)))?;
        Ok(count)
    }

    /// Whether this is the only handle: no clone, view, scan or batch besides.
    pub fn is_alone(&self) -> bool {
        Arc::strong_count(&self.inner) == 1
    }

    /// Closes the database and removes its folder, unless another handle is open. A folder that cannot be
    /// removed is only logged. Waits for merges under way.
    pub fn remove(self) {
        let Ok(inner) = Arc::try_unwrap(self.inner) else { return };
        let dir = inner.dir.clone();
        drop(inner);
        if let Err(error) = gradual_removal::remove_folder(&dir) {
            tracing::warn!(dir = %dir.display(), %error, "cannot remove a replaced state database");
        }
    }

    /// Bytes of all tables plus the buffers not yet written as tables. Journals are not counted:
    /// their size on disk is preallocated and says nothing about the data.
    pub fn disk_bytes(&self) -> u64 {
        let Ok(database) = self.database() else { return 0 };
        let tables: u64 = database.spaces.iter().map(Keyspace::disk_space).sum();
        tables.saturating_add(database.db.write_buffer_size())
    }
}

/// Changes that become visible and recoverable together or not at all.
pub struct Batch {
    engine: Engine,
    changes: Changes,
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

    /// How many keys it changes.
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// Whether there is nothing to commit.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Makes the changes visible and gives them to the database, as [`Engine::commit_pending`] does.
    ///
    /// # Errors
    /// As there.
    pub fn commit(self) -> Result<(), StorageError> {
        self.engine.inner.pending.leave(self.changes);
        self.engine.commit_pending()
    }

    /// Makes the changes visible and leaves it to the next [`Engine::commit_pending`] to give them to the
    /// database: a killed process loses them until then. Waits for that itself if too many are left.
    ///
    /// # Errors
    /// As there.
    pub fn leave(self) -> Result<(), StorageError> {
        let waiting = self.engine.inner.pending.leave(self.changes);
        if waiting > scaled(MOST_LEFT) { self.engine.commit_pending() } else { Ok(()) }
    }
}

mod database;
mod reopen;
mod writing;

#[cfg(test)]
mod tests;
