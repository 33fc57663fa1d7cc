//! The tombstone records of a large deletion, produced on demand instead of being held in memory.
//!
//! Each key gets its own tombstone, so that snapshots and hashes match the Go etcd's.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::index::Root;
use crate::hash::rolling::{Change, RollingHash};
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::{Revision, TOMBSTONE_BYTES};
use etcd_storage::engine::{Run, Space};

/// Limits of a chunk of records, which fjall commits in a few milliseconds.
const CHUNK_RECORDS: usize = if cfg!(test) { 5 } else { 2048 };
const CHUNK_BYTES: usize = 256 << 10;
/// The protobuf tag of `KeyValue.key`, the only field of a tombstone.
const KEY_TAG: u8 = 0x0a;

pub(super) enum DeletedKeys {
    /// The live keys of a range in the index before the deletion. That index shares its leaves with
    /// the current one, so it costs little memory.
    Range(Root, KeyRange),
    /// Keys in ascending order.
    Listed(Vec<Bytes>),
}

/// One tombstone for each deleted key, at consecutive sub revisions.
pub(super) struct Tombstones {
    pub(super) first: Revision,
    pub(super) count: u64,
    pub(super) keys: DeletedKeys,
}

impl Tombstones {
    /// Adds every record to the rolling hash, exactly as if it had been staged on its own.
    pub(super) fn fold(&self, rolling: &mut RollingHash) {
        let mut record = Vec::new();
        self.for_each(0..self.count, |at, key| {
            encode(key, &mut record);
            rolling.add(Change::Put(Space::Records), &at.to_tombstone_bytes(), &record);
            ControlFlow::Continue(())
        });
    }

    fn revision(&self, position: u64) -> Revision {
        Revision::new(self.first.main, self.first.sub + position.cast_signed())
    }

    fn for_each(
        &self,
        mut positions: Range<u64>,
        mut visit: impl FnMut(Revision, &[u8]) -> ControlFlow<()>,
    ) {
        let skipped = positions.start;
        let mut next = |key: &[u8]| match positions.next() {
            Some(position) => visit(self.revision(position), key),
            None => ControlFlow::Break(()),
        };
        match &self.keys {
            DeletedKeys::Range(root, range) => {
                if let Some(from) = root.nth_from(range.start(), skipped) {
                    root.for_each(&KeyRange::From(from), |key, _| next(key));
                }
            }
            DeletedKeys::Listed(keys) => {
                // The visitor knows whether it stopped early, so the result is not needed.
                let _ = keys.iter().skip(skipped as usize).try_for_each(|key| next(key));
            }
        }
    }
}

impl Run for Tombstones {
    fn count(&self) -> u64 {
        self.count
    }

    fn key(&self, position: u64) -> Bytes {
        Bytes::copy_from_slice(&self.revision(position).to_tombstone_bytes())
    }

    fn chunk(&self, positions: Range<u64>) -> Vec<(Bytes, Bytes)> {
        // All pairs share one allocation, since fjall frees them together with its memtable.
        let mut buffer = Vec::new();
        let mut lengths = Vec::new();
        let mut record = Vec::new();
        self.for_each(positions, |at, key| {
            encode(key, &mut record);
            buffer.extend_from_slice(&at.to_tombstone_bytes());
            buffer.extend_from_slice(&record);
            lengths.push(record.len());
            let is_full = lengths.len() >= CHUNK_RECORDS || buffer.len() >= CHUNK_BYTES;
            if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        let mut buffer = Bytes::copy_from_slice(&buffer);
        let pair = |length| (buffer.split_to(TOMBSTONE_BYTES), buffer.split_to(length));
        lengths.into_iter().map(pair).collect()
    }
}

/// The bytes that the tombstone of a key of this length takes, as the space quota counts them.
pub(super) fn weight(length: usize) -> u64 {
    let field = 1 + prost::length_delimiter_len(length) + length;
    (TOMBSTONE_BYTES + if length == 0 { 0 } else { field }) as u64
}

/// Replaces `record` with the tombstone of a key, without the allocations of a `KeyValue`.
fn encode(key: &[u8], record: &mut Vec<u8>) {
    record.clear();
    if !key.is_empty() {
        record.push(KEY_TAG);
        prost::encoding::encode_varint(key.len() as u64, record);
        record.extend_from_slice(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::record;
    use etcd_proto::mvccpb::KeyValue;

    #[test]
    fn a_tombstone_is_encoded_and_weighed_like_any_record() {
        let mut encoded = Vec::new();
        for length in [0, 1, 127, 128, 20_000] {
            let key = Bytes::from(vec![7; length]);
            encode(&key, &mut encoded);
            assert_eq!(weight(length), record::weight(&[0; TOMBSTONE_BYTES], &encoded));
            assert_eq!(encoded, record::encode(&KeyValue { key, ..KeyValue::default() }));
        }
    }
}
