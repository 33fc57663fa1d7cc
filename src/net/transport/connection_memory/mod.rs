//! Bounds the memory that clients can make the server hold, per connection and in total.
//!
//! Messages in transit wait for a [`Reservation`]. What a client keeps for as long as it likes, such
//! as calls and watchers, would wait in vain, so it gets a [`Charge`] or is refused. The first bytes
//! of each connection are always granted, so that no connection can starve the others, and an idle
//! connection holds nothing.

mod reservation;
mod slow_client;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use etcd_base::memory::{ClientShares, Shares, shares};
use reservation::{Allowance, Budget};
pub use reservation::{Purpose, Reservation};
pub(super) use slow_client::SLOW_READER;

/// Memory limits, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    pub connection: usize,
    /// Bytes of memory that every connection may use even when the `total` limit is exhausted.
    pub granted: usize,
    /// The memory limit for all connections together, beyond the bytes guaranteed to each.
    pub total: usize,
}

impl MemoryLimits {
    /// The limits of charges. 128 MiB hold 250,000 watchers, far above normal use. The guaranteed
    /// 256 KiB hold 60 calls, more than a normal client has pending.
    fn of_charges(shares: &ClientShares) -> Self {
        let total = shares.accounts;
        Self { connection: (total / 4 * 3).min(128 << 20), granted: 256 << 10, total }
    }
}

impl Default for MemoryLimits {
    fn default() -> Self {
        Self::of_charges(&shares().clients)
    }
}

/// The memory budget of all connections; clones share it.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    pool: Arc<Pool>,
}

#[derive(Debug)]
struct Pool {
    limits: MemoryLimits,
    free: AtomicUsize,
    budgets: [Budget; Purpose::ALL.len()],
}

impl Default for Pool {
    fn default() -> Self {
        Self::new(MemoryLimits::default(), &shares().clients)
    }
}

impl Pool {
    fn new(limits: MemoryLimits, shares: &ClientShares) -> Self {
        Self {
            limits,
            free: AtomicUsize::new(limits.total),
            budgets: Purpose::ALL.map(|purpose| Budget::new(purpose.limits_within(shares))),
        }
    }

    /// How many of a connection's `held` bytes count against the total limit.
    fn counted(&self, held: usize) -> usize {
        held.saturating_sub(self.limits.granted)
    }
}

impl Memory {
    pub fn new(limits: MemoryLimits) -> Self {
        Self { pool: Arc::new(Pool::new(limits, &shares().clients)) }
    }

    /// The budgets of the peer port, which do not shrink with the member's memory: a member must
    /// accept what a larger one replicates.
    pub fn for_peers() -> Self {
        let shares = Shares::of(u64::MAX).clients;
        Self { pool: Arc::new(Pool::new(MemoryLimits::of_charges(&shares), &shares)) }
    }

    pub fn account(&self) -> Account {
        let inner = Inner {
            pool: Arc::clone(&self.pool),
            held: Mutex::new(0),
            calls: AtomicUsize::new(0),
            allowances: self.pool.budgets.each_ref().map(Allowance::new),
            began_sending: Notify::new(),
            eviction: Notify::new(),
        };
        Account { inner: Arc::new(inner) }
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
    /// The part of `held` that is exempt from the connection's limit.
    calls: AtomicUsize,
    allowances: [Allowance; Purpose::ALL.len()],
    began_sending: Notify,
    eviction: Notify,
}

impl Account {
    /// Charges `bytes` to the connection until the result is dropped.
    pub fn charge(&self, bytes: usize) -> Result<Charge, Full> {
        self.inner.take(bytes, self.inner.pool.limits.connection)?;
        Ok(Charge { inner: Arc::clone(&self.inner), bytes, exempt: 0 })
    }

    /// Charges the fixed cost of a call. It counts only against the total, because HTTP/2's limit
    /// on streams bounds a connection's calls, and clients wait for that.
    pub fn charge_call(&self, bytes: usize) -> Result<Charge, Full> {
        self.inner.take(bytes, usize::MAX)?;
        self.inner.calls.fetch_add(bytes, Ordering::Relaxed);
        Ok(Charge { inner: Arc::clone(&self.inner), bytes, exempt: bytes })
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
        if after.saturating_sub(self.calls.load(Ordering::Relaxed)) > limit {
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
    }
}

/// Bytes charged to a connection; released on drop.
#[derive(Debug)]
pub struct Charge {
    inner: Arc<Inner>,
    bytes: usize,
    /// The bytes from [`Account::charge_call`]; they move with the last part of the charge.
    exempt: usize,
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

    /// Splits up to `bytes` off this memory charge into a separate one.
    pub fn split(&mut self, bytes: usize) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        let exempt = if self.bytes == 0 { std::mem::take(&mut self.exempt) } else { 0 };
        Self { inner: Arc::clone(&self.inner), bytes, exempt }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.inner.release(self.bytes);
        }
        if self.exempt > 0 {
            self.inner.calls.fetch_sub(self.exempt, Ordering::Relaxed);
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
mod tests {
    use super::*;

    const LIMITS: MemoryLimits = MemoryLimits { connection: 100, granted: 10, total: 150 };

    #[test]
    fn connection_and_total_limits_are_enforced() {
        let memory = Memory::new(LIMITS);
        let first = memory.account();
        let second = memory.account();
        let third = memory.account();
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
        drop(part);
        assert_eq!(account.held(), 0);
    }

    #[test]
    fn calls_count_against_the_total_only() {
        let account = Memory::new(LIMITS).account();
        let call = account.charge_call(40).unwrap().split(usize::MAX);
        let _all = account.charge(100).unwrap();
        assert!(account.charge_call(20).is_ok());
        assert_eq!(account.charge_call(21).unwrap_err(), Full::Total(150));
        drop(call);
        assert_eq!(account.charge(1).unwrap_err(), Full::Connection(100));
    }
}
