//! Bounds the memory that clients can make the server hold, per connection and in total.
//!
//! Calls, incoming requests, watchers and outgoing responses are charged to their connection. A
//! connection has a limit, plus a reserve of one eighth for messages that its streams send. The sum
//! over all connections is limited too, but the first bytes of each are always granted, so that no
//! connection can starve the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

/// Memory limits, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    pub connection: usize,
    /// Bytes of memory that every connection may use even when the `total` limit is exhausted.
    pub granted: usize,
    /// The memory limit for all connections together, beyond the bytes guaranteed to each.
    pub total: usize,
    /// The sum of all HTTP/2 receive windows, beyond the protocol's minimum for each connection.
    pub windows: usize,
}

impl Default for MemoryLimits {
    /// A memory limit of 128 MiB per connection holds 30,000 idle calls, 250,000 watchers or 60
    /// requests of the maximum size, each far above normal use. The total of 1 GiB is eight such
    /// connections. The guaranteed 256 KiB hold 60 calls, more than a normal client has pending.
    fn default() -> Self {
        Self { connection: 128 << 20, granted: 256 << 10, total: 1 << 30, windows: 512 << 20 }
    }
}

impl MemoryLimits {
    /// Bytes that a connection may hold beyond its limit, for messages that its streams send.
    const fn reserve(&self) -> usize {
        self.connection / 8
    }
}

/// A new connection gets at most 1/64 of the receive window bytes that are still free.
const WINDOW_SHARE: usize = 64;
/// HTTP/2's initial connection window, which cannot be reduced (RFC 9113, section 6.9.2).
const MIN_WINDOW: usize = (64 << 10) - 1;

/// The memory budget of all connections; clones share it.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    pool: Arc<Pool>,
}

#[derive(Debug)]
struct Pool {
    limits: MemoryLimits,
    free: AtomicUsize,
    windows: AtomicUsize,
    waiting: AtomicBool,
    waiters: Mutex<Vec<Waker>>,
}

impl Default for Pool {
    fn default() -> Self {
        Self::new(MemoryLimits::default())
    }
}

impl Pool {
    fn new(limits: MemoryLimits) -> Self {
        Self {
            limits,
            free: AtomicUsize::new(limits.total),
            windows: AtomicUsize::new(limits.windows),
            waiting: AtomicBool::new(false),
            waiters: Mutex::default(),
        }
    }

    /// How many of a connection's `held` bytes count against the total limit.
    fn counted(&self, held: usize) -> usize {
        held.saturating_sub(self.limits.granted)
    }

    fn wake(&self) {
        // Load the `waiting` flag before swapping it: every request runs this code, and writes
        // would contend for the cache line.
        if self.waiting.load(Ordering::SeqCst) && self.waiting.swap(false, Ordering::SeqCst) {
            std::mem::take(&mut *self.waiters.lock()).into_iter().for_each(Waker::wake);
        }
    }
}

impl Memory {
    pub fn new(limits: MemoryLimits) -> Self {
        Self { pool: Arc::new(Pool::new(limits)) }
    }

    pub fn account(&self) -> Account {
        Account { inner: Arc::new(Inner { pool: Arc::clone(&self.pool), held: Mutex::new(0) }) }
    }

    /// Reserves an HTTP/2 receive window of at most `wanted` bytes until the result is dropped.
    pub(super) fn window(&self, wanted: u32) -> Window {
        let wanted = usize::try_from(wanted).unwrap_or(usize::MAX).saturating_sub(MIN_WINDOW);
        let mut taken = 0;
        let take = |free: usize| {
            // Take only part of the HTTP/2 window budget, to leave some for later connections.
            taken = wanted.min(free / WINDOW_SHARE);
            Some(free - taken)
        };
        // `fetch_update` cannot fail, because the closure always returns `Some`.
        let _ = self.pool.windows.fetch_update(Ordering::AcqRel, Ordering::Acquire, take);
        Window { pool: Arc::clone(&self.pool), taken }
    }
}

#[derive(Debug)]
pub(super) struct Window {
    pool: Arc<Pool>,
    taken: usize,
}

impl Window {
    pub(super) fn bytes(&self) -> u32 {
        u32::try_from(MIN_WINDOW + self.taken).unwrap_or(u32::MAX)
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        self.pool.windows.fetch_add(self.taken, Ordering::AcqRel);
    }
}

/// The memory limit that a charge would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Full {
    #[error("the calls of this connection hold all of the {0} bytes it may use")]
    Connection(usize),
    #[error("all connections together hold all of the {0} bytes kept for them")]
    Total(usize),
}

/// The memory charged to one connection; clones share it.
#[derive(Clone, Debug)]
pub struct Account {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    pool: Arc<Pool>,
    held: Mutex<usize>,
}

impl Account {
    /// Charges `bytes` to the connection until the result is dropped.
    pub fn charge(&self, bytes: usize) -> Result<Charge, Full> {
        self.inner.take(bytes, self.inner.pool.limits.connection)?;
        Ok(Charge { inner: Arc::clone(&self.inner), bytes })
    }

    /// Like [`Self::charge`], but waits for memory and may use the connection's reserve, because
    /// sending a message is often what frees other charges. `bytes` is capped at the reserve, since
    /// a larger charge might never succeed.
    pub fn poll_charge(&self, context: &mut Context<'_>, bytes: usize) -> Poll<Charge> {
        let pool = &self.inner.pool;
        let bytes = bytes.min(pool.limits.reserve()).min(pool.limits.total / 2);
        let charge = || {
            self.inner.take(bytes, pool.limits.connection + pool.limits.reserve()).ok()?;
            Some(Charge { inner: Arc::clone(&self.inner), bytes })
        };
        if let Some(charge) = charge() {
            return Poll::Ready(charge);
        }
        pool.waiters.lock().push(context.waker().clone());
        pool.waiting.store(true, Ordering::SeqCst);
        // Try again: memory may have been released before the waker was registered.
        charge().map_or(Poll::Pending, Poll::Ready)
    }

    pub fn held(&self) -> usize {
        *self.inner.held.lock()
    }
}

impl Inner {
    fn take(&self, bytes: usize, limit: usize) -> Result<(), Full> {
        let limits = self.pool.limits;
        let mut held = self.held.lock();
        let after = held.saturating_add(bytes);
        if after > limit {
            return Err(Full::Connection(limit));
        }
        let more = self.pool.counted(after) - self.pool.counted(*held);
        let take = |free: usize| free.checked_sub(more);
        if more > 0
            && self.pool.free.fetch_update(Ordering::SeqCst, Ordering::SeqCst, take).is_err()
        {
            return Err(Full::Total(limits.total));
        }
        *held = after;
        Ok(())
    }

    fn release(&self, bytes: usize) {
        let mut held = self.held.lock();
        let after = held.saturating_sub(bytes);
        let less = self.pool.counted(*held) - self.pool.counted(after);
        if less > 0 {
            self.pool.free.fetch_add(less, Ordering::SeqCst);
        }
        *held = after;
        drop(held);
        self.pool.wake();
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

    /// Changes the number of bytes charged to the connection. Growing can fail and then changes
    /// nothing; shrinking cannot fail.
    pub fn resize(&mut self, bytes: usize) -> Result<(), Full> {
        match bytes.checked_sub(self.bytes) {
            Some(0) => {}
            Some(more) => self.inner.take(more, self.inner.pool.limits.connection)?,
            None => self.inner.release(self.bytes - bytes),
        }
        self.bytes = bytes;
        Ok(())
    }

    /// Absorbs another memory charge, which must belong to the same connection.
    pub fn merge(&mut self, mut other: Self) {
        self.bytes += std::mem::take(&mut other.bytes);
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

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: MemoryLimits =
        MemoryLimits { connection: 100, granted: 10, total: 150, windows: 64 << 20 };

    #[test]
    fn connection_and_total_limits_are_enforced() {
        let memory = Memory::new(LIMITS);
        let (first, second, third) = (memory.account(), memory.account(), memory.account());
        let mut held = first.charge(100).unwrap();
        assert_eq!(first.charge(1).unwrap_err(), Full::Connection(100));
        // Each connection is guaranteed 10 bytes. The first uses 90 of 150 shared, leaving 60.
        assert_eq!(second.charge(71).unwrap_err(), Full::Total(150));
        let rest = second.charge(70).unwrap();
        assert!(third.charge(11).is_err());
        let granted = third.charge(10).unwrap();
        held.resize(20).unwrap();
        assert_eq!((first.held(), held.bytes()), (20, 20));
        assert!(third.charge(80).is_ok());
        drop((held, rest, granted));
        assert_eq!(memory.pool.free.load(Ordering::Acquire), 150);
    }

    #[test]
    fn parts_of_a_charge_are_given_back_one_by_one() {
        let account = Memory::new(LIMITS).account();
        let mut whole = account.charge(50).unwrap();
        let part = whole.split(30);
        assert_eq!((whole.bytes(), part.bytes(), whole.split(99).bytes()), (20, 30, 20));
        assert_eq!(account.held(), 30);
        let mut part = part;
        part.merge(account.charge(5).unwrap());
        assert_eq!((part.bytes(), account.held()), (35, 35));
        drop(part);
        assert_eq!(account.held(), 0);
    }

    #[tokio::test]
    async fn waiters_use_the_reserve_and_wake_on_release() {
        let account = Memory::new(LIMITS).account();
        let _all = account.charge(100).unwrap();
        let wait = || Box::pin(std::future::poll_fn(|cx| account.poll_charge(cx, 1_000)));
        let first = wait().await;
        assert_eq!(first.bytes(), 12);
        let mut second = wait();
        assert!(futures::poll!(&mut second).is_pending());
        drop(first);
        assert_eq!(second.await.bytes(), 12);
    }

    #[test]
    fn windows_shrink_as_connections_come_and_never_run_out() {
        let memory = Memory::new(LIMITS);
        let first = memory.window(16 << 20);
        assert_eq!(first.bytes() as usize, MIN_WINDOW + (1 << 20));
        let many: Vec<_> = (0..10_000).map(|_| memory.window(16 << 20)).collect();
        let taken: usize = many.iter().map(|window| window.taken).sum();
        assert!(taken < LIMITS.windows);
        assert!(many.iter().all(|window| window.bytes() as usize >= MIN_WINDOW));
        drop((first, many));
        assert_eq!(memory.pool.windows.load(Ordering::Acquire), LIMITS.windows);
    }
}
