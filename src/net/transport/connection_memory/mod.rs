//! Bounds the memory that clients can make the server hold.
//!
//! Messages in transit wait for a [`Reservation`]. What a client keeps for as long as it likes, such
//! as calls and watchers, would wait in vain, so it gets a [`Charge`] or is refused. Both come from
//! one pool. The first bytes of each connection are always granted, so that no connection can
//! starve the others, and small requests do not touch the pool.

mod pool;
mod reservation;
mod sizing;
mod slow_client;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use etcd_base::memory::{how_to_raise, shares};
use etcd_base::types::byte_size::byte_size;
use pool::Pool;
use reservation::Allowance;
pub use reservation::{Purpose, Reservation};
pub(super) use slow_client::SLOW_READER;

/// The bytes that a connection is granted for charges and for each small purpose. The first
/// suffices for lease renewals and a health check. The second holds 60 calls, more than a normal
/// client has pending.
const MIN_GRANTED: usize = 16 << 10;
const MAX_GRANTED: usize = 256 << 10;

/// The memory pool of all connections; clones share it. Its size is fixed until [`Self::follow`].
#[derive(Clone, Debug)]
pub struct Memory {
    pool: Arc<Pool>,
}

impl Default for Memory {
    fn default() -> Self {
        Self::of_size(shares().fixed_pool)
    }
}

impl Memory {
    pub fn of_size(bytes: usize) -> Self {
        Self { pool: Pool::new(bytes) }
    }

    /// The pool of the peer port, which clients cannot fill. It does not shrink with the member's
    /// memory: a member must accept what a larger one replicates.
    pub fn for_peers() -> Self {
        Self::of_size(4 << 30)
    }

    /// The pool of the metrics port, so that probes pass however many clients are connected.
    pub fn for_metrics() -> Self {
        Self::of_size(16 << 20)
    }

    /// An account that is not itself counted as a connection.
    pub fn account(&self) -> Account {
        Account { inner: Arc::new(self.inner(self.granted())) }
    }

    /// The account of a new connection, unless long-lived state has filled the pool.
    pub(super) fn open(&self) -> Result<Account, Full> {
        self.pool.update(|state| {
            if !state.has_room_for_connection() {
                return Err(state.full(0));
            }
            state.connections += 1;
            Ok(())
        })?;
        let mut inner = self.inner(self.granted());
        inner.is_counted = true;
        Ok(Account { inner: Arc::new(inner) })
    }

    /// The grants come from the margin of the limit, so they shrink as connections multiply.
    fn granted(&self) -> usize {
        (self.pool.hints.part.load(Relaxed) / 64).clamp(MIN_GRANTED, MAX_GRANTED)
    }

    fn inner(&self, granted: usize) -> Inner {
        let allowance = |it: Purpose| Allowance::new(if it.is_bulk() { 0 } else { granted });
        Inner {
            pool: Arc::clone(&self.pool),
            is_counted: false,
            granted,
            held: Mutex::new(0),
            allowances: Purpose::ALL.map(allowance),
            began_sending: Notify::new(),
            eviction: Notify::new(),
        }
    }
}

/// The pool has no room for something that cannot wait. The fields say what holds it, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full {
    size: usize,
    charged: usize,
    connections: usize,
    requests: usize,
    responses: usize,
    own: usize,
}

impl std::error::Error for Full {}

impl Full {
    fn holders(&self) -> String {
        let size = |bytes: usize| byte_size(bytes as u64);
        format!(
            "of the {} for clients, watchers and open calls hold {}, connections {}, requests {} \
             and responses {}, and this connection holds {}",
            size(self.size),
            size(self.charged),
            size(self.connections),
            size(self.requests),
            size(self.responses),
            size(self.own),
        )
    }
}

impl fmt::Display for Full {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "the server is short of memory: {}; close what is not needed, or {}",
            self.holders(),
            how_to_raise()
        )
    }
}

/// The memory charged to one connection; clones share it.
#[derive(Clone, Debug)]
pub struct Account {
    inner: Arc<Inner>,
}

struct Inner {
    pool: Arc<Pool>,
    /// Whether the pool counts this as a connection.
    is_counted: bool,
    granted: usize,
    held: Mutex<usize>,
    allowances: [Allowance; Purpose::ALL.len()],
    began_sending: Notify,
    eviction: Notify,
}

/// Leaves out the pool, whose queues lead back to the account.
impl fmt::Debug for Inner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Account").field("held", &self.held).finish_non_exhaustive()
    }
}

impl Account {
    /// An account without grants, which is alone in a pool of `bytes`.
    #[cfg(any(test, feature = "testing"))]
    pub fn with_room(bytes: usize) -> Self {
        Self { inner: Arc::new(Memory::of_size(bytes).inner(0)) }
    }

    /// Charges `bytes` to the connection until the result is dropped.
    pub fn charge(&self, bytes: usize) -> Result<Charge, Full> {
        self.inner.take(bytes, false)?;
        Ok(Charge { inner: Arc::clone(&self.inner), bytes })
    }

    /// Charges the fixed cost of a call. That may exceed the connection's fair part, so that a
    /// client with too many watchers can still write and renew its leases.
    pub fn charge_call(&self, bytes: usize) -> Result<Charge, Full> {
        self.inner.take(bytes, true)?;
        Ok(Charge { inner: Arc::clone(&self.inner), bytes })
    }

    /// Says what holds the memory of the pool.
    pub fn holders(&self) -> String {
        let own = self.held();
        self.inner.pool.state.lock().full(own).holders()
    }

    pub fn held(&self) -> usize {
        *self.inner.held.lock()
    }
}

impl Inner {
    /// How many of `held` bytes the pool counts. It counts in steps, which spares its lock.
    fn counted(&self, held: usize) -> usize {
        let step = (self.granted / 4).max(1);
        held.saturating_sub(self.granted).div_ceil(step).saturating_mul(step)
    }

    fn take(&self, bytes: usize, is_call: bool) -> Result<(), Full> {
        let mut held = self.held.lock();
        let after = held.saturating_add(bytes);
        let more = self.counted(after) - self.counted(*held);
        if more > 0 {
            self.pool.update(|state| {
                if !state.has_room_for_charge(more, after, is_call) {
                    return Err(state.full(*held));
                }
                state.charged += more;
                Ok(())
            })?;
        }
        *held = after;
        Ok(())
    }

    fn release(&self, bytes: usize) {
        let mut held = self.held.lock();
        let after = held.saturating_sub(bytes);
        let less = self.counted(*held) - self.counted(after);
        if less > 0 {
            self.pool.update(|state| state.charged -= less);
        }
        *held = after;
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if self.is_counted {
            self.pool.update(|state| state.connections -= 1);
        }
    }
}

/// Bytes charged to a connection; released on drop.
#[derive(Debug)]
pub struct Charge {
    inner: Arc<Inner>,
    bytes: usize,
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The present size of the pool that this is charged to.
    pub fn pool_size(&self) -> usize {
        self.inner.pool.hints.size.load(Relaxed)
    }

    /// Changes the number of bytes charged to the connection. Growing can fail and then changes
    /// nothing; shrinking cannot fail.
    pub fn resize(&mut self, bytes: usize) -> Result<(), Full> {
        match bytes.checked_sub(self.bytes) {
            Some(0) => {}
            Some(more) => self.inner.take(more, false)?,
            None => self.inner.release(self.bytes - bytes),
        }
        self.bytes = bytes;
        Ok(())
    }

    /// Splits up to `bytes` off this memory charge into a separate one.
    pub fn split(&mut self, bytes: usize) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Self { inner: Arc::clone(&self.inner), bytes }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.inner.release(self.bytes);
        }
    }
}

/// [`Account::reserve`] for poll functions.
pub struct Reserver {
    pub account: Account,
    waiting: Option<BoxFuture<'static, Reservation>>,
}

impl Reserver {
    pub fn new(account: Account) -> Self {
        Self { account, waiting: None }
    }

    pub fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// After `Pending`, the next call must have the same arguments.
    pub fn poll(
        &mut self,
        context: &mut Context<'_>,
        purpose: Purpose,
        bytes: usize,
    ) -> Poll<Reservation> {
        if !self.is_waiting()
            && let Ok(reserved) = self.account.try_reserve(purpose, bytes)
        {
            return Poll::Ready(reserved);
        }
        let waiting = self.waiting.get_or_insert_with(|| {
            let account = self.account.clone();
            Box::pin(async move { account.reserve(purpose, bytes).await })
        });
        let reserved = ready!(waiting.as_mut().poll(context));
        self.waiting = None;
        Poll::Ready(reserved)
    }
}

struct Held<T> {
    bytes: Bytes,
    _memory: T,
}

impl<T> AsRef<[u8]> for Held<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Wraps `bytes` so that `memory`, such as a [`Charge`], is dropped with the last reference to them.
pub fn charged(bytes: Bytes, memory: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Held { bytes, _memory: memory })
}

#[cfg(test)]
mod tests;
