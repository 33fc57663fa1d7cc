//! MVCC records: their encoding, storage keys and retrieval.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tokio::sync::RwLock;

use super::batched_reads;
use super::cache::{Admission, ValueCache};
use crate::error::{ReadError, StateError};
use etcd_base::types::revision::Revision;
use etcd_proto::mvccpb::KeyValue;
use etcd_storage::engine::{EARLIER_RECORDS_BLOCK, Engine, Space};

/// Encodes a record as canonical protobuf: fields in number order, zero fields omitted. `HashKV`
/// matches etcd's only with this form.
pub(crate) fn encode(kv: &KeyValue) -> Bytes {
    kv.encode_to_vec().into()
}

/// Decodes a record without copying its key and value.
pub(crate) fn decode(at: Revision, record: Bytes) -> Result<KeyValue, StateError> {
    KeyValue::decode(record).map_err(|error| StateError::Damaged {
        what: format!("record of revision {}.{}", at.main, at.sub),
        why: error.to_string(),
    })
}

/// A record that holds little more memory than its length. As the database returns it, a small record
/// keeps its whole block in memory.
pub(crate) fn detached(record: Bytes) -> Bytes {
    if record.len() < EARLIER_RECORDS_BLOCK as usize {
        Bytes::copy_from_slice(&record)
    } else {
        record
    }
}

/// The storage key of a record: its revision, plus one marker byte for a tombstone.
pub(crate) struct StoredKey {
    bytes: [u8; etcd_base::types::revision::TOMBSTONE_BYTES],
    len: usize,
}

impl StoredKey {
    pub(crate) fn new(at: Revision, tombstone: bool) -> Self {
        let len = etcd_base::types::revision::REVISION_BYTES + usize::from(tombstone);
        Self { bytes: at.to_tombstone_bytes(), len }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or(&self.bytes)
    }
}

pub(crate) fn read_key(key: &[u8]) -> Result<(Revision, bool), StateError> {
    Revision::from_bytes(key).ok_or_else(|| StateError::Damaged {
        what: "the key of a record".into(),
        why: format!("the key's {} bytes do not encode a valid revision", key.len()),
    })
}

/// Converts a fetched record for a response, or filters it out with `None`.
pub(crate) type Accept<'a, T> = dyn Fn(Revision, Bytes) -> Result<Option<T>, ReadError> + Sync + 'a;

/// Looks up the `KeyValue` records that puts stored, by revision.
pub(crate) trait Fetch {
    /// The encoded `KeyValue` that the put at revision `at` stored; `None` if there is none.
    fn fetch(&self, at: Revision) -> Result<Option<Bytes>, StateError>;

    /// As [`Self::fetch`], decoded; an absent record is an error.
    fn fetch_kv(&self, at: Revision) -> Result<KeyValue, StateError> {
        decode(at, self.fetch(at)?.ok_or(StateError::MissingRecord(at))?)
    }

    /// Fetches many put records and returns what `accept` makes of them, in the order of `at`.
    /// `accept` may be called in any order, and on several threads. Stops at its first error or at a
    /// missing record.
    fn fetch_each<T: Send>(
        &self,
        at: &[Revision],
        accept: &Accept<'_, T>,
    ) -> Result<Vec<T>, ReadError> {
        let record = |at: Revision| -> Result<Option<T>, ReadError> {
            accept(at, self.fetch(at)?.ok_or(StateError::MissingRecord(at))?)
        };
        at.iter().filter_map(|at| record(*at).transpose()).collect()
    }
}

/// Reads committed MVCC records from the value cache, or else from the fjall database.
pub(crate) struct Records {
    pub(crate) engine: Engine,
    pub(crate) cache: ValueCache,
    /// Snapshot exports hold this lock for reading; compaction needs it for writing before it
    /// deletes records.
    pub(crate) deletion_lock: Arc<RwLock<()>>,
}

impl Records {
    pub(crate) fn new(engine: Engine, cache: ValueCache) -> Self {
        Self { engine, cache, deletion_lock: Arc::default() }
    }

    /// As [`Fetch::fetch_kv`] for a record that is no longer the newest of its key, and so must not
    /// make the cache grow.
    pub(crate) fn fetch_superseded(&self, at: Revision) -> Result<KeyValue, StateError> {
        decode(at, self.get(at, |_, _, _| ())?.ok_or(StateError::MissingRecord(at))?)
    }

    fn get(&self, at: Revision, admit: Admission) -> Result<Option<Bytes>, StateError> {
        match self.cache.get(at) {
            None => Ok(self.load(at)?.inspect(|record| admit(&self.cache, at, record))),
            cached => Ok(cached),
        }
    }

    /// Reads a record from the database.
    pub(super) fn load(&self, at: Revision) -> Result<Option<Bytes>, StateError> {
        Ok(self.engine.get(Space::Records, &at.to_bytes())?.map(detached))
    }
}

impl Fetch for Records {
    fn fetch(&self, at: Revision) -> Result<Option<Bytes>, StateError> {
        self.get(at, ValueCache::insert_missed)
    }

    fn fetch_each<T: Send>(
        &self,
        at: &[Revision],
        accept: &Accept<'_, T>,
    ) -> Result<Vec<T>, ReadError> {
        batched_reads::fetch_each(self, at, accept)
    }
}

/// The bytes a record takes, as the space quota counts them.
pub(crate) fn weight(key: &[u8], record: &[u8]) -> u64 {
    (key.len() + record.len()) as u64
}
