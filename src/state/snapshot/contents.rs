//! The whole state at one moment, to be read by other parts of the program.
//!
//! Only the small part is held as a view of the store, which costs memory and disk while it lives. Records are read in
//! pieces: none of them ever changes, and compactions delete none before the last reader has ended.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use tokio::sync::OwnedRwLockReadGuard;

use crate::state::alarm::Alarms;
use crate::state::auth::Auth;
use crate::state::error::StateError;
use crate::state::load;
use crate::state::membership::Members;
use crate::state::metrics::Disk;
use crate::state::mvcc::record::Records;
use crate::state::progress::{self, Compactions, Progress, V2Trim};
use crate::state::reader::Reader;
use crate::storage::engine::{Space, View};
use crate::types::clock::Clock;
use crate::types::revision::Revision;

/// Bytes of records that are read at once.
const PIECE: usize = 1 << 20;

/// Keeps compactions from deleting records; reads go on to fail where they are compacted.
pub struct Kept {
    records: Arc<Records>,
    _kept: OwnedRwLockReadGuard<()>,
    disk: Disk,
    taken: Instant,
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.disk.held(Clock.now() - self.taken);
    }
}

impl Reader {
    /// Has all records kept that there are. Waits while some are being deleted, which takes milliseconds.
    pub async fn keep(&self) -> Kept {
        let (records, disk) = self.records();
        let kept = Arc::clone(&records.kept).read_owned().await;
        Kept { records, _kept: kept, disk, taken: Clock.now() }
    }
}

/// The state at one moment, but for its records.
pub struct Contents {
    /// Index of the newest applied entry.
    pub applied: u64,
    /// The id of that entry, as it was given; `None` if nothing was ever applied.
    pub log_id: Option<Bytes>,
    /// The newest membership, as it was given.
    pub membership: Option<Bytes>,
    /// The newest revision.
    pub revision: i64,
    /// The revision below which reads fail, -1 for none.
    pub compacted: i64,
    /// The newest compaction that has deleted all it was to delete, -1 for none.
    pub finished_compaction: i64,
    /// The revision up to which the history of API version 2 is trimmed, zero for none.
    pub v2_trimmed: i64,
    /// What members published about themselves, who was removed, and the cluster version.
    pub members: Members,
    /// The active alarms.
    pub alarms: Alarms,
    /// Users and roles.
    pub auth: Auth,
    view: View,
}

impl Kept {
    /// Everything besides records, as it is now. Drop it when it is read. May wait for the disk.
    ///
    /// # Errors
    /// The store failed or holds what it should not.
    pub fn contents(&self) -> Result<Contents, StateError> {
        let view = self.records.engine.view();
        let stored = Progress::load(&view)?;
        let log_id = stored.as_ref().map(|progress| progress.log_id.clone());
        let Progress { applied, revision, .. } = stored.unwrap_or_default();
        let compactions = Compactions::load(&view)?;
        Ok(Contents {
            applied,
            log_id,
            membership: progress::membership(&view)?,
            revision,
            compacted: compactions.scheduled,
            finished_compaction: compactions.finished,
            v2_trimmed: V2Trim::load(&view)?.revision,
            members: load::members(&view)?,
            alarms: load::alarms(&view)?,
            auth: load::auth(&view)?,
            view,
        })
    }

    /// All records up to a revision, ascending, as they are stored: a revision in bytes and a `KeyValue`. Those that a
    /// compaction has still to delete are among them. Each step may wait for the disk.
    pub fn history(&self, revision: i64) -> History<'_> {
        let end = Revision::new(revision.saturating_add(1), 0).to_bytes();
        History { records: &self.records, end, next: Vec::new().into_iter(), last: None }
    }
}

impl Contents {
    /// The leases, ascending by id, as they are stored: an id in bytes and a `Lease`.
    pub fn leases(&self) -> impl Iterator<Item = Result<(Bytes, Bytes), StateError>> + use<> {
        let leases = self.view.scan(Space::Leases, Bound::Unbounded, Bound::Unbounded);
        leases.map(|pair| Ok(pair?))
    }
}

/// Records in the order of their revisions.
pub struct History<'a> {
    records: &'a Records,
    end: [u8; crate::types::revision::REVISION_BYTES],
    next: std::vec::IntoIter<(Bytes, Bytes)>,
    /// The last key that was read.
    last: Option<Bytes>,
}

impl History<'_> {
    /// Reads a piece. No view of the store is kept after that: the receiver of the records may be slow.
    fn read(&mut self) -> Result<(), StateError> {
        let from = self.last.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let (mut piece, mut bytes) = (Vec::new(), 0);
        let view = self.records.engine.view();
        for pair in view.scan(Space::Records, from, Bound::Excluded(&self.end)) {
            let (key, value) = pair?;
            bytes += key.len() + value.len();
            piece.push((key, value));
            if bytes >= PIECE {
                break;
            }
        }
        self.last = piece.last().map(|(key, _)| Bytes::copy_from_slice(key));
        self.next = piece.into_iter();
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
