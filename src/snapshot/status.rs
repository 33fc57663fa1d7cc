//! Computes what `etcdutl snapshot status` and `etcdutl hashkv` report about a database file.

use std::collections::HashSet;

use prost::Message;
use xxhash_rust::xxh3::xxh3_128;

use crate::contents::Contents;
use crate::error::SnapshotError;
use etcd_base::types::revision::Revision;
use etcd_proto::mvccpb::KeyValue;
use etcd_state::{Hash, hash_history};

/// Maximum number of damaged pages that an error lists.
const MAX_LISTED_ERRORS: usize = 100;

/// The summary that `etcdutl snapshot status` prints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// CRC-32C over the names, keys and values of all buckets.
    pub hash: u32,
    pub revision: i64,
    /// Number of entries in all buckets.
    pub keys: u64,
    /// Size in bytes of the bbolt database, without a snapshot's trailing SHA-256.
    pub bytes: u64,
    /// The storage version, which etcd writes since 3.6.
    pub version: Option<String>,
}

/// Validates every page of a database, then summarizes its entries.
pub fn status(contents: &Contents) -> Result<Status, SnapshotError> {
    let errors = contents.bolt().check_pages();
    if !errors.is_empty() {
        let lines = errors.iter().take(MAX_LISTED_ERRORS).map(ToString::to_string).collect();
        return Err(SnapshotError::Damaged { count: errors.len(), lines });
    }
    let bytes = contents.bolt().bytes();
    let version = contents.storage_version()?;
    let mut status = Status { hash: 0, revision: 0, keys: 0, bytes, version };
    for bucket in contents.bolt().buckets() {
        let (name, pairs) = bucket?;
        status.hash = crc32c::crc32c_append(status.hash, &name);
        for pair in pairs {
            let (key, value) = pair?;
            status.hash = crc32c::crc32c_append(status.hash, &key);
            status.hash = crc32c::crc32c_append(status.hash, &value);
            status.keys += 1;
            if name == "key"
                && let Some((at, _)) = Revision::from_bytes(&key)
            {
                status.revision = at.main;
            }
        }
    }
    Ok(status)
}

/// The `HashKV` that a server with this database would return for `revision` (zero for the newest).
pub fn hash_kv(contents: &Contents, revision: i64) -> Result<Hash, SnapshotError> {
    let (compacted, _) = contents.compactions()?;
    let records = || {
        let pairs = contents.records()?;
        Ok(pairs.map(|pair| pair.map_err(SnapshotError::from)))
    };
    hash_history::<SnapshotError, _>(records, compacted, revision)
}

/// Counts the keys that exist at a database's newest revision, with far less memory than an index
/// needs.
pub fn live_keys(contents: &Contents) -> Result<u64, SnapshotError> {
    let mut live = HashSet::new();
    for pair in contents.records()? {
        let (at, record) = pair?;
        // A restore with `--bump-revision` leaves a record without a key, which is not counted.
        let is_tombstone = Revision::from_bytes(&at).is_some_and(|(_, tombstone)| tombstone);
        let key = KeyValue::decode(record).unwrap_or_default().key;
        if is_tombstone {
            live.remove(&xxh3_128(&key));
        } else if !key.is_empty() {
            live.insert(xxh3_128(&key));
        }
    }
    Ok(live.len() as u64)
}
