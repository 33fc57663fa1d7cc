//! The hash over the history of the store, as etcd computes it.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use crate::state::error::{ReadError, StateError};
use crate::state::mvcc::index::{Index, Root};
use crate::state::mvcc::{rebuild_index, record};
use crate::state::published::Shared;
use crate::storage::engine::Space;
use crate::types::range::{KeyRange, V2_PREFIX};
use crate::types::revision::Revision;

/// A hash with what it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hash {
    /// CRC-32C over the records that count.
    pub hash: u32,
    /// The compacted revision that decided which records count, -1 for none.
    pub compacted: i64,
    /// The same for the records of API version 2, zero for none.
    pub v2_trimmed: i64,
    /// The revision up to which records were hashed.
    pub revision: i64,
    /// The store's revision when the hash was begun; for the header.
    pub current: i64,
}

/// What etcd feeds to the hash before the records: the name of the bucket they lie in there.
const PREFIX: &[u8] = b"key";

/// Hashes all records up to `asked`, zero for the current revision. Up to a negative one there are
/// none, and etcd says so instead of calling it compacted.
pub(in crate::state) fn hash_kv(shared: &Shared, asked: i64) -> Result<Hash, ReadError> {
    loop {
        let before = shared.published.load_full();
        let (current, view) = (before.revision, before.records.engine.view());
        // Loaded after the view was taken: whatever a compaction deleted before, it had announced.
        let state = shared.published.load_full();
        if !Arc::ptr_eq(&before.records, &state.records) {
            // Another state took the place of this one in between.
            continue;
        }
        let revision = if asked == 0 { current } else { asked };
        if asked > current {
            return Err(ReadError::FutureRevision);
        }
        if asked >= 0 && revision < state.compacted {
            if asked == 0 {
                continue;
            }
            return Err(ReadError::Compacted);
        }
        let (root, compacted, v2_trimmed) = (&state.root, state.compacted, state.v2_trim.revision);
        // The bytes of a negative revision would sort above all others.
        let (from, end) = [revision, revision.saturating_add(1)]
            .map(|main| Revision::new(main.max(0), 0).to_bytes())
            .into();
        let mut deleted = Vec::new();
        for pair in view.scan(Space::Records, Bound::Included(&from), Bound::Excluded(&end)) {
            let (key, value) = pair.map_err(StateError::from)?;
            deleted.extend(deleted_key(&key, value)?);
        }
        let mut hasher = Hasher::new(root, compacted, v2_trimmed, revision, deleted);
        for pair in view.scan(Space::Records, Bound::Unbounded, Bound::Excluded(&end)) {
            let (key, value) = pair.map_err(StateError::from)?;
            hasher.add(&key, &value)?;
        }
        return Ok(Hash { hash: hasher.hash, compacted, v2_trimmed, revision, current });
    }
}

/// Hashes records that no machine holds, as `HashKV` does with those of a member. `records` gives all of them
/// in their order, and is called twice.
///
/// # Errors
/// That of a record, or the revision has been compacted or is yet to come.
pub fn hash_history<E: From<ReadError>, I: Iterator<Item = Result<(Bytes, Bytes), E>>>(
    records: impl Fn() -> Result<I, E>,
    compacted: i64,
    asked: i64,
) -> Result<Hash, E> {
    let failed = |error: StateError| E::from(ReadError::State(error));
    let (mut index, mut current, mut deleted) = (Index::new(), 1.max(compacted), Vec::new());
    for pair in records()? {
        let (key, value) = pair?;
        let main = rebuild_index::replay(&mut index, &key, value.clone()).map_err(failed)?;
        if main > current && asked == 0 {
            deleted.clear();
        }
        current = current.max(main);
        if main == asked || asked == 0 {
            deleted.extend(deleted_key(&key, value).map_err(failed)?);
        }
    }
    let revision = if asked == 0 { current } else { asked };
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

/// The key that a record deletes, if it does.
fn deleted_key(stored_key: &[u8], record: Bytes) -> Result<Option<Bytes>, StateError> {
    let (at, tombstone) = record::read_key(stored_key)?;
    if tombstone { Ok(Some(record::decode(at, record)?.key)) } else { Ok(None) }
}

struct Hasher<'a> {
    root: &'a Root,
    compacted: i64,
    /// Of compacted records only those count that this revision would keep. When it would keep
    /// none, those that the compaction itself kept: etcd has a hole there and skips nothing.
    keep_at: i64,
    /// Zero unless a trim goes beyond the compaction.
    v2_trimmed: i64,
    hash: u32,
}

impl<'a> Hasher<'a> {
    /// `deleted` are the keys that the transaction of `revision` deleted.
    fn new(
        root: &'a Root,
        compacted: i64,
        v2_trimmed: i64,
        revision: i64,
        deleted: Vec<Bytes>,
    ) -> Self {
        let v2_trimmed = if v2_trimmed > compacted { v2_trimmed } else { 0 };
        // Below a trim, what the index says of version 2 depends on how far the sweep has come.
        let is_below_trim = v2_trimmed > 0 && revision < v2_trimmed;
        let keeps = is_below_trim || keeps_any(root, revision, deleted);
        let keep_at = if keeps { revision } else { compacted };
        Self { root, compacted, keep_at, v2_trimmed, hash: crc32c::crc32c(PREFIX) }
    }

    /// Whether the trim drops a record at or below its revision, be it deleted yet or not.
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

/// Whether etcd finds any key worth keeping at a revision. One that is deleted and written anew in the
/// transaction of that very revision is none: etcd sees its deletion first.
fn keeps_any(root: &Root, revision: i64, deleted: Vec<Bytes>) -> bool {
    let living = root.count_at(&KeyRange::From(Bytes::new()), revision);
    let overlooked = deleted.into_iter().filter(|key| root.get_at(key, revision).is_some());
    living > overlooked.collect::<BTreeSet<_>>().len() as u64
}
