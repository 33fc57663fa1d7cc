//! Shrinks the receive window of a connection's streams while its requests wait for memory.
//!
//! A wide window lets a put arrive without a round trip, but then a waiting request is buffered
//! whole. With a narrow one its bytes stay at the client (RFC 9113, section 6.9.2).

use crate::transport::{Account, Purpose};

const NARROW: u32 = 16 << 10;
/// The unread bytes of a connection above which its windows shrink even if no request waits.
const MAX_UNREAD: usize = 16 << 20;

pub(super) struct StreamWindow {
    wide: u32,
    /// The size in the last SETTINGS frame.
    current: u32,
    /// Whether a smaller size was sent, and is not known to be acknowledged.
    is_shrinking: bool,
}

impl StreamWindow {
    pub(super) fn new(wide: u32) -> Self {
        Self { wide, current: wide, is_shrinking: false }
    }

    /// The size to send, if any. A smaller size is sent twice: h2 accepts new SETTINGS only once the
    /// previous ones are acknowledged, and has no other way of reporting that.
    pub(super) fn wanted(&self, account: &Account) -> Option<u32> {
        let max_unread = if self.current < self.wide { MAX_UNREAD / 2 } else { MAX_UNREAD };
        let is_short =
            account.has_waiting_requests() || account.reserved(Purpose::Unread) > max_unread;
        let size = if is_short { NARROW.min(self.wide) } else { self.wide };
        (self.is_shrinking || size != self.current).then_some(size)
    }

    /// Records that h2 has accepted `size`. Returns whether a smaller size has taken effect before.
    pub(super) fn sent(&mut self, size: u32) -> bool {
        let shrinks = size < std::mem::replace(&mut self.current, size);
        std::mem::replace(&mut self.is_shrinking, shrinks)
    }
}
