//! Watch responses waiting to be sent to a client. Small ones are copied together; large ones are
//! shared without a copy.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::int64;

use super::entry::Entry;
use etcd_proto::etcdserverpb::WatchResponse;

/// Parts of a watch response with at least this many bytes are shared instead of copied.
const LARGE: usize = 4 << 10;
/// The send buffer of a client's watch stream counts as full at this many bytes.
const GATHERED: usize = 32 << 10;
/// The protobuf field number of `watch_id`, and the encoding of `fragment: true`.
const WATCH_ID: u32 = 2;
const IS_FRAGMENT: &[u8] = &[7 << 3, 1];

#[derive(Default)]
pub(super) struct SendBuffer {
    ready: VecDeque<Bytes>,
    gathered: BytesMut,
    bytes: usize,
}

impl SendBuffer {
    /// Whether to add no more watch responses until some buffered bytes have been sent.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= GATHERED
    }

    pub(super) fn take(&mut self) -> Option<Bytes> {
        let chunk = match self.ready.pop_front() {
            Some(chunk) => chunk,
            None if self.gathered.is_empty() => return None,
            None => self.gathered.split().freeze(),
        };
        self.bytes -= chunk.len();
        Some(chunk)
    }

    /// Appends a response that the proxy generated itself.
    pub(super) fn write(&mut self, response: &WatchResponse) {
        self.write_parts(0, &[&response.encode_to_vec().into()]);
    }

    /// Appends a watch response for one watcher, in fragments of at most `limit` bytes if given.
    pub(super) fn write_entry(&mut self, entry: &Entry, watcher: i64, limit: Option<usize>) {
        match limit.filter(|limit| entry.encoded.len() > *limit) {
            None => self.write_parts(watcher, &[&entry.encoded]),
            Some(limit) => {
                let fragments = entry.fragments(limit);
                let last = fragments.len() - 1;
                for (number, [header, events]) in fragments.iter().enumerate() {
                    let mark = if number < last { IS_FRAGMENT } else { &[] };
                    self.write_parts(watcher, &[header, events, &Bytes::from_static(mark)]);
                }
            }
        }
    }

    /// Appends one gRPC message: the `watch_id` field (omitted if zero), followed by the encoded
    /// parts.
    fn write_parts(&mut self, watcher: i64, parts: &[&Bytes]) {
        let id_length = if watcher == 0 { 0 } else { int64::encoded_len(WATCH_ID, &watcher) };
        let length = id_length + parts.iter().map(|part| part.len()).sum::<usize>();
        self.bytes += 5 + length;
        self.gathered.put_u8(0);
        // The message length fits a `u32`, since the response arrived with a 32-bit length.
        self.gathered.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
        if watcher != 0 {
            int64::encode(WATCH_ID, &watcher, &mut self.gathered);
        }
        for &part in parts {
            if part.len() < LARGE {
                self.gathered.put_slice(part);
            } else {
                if !self.gathered.is_empty() {
                    self.ready.push_back(self.gathered.split().freeze());
                }
                self.ready.push_back(part.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_the_same_for_all_but_for_the_number_of_its_watcher() {
        let response = WatchResponse { cancel_reason: "x".repeat(LARGE), ..Default::default() };
        let header = etcd_proto::etcdserverpb::ResponseHeader { revision: 3, ..Default::default() };
        let entry = Entry::of(WatchResponse { header: Some(header), ..response.clone() }).unwrap();
        let mut buffer = SendBuffer::default();
        for watcher in [0, 300] {
            buffer.write_entry(&entry, watcher, None);
        }
        let mut sent = Vec::new();
        while let Some(chunk) = buffer.take() {
            sent.extend_from_slice(&chunk);
        }
        assert_eq!(buffer.bytes, 0);
        let mut rest = &*sent;
        for watch_id in [0, 300] {
            let length = u32::from_be_bytes(rest[1..5].try_into().unwrap()) as usize;
            let read = WatchResponse::decode(&rest[5..5 + length]).unwrap();
            assert_eq!(read, WatchResponse { header: Some(header), watch_id, ..response.clone() });
            rest = &rest[5 + length..];
        }
        assert!(rest.is_empty());
    }
}
