//! MVCC records: their encoding, storage keys and retrieval.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::RwLock;

use super::batched_reads;
use super::cache::ValueCache;
use crate::error::{ReadError, StateError};
use etcd_base::types::revision::Revision;
use etcd_proto::mvccpb::KeyValue;
use etcd_storage::engine::{Engine, RECORDS_BLOCK, Space};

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
    if record.len() < RECORDS_BLOCK as usize { Bytes::copy_from_slice(&record) } else { record }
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
pub(crate) type Accept<'a, T> = dyn Fn(Revision, Bytes) -> Result<Option<T>, ReadError> + 'a;

/// Looks up the `KeyValue` records that puts stored, by revision.
pub(crate) trait Fetch {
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
pub(crate) struct Records {
    pub(crate) engine: Engine,
    pub(crate) cache: ValueCache,
    /// The records that the running warm-up of the cache has yet to load.
    pub(crate) warm_up: Mutex<VecDeque<Revision>>,
    /// Snapshot exports hold this lock for reading; compaction needs it for writing before it
    /// deletes records.
    pub(crate) deletion_lock: Arc<RwLock<()>>,
}

impl Records {
    pub(crate) fn new(engine: Engine, cache: ValueCache) -> Self {
        Self { engine, cache, warm_up: Mutex::default(), deletion_lock: Arc::default() }
    }

    /// As [`Fetch::fetch_kv`] for a record that is no longer the newest of its key, and so must not
    /// make the cache grow.
    pub(crate) fn fetch_superseded(&self, at: Revision) -> Result<KeyValue, StateError> {
        if let Some(record) = self.cache.get(at) {
            return decode(at, record);
        }
        decode(at, self.load(at)?.ok_or(StateError::MissingRecord(at))?)
    }

    /// Reads a record from the database.
    pub(super) fn load(&self, at: Revision) -> Result<Option<Bytes>, StateError> {
        Ok(self.engine.get(Space::Records, &at.to_bytes())?.map(detached))
    }

    /// As [`Self::load`] for a record that a warm cache would have had.
    pub(super) fn load_missed(&self, at: Revision) -> Result<Option<Bytes>, StateError> {
        Ok(self.load(at)?.inspect(|record| self.cache.count_miss(record)))
    }
}

impl Fetch for Records {
    fn fetch(&self, at: Revision) -> Result<Option<Bytes>, StateError> {
        if let Some(record) = self.cache.get(at) {
            return Ok(Some(record));
        }
        let record = self.load_missed(at)?;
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
pub(crate) fn weight(key: &[u8], record: &[u8]) -> u64 {
    (key.len() + record.len()) as u64
}
