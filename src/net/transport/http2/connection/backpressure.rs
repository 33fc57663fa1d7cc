//! Keeps the bytes of requests that wait for memory at their client.
//!
//! A wide stream window lets a put arrive without a round trip, but then a waiting request is
//! buffered whole. So the windows shrink while memory is short (RFC 9113, section 6.9.2), and what
//! the client has sent before it learns of that may be left in the kernel for a while.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::time::{Sleep, sleep};

use crate::transport::{Account, Purpose};

const MIN_WINDOW: usize = 16 << 10;
/// The sum of a connection's shrunk windows is its limit for unread bytes divided by this. They also
/// shrink while it has as much unread.
const SHRUNK_DIVISOR: usize = 8;
/// That sum while the memory for the unread bytes of all connections is scarce.
const SCARCE_UNREAD: usize = 256 << 10;
/// A pause also delays the connection's lease renewals, pings and cancellations.
const MAX_PAUSE: Duration = Duration::from_secs(2);

pub(super) struct Backpressure {
    wide: u32,
    /// The stream window in the last SETTINGS frame.
    current: u32,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Backpressure {
    /// The window of the handshake. One below HTTP/2's default is set afterwards, like any that shrinks.
    pub(super) fn first_window(wide: u32) -> u32 {
        wide.max(u16::MAX.into())
    }

    pub(super) fn new(wide: u32) -> Self {
        Self { wide, current: Self::first_window(wide), pause: None }
    }

    /// The stream window to send, if any, while `streams` request bodies arrive.
    pub(super) fn window(&self, account: &Account, streams: usize) -> Option<u32> {
        let shrunk = account.max_unread() / SHRUNK_DIVISOR;
        let max_unread = if self.current < self.wide { shrunk / 2 } else { shrunk };
        let sum = if account.is_unread_scarce() {
            SCARCE_UNREAD
        } else if account.has_waiting_requests() || account.reserved(Purpose::Unread) > max_unread {
            shrunk
        } else {
            usize::MAX
        };
        let each = (sum / streams.next_power_of_two()).max(MIN_WINDOW);
        let size = u32::try_from(each).unwrap_or(u32::MAX).min(self.wide);
        (size != self.current).then_some(size)
    }

    /// Records that h2 has accepted `size`.
    pub(super) fn window_sent(&mut self, size: u32) {
        self.current = size;
    }

    /// Whether reading is paused. The task is woken when a request is admitted or the time is up.
    pub(super) fn is_paused(&mut self, account: &Account, context: &mut Context<'_>) -> bool {
        if !account.has_waiting_requests() {
            self.pause = None;
        }
        account.should_pause() && {
            let pause = self.pause.get_or_insert_with(|| Box::pin(sleep(MAX_PAUSE)));
            pause.as_mut().poll(context).is_pending()
        }
    }
}
