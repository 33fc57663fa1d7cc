//! Searches the cluster's history for deletions, from the newest to the oldest.

use bytes::Bytes;
use tonic::Status;

use super::calls::failed;
use super::deletion::{HistoryWatch, WHAT, has_reached, revision_of};
use super::{Namespace, Undo, UndoError};
use etcd_proto::etcdserverpb::WatchCreateRequest;
use etcd_proto::etcdserverpb::watch_create_request::FilterType;

/// A watch only reads forward, so the search reads windows of revisions, each [`GROWTH`] times as
/// long as the one before.
const FIRST_WINDOW: i64 = 1_000;
const GROWTH: i64 = 8;

/// The keys of the range that one revision deleted.
pub(super) struct Deletion {
    pub(super) revision: i64,
    pub(super) keys: Vec<DeletedKey>,
}

pub(super) struct DeletedKey {
    pub(super) key: Bytes,
    /// 0 for none.
    pub(super) lease: i64,
    /// The Kubernetes namespace that the key stood for, if it did.
    pub(super) namespace: Option<Namespace>,
}

/// The deletion that an undo without a target is about.
pub(super) struct Newest {
    pub(super) revision: i64,
    /// The number of newer deletions that were skipped as expiries.
    pub(super) expiries: usize,
}

/// The newest deletion up to the revision `newest` that is not an expiry.
///
/// The history does not tell why a key was deleted. A deletion counts as an expiry if all its keys
/// had leases that have ended, since an undo would bring none of them back.
pub(super) async fn newest(undo: &Undo, newest: i64) -> Result<Newest, UndoError> {
    let mut search = Search::new(undo, newest, newest);
    let mut expiries = 0;
    let mut newest_expiry = None;
    while let Some(deletions) = search.next_window().await? {
        let may_be_expiry = |deletion: &&Deletion| {
            !undo.restore_expired && deletion.keys.iter().all(|key| key.lease != 0)
        };
        let leased = deletions.iter().take_while(may_be_expiry).flat_map(|one| &one.keys);
        let ended = undo.ended_leases(leased.map(|key| key.lease)).await?;
        for Deletion { revision, keys } in deletions {
            let is_expiry = keys.iter().all(|key| ended.contains(&key.lease));
            if !is_expiry {
                return Ok(Newest { revision, expiries });
            }
            expiries += 1;
            newest_expiry.get_or_insert(revision);
        }
    }
    Err(match (newest_expiry, search.compacted) {
        (Some(revision), compacted) => UndoError::OnlyExpiries { revision, compacted },
        (None, 0) => UndoError::NeverDeleted,
        (None, compacted) => UndoError::NoDeletionSince { compacted },
    })
}

pub(super) struct Search<'a> {
    undo: &'a Undo,
    /// The cluster's revision.
    newest: i64,
    /// The last revision of the next window.
    end: i64,
    window: i64,
    /// The cluster's compacted revision, or 0 until the search has come across it. Undoing a revision
    /// needs the one before it, so that revision itself is of no use.
    compacted: i64,
}

enum Found {
    Deletions(Vec<Deletion>),
    Compaction(i64),
}

impl<'a> Search<'a> {
    pub(super) fn new(undo: &'a Undo, end: i64, newest: i64) -> Self {
        Self { undo, newest, end, window: FIRST_WINDOW, compacted: 0 }
    }

    /// The newest revision that is still to be searched.
    pub(super) fn unsearched(&self) -> Option<i64> {
        (self.end > self.compacted).then_some(self.end)
    }

    /// The deletions of the next window, newest first. `None` at the start of the history.
    pub(super) async fn next_window(&mut self) -> Result<Option<Vec<Deletion>>, UndoError> {
        while let Some(end) = self.unsearched() {
            let start = end.saturating_sub(self.window).max(self.compacted + 1);
            let found = self.undo.retry(async || self.read(start).await).await;
            match found.map_err(failed(WHAT))? {
                Found::Compaction(revision) => self.compacted = revision,
                Found::Deletions(mut deletions) => {
                    self.end = start - 1;
                    self.window = self.window.saturating_mul(GROWTH);
                    deletions.reverse();
                    return Ok(Some(deletions));
                }
            }
        }
        Ok(None)
    }

    /// Reads the revisions from `start` to the end of the window.
    async fn read(&self, start: i64) -> Result<Found, Status> {
        let create = WatchCreateRequest {
            start_revision: start,
            filters: vec![FilterType::Noput.into()],
            prev_kv: true,
            ..Default::default()
        };
        let mut watch = HistoryWatch::open(self.undo, create, self.newest - start).await?;
        let mut deletions: Vec<Deletion> = Vec::new();
        loop {
            let response = watch.next().await?;
            if response.compact_revision > 0 {
                return Ok(Found::Compaction(response.compact_revision));
            }
            for event in &response.events {
                let revision = revision_of(event);
                if revision > self.end {
                    return Ok(Found::Deletions(deletions));
                }
                // The compacted revision has no previous values.
                let Some(before) = &event.prev_kv else { continue };
                let key = DeletedKey {
                    // Copy the bytes, so that the values do not stay in memory.
                    key: Bytes::copy_from_slice(&before.key),
                    lease: before.lease,
                    namespace: Namespace::terminating(&before.key, &before.value),
                };
                match deletions.last_mut().filter(|last| last.revision == revision) {
                    Some(deletion) => deletion.keys.push(key),
                    None => deletions.push(Deletion { revision, keys: vec![key] }),
                }
            }
            if has_reached(&response, self.end) {
                return Ok(Found::Deletions(deletions));
            }
        }
    }
}
