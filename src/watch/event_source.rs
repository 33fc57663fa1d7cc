//! The interface through which the watch hub reads events from the store.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;

use etcd_base::types::revision::Revision;
use etcd_proto::mvccpb::KeyValue;
use etcd_state::auth::ReadAccess;
use etcd_state::mvcc::holds::Hold;
use etcd_state::mvcc::recent_events::RevisionEvents;
use etcd_state::reader::{Change, Changes, Choose};
use etcd_state::{ReadError, Reader};

/// Why history could not be read.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The first requested revision is compacted.
    #[error("history before revision {compacted} is compacted")]
    Compacted {
        /// The oldest revision that can still be read.
        compacted: i64,
    },
    #[error("history cannot be read: {0}")]
    Store(String),
}

/// Read-only access to the store for the watch hub.
pub trait Source: Send + Sync + 'static {
    /// The newest committed revision.
    fn revision(&self) -> i64;

    /// The last compacted revision, -1 when there was none.
    fn compacted(&self) -> i64;

    /// The revision from which history can still be read. A hold keeps it below the compacted one.
    fn retained(&self) -> i64;

    /// Delays the deletions of later compactions, and subscribes to their revisions.
    fn hold(&self) -> (Hold, watch::Receiver<i64>);

    /// Subscribes to the newest revision whose events are available.
    fn published(&self) -> watch::Receiver<i64>;

    /// See [`Reader::auth_changes`].
    fn auth_changes(&self) -> watch::Receiver<()>;

    /// See [`etcd_state::auth::Auth::read_access`].
    fn read_access(&self, user: Option<&Arc<str>>) -> ReadAccess;

    /// The events of all revisions after `revision`, in order, from the in-memory cache; `None` if
    /// the cache does not reach back that far.
    fn recent(&self, revision: i64) -> Option<Vec<Arc<RevisionEvents>>>;

    /// Reads the changes that `choose` takes, oldest first, from position `from` up to revision
    /// `to`. Blocks on disk, and fails if `from` is not retained.
    fn history(
        &self,
        from: Revision,
        to: i64,
        choose: &mut Choose<'_>,
    ) -> Result<Changes, HistoryError>;

    /// The previous value of the key of event `index`; `None` if there was none or it is compacted.
    /// May read from disk.
    fn previous(&self, batch: &RevisionEvents, index: usize) -> Option<KeyValue>;

    /// The encoded previous values of changes. Blocks on disk. `None` if they exceed `limit` bytes,
    /// or if one of them cannot be read.
    fn previous_records(&self, changes: &[Change], limit: usize) -> Option<Vec<Option<Bytes>>>;
}

impl Source for Reader {
    fn revision(&self) -> i64 {
        Self::revision(self)
    }

    fn compacted(&self) -> i64 {
        Self::compacted(self)
    }

    fn retained(&self) -> i64 {
        Self::retained(self)
    }

    fn hold(&self) -> (Hold, watch::Receiver<i64>) {
        (Self::hold(self), self.events().compactions())
    }

    fn published(&self) -> watch::Receiver<i64> {
        self.events().revisions()
    }

    fn auth_changes(&self) -> watch::Receiver<()> {
        Self::auth_changes(self)
    }

    fn read_access(&self, user: Option<&Arc<str>>) -> ReadAccess {
        self.auth().read_access(user)
    }

    fn recent(&self, revision: i64) -> Option<Vec<Arc<RevisionEvents>>> {
        self.events().since(revision + 1)
    }

    fn history(
        &self,
        from: Revision,
        to: i64,
        choose: &mut Choose<'_>,
    ) -> Result<Changes, HistoryError> {
        self.scan_history(from, to, choose).map_err(|error| match error {
            ReadError::Compacted => HistoryError::Compacted { compacted: Self::compacted(self) },
            error => HistoryError::Store(error.to_string()),
        })
    }

    fn previous_records(&self, changes: &[Change], limit: usize) -> Option<Vec<Option<Bytes>>> {
        let records = self.prev_records(changes, limit);
        if let (Err(error), [change]) = (&records, changes) {
            tracing::error!(%error, revision = change.at.main, "cannot read a previous value");
        }
        records.ok()
    }

    fn previous(&self, batch: &RevisionEvents, index: usize) -> Option<KeyValue> {
        let at = batch.prev.get(index).copied().flatten()?;
        self.prev_record(at, batch.revision).unwrap_or_else(|error| {
            tracing::error!(%error, revision = batch.revision, "cannot read a previous value");
            None
        })
    }
}
