//! Encoded responses that keep their memory reserved until the connection has written them.

use std::collections::VecDeque;

use bytes::Bytes;

use super::body::CHUNK_BYTES;
use etcd_net::transport::{Reservation, charged};

/// Length-prefixed gRPC messages in one or more buffers, as an iterator over their chunks.
pub struct Outbound {
    /// The unsent part of the first buffer, and its whole size.
    current: (Bytes, usize),
    rest: VecDeque<Bytes>,
    /// The size of `current`'s whole buffer and of `rest`.
    held: usize,
    reserved: Reservation,
}

impl Outbound {
    pub(crate) fn new(buffers: impl IntoIterator<Item = Bytes>, mut reserved: Reservation) -> Self {
        let mut buffers = buffers.into_iter().filter(|buffer| !buffer.is_empty());
        let first = buffers.next().unwrap_or_default();
        let rest = VecDeque::from_iter(buffers);
        let size = first.len();
        let held = size + rest.iter().map(Bytes::len).sum::<usize>();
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
            *unsent = self.rest.pop_front()?;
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

    #[test]
    fn each_buffer_stays_reserved_until_its_last_chunk_is_written() {
        let account = Memory::default().account();
        let reserved = account.try_reserve(Purpose::Stream, 1 << 20).unwrap();
        let buffers = [CHUNK_BYTES + 1, 0, 10].map(|size| Bytes::from(vec![7; size]));
        let sizes = |chunk: Bytes| (chunk.len(), account.reserved(Purpose::Stream));
        let seen: Vec<_> = Outbound::new(buffers, reserved).map(sizes).collect();
        assert_eq!(seen, [(CHUNK_BYTES, CHUNK_BYTES + 11), (1, CHUNK_BYTES + 11), (10, 10)]);
        assert_eq!(account.reserved(Purpose::Stream), 0);
    }
}
