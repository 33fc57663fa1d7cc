//! MVCC records: their encoding, storage keys and retrieval.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tokio::sync::RwLock;

use super::batched_reads;
use super::cache::ValueCache;
use crate::proto::mvccpb::KeyValue;
use crate::state::error::{ReadError, StateError};
use crate::storage::engine::{Engine, Space};
use crate::types::revision::Revision;

/// Encodes a record as canonical protobuf: fields in number order, zero fields omitted. `HashKV`
/// matches etcd's only with this form.
pub(in crate::state) fn encode(kv: &KeyValue) -> Bytes {
    kv.encode_to_vec().into()
}

/// Decodes a record without copying its key and value.
pub(in crate::state) fn decode(at: Revision, record: Bytes) -> Result<KeyValue, StateError> {
    KeyValue::decode(record).map_err(|error| StateError::Damaged {
        what: format!("record of revision {}.{}", at.main, at.sub),
        why: error.to_string(),
    })
}

/// The storage key of a record: its revision, plus one marker byte for a tombstone.
pub(in crate::state) struct StoredKey {
    bytes: [u8; crate::types::revision::TOMBSTONE_BYTES],
    len: usize,
}

impl StoredKey {
    pub(in crate::state) fn new(at: Revision, tombstone: bool) -> Self {
        let len = crate::types::revision::REVISION_BYTES + usize::from(tombstone);
        Self { bytes: at.to_tombstone_bytes(), len }
    }

    pub(in crate::state) fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or(&self.bytes)
    }
}

pub(in crate::state) fn read_key(key: &[u8]) -> Result<(Revision, bool), StateError> {
    Revision::from_bytes(key).ok_or_else(|| StateError::Damaged {
        what: "the key of a record".into(),
        why: format!("{} bytes that are not a revision", key.len()),
    })
}

/// Converts a fetched record for a response, or filters it out with `None`.
pub(in crate::state) type Accept<'a, T> =
    dyn Fn(Revision, Bytes) -> Result<Option<T>, ReadError> + 'a;

/// Looks up the `KeyValue` records that puts stored, by revision.
pub(in crate::state) trait Fetch {
    /// The encoded `KeyValue` that the put at revision `at` stored; `None` if there is none.
    fn fetch(&self, at: Revision) -> Result<Option<Bytes>, StateError>;

    /// As [`Self::fetch`], decoded; an absent record is an error.
    fn fetch_kv(&self, at: Revision) -> Result<KeyValue, StateError> {
        decode(at, self.fetch(at)?.ok_or(StateError::MissingRecord(at))?)
    }

    /// Fetches many put records and returns what `accept` makes of them, in the order of `at`.
    /// `accept` may be called in any order. Stops at its first error or at a missing record.
    fn fetch_each<T>(&self, at: &[Revision], accept: &Accept<'_, T>) -> Result<Vec<T>, ReadError> {
        let record = |at: Revision| -> Result<Option<T>, ReadError> {
            accept(at, self.fetch(at)?.ok_or(StateError::MissingRecord(at))?)
        };
        at.iter().filter_map(|at| record(*at).transpose()).collect()
    }
}

/// Reads committed MVCC records from the value cache, or else from the fjall database.
pub(in crate::state) struct Records {
    pub(in crate::state) engine: Engine,
    pub(in crate::state) cache: ValueCache,
    /// Snapshot exports hold this lock for reading; compaction needs it for writing before it
    /// deletes records.
    pub(in crate::state) deletion_lock: Arc<RwLock<()>>,
}

impl Records {
    pub(in crate::state) fn new(engine: Engine, cache: ValueCache) -> Self {
        Self { engine, cache, deletion_lock: Arc::default() }
    }

    /// As [`Fetch::fetch_kv`] for a record that is no longer the newest of its key, and so must not
    /// make the cache grow.
    pub(in crate::state) fn fetch_superseded(&self, at: Revision) -> Result<KeyValue, StateError> {
        if let Some(record) = self.cache.get(at) {
            return decode(at, record);
        }
        let record = self.engine.get(Space::Records, &at.to_bytes())?;
        decode(at, record.ok_or(StateError::MissingRecord(at))?)
    }
}

impl Fetch for Records {
    fn fetch(&self, at: Revision) -> Result<Option<Bytes>, StateError> {
        if let Some(record) = self.cache.get(at) {
            return Ok(Some(record));
        }
        let record = self.engine.get(Space::Records, &at.to_bytes())?;
        if let Some(record) = &record {
            self.cache.insert_missed(at, record);
        }
        Ok(record)
    }

    fn fetch_each<T>(&self, at: &[Revision], accept: &Accept<'_, T>) -> Result<Vec<T>, ReadError> {
        batched_reads::fetch_each(self, at, accept)
    }
}

/// The bytes a record takes, as the space quota counts them.
pub(in crate::state) fn weight(key: &[u8], record: &[u8]) -> u64 {
    (key.len() + record.len()) as u64
}
