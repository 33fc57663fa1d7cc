//! The field `kvs` of a range response, encoded without building a `KeyValue` for each key.

use bytes::Bytes;
use prost::encoding::encoded_len_varint;

use crate::mvcc::index::KeyMeta;

/// The size of the buffers. The allocator reuses these, whereas it returns one buffer for a whole
/// response to the kernel, and the next response would fault every page in again.
const CHUNK_BYTES: usize = 64 << 10;

/// The protobuf tag of `RangeResponse.kvs`.
const KVS: u8 = 2 << 3 | 2;
/// The protobuf tag of `KeyValue.key`.
const KEY: u8 = 1 << 3 | 2;
/// The protobuf tags of `create_revision`, `mod_revision`, `version` and `lease` in `KeyValue`.
const NUMBERS: [u8; 4] = [2 << 3, 3 << 3, 4 << 3, 6 << 3];
/// The longest encoding of a tag and a varint.
const MAX_FIELD_BYTES: usize = 11;

/// Encoded entries of `RangeResponse.kvs`, in chunks.
#[derive(Debug, Default)]
pub struct EncodedKvs {
    full: Vec<Bytes>,
    open: Vec<u8>,
}

impl EncodedKvs {
    /// Appends a key without its value, byte for byte as prost encodes it. Returns the bytes added.
    pub(super) fn push_key(&mut self, key: &[u8], meta: KeyMeta) -> usize {
        let numbers = [
            meta.create.cast_unsigned(),
            meta.modified.main.cast_unsigned(),
            meta.version.cast_unsigned(),
            meta.lease.cast_unsigned(),
        ];
        let field = |value: u64| if value == 0 { 0 } else { 1 + encoded_len_varint(value) };
        let fields: usize = numbers.into_iter().map(field).sum();
        let length = field(key.len() as u64) + key.len() + fields;
        self.make_room(MAX_FIELD_BYTES + length);
        let before = self.open.len();
        self.put(KVS, length as u64);
        if !key.is_empty() {
            self.put(KEY, key.len() as u64);
            self.open.extend_from_slice(key);
        }
        for (tag, number) in NUMBERS.into_iter().zip(numbers) {
            if number != 0 {
                self.put(tag, number);
            }
        }
        self.open.len() - before
    }

    /// The encoded bytes in order.
    pub fn into_chunks(mut self) -> Vec<Bytes> {
        self.seal(0);
        self.full
    }

    fn put(&mut self, tag: u8, mut value: u64) {
        self.open.push(tag);
        while value >= 0x80 {
            self.open.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.open.push(value as u8);
    }

    fn make_room(&mut self, bytes: usize) {
        if self.open.len() + bytes > CHUNK_BYTES {
            self.seal(CHUNK_BYTES);
        }
    }

    /// Ends the open chunk and begins one of the given capacity.
    fn seal(&mut self, capacity: usize) {
        let mut chunk = std::mem::replace(&mut self.open, Vec::with_capacity(capacity));
        // The memory budget of responses counts lengths, not capacities.
        if chunk.len() < chunk.capacity() / 2 {
            chunk.shrink_to_fit();
        }
        if !chunk.is_empty() {
            self.full.push(chunk.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use etcd_base::types::revision::Revision;
    use etcd_proto::etcdserverpb::RangeResponse;
    use etcd_proto::mvccpb::KeyValue;

    #[test]
    fn keys_of_any_size_are_encoded_as_prost_does() {
        let numbers = [0, 1, 127, 128, 1 << 35, i64::MAX, -1];
        let sizes = [0, 1, 127, 128, 40_000, CHUNK_BYTES - 12, CHUNK_BYTES, 3 * CHUNK_BYTES];
        let mut encoded = EncodedKvs::default();
        let mut kvs = Vec::new();
        for step in 0..numbers.len() * sizes.len() {
            let [create, main, version, lease] =
                [0, 1, 2, 3].map(|field| numbers[(step + field) % numbers.len()]);
            let key = Bytes::from(vec![step as u8; sizes[step % sizes.len()]]);
            let meta = KeyMeta { create, modified: Revision::new(main, 9), version, lease };
            let added = encoded.push_key(&key, meta);
            let create_revision = create;
            let mod_revision = main;
            let value = Bytes::new();
            let kv = KeyValue { key, create_revision, mod_revision, version, value, lease };
            assert_eq!(added, prost::encoding::message::encoded_len(2, &kv));
            kvs.push(kv);
        }
        let expected = RangeResponse { kvs, ..RangeResponse::default() }.encode_to_vec();
        assert!(encoded.into_chunks().concat() == expected);
    }
}
