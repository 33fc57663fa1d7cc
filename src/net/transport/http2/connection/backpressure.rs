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
/// HTTP/2's default window, with which a client begins whatever the server says.
const DEFAULT_WINDOW: usize = u16::MAX as usize;
/// The sum of a connection's windows while its requests wait. They also shrink while it has as much
/// unread.
const WAITING_UNREAD: usize = 16 << 20;
/// That sum while the memory for the unread bytes of all connections is scarce.
const SCARCE_UNREAD: usize = 256 << 10;
/// A pause also delays the connection's lease renewals, pings and cancellations, so it lasts longer
/// only if requests would otherwise be refused.
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// The step by which a pause is then extended.
const CRITICAL_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Backpressure {
    wide: u32,
    /// The stream window in the last SETTINGS frame.
    current: u32,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Backpressure {
    pub(super) fn new(wide: u32, account: &Account) -> Self {
        // A window below HTTP/2's default is set afterwards, like any that shrinks.
        let current = widest(account).min(wide as usize).max(DEFAULT_WINDOW) as u32;
        Self { wide, current, pause: None }
    }

    pub(super) fn current(&self) -> u32 {
        self.current
    }

    /// The stream window to send, if any, while `streams` request bodies arrive.
    pub(super) fn window(&self, account: &Account, streams: usize) -> Option<u32> {
        let wide = widest(account).min(self.wide as usize);
        let max_unread = WAITING_UNREAD / if (self.current as usize) < wide { 2 } else { 1 };
        let sum = if account.is_unread_scarce() {
            SCARCE_UNREAD
        } else if account.waiting(Purpose::Request) > 0
            || account.reserved(Purpose::Unread) > max_unread
        {
            WAITING_UNREAD
        } else {
            usize::MAX
        };
        let size = (sum / streams.next_power_of_two()).max(MIN_WINDOW).min(wide) as u32;
        (size != self.current).then_some(size)
    }

    /// Records that h2 has accepted `size`.
    pub(super) fn window_sent(&mut self, size: u32) {
        self.current = size;
    }

    /// Whether reading is paused. The task is woken when a request is admitted or the time is up.
    pub(super) fn is_paused(&mut self, account: &Account, context: &mut Context<'_>) -> bool {
        if account.waiting(Purpose::Request) == 0 {
            self.pause = None;
            return false;
        }
        // Others wait for an admitted request to finish, so its connection is read.
        if account.has_admitted_requests() || !account.is_unread_scarce() {
            return false;
        }
        let pause = self.pause.get_or_insert_with(|| Box::pin(sleep(MAX_PAUSE)));
        if pause.as_mut().poll(context).is_pending() {
            return true;
        }
        if !account.is_unread_critical() {
            return false;
        }
        pause.set(sleep(CRITICAL_PAUSE));
        pause.as_mut().poll(context).is_pending()
    }
}

/// The window with which all connections can begin a request at once, and then wait without being
/// refused.
fn widest(account: &Account) -> usize {
    (1 << (account.part() / 4).max(1).ilog2()).max(DEFAULT_WINDOW)
}
