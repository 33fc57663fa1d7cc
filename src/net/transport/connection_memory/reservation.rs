//! Memory for messages in transit, for which a call waits.
//!
//! A call reserves in the order of the variants of [`Purpose`]. It queues first within its
//! connection and then in the pool, so a connection has one call queued ahead of another's at most.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use tokio::sync::{Mutex, Semaphore, SemaphorePermit, oneshot};

use super::pool::Waiter;
use super::{Account, Full};

/// What memory is reserved for. Each purpose has its own queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Received HTTP/2 data that its call has not read yet.
    Unread,
    Request,
    /// The lists of a decoded request, which can far exceed its encoded size.
    Decoded,
    /// The messages that streams send.
    Stream,
    /// Responses have three queues, so that none waits behind a much larger one.
    SmallResponse,
    MediumResponse,
    LargeResponse,
}

impl Purpose {
    pub(super) const ALL: [Self; 7] = [
        Self::Unread,
        Self::Request,
        Self::Decoded,
        Self::Stream,
        Self::SmallResponse,
        Self::MediumResponse,
        Self::LargeResponse,
    ];

    /// The queue of a response that needs `bytes`.
    pub fn response(bytes: usize) -> Self {
        if bytes <= 2 << 20 {
            Self::SmallResponse
        } else if bytes <= 32 << 20 {
            Self::MediumResponse
        } else {
            Self::LargeResponse
        }
    }

    /// Whether messages are too large to be admitted to a pool that is full.
    pub(super) fn is_bulk(self) -> bool {
        matches!(self, Self::MediumResponse | Self::LargeResponse)
    }
}

/// One connection's memory for one purpose.
#[derive(Debug)]
pub(super) struct Allowance {
    /// The memory that is granted to the connection outside the pool. A permit is a byte.
    own: Semaphore,
    /// The bytes that the connection has from the pool. They change only under the pool's lock.
    pub(super) shared: AtomicUsize,
    reserved: AtomicUsize,
    /// Held by the call that is in the pool's queue.
    turn: Mutex<()>,
    /// The connection's calls that wait.
    pub(super) waiting: AtomicUsize,
    /// Bytes of the pool that only the client can free, by reading.
    pub(super) sending: AtomicUsize,
    /// Grows as the client reads responses, or sends requests.
    pub(super) progress: AtomicUsize,
}

impl Allowance {
    pub(super) fn new(granted: usize) -> Self {
        Self {
            own: Semaphore::new(granted),
            shared: AtomicUsize::new(0),
            reserved: AtomicUsize::new(0),
            turn: Mutex::new(()),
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

/// Takes a cancelled call out of the pool's queue.
struct Queued<'a> {
    account: &'a Account,
    purpose: Purpose,
    is_served: bool,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        if !self.is_served {
            let inner = &self.account.inner;
            let is_other = |waiter: &Waiter| !Arc::ptr_eq(&waiter.account.inner, inner);
            inner.pool.update(|state| state.queues[self.purpose as usize].retain(is_other));
        }
    }
}

impl Account {
    pub(super) fn allowance(&self, purpose: Purpose) -> &Allowance {
        &self.inner.allowances[purpose as usize]
    }

    /// Reserves `bytes` if that needs no waiting.
    pub fn try_reserve(&self, purpose: Purpose, bytes: usize) -> Result<Reservation, Full> {
        let allowance = self.allowance(purpose);
        if let Some(Ok(own)) = self.grantable(bytes).map(|it| allowance.own.try_acquire_many(it)) {
            return Ok(self.granted(purpose, own));
        }
        let is_next = allowance.waiting.load(Relaxed) == 0;
        self.inner.pool.update(|state| {
            let reserved = is_next.then(|| state.take(self, purpose, bytes)).flatten();
            reserved.ok_or_else(|| state.full(self.reserved(purpose)))
        })
    }

    /// Waits until `bytes` are reserved. A message that is larger than any may be gets less, and is
    /// handled alone.
    pub async fn reserve(&self, purpose: Purpose, bytes: usize) -> Reservation {
        match self.try_reserve(purpose, bytes) {
            Ok(reservation) => reservation,
            // Boxed, so that the many calls that never wait stay small.
            Err(_) => Box::pin(self.wait_for(purpose, bytes)).await,
        }
    }

    async fn wait_for(&self, purpose: Purpose, bytes: usize) -> Reservation {
        let allowance = self.allowance(purpose);
        let _waiting = Waiting::new(&allowance.waiting);
        let shared = async {
            let _turn = allowance.turn.lock().await;
            let (grant, granted) = oneshot::channel();
            let waiter = Waiter { account: self.clone(), bytes, grant };
            let mut queued = Queued { account: self, purpose, is_served: false };
            self.inner.pool.update(|state| state.queues[purpose as usize].push_back(waiter));
            let reservation = granted.await;
            queued.is_served = true;
            drop(queued);
            reservation
        };
        let own = async { allowance.own.acquire_many(self.grantable(bytes)?).await.ok() };
        tokio::select! {
            biased;
            Ok(reservation) = shared => reservation,
            Some(own) = own => self.granted(purpose, own),
            // The pool drops no waiter that it has not served.
            else => std::future::pending().await,
        }
    }

    /// `bytes` as permits, if the connection's grant is large enough for them.
    fn grantable(&self, bytes: usize) -> Option<u32> {
        u32::try_from(bytes).ok().filter(|_| bytes <= self.inner.granted)
    }

    fn granted(&self, purpose: Purpose, permit: SemaphorePermit<'_>) -> Reservation {
        let bytes = permit.num_permits();
        permit.forget();
        Reservation::new(self, purpose, bytes, 0)
    }

    /// The bytes that the connection has reserved for `purpose`.
    pub fn reserved(&self, purpose: Purpose) -> usize {
        self.allowance(purpose).reserved.load(Relaxed)
    }

    /// How many calls of the connection wait for memory for `purpose`.
    pub fn waiting(&self, purpose: Purpose) -> usize {
        self.allowance(purpose).waiting.load(Relaxed)
    }

    /// The largest reservation that the connection can get for `purpose`.
    pub fn max_reservation(&self, purpose: Purpose) -> usize {
        purpose.max_in_flight(self.inner.pool.hints.size.load(Relaxed))
    }

    /// Whether a large message of one of this connection's streams would wait behind others.
    pub fn has_waiting_streams(&self) -> bool {
        self.waiting(Purpose::Stream) > 0 || self.inner.pool.hints.has_waiting_streams.load(Relaxed)
    }

    /// The size of the pool divided by the number of connections.
    pub(in crate::transport) fn part(&self) -> usize {
        self.inner.pool.hints.part.load(Relaxed)
    }

    /// Whether unread bytes have taken a third of the room that there is for them.
    pub(in crate::transport) fn is_unread_scarce(&self) -> bool {
        self.inner.pool.hints.is_unread_scarce.load(Relaxed)
    }

    /// Whether they have taken two thirds, so that requests would soon be refused.
    pub(in crate::transport) fn is_unread_critical(&self) -> bool {
        self.inner.pool.hints.is_unread_critical.load(Relaxed)
    }

    /// Whether the connection's requests hold memory for which others may wait.
    pub(in crate::transport) fn has_admitted_requests(&self) -> bool {
        self.allowance(Purpose::Request).shared.load(Relaxed) > 0
    }
}

/// Reserved memory; released on drop.
#[derive(Debug)]
pub struct Reservation {
    pub(super) account: Account,
    pub(super) purpose: Purpose,
    own: usize,
    shared: usize,
    is_sending: bool,
}

impl Reservation {
    pub(super) fn new(account: &Account, purpose: Purpose, own: usize, shared: usize) -> Self {
        account.allowance(purpose).reserved.fetch_add(own + shared, Relaxed);
        Self { account: account.clone(), purpose, own, shared, is_sending: false }
    }

    pub fn bytes(&self) -> usize {
        self.own + self.shared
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
        let allowance = self.account.allowance(self.purpose);
        allowance.progress.fetch_add(bytes, Relaxed);
        if !std::mem::replace(&mut self.is_sending, true) {
            allowance.sending.fetch_add(self.shared, Relaxed);
            self.account.inner.pool.sending.fetch_add(self.shared, Relaxed);
            self.account.inner.began_sending.notify_one();
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let allowance = self.account.allowance(self.purpose);
        allowance.reserved.fetch_sub(self.bytes(), Relaxed);
        allowance.own.add_permits(self.own);
        if self.shared == 0 {
            return;
        }
        let pool = &self.account.inner.pool;
        if self.is_sending {
            allowance.release_sent(self.shared);
            pool.sending.fetch_sub(self.shared, Relaxed);
        }
        pool.update(|state| {
            state.reserved[self.purpose as usize] -= self.shared;
            allowance.shared.fetch_sub(self.shared, Relaxed);
        });
    }
}
