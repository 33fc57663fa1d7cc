//! Encodes a large response chunk by chunk while it is sent, so that it is in memory only once.
//!
//! This relies on two facts: concatenated protobuf messages merge, and a stored record is an encoded
//! `KeyValue`. Fields keep the order of their numbers, which the JSON gateway shows.

use std::collections::VecDeque;
use std::mem::take;
use std::vec;

use bytes::{Bytes, BytesMut};
use prost::Message;
use prost::encoding::{self, WireType, encode_key, encode_varint};
use tonic::Status;

use super::body::CHUNK_BYTES;
use super::stream::prefix;
use etcd_proto::etcdserverpb::response_op::Response;
use etcd_proto::etcdserverpb::{DeleteRangeResponse, PutResponse, RangeResponse, TxnResponse};
use etcd_proto::mvccpb::KeyValue;
use etcd_state::reader::RangeResult;

/// The number of the field `RangeResponse.kvs`.
pub(crate) const KVS: u32 = 2;
/// The numbers of `DeleteRangeResponse.prev_kvs` and `TxnResponse.responses`.
const PREV_KVS: u32 = 3;
const RESPONSES: u32 = 3;
/// The numbers of the fields of `ResponseOp` that can have many keys.
const OF_RANGE: u32 = 1;
const OF_DELETION: u32 = 3;
const OF_TXN: u32 = 4;
/// The longest encoding of a tag and a length.
const HEAD_BYTES: usize = 11;

/// A length-prefixed message, as an iterator over the buffers of its encoding.
#[derive(Default)]
pub(crate) struct Chunks {
    parts: VecDeque<Part>,
    /// The encoded size of `parts`.
    bytes: usize,
}

enum Part {
    Encoded(Bytes),
    /// Entries of `RangeResponse.kvs`, as they are stored.
    Records(vec::IntoIter<Bytes>),
    /// The entries of the field with this number.
    Pairs(u32, vec::IntoIter<KeyValue>),
}

impl Chunks {
    /// The message that `fill` pushes. Fails above 4 GiB.
    pub(crate) fn of(fill: impl FnOnce(&mut Self)) -> Result<Self, Status> {
        let mut chunks = Self::default();
        fill(&mut chunks);
        let prefix = prefix(chunks.bytes)?;
        chunks.bytes += prefix.len();
        chunks.parts.push_front(Part::Encoded(Bytes::copy_from_slice(&prefix)));
        Ok(chunks)
    }

    /// The size of what is still to come.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push_fields(&mut self, message: &impl Message) {
        self.push_encoded(message.encode_to_vec().into());
    }

    pub(crate) fn push_range(&mut self, range: RangeResult) {
        let RangeResult { mut response, records, encoded } = range;
        self.push_fields(&RangeResponse { header: response.header.take(), ..Default::default() });
        self.push_pairs(KVS, take(&mut response.kvs));
        self.bytes += encoding::bytes::encoded_len_repeated(KVS, &records);
        self.parts.push_back(Part::Records(records.into_iter()));
        encoded.into_chunks().into_iter().for_each(|chunk| self.push_encoded(chunk));
        self.push_fields(&response);
    }

    /// The header is a part of its own, because the audit log reads it from the first chunk.
    pub(crate) fn push_put(&mut self, mut put: PutResponse) {
        self.push_fields(&PutResponse { header: put.header.take(), prev_kv: None });
        self.push_fields(&put);
    }

    pub(crate) fn push_deletion(&mut self, mut deletion: DeleteRangeResponse) {
        let previous = take(&mut deletion.prev_kvs);
        self.push_fields(&deletion);
        self.push_pairs(PREV_KVS, previous);
    }

    pub(crate) fn push_txn(&mut self, mut txn: TxnResponse) {
        let operations = take(&mut txn.responses);
        self.push_fields(&txn);
        for operation in operations {
            self.push_head(RESPONSES, operation.encoded_len());
            match operation.response {
                Some(Response::ResponseRange(response)) => {
                    self.push_head(OF_RANGE, response.encoded_len());
                    self.push_range(RangeResult { response, ..RangeResult::default() });
                }
                Some(Response::ResponseDeleteRange(deletion)) => {
                    self.push_head(OF_DELETION, deletion.encoded_len());
                    self.push_deletion(deletion);
                }
                Some(Response::ResponseTxn(inner)) => {
                    self.push_head(OF_TXN, inner.encoded_len());
                    self.push_txn(inner);
                }
                Some(Response::ResponsePut(_)) | None => self.push_fields(&operation),
            }
        }
    }

    fn push_head(&mut self, field: u32, length: usize) {
        let mut head = BytesMut::new();
        put_head(field, length, &mut head);
        self.push_encoded(head.freeze());
    }

    fn push_pairs(&mut self, field: u32, pairs: Vec<KeyValue>) {
        self.bytes += encoding::message::encoded_len_repeated(field, &pairs);
        self.parts.push_back(Part::Pairs(field, pairs.into_iter()));
    }

    fn push_encoded(&mut self, encoded: Bytes) {
        self.bytes += encoded.len();
        self.parts.push_back(Part::Encoded(encoded));
    }

    /// Moves the next entry or a part of it into `out`. A buffer that fills half a chunk by itself
    /// is left where it is.
    fn advance(&mut self, out: &mut BytesMut) -> Option<()> {
        let room = CHUNK_BYTES.checked_sub(out.len() + HEAD_BYTES).filter(|room| *room > 0)?;
        let rest = match self.parts.front_mut()? {
            Part::Encoded(bytes) if bytes.len() >= CHUNK_BYTES / 2 => return None,
            Part::Encoded(bytes) if !bytes.is_empty() => {
                out.extend_from_slice(&bytes.split_to(room.min(bytes.len())));
                return Some(());
            }
            Part::Encoded(_) => None,
            Part::Records(records) => {
                records.next().inspect(|record| put_head(KVS, record.len(), out))
            }
            Part::Pairs(field, pairs) => match pairs.next() {
                Some(pair) if pair.encoded_len() <= room => {
                    encoding::message::encode(*field, &pair, out);
                    return Some(());
                }
                pair => pair
                    .map(|pair| Bytes::from(pair.encode_to_vec()))
                    .inspect(|record| put_head(*field, record.len(), out)),
            },
        };
        match rest {
            Some(record) if record.len() <= room => out.extend_from_slice(&record),
            Some(record) => self.parts.push_front(Part::Encoded(record)),
            None => drop(self.parts.pop_front()),
        }
        Some(())
    }
}

fn put_head(field: u32, length: usize, out: &mut BytesMut) {
    encode_key(field, WireType::LengthDelimited, out);
    encode_varint(length as u64, out);
}

impl Iterator for Chunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let chunk = match self.parts.front_mut()? {
            Part::Encoded(bytes) if bytes.len() >= CHUNK_BYTES / 2 => take(bytes),
            _ => {
                let mut out = BytesMut::with_capacity(self.bytes.min(CHUNK_BYTES));
                while self.advance(&mut out).is_some() {}
                // Memory is accounted by length, so a short chunk must not keep a long buffer.
                if out.len() < out.capacity() / 2 {
                    Bytes::copy_from_slice(&out)
                } else {
                    out.freeze()
                }
            }
        };
        self.bytes -= chunk.len();
        if chunk.is_empty() { self.next() } else { Some(chunk) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::framing::frame;
    use etcd_proto::etcdserverpb::{PutResponse, ResponseHeader, ResponseOp};

    fn assert_encodes(message: &impl Message, fill: impl FnOnce(&mut Chunks)) {
        let mut expected = BytesMut::new();
        frame::write(message, &mut expected).unwrap();
        let chunks = Chunks::of(fill).unwrap();
        assert_eq!(chunks.bytes(), expected.len());
        let chunks: Vec<Bytes> = chunks.collect();
        assert!(chunks.concat() == expected && chunks.iter().all(|chunk| !chunk.is_empty()));
    }

    #[test]
    fn responses_with_pairs_of_any_size_are_encoded_as_prost_does() {
        let header = Some(ResponseHeader { revision: 7, ..ResponseHeader::default() });
        let sizes = [0, 1, 128, 20_000, 32_760, 40_000, CHUNK_BYTES - 12, 3 * CHUNK_BYTES];
        let pair = |step: usize| KeyValue {
            value: vec![step as u8; sizes[step * step / 3 % sizes.len()]].into(),
            ..KeyValue::default()
        };
        let kvs: Vec<KeyValue> = (0..100).map(pair).collect();
        let range = RangeResponse { header, kvs: kvs.clone(), more: true, count: 900 };
        let stored = RangeResult {
            response: RangeResponse { kvs: Vec::new(), ..range },
            records: kvs.iter().map(|kv| kv.encode_to_vec().into()).collect(),
            ..RangeResult::default()
        };
        assert_encodes(&range, |chunks| chunks.push_range(stored));

        let txn = |responses: Vec<Response>| TxnResponse {
            header,
            succeeded: true,
            responses: responses.into_iter().map(|it| ResponseOp { response: Some(it) }).collect(),
        };
        let inner = txn(vec![
            Response::ResponsePut(PutResponse { header, prev_kv: Some(pair(4)) }),
            Response::ResponseRange(RangeResponse::default()),
            Response::ResponseDeleteRange(DeleteRangeResponse {
                header,
                deleted: 9,
                prev_kvs: kvs,
            }),
        ]);
        let outer = txn(vec![Response::ResponseTxn(inner), Response::ResponseRange(range)]);
        assert_encodes(&outer.clone(), |chunks| chunks.push_txn(outer));
    }
}
