//! Encoded responses that keep their memory reserved until the connection has written them.

use bytes::Bytes;

use super::body::CHUNK_BYTES;
use super::chunks::Chunks;
use etcd_net::transport::{Reservation, charged};

/// Length-prefixed gRPC messages in one or more buffers, as an iterator over their chunks.
pub struct Outbound {
    /// The unsent part of the first buffer, and its whole size.
    current: (Bytes, usize),
    rest: Chunks,
    /// The size of `current`'s whole buffer and of `rest`.
    held: usize,
    reserved: Reservation,
}

impl Outbound {
    pub(crate) fn new(buffer: Bytes, reserved: Reservation) -> Self {
        Self::begin(buffer, Chunks::default(), reserved)
    }

    pub(crate) fn of(mut chunks: Chunks, reserved: Reservation) -> Self {
        Self::begin(chunks.next().unwrap_or_default(), chunks, reserved)
    }

    fn begin(first: Bytes, rest: Chunks, mut reserved: Reservation) -> Self {
        let size = first.len();
        let held = size + rest.bytes();
        reserved.shrink(held);
        reserved.count_sent(0);
        Self { current: (first, size), rest, held, reserved }
    }

    /// The first buffer of a response that is not being sent yet.
    pub(super) fn head(&self) -> &[u8] {
        &self.current.0
    }

    /// The size of a response that is not being sent yet.
    pub(super) fn bytes(&self) -> usize {
        self.held
    }
}

impl Iterator for Outbound {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let (unsent, size) = &mut self.current;
        if unsent.is_empty() {
            *unsent = self.rest.next()?;
            *size = unsent.len();
        }
        self.reserved.count_sent(unsent.len().min(CHUNK_BYTES));
        if unsent.len() > CHUNK_BYTES {
            return Some(unsent.split_to(CHUNK_BYTES));
        }
        // A buffer is freed only with its last chunk.
        self.held -= *size;
        let freed = self.reserved.split(self.reserved.bytes().saturating_sub(self.held));
        Some(charged(std::mem::take(unsent), freed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_net::transport::{Memory, Purpose};
    use etcd_state::reader::RangeResult;

    #[test]
    fn each_buffer_stays_reserved_until_its_last_chunk_is_written() {
        let account = Memory::default().account();
        let reserved = account.try_reserve(Purpose::Stream, 1 << 20).unwrap();
        let records = vec![Bytes::from(vec![7; CHUNK_BYTES + 1]), Bytes::from_static(b"8 bytes.")];
        let range = RangeResult { records, ..RangeResult::default() };
        let chunks = Chunks::of(|chunks| chunks.push_range(range)).unwrap();
        let sizes = |chunk: Bytes| (chunk.len(), account.reserved(Purpose::Stream));
        let seen: Vec<_> = Outbound::of(chunks, reserved).map(sizes).collect();
        let rest = CHUNK_BYTES + 11;
        assert_eq!(seen, [(9, rest + 9), (CHUNK_BYTES, rest), (1, rest), (10, 10)]);
        assert_eq!(account.reserved(Purpose::Stream), 0);
    }
}
