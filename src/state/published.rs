//! The state that the Raft state machine publishes to readers.

use std::sync::Arc;

use super::alarm::Alarms;
use super::auth::Auth;
use super::hash::rolling::AppliedHash;
use super::limits::Limits;
use super::membership::Members;
use super::mvcc::index::Root;
use super::mvcc::read::View;
use super::mvcc::record::Records;
use super::persistence::progress::V2Trim;

/// The state after one batch. It is swapped atomically, so that a reader sees one revision and the
/// records that belong to it.
pub(crate) struct Published {
    pub(super) records: Arc<Records>,
    pub(super) root: Root,
    pub(super) revision: i64,
    pub(super) compacted: i64,
    /// The revision from which history is still complete. It is below `compacted` while a
    /// compaction waits for earlier readers.
    pub(super) retained: i64,
    pub(super) v2_trim: V2Trim,
    pub(super) applied: u64,
    pub(super) hash: AppliedHash,
    /// Bytes of all stored MVCC records, as the space quota counts them.
    pub(super) live: u64,
    /// Bytes of all records that compactions have deleted.
    pub(super) freed: u64,
    /// Whether a scheduled compaction is unfinished.
    pub(super) compacting: bool,
    pub(super) alarms: Arc<Alarms>,
    pub(super) members: Arc<Members>,
    pub(super) auth: Arc<Auth>,
    pub(super) limits: Arc<Limits>,
}

impl Published {
    pub(super) fn view(&self) -> View<'_> {
        View { root: &self.root, revision: self.revision, compacted: self.compacted }
    }

    /// Whether an MVCC record indexed in the state `earlier` may have been deleted since then.
    pub(super) fn has_deleted_since(&self, earlier: &Self) -> bool {
        // Reads of compacted v2 history are allowed, so they can race with its deletion.
        self.compacted > earlier.compacted
            || self.retained > earlier.retained
            || self.v2_trim != earlier.v2_trim
            || (earlier.v2_trim.is_unfinished() && !std::ptr::eq(self, earlier))
    }
}
