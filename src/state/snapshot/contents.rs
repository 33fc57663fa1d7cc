//! Consistent read access to the whole state, for exporting snapshot files.
//!
//! Only the small tables are read from a fjall snapshot, which costs memory and disk while it is
//! held. Records are immutable, so they are read in chunks while a guard keeps compactions from
//! deleting any.

use std::ops::Bound;
use std::sync::{Arc, Weak};
use std::time::Instant;

use bytes::Bytes;
use tokio::sync::OwnedRwLockReadGuard;

use crate::alarm::Alarms;
use crate::auth::Auth;
use crate::error::StateError;
use crate::limits::Limits;
use crate::membership::Members;
use crate::metrics::DiskMetrics;
use crate::mvcc::record::Records;
use crate::persistence::load;
use crate::persistence::progress::{self, Compactions, Progress, V2Trim};
use crate::reader::Reader;
use etcd_base::types::revision::{REVISION_BYTES, Revision};
use etcd_storage::engine::{Scan, Space, View};

/// Bytes of MVCC records that a snapshot export reads at once.
const CHUNK_BYTES: usize = 1 << 20;

/// Keeps compactions from deleting records. Ordinary reads of compacted revisions still fail.
pub struct CompactionGuard {
    records: Arc<Records>,
    _lock: OwnedRwLockReadGuard<()>,
    disk: DiskMetrics,
    taken: Instant,
}

impl Drop for CompactionGuard {
    fn drop(&mut self) {
        self.disk.held(Instant::now() - self.taken);
    }
}

impl Reader {
    /// Blocks the deletion of records until the guard is dropped. Waits, for milliseconds, for a
    /// deletion batch in progress.
    pub async fn keep(&self) -> CompactionGuard {
        let (records, disk) = self.records();
        let deletion_lock = Arc::clone(&records.deletion_lock).read_owned().await;
        CompactionGuard { records, _lock: deletion_lock, disk, taken: Instant::now() }
    }
}

/// A consistent view of everything in the state except MVCC records.
pub struct Contents {
    /// Index of the newest applied entry.
    pub applied: u64,
    /// Log ID of the newest applied entry; `None` if nothing was ever applied.
    pub log_id: Option<Bytes>,
    /// The newest membership, as consensus encoded it.
    pub membership: Option<Bytes>,
    pub revision: i64,
    /// Bytes of the keys and values of all stored MVCC records.
    pub record_bytes: u64,
    /// The compacted revision, below which reads fail; -1 for none.
    pub compacted: i64,
    /// The newest compaction whose records are all deleted; -1 for none.
    pub finished_compaction: i64,
    /// The revision up to which the history of API version 2 is trimmed, zero for none.
    pub v2_trimmed: i64,
    /// Member attributes, removed members and the cluster version.
    pub members: Members,
    pub alarms: Alarms,
    pub auth: Auth,
    pub limits: Limits,
    view: View,
}

impl CompactionGuard {
    /// Reads everything except MVCC records, and may block on disk. The result holds a fjall
    /// snapshot, so drop it soon.
    pub fn contents(&self) -> Result<Contents, StateError> {
        let view = self.records.engine.view();
        let stored = Progress::load(&view)?;
        let log_id = stored.as_ref().map(|progress| progress.log_id.clone());
        let Progress { applied, revision, written, .. } = stored.unwrap_or_default();
        let compactions = Compactions::load(&view)?;
        let (auth, limits) = load::auth_and_limits(&view)?;
        Ok(Contents {
            applied,
            log_id,
            membership: progress::membership(&view)?,
            revision,
            record_bytes: written.saturating_sub(progress::freed(&view)?),
            compacted: compactions.scheduled,
            finished_compaction: compactions.finished,
            v2_trimmed: V2Trim::load(&view)?.revision,
            members: load::members(&view)?,
            alarms: load::alarms(&view)?,
            auth,
            limits,
            view,
        })
    }

    /// Iterates over the stored records up to a revision, ascending, as revision key and encoded
    /// `KeyValue`. Includes compacted records that are not deleted yet. Each step may block on
    /// disk.
    pub fn history(&self, revision: i64) -> History<'_> {
        History { guard: self, revision, next: Vec::new().into_iter(), last: None }
    }

    /// Scans the records from behind the storage key `after` up to `revision`. The result holds a
    /// fjall snapshot, so drop it soon.
    pub(super) fn scan(&self, after: Option<&[u8]>, revision: i64) -> Scan {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let end = Revision::new(revision.saturating_add(1), 0).to_bytes();
        self.records.engine.scan(Space::Records, from, Bound::Excluded(&end))
    }

    /// Whether this guard is for `records`, and not for those that a snapshot has replaced.
    pub(super) fn protects(&self, records: &Weak<Records>) -> bool {
        std::ptr::eq(Arc::as_ptr(&self.records), records.as_ptr())
    }
}

impl Contents {
    /// An upper bound on the number of stored MVCC records.
    pub fn max_records(&self) -> Result<u64, StateError> {
        // fjall counts deleted records until it merges their tables, and they may be nearly all.
        Ok(self.view.max_len(Space::Records)?.min(self.record_bytes / REVISION_BYTES as u64))
    }

    /// Iterates over the stored leases by ID, as encoded ID and encoded `Lease`.
    pub fn leases(&self) -> impl Iterator<Item = Result<(Bytes, Bytes), StateError>> + use<> {
        let leases = self.view.scan(Space::Leases, Bound::Unbounded, Bound::Unbounded);
        leases.map(|pair| Ok(pair?))
    }
}

/// An iterator over the stored MVCC records in revision order.
pub struct History<'a> {
    guard: &'a CompactionGuard,
    revision: i64,
    next: std::vec::IntoIter<(Bytes, Bytes)>,
    /// Storage key of the last record read, after which the next scan resumes.
    last: Option<Bytes>,
}

impl History<'_> {
    /// Reads the next chunk of records. No fjall snapshot is held afterwards, because the consumer
    /// may be slow.
    fn read(&mut self) -> Result<(), StateError> {
        let mut chunk = Vec::new();
        let mut bytes = 0;
        for pair in self.guard.scan(self.last.as_deref(), self.revision) {
            let (key, value) = pair?;
            bytes += key.len() + value.len();
            chunk.push((key, value));
            if bytes >= CHUNK_BYTES {
                break;
            }
        }
        self.last = chunk.last().map(|(key, _)| Bytes::copy_from_slice(key));
        self.next = chunk.into_iter();
        Ok(())
    }
}

impl Iterator for History<'_> {
    type Item = Result<(Bytes, Bytes), StateError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.next.len() == 0
            && let Err(error) = self.read()
        {
            return Some(Err(error));
        }
        self.next.next().map(Ok)
    }
}
