//! Rebuilding the index: from a checkpoint and the records above it, or from all records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::path::Path;

use bytes::Bytes;

use super::checkpoint::{self, Chain, Stamp};
use super::index::{Index, KeyMeta};
use super::record;
use crate::error::{CheckpointError, StateError};
use crate::lease::Leases;
use crate::persistence::progress::{Compactions, Progress, V2Trim, deleted_up_to};
use etcd_base::types::ids::LeaseId;
use etcd_base::types::revision::Revision;
use etcd_storage::encryption::Cipher;
use etcd_storage::engine::{Engine, Space};

pub(crate) struct Reopened {
    pub(crate) index: Index,
    pub(crate) origin: Origin,
}

/// What an index was rebuilt from.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Origin {
    /// The index checkpoint with its increments, if one was used.
    pub(crate) chain: Option<Chain>,
    /// Number and size of the records replayed into the index.
    pub(crate) replayed: u64,
    pub(crate) replayed_bytes: u64,
}

/// Loads an index checkpoint with its increments; `None` if it is absent, damaged or of
/// another format.
pub(crate) fn read_checkpoint(path: &Path, cipher: Option<&Cipher>) -> Option<(Index, Chain)> {
    checkpoint::load_chain(path, cipher).unwrap_or_else(|error| {
        if matches!(error, CheckpointError::Format { .. }) {
            tracing::info!(%error, "index checkpoint was written by another release; rebuilding \
                 the key index from the database");
        } else {
            tracing::warn!(%error, "index checkpoint is not used; rebuilding the key index from \
                 the database");
        }
        None
    })
}

/// Rebuilds the in-memory key index at startup, as of the last revision in storage.
pub(crate) fn reopen(
    engine: &Engine,
    checkpoint: Option<(Index, Chain)>,
    progress: &Progress,
    compactions: Compactions,
    v2_trim: V2Trim,
) -> Result<Reopened, StateError> {
    let complete_from = deleted_up_to(&engine.view(), compactions.scheduled)?.max(v2_trim.revision);
    let loaded =
        checkpoint.filter(|(_, chain)| fits(chain.stamp, progress, compactions, complete_from));
    let (index, chain) = loaded.unzip();
    let mut index = index.unwrap_or_default();
    let stamp = chain.map(|chain| chain.stamp);
    let from = Revision::new(stamp.map_or(0, |stamp| stamp.revision + 1), 0).to_bytes();
    let dense_from = compactions.scheduled.max(v2_trim.revision).max(1);
    let kept_from = stamp.map_or(dense_from, |stamp| stamp.revision.max(dense_from));
    let mut check = ContinuityCheck { kept_from, newest: kept_from, end: progress.revision };
    let mut origin = Origin { chain, ..Origin::default() };
    for pair in engine.scan(Space::Records, Bound::Included(&from), Bound::Unbounded) {
        let (key, value) = pair?;
        origin.replayed += 1;
        origin.replayed_bytes += record::weight(&key, &value);
        check.follow(replay(&mut index, &key, value)?)?;
    }
    check.finish()?;
    Ok(Reopened { index, origin })
}

/// Verifies all records as [`reopen`] does, without building an index. Returns the leases that have
/// live keys but are missing from `leases`.
pub(crate) fn lost_leases(
    engine: &Engine,
    leases: &Leases,
    progress: &Progress,
    compactions: Compactions,
    v2_trim: V2Trim,
) -> Result<BTreeSet<LeaseId>, StateError> {
    let kept_from = compactions.scheduled.max(v2_trim.revision).max(1);
    let mut check = ContinuityCheck { kept_from, newest: kept_from, end: progress.revision };
    // Track only each key's latest lease: a revoked lease's keys are deleted by later records.
    let mut attached = BTreeMap::new();
    for pair in engine.scan(Space::Records, Bound::Unbounded, Bound::Unbounded) {
        let (key, value) = pair?;
        let (at, tombstone) = record::read_key(&key)?;
        let kv = record::decode(at, value)?;
        check.follow(at.main)?;
        if tombstone || kv.lease == 0 || leases.contains(LeaseId(kv.lease)) {
            attached.remove(&*kv.key);
        } else {
            attached.insert(kv.key.to_vec(), LeaseId(kv.lease));
        }
    }
    check.finish()?;
    Ok(attached.into_values().collect())
}

/// Checks that no revision is missing and none is ahead of the stored progress. Both are written
/// atomically, so a mismatch means lost data.
struct ContinuityCheck {
    /// Every revision above this one must have records in storage; a gap means lost data.
    kept_from: i64,
    newest: i64,
    end: i64,
}

impl ContinuityCheck {
    fn follow(&mut self, revision: i64) -> Result<(), StateError> {
        if revision > self.end {
            return Err(StateError::Incomplete(format!(
                "the store contains revision {revision}, but the newest applied entry produced \
                 revision {}",
                self.end
            )));
        }
        if revision <= self.kept_from || revision == self.newest {
            return Ok(());
        }
        if revision != self.newest + 1 {
            return Err(self.gap());
        }
        self.newest = revision;
        Ok(())
    }

    fn finish(self) -> Result<(), StateError> {
        if self.newest < self.end { Err(self.gap()) } else { Ok(()) }
    }

    fn gap(&self) -> StateError {
        let missing = self.newest + 1;
        StateError::Incomplete(format!("the records of revision {missing} are missing"))
    }
}

/// Whether replaying records can bring an index checkpoint up to date. No record above revision
/// `complete_from` has been deleted.
fn fits(stamp: Stamp, progress: &Progress, compactions: Compactions, complete_from: i64) -> bool {
    // Reject an index checkpoint that is newer than the records (after a power cut), older than a
    // compaction that has begun to delete (the records to replay may be gone), or compacted further
    // than the store (records would be orphaned).
    let fits = stamp.revision <= progress.revision
        && stamp.revision >= complete_from
        && stamp.compacted <= compactions.finished;
    if !fits {
        tracing::info!(
            checkpoint_revision = stamp.revision,
            checkpoint_compacted = stamp.compacted,
            revision = progress.revision,
            compacted = compactions.scheduled,
            "index checkpoint does not match the database; rebuilding the key index from the \
             database"
        );
    }
    fits
}

/// Replays a stored record into the index and returns its main revision.
pub(crate) fn replay(
    index: &mut Index,
    stored_key: &Bytes,
    value: Bytes,
) -> Result<i64, StateError> {
    let (at, tombstone) = record::read_key(stored_key)?;
    let kv = record::decode(at, value)?;
    if tombstone {
        index.restore_tombstone(&kv.key, at);
    } else {
        let meta = KeyMeta {
            create: kv.create_revision,
            modified: at,
            version: kv.version,
            lease: kv.lease,
        };
        index.restore(&kv.key, meta, kv.value.len());
    }
    Ok(at.main)
}
