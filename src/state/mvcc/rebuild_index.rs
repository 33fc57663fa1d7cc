//! Rebuilding the index: from a checkpoint and the records above it, or from all records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};
use std::path::Path;

use bytes::Bytes;

use super::checkpoint::{self, Chain, Stamp};
use super::index::{Index, KeyMeta, Root};
use super::record;
use crate::error::{CheckpointError, StateError};
use crate::lease::Leases;
use crate::persistence::progress::{self, Compactions, Progress, V2Trim};
use etcd_base::types::ids::LeaseId;
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::{REVISION_BYTES, Revision};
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

/// Rebuilds the in-memory key index at startup, as of the last revision in storage. `checkpoint` must
/// be one that [`fits`].
pub(crate) fn reopen(
    engine: &Engine,
    checkpoint: Option<(Index, Chain)>,
    progress: &Progress,
    compactions: Compactions,
    v2_trim: V2Trim,
) -> Result<Reopened, StateError> {
    let (index, chain) = checkpoint.unzip();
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
    if chain.is_none() {
        check_bytes(origin.replayed_bytes, progress.written, progress::freed(&engine.view())?)?;
    }
    Ok(Reopened { index, origin })
}

/// Checks that the `stored` bytes of all records are those that were written and not freed. Below
/// the compacted revision nothing else shows that a record, or its deletion, is lost.
fn check_bytes(stored: u64, written: u64, freed: u64) -> Result<(), StateError> {
    // The empty record with which a restore raises the revision does not count as written.
    let surplus = stored.saturating_add(freed).checked_sub(written);
    if surplus.is_some_and(|bytes| bytes == 0 || bytes == REVISION_BYTES as u64) {
        return Ok(());
    }
    Err(StateError::Incomplete(format!(
        "the records take {stored} bytes, but {written} bytes were written and {freed} bytes \
         compacted"
    )))
}

/// Whether the database has the records that [`reopen`] takes on trust from a checkpoint that
/// [`fits`]. Only those above [`Engine::last_record_in_tables`] are in doubt, so this reads little.
pub(crate) fn has_records(
    engine: &Engine,
    checkpoint: &Root,
    stamp: Stamp,
    compactions: Compactions,
    v2_trim: V2Trim,
) -> Result<bool, StateError> {
    let last = engine.last_record_in_tables().and_then(Revision::from_bytes);
    let certain = last.map_or(0, |(at, _)| at.main);
    let end = stamp.revision.max(compactions.scheduled);
    if certain >= end {
        return Ok(true);
    }
    // No compaction has passed the checkpoint, so the record of each of its live keys must exist.
    let mut live = Vec::new();
    checkpoint.for_each(&KeyRange::From(Bytes::new()), |_, meta| {
        live.extend((meta.modified.main > certain).then_some(meta.modified));
        ControlFlow::Continue(())
    });
    live.sort_unstable();
    let mut live = live.into_iter().peekable();
    let dense_from = compactions.scheduled.max(v2_trim.revision).min(stamp.revision);
    let kept_from = dense_from.max(certain).max(1);
    let mut check = ContinuityCheck { kept_from, newest: kept_from, end };
    let [from, to] = [certain, end].map(|main| Revision::new(main.saturating_add(1), 0).to_bytes());
    for pair in engine.scan(Space::Records, Bound::Included(&from), Bound::Excluded(&to)) {
        let (at, _) = record::read_key(&pair?.0)?;
        live.next_if_eq(&at);
        if check.follow(at.main).is_err() {
            return Ok(false);
        }
    }
    Ok(live.peek().is_none() && check.finish().is_ok())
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

/// Whether replaying records can bring an index checkpoint up to date.
pub(crate) fn fits(
    engine: &Engine,
    stamp: Stamp,
    progress: &Progress,
    compactions: Compactions,
    v2_trim: V2Trim,
) -> Result<bool, StateError> {
    let complete_from =
        progress::deleted_up_to(&engine.view(), compactions.scheduled)?.max(v2_trim.revision);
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
    Ok(fits)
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
