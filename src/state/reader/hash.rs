//! The hash over the history of the store, as etcd computes it.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::{ReadError, StateError};
use crate::hash::reported::Hash;
use crate::mvcc::index::{Index, Root};
use crate::mvcc::{rebuild_index, record};
use crate::shared::Shared;
use etcd_base::types::range::{KeyRange, V2_PREFIX};
use etcd_base::types::revision::{REVISION_BYTES, Revision};
use etcd_storage::engine::{Space, View};

/// etcd hashes the name of its bbolt bucket before the records.
const PREFIX: &[u8] = b"key";

/// Hashes all records up to `requested`, zero for the current revision. As in etcd, a negative
/// revision hashes no records and is not an error.
pub(crate) fn hash_kv(shared: &Shared, requested: i64) -> Result<Hash, ReadError> {
    loop {
        let before = shared.published.load_full();
        let current = before.revision;
        let view = before.records.engine.view();
        // Load the published state after taking the fjall view, so that it reflects every
        // compaction whose deletions the view shows.
        let state = shared.published.load_full();
        if !Arc::ptr_eq(&before.records, &state.records) {
            // A snapshot replaced the state while the storage view was being taken; retry.
            continue;
        }
        let revision = if requested == 0 { current } else { requested };
        if requested > current {
            return Err(ReadError::FutureRevision);
        }
        if requested >= 0 && revision < state.compacted {
            if requested == 0 {
                continue;
            }
            return Err(ReadError::Compacted);
        }
        let root = &state.root;
        let compacted = state.compacted;
        let v2_trimmed = state.v2_trim.revision;
        let deleted = rewritten_keys(&view, root, revision)?;
        let end = first_key(revision.saturating_add(1));
        let mut hasher = Hasher::new(root, compacted, v2_trimmed, revision, deleted);
        for pair in view.scan(Space::Records, Bound::Unbounded, Bound::Excluded(&end)) {
            let (key, value) = pair.map_err(StateError::from)?;
            hasher.add(&key, &value)?;
        }
        return Ok(Hash { hash: hasher.hash, compacted, v2_trimmed, revision, current });
    }
}

/// Whether the Go etcd's `HashKV` at `revision` depends only on the history and the compacted
/// revision. Without keys to keep, it hashes every record that a compaction has not deleted yet.
pub(crate) fn is_stable(shared: &Shared, revision: i64) -> Result<bool, ReadError> {
    let state = shared.published.load_full();
    if revision > state.revision {
        return Err(ReadError::FutureRevision);
    }
    if revision < state.compacted {
        return Err(ReadError::Compacted);
    }
    let deleted = rewritten_keys(&state.records.engine.view(), &state.root, revision)?;
    Ok(keeps_any(&state.root, revision, deleted))
}

/// The lowest stored key of a revision. The bytes of a negative one would sort above all others.
fn first_key(revision: i64) -> [u8; REVISION_BYTES] {
    Revision::new(revision.max(0), 0).to_bytes()
}

/// The keys that `revision` deleted and wrote again. It may have deleted millions of others.
fn rewritten_keys(view: &View, root: &Root, revision: i64) -> Result<Vec<Bytes>, StateError> {
    let from = first_key(revision);
    let end = first_key(revision.saturating_add(1));
    let mut rewritten = Vec::new();
    for pair in view.scan(Space::Records, Bound::Included(&from), Bound::Excluded(&end)) {
        let (key, value) = pair?;
        let key = deleted_key(&key, value)?;
        rewritten.extend(key.filter(|key| root.get_at(key, revision).is_some()));
    }
    Ok(rewritten)
}

/// Computes `HashKV` over records from outside the state machine, such as a snapshot file.
/// `records` must yield them in revision order, and is called twice.
pub fn hash_history<E: From<ReadError>, I: Iterator<Item = Result<(Bytes, Bytes), E>>>(
    records: impl Fn() -> Result<I, E>,
    compacted: i64,
    requested: i64,
) -> Result<Hash, E> {
    let failed = |error: StateError| E::from(ReadError::State(error));
    let mut index = Index::new();
    let mut current = 1.max(compacted);
    let mut deleted = Vec::new();
    for pair in records()? {
        let (key, value) = pair?;
        let main = rebuild_index::replay(&mut index, &key, value.clone()).map_err(failed)?;
        if main > current && requested == 0 {
            deleted.clear();
        }
        current = current.max(main);
        if main == requested || requested == 0 {
            deleted.extend(deleted_key(&key, value).map_err(failed)?);
        }
    }
    let revision = if requested == 0 { current } else { requested };
    if revision > current {
        return Err(ReadError::FutureRevision.into());
    }
    if revision < compacted {
        return Err(ReadError::Compacted.into());
    }
    let root = index.root();
    let mut hasher = Hasher::new(&root, compacted, 0, revision, deleted);
    for pair in records()? {
        let (key, value) = pair?;
        if record::read_key(&key).map_err(failed)?.0.main > revision {
            break;
        }
        hasher.add(&key, &value).map_err(failed)?;
    }
    Ok(Hash { hash: hasher.hash, compacted, v2_trimmed: 0, revision, current })
}

/// The key that a record deletes, if it is a tombstone.
fn deleted_key(stored_key: &[u8], record: Bytes) -> Result<Option<Bytes>, StateError> {
    let (at, tombstone) = record::read_key(stored_key)?;
    if tombstone { Ok(Some(record::decode(at, record)?.key)) } else { Ok(None) }
}

struct Hasher<'a> {
    root: &'a Root,
    compacted: i64,
    /// A record at or below the compacted revision is hashed only if it is its key's value at this
    /// revision. That is the hashed revision, or the compacted one if etcd's set of keys to keep
    /// would be empty: etcd then skips nothing.
    keep_at: i64,
    /// The v2 trim revision if it is above the compacted revision, otherwise zero.
    v2_trimmed: i64,
    hash: u32,
}

impl<'a> Hasher<'a> {
    /// Starts a `HashKV` at `revision`; `deleted` are the keys that this revision deleted.
    fn new(
        root: &'a Root,
        compacted: i64,
        v2_trimmed: i64,
        revision: i64,
        deleted: Vec<Bytes>,
    ) -> Self {
        let v2_trimmed = if v2_trimmed > compacted { v2_trimmed } else { 0 };
        // Below the v2 trim revision, the key index depends on how far the trim has progressed, so
        // the hash must not depend on the index.
        let is_below_trim = v2_trimmed > 0 && revision < v2_trimmed;
        let keeps = is_below_trim || keeps_any(root, revision, deleted);
        let keep_at = if keeps { revision } else { compacted };
        Self { root, compacted, keep_at, v2_trimmed, hash: crc32c::crc32c(PREFIX) }
    }

    /// Whether the v2 trim drops this record, regardless of whether it has been deleted yet.
    fn is_trimmed(&self, key: &[u8], at: Revision, tombstone: bool) -> bool {
        let stays = || match tombstone {
            true => at.main == self.v2_trimmed && self.root.get_at(key, at.main).is_none(),
            false => self.root.get_at(key, self.v2_trimmed) == Some(at),
        };
        key.starts_with(V2_PREFIX) && !stays()
    }

    fn add(&mut self, stored_key: &[u8], value: &Bytes) -> Result<(), StateError> {
        let (at, tombstone) = record::read_key(stored_key)?;
        if at.main <= self.v2_trimmed
            && self.is_trimmed(&record::decode(at, value.clone())?.key, at, tombstone)
        {
            return Ok(());
        }
        if at.main <= self.compacted {
            let hash_skips = tombstone || {
                let kv = record::decode(at, value.clone())?;
                self.root.get_at(&kv.key, self.keep_at) != Some(at)
            };
            if hash_skips {
                return Ok(());
            }
        }
        self.hash = crc32c::crc32c_append(self.hash, stored_key);
        self.hash = crc32c::crc32c_append(self.hash, value);
        Ok(())
    }
}

/// Whether etcd's set of keys to keep at `revision` is non-empty. A key deleted and rewritten in
/// that very revision does not count, because etcd sees the deletion first.
fn keeps_any(root: &Root, revision: i64, deleted: Vec<Bytes>) -> bool {
    let living = root.count_at(&KeyRange::From(Bytes::new()), revision);
    let overlooked = deleted.into_iter().filter(|key| root.get_at(key, revision).is_some());
    living > overlooked.collect::<BTreeSet<_>>().len() as u64
}
