//! An open fjall database. The [`Engine`](super::Engine) replaces it after the disk was full.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fjall::{AbstractTree, CompressionType, Keyspace};
use parking_lot::Mutex;

use super::checksums::Checksums;
use super::{Options, StorageError};
use crate::fjall_workarounds::block_cache;
use crate::fjall_workarounds::journal::Cut;
use crate::keyspace::Space;
use etcd_base::open_file_limit;
use etcd_base::telemetry::engine_errors::EngineErrors;

/// The directory of [`Space::Records`] in a database.
pub(super) const RECORDS: &str = "keyspaces/1";

/// The open fjall database. Every reader and writer holds an `Arc` of it, so it closes only when
/// unused.
pub(crate) struct Database {
    pub(crate) db: fjall::Database,
    pub(super) spaces: [Keyspace; 6],
    /// fjall's error counters at the time this database was opened.
    pub(super) errors_before: EngineErrors,
    /// The checksums of the contents, once they have been computed.
    pub(super) checksums: Mutex<Option<Checksums>>,
}

impl Database {
    /// Opens the database in `dir`. Its journals must have been checked and repaired.
    pub(super) fn open(dir: &Path, options: &Options) -> Result<Self, StorageError> {
        Self::open_with_threads(dir, options.worker_threads.max(1))
    }

    /// As [`Self::open`], with this number of threads for flushes and compactions.
    pub(super) fn open_with_threads(dir: &Path, threads: usize) -> Result<Self, StorageError> {
        let errors_before = EngineErrors::now();
        let db = fjall::Database::builder(dir)
            .cache_size(block_cache::bytes())
            .max_cached_files(Some(open_file_limit::for_tables()))
            .worker_threads_unchecked(threads)
            // Disables fjall's own memtable rotation for old journals; `writing.rs` does it at safe
            // points.
            .max_journaling_size(u64::MAX)
            // A journal lives for seconds. Compressed, it could hold gigabytes for a start to read.
            .journal_compression(CompressionType::None)
            .open()
            .map_err(StorageError::engine("open", dir))?;
        let open = |space: Space| {
            let opened = db.keyspace(space.name(), || space.tuning());
            opened.map_err(StorageError::engine("open", dir))
        };
        let [a, b, c, d, e, f] = Space::ALL;
        let spaces = [open(a)?, open(b)?, open(c)?, open(d)?, open(e)?, open(f)?];
        Ok(Self { db, spaces, errors_before, checksums: Mutex::new(None) })
    }

    pub(crate) fn space(&self, space: Space) -> &Keyspace {
        let [records, leases, meta, members, alarms, auth] = &self.spaces;
        match space {
            Space::Records => records,
            Space::Leases => leases,
            Space::Meta => meta,
            Space::Members => members,
            Space::Alarms => alarms,
            Space::Auth => auth,
        }
    }

    pub(super) fn table_bytes(&self) -> u64 {
        self.spaces.iter().map(Keyspace::disk_space).sum()
    }

    /// The highest sequence number in any table.
    pub(super) fn newest_in_tables(&self) -> Option<u64> {
        self.spaces.iter().filter_map(|space| space.tree.get_highest_persisted_seqno()).max()
    }

    /// The highest key in those tables of the records that have one of these IDs.
    pub(super) fn last_record_in(&self, ids: &HashSet<u64>) -> Option<Bytes> {
        let version = self.space(Space::Records).tree.current_version();
        let tables = version.iter_tables().filter(|table| ids.contains(&table.id()));
        tables.map(|table| table.metadata.key_range.max()).max().map(|key| key.to_vec().into())
    }

    /// The highest sequence number in any table or memtable.
    pub(super) fn newest(&self) -> Option<u64> {
        self.spaces.iter().filter_map(|space| space.tree.get_highest_seqno()).max()
    }
}

/// Refuses a journal truncation that removes the batch with sequence number `newest` or an older
/// one, which are known to have been written completely.
pub(super) fn check_cut(cut: &Cut, newest: Option<u64>) -> Result<(), StorageError> {
    match (cut.seqno, newest) {
        (Some(cut_from), Some(newest)) if newest >= cut_from => Err(StorageError::Damaged {
            path: cut.path.clone(),
            why: format!(
                "write batch {cut_from} at byte {} is incomplete, although batches up to {newest} \
                 had been synced to disk",
                cut.offset
            ),
        }),
        _ => Ok(()),
    }
}

/// Refuses a newest journal whose `last` batch is older than the `newest` one in a table, as in a
/// copy that has read the journal first. Keyspaces that were not flushed lack the batches between.
pub(super) fn check_last_batch(
    journal: PathBuf,
    last: u64,
    newest: Option<u64>,
) -> Result<(), StorageError> {
    let Some(newest) = newest.filter(|newest| *newest > last) else { return Ok(()) };
    let why = format!(
        "the journal ends with write batch {last}, although batches up to {newest} had been \
         synced to disk"
    );
    Err(StorageError::Damaged { path: journal, why })
}
