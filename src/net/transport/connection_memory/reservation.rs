//! Memory for messages in transit, for which a call waits.
//!
//! Each [`Purpose`] has its own budget, and a call reserves in the order of the variants, so no call
//! waits for memory that only it could free. A call queues first within its connection's limit and
//! then within the total; a connection thus has no more than its limit queued ahead of another.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use tokio::sync::{Semaphore, SemaphorePermit};

use super::{Account, Full, MemoryLimits};
use etcd_base::memory::{ClientShares, shares};

const MIB: usize = 1 << 20;

/// What memory is reserved for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Received HTTP/2 data that its call has not read yet.
    Unread,
    Request,
    /// The lists of a decoded request, which can far exceed its encoded size.
    Decoded,
    /// Responses to reads have three budgets, so that none queues behind a much larger one.
    SmallResponse,
    MediumResponse,
    LargeResponse,
    /// The messages that streams send.
    Stream,
}

impl Purpose {
    pub(super) const ALL: [Self; 7] = [
        Self::Unread,
        Self::Request,
        Self::Decoded,
        Self::SmallResponse,
        Self::MediumResponse,
        Self::LargeResponse,
        Self::Stream,
    ];

    /// The budget of a response that needs `bytes`.
    pub fn response(bytes: usize) -> Self {
        if bytes <= Self::SmallResponse.limits().connection.min(4 * MIB) {
            Self::SmallResponse
        } else if bytes <= Self::MediumResponse.limits().connection {
            Self::MediumResponse
        } else {
            Self::LargeResponse
        }
    }

    /// The limits for the clients of this process.
    pub fn limits(self) -> MemoryLimits {
        self.limits_within(&shares().clients)
    }

    pub(super) fn limits_within(self, shares: &ClientShares) -> MemoryLimits {
        // A connection may take so many quarters of the total, up to a size in MiB.
        let (granted_kib, quarters, max_mib, total) = match self {
            Self::Unread => (256, 3, 128, shares.unread),
            Self::Request => (256, 2, 32, shares.requests),
            Self::Decoded => (64, 4, 128, shares.decoded),
            Self::SmallResponse => (256, 2, 32, shares.small_responses),
            Self::MediumResponse => (0, 2, 64, shares.medium_responses),
            Self::LargeResponse => (0, 4, 384, shares.large_responses),
            Self::Stream => (128, 2, 64, shares.streams),
        };
        let connection = (total / 4 * quarters).min(max_mib * MIB);
        MemoryLimits { granted: granted_kib << 10, connection, total }
    }
}

/// The memory of all connections for one purpose. A permit is a byte.
#[derive(Debug)]
pub(super) struct Budget {
    limits: MemoryLimits,
    free: Semaphore,
    pub(super) waiting: AtomicUsize,
}

impl Budget {
    pub(super) fn new(limits: MemoryLimits) -> Self {
        Self { limits, free: Semaphore::new(limits.total), waiting: AtomicUsize::new(0) }
    }

    /// A message above the connection's limit takes all of it, and so is handled alone.
    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.limits.connection)).unwrap_or(u32::MAX)
    }
}

/// One connection's use of a [`Budget`].
#[derive(Debug)]
pub(super) struct Allowance {
    /// The memory that is granted to the connection outside the budget.
    own: Semaphore,
    /// What the connection may still take from the budget.
    shared: Semaphore,
    reserved: AtomicUsize,
    /// The connection's calls that wait, be it for its own limit or for the budget.
    pub(super) waiting: AtomicUsize,
    /// Bytes of the budget that only the client can free, by reading.
    pub(super) sending: AtomicUsize,
    /// Grows as the client reads responses, or sends requests.
    pub(super) progress: AtomicUsize,
}

impl Allowance {
    pub(super) fn new(budget: &Budget) -> Self {
        Self {
            own: Semaphore::new(budget.limits.granted),
            shared: Semaphore::new(budget.limits.connection),
            reserved: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            sending: AtomicUsize::new(0),
            progress: AtomicUsize::new(0),
        }
    }
}

/// Counts a waiting call until it is dropped.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Relaxed);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

async fn acquire(semaphore: &Semaphore, permits: u32) -> SemaphorePermit<'_> {
    match semaphore.acquire_many(permits).await {
        Ok(permit) => permit,
        // These semaphores are never closed.
        Err(_) => std::future::pending().await,
    }
}

impl Account {
    pub(super) fn budget(&self, purpose: Purpose) -> (&Allowance, &Budget) {
        (&self.inner.allowances[purpose as usize], &self.inner.pool.budgets[purpose as usize])
    }

    /// Reserves `bytes` if that needs no waiting.
    pub fn try_reserve(&self, purpose: Purpose, bytes: usize) -> Result<Reservation, Full> {
        let (allowance, budget) = self.budget(purpose);
        let permits = budget.permits(bytes);
        let limits = budget.limits;
        if let Ok(own) = allowance.own.try_acquire_many(permits) {
            return Ok(self.reservation(purpose, own, None));
        }
        let shared = allowance.shared.try_acquire_many(permits);
        let shared = shared.map_err(|_| Full::Connection(limits.connection))?;
        let total = budget.free.try_acquire_many(permits).map_err(|_| Full::Total(limits.total))?;
        Ok(self.reservation(purpose, shared, Some(total)))
    }

    /// Waits until `bytes` are reserved.
    pub async fn reserve(&self, purpose: Purpose, bytes: usize) -> Reservation {
        match self.try_reserve(purpose, bytes) {
            Ok(reservation) => reservation,
            // Boxed, so that the many calls that never wait stay small.
            Err(_) => Box::pin(self.wait_for(purpose, bytes)).await,
        }
    }

    async fn wait_for(&self, purpose: Purpose, bytes: usize) -> Reservation {
        let (allowance, budget) = self.budget(purpose);
        let permits = budget.permits(bytes);
        let _waiting = Waiting::new(&allowance.waiting);
        let shared = async {
            let shared = acquire(&allowance.shared, permits).await;
            let _waiting = Waiting::new(&budget.waiting);
            (shared, acquire(&budget.free, permits).await)
        };
        tokio::select! {
            biased;
            (shared, total) = shared => self.reservation(purpose, shared, Some(total)),
            own = acquire(&allowance.own, permits), if bytes <= budget.limits.granted => {
                self.reservation(purpose, own, None)
            }
        }
    }

    fn reservation(
        &self,
        purpose: Purpose,
        of_connection: SemaphorePermit<'_>,
        of_budget: Option<SemaphorePermit<'_>>,
    ) -> Reservation {
        let bytes = of_connection.num_permits();
        let shared = if of_budget.is_some() { bytes } else { 0 };
        of_budget.into_iter().chain([of_connection]).for_each(SemaphorePermit::forget);
        self.budget(purpose).0.reserved.fetch_add(bytes, Relaxed);
        Reservation {
            account: self.clone(),
            purpose,
            own: bytes - shared,
            shared,
            is_sending: false,
        }
    }

    /// The bytes that the connection has reserved for `purpose`.
    pub fn reserved(&self, purpose: Purpose) -> usize {
        self.budget(purpose).0.reserved.load(Relaxed)
    }

    /// How many calls of the connection wait for memory for `purpose`.
    #[cfg(any(test, feature = "testing"))]
    pub fn waiting(&self, purpose: Purpose) -> usize {
        self.budget(purpose).0.waiting.load(Relaxed)
    }

    /// Whether a large message of one of this connection's streams would wait behind others.
    pub fn has_waiting_streams(&self) -> bool {
        let (allowance, budget) = self.budget(Purpose::Stream);
        allowance.waiting.load(Relaxed) + budget.waiting.load(Relaxed) > 0
    }

    /// How many unread bytes this connection may hold.
    pub(in crate::transport) fn max_unread(&self) -> usize {
        self.budget(Purpose::Unread).1.limits.connection
    }

    /// Whether a request of this connection waits for memory.
    pub(in crate::transport) fn has_waiting_requests(&self) -> bool {
        self.budget(Purpose::Request).0.waiting.load(Relaxed) > 0
    }

    /// Whether all connections together use more than a quarter of the memory for unread bytes.
    pub(in crate::transport) fn is_unread_scarce(&self) -> bool {
        let (_, budget) = self.budget(Purpose::Unread);
        budget.free.available_permits() < budget.limits.total / 4 * 3
    }

    /// Whether to leave the connection's input in the kernel. One that holds a part of the budget
    /// for requests is read, since others wait for its requests to finish.
    pub(in crate::transport) fn should_pause(&self) -> bool {
        self.has_waiting_requests()
            && self.reserved(Purpose::Request) <= Purpose::Request.limits().granted
            && self.is_unread_scarce()
    }
}

/// Reserved memory; released on drop.
#[derive(Debug)]
pub struct Reservation {
    account: Account,
    purpose: Purpose,
    own: usize,
    shared: usize,
    is_sending: bool,
}

impl Reservation {
    pub fn bytes(&self) -> usize {
        self.own + self.shared
    }

    /// Whether this is the largest reservation there is, with which a response runs alone.
    pub fn is_max(&self) -> bool {
        self.purpose == Purpose::LargeResponse
            && self.bytes() == self.account.budget(self.purpose).1.limits.connection
    }

    /// Absorbs a reservation of the same connection and purpose. Neither may be sending.
    pub fn merge(&mut self, mut other: Self) {
        self.own += std::mem::take(&mut other.own);
        self.shared += std::mem::take(&mut other.shared);
    }

    /// Splits off up to `bytes`.
    pub fn split(&mut self, bytes: usize) -> Self {
        let shared = bytes.min(self.shared);
        let own = (bytes - shared).min(self.own);
        self.own -= own;
        self.shared -= shared;
        Self { account: self.account.clone(), own, shared, ..*self }
    }

    /// Releases all above `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        if bytes < self.bytes() {
            drop(self.split(self.bytes() - bytes));
        }
    }

    /// Records that `bytes` of the response were handed to the connection. From the first call on,
    /// the client has to read if others wait; see `Account::until_stalled`.
    pub fn count_sent(&mut self, bytes: usize) {
        if self.shared == 0 {
            return;
        }
        let (allowance, _) = self.account.budget(self.purpose);
        allowance.progress.fetch_add(bytes, Relaxed);
        if !std::mem::replace(&mut self.is_sending, true) {
            allowance.sending.fetch_add(self.shared, Relaxed);
            self.account.inner.began_sending.notify_one();
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let (allowance, budget) = self.account.budget(self.purpose);
        allowance.reserved.fetch_sub(self.bytes(), Relaxed);
        allowance.own.add_permits(self.own);
        budget.free.add_permits(self.shared);
        allowance.shared.add_permits(self.shared);
        if self.is_sending && self.shared > 0 {
            allowance.release_sent(self.shared);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{FutureExt, poll};

    use super::Purpose::{Request, Unread};
    use super::*;
    use crate::transport::Memory;

    fn exhaust(memory: &Memory, purpose: Purpose) -> Vec<Reservation> {
        std::iter::from_fn(|| memory.account().try_reserve(purpose, usize::MAX).ok()).collect()
    }

    #[tokio::test]
    async fn connections_take_turns_and_small_requests_pass() {
        let memory = Memory::default();
        let busy = memory.account();
        let other = memory.account();
        let mut held = exhaust(&memory, Request);
        let mut first = pin!(busy.reserve(Request, usize::MAX));
        let mut second = pin!(busy.reserve(Request, usize::MAX));
        let mut later = pin!(other.reserve(Request, MIB));
        assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());
        assert!(poll!(&mut later).is_pending());
        assert!(busy.try_reserve(Request, 2000).is_ok());
        held.pop();
        drop(first.await);
        assert!(poll!(&mut second).is_pending() && poll!(&mut later).is_ready());
        assert!(poll!(&mut second).is_ready());
    }

    #[tokio::test]
    async fn parts_and_cancelled_waits_return_all_their_memory() {
        let account = Memory::default().account();
        let mut whole = account.reserve(Request, MIB).await;
        assert!(account.reserve(Request, usize::MAX).now_or_never().is_none());
        whole.merge(account.reserve(Request, 100).await);
        let part = whole.split(MIB + 10);
        whole.shrink(50);
        assert_eq!((whole.bytes(), account.reserved(Request)), (50, MIB + 60));
        drop((whole, part));
        let (allowance, budget) = account.budget(Request);
        let limits = Request.limits();
        let free = [&allowance.own, &allowance.shared, &budget.free];
        let all = [limits.granted, limits.connection, limits.total];
        assert_eq!(free.map(Semaphore::available_permits), all);
        assert!(!account.has_waiting_requests());
    }

    #[tokio::test]
    async fn only_a_connection_without_an_admitted_request_is_paused() {
        let memory = Memory::default();
        let account = memory.account();
        let requests = exhaust(&memory, Request);
        let mut waiting = pin!(account.reserve(Request, MIB));
        assert!(poll!(&mut waiting).is_pending() && !account.should_pause());
        let _unread = exhaust(&memory, Unread);
        assert!(account.should_pause() && !memory.account().should_pause());
        drop(requests);
        let _admitted = waiting.await;
        let mut next = pin!(account.reserve(Request, usize::MAX));
        assert!(poll!(&mut next).is_pending() && !account.should_pause());
    }
}
