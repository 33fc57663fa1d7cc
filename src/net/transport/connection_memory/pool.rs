//! The one pool from which all connections take memory, and the rules by which it is given out.
//!
//! The rules leave something over for everybody. Messages stop an eighth short of the capacity, and
//! long-lived state a quarter. Each [`Purpose`] has a small reserve, so a call that holds memory for
//! one purpose never waits in vain for the next. A connection may hold four times what is still
//! free, which restrains nobody until the pool is short.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::{Account, Full, Purpose, Reservation};

const MIB: usize = 1 << 20;
const PURPOSES: usize = Purpose::ALL.len();
/// A connection may hold this many times the memory that is still free.
const FAIR_FACTOR: usize = 4;
/// The buffers of a connection, with TLS.
const CONNECTION_BYTES: usize = 64 << 10;
/// A connection that holds no more than this, such as a health check's, may use the last of the pool.
const MODEST_BYTES: usize = 512 << 10;
/// Stays below the connection's HTTP/2 window, so that streams which wait never block the others.
const MAX_UNREAD_BYTES: usize = 768 * MIB;

#[derive(Debug)]
pub(super) struct Pool {
    pub(super) state: Mutex<State>,
    /// What connections consult at every poll, and so without the lock.
    pub(super) hints: Hints,
    /// The reserved bytes of finished responses, which are certainly in memory.
    pub(super) sending: AtomicUsize,
    /// Notified when so much is in use that the size must be kept current.
    pub(super) in_demand: Notify,
    /// Held for a measurement, so that an earlier one cannot overwrite the result of a later one.
    pub(super) measuring: Mutex<()>,
    /// Empties the caches. It is set if the size follows the memory of the process.
    pub(super) release_caches: OnceLock<Weak<dyn Fn() + Send + Sync>>,
}

#[derive(Debug, Default)]
pub(super) struct Hints {
    pub(super) size: AtomicUsize,
    /// The size divided by the number of connections.
    pub(super) part: AtomicUsize,
    pub(super) is_unread_scarce: AtomicBool,
    pub(super) is_unread_critical: AtomicBool,
    pub(super) has_waiting_streams: AtomicBool,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// What clients hold, and what is free.
    pub(super) size: usize,
    /// Like `size`, if none of the messages that are being built or received is in memory yet.
    pub(super) capacity: usize,
    pub(super) connections: usize,
    pub(super) charged: usize,
    pub(super) reserved: [usize; PURPOSES],
    /// A connection has at most one waiter in each queue, so connections take turns.
    pub(super) queues: [VecDeque<Waiter>; PURPOSES],
    /// Why the first waiter of each queue waits, not counting those that wait for their own part.
    lacks: [Option<Lack>; PURPOSES],
    /// When the caches were last emptied.
    pub(super) released: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) account: Account,
    pub(super) bytes: usize,
    pub(super) grant: oneshot::Sender<Reservation>,
}

/// Why a reservation has to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lack {
    /// Its connection holds enough already.
    Part,
    /// Enough others of its purpose are under way, or wait ahead of it.
    Turn,
    Memory,
}

impl Pool {
    pub(super) fn new(size: usize) -> Arc<Self> {
        let pool = Self {
            state: Mutex::new(State { size, capacity: size, ..State::default() }),
            hints: Hints::default(),
            sending: AtomicUsize::new(0),
            in_demand: Notify::new(),
            measuring: Mutex::new(()),
            release_caches: OnceLock::new(),
        };
        pool.update(|_| ());
        Arc::new(pool)
    }

    /// Changes the state, and then serves the waiters that fit.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let served = state.serve_waiters();
        self.hints.publish(&state);
        let is_in_demand = state.used() > state.capacity / 8 || state.lacks_memory();
        // A reservation whose call has ended meanwhile is dropped below, which takes the lock.
        drop(state);
        for (grant, reservation) in served {
            let _ = grant.send(reservation);
        }
        if is_in_demand {
            self.in_demand.notify_one();
        }
        result
    }
}

impl Hints {
    fn publish(&self, state: &State) {
        let unread = state.reserved[Purpose::Unread as usize];
        let room = state.room_for_unread();
        self.size.store(state.size, Relaxed);
        self.part.store(state.size / state.connections.max(1), Relaxed);
        self.is_unread_scarce.store(unread > (room / 2).min(128 * MIB), Relaxed);
        self.is_unread_critical.store(unread / 2 > room && unread > state.reserve(), Relaxed);
        self.has_waiting_streams.store(state.lacks[Purpose::Stream as usize].is_some(), Relaxed);
    }
}

impl State {
    /// The memory that clients keep for as long as they like.
    pub(super) fn lasting(&self) -> usize {
        self.charged + self.connections * CONNECTION_BYTES
    }

    pub(super) fn used(&self) -> usize {
        self.lasting() + self.reserved.iter().sum::<usize>()
    }

    /// The memory of requests, from their first byte until they are executed.
    pub(super) fn inbound(&self) -> usize {
        self.reserved[..=Purpose::Decoded as usize].iter().sum()
    }

    /// What each purpose may take even if the pool is full.
    pub(super) fn reserve(&self) -> usize {
        self.size / 32
    }

    /// The largest response that fits in `capacity` once all others are sent. The requests that
    /// are in memory may be waiting behind it.
    pub(super) fn largest_response(&self, capacity: usize) -> usize {
        let others = self.lasting() + self.inbound().max(self.size / 16) + 2 * self.reserve();
        capacity.saturating_sub(others).max(self.reserve())
    }

    pub(super) fn lacks_memory(&self) -> bool {
        self.lacks.contains(&Some(Lack::Memory))
    }

    /// Whether others need the memory that is reserved for `purpose`.
    pub(super) fn is_wanted(&self, purpose: Purpose) -> bool {
        let matters = purpose.is_bulk() || self.reserved[purpose as usize] > self.reserve();
        self.lacks[purpose as usize].is_some()
            || (matters && (self.lacks_memory() || self.used() > self.size))
    }

    /// What is left for those that cannot wait. They may go a little beyond the size, into the
    /// margin of the limit, so that messages in transit do not get them refused.
    fn slack(&self) -> usize {
        (self.size + self.reserve()).saturating_sub(self.used())
    }

    fn room_for_unread(&self) -> usize {
        self.slack().min((self.size / 2).saturating_sub(self.reserved[Purpose::Unread as usize]))
    }

    /// The first connections are let in whatever others hold, so that health checks pass.
    pub(super) fn has_room_for_connection(&self) -> bool {
        self.connections * CONNECTION_BYTES < self.size / 8
            || self.has_room_for_charge(CONNECTION_BYTES, 0, false)
    }

    /// Whether `more` bytes may be charged to a connection, which then has `held`.
    pub(super) fn has_room_for_charge(&self, more: usize, held: usize, is_call: bool) -> bool {
        let lasting = self.lasting().saturating_add(more);
        if held <= MODEST_BYTES {
            return lasting <= self.size && self.used() + more <= self.size + self.size / 8;
        }
        let is_fair = if is_call {
            lasting <= self.size / 8 * 7
        } else {
            held <= FAIR_FACTOR * (self.size / 4 * 3).saturating_sub(lasting)
        };
        is_fair && more <= self.slack()
    }

    /// Reserves `bytes` unless that needs waiting, or less if one message may not have as much.
    pub(super) fn take(
        &mut self,
        account: &Account,
        purpose: Purpose,
        bytes: usize,
    ) -> Option<Reservation> {
        let bytes = self.admit(account, purpose, bytes).ok()?;
        Some(self.grant(account, purpose, bytes))
    }

    fn grant(&mut self, account: &Account, purpose: Purpose, bytes: usize) -> Reservation {
        self.reserved[purpose as usize] += bytes;
        account.allowance(purpose).shared.fetch_add(bytes, Relaxed);
        Reservation::new(account, purpose, 0, bytes)
    }

    fn admit(&self, account: &Account, purpose: Purpose, bytes: usize) -> Result<usize, Lack> {
        let held = account.allowance(purpose).shared.load(Relaxed);
        let reserved = self.reserved[purpose as usize];
        if purpose == Purpose::Unread {
            let left = self.room_for_unread().checked_sub(bytes).ok_or(Lack::Memory)?;
            let max = MAX_UNREAD_BYTES.min(FAIR_FACTOR * left);
            return if held <= max { Ok(bytes) } else { Err(Lack::Part) };
        }
        let max = purpose.max_in_flight(self.size);
        let mut bytes = bytes.min(max);
        if held.saturating_add(bytes) > max {
            return Err(Lack::Part);
        }
        if self.lacks[purpose as usize].is_some()
            || (purpose == Purpose::Request && reserved + bytes > max_requests(self.size))
        {
            return Err(Lack::Turn);
        }
        let is_first = reserved == 0;
        let has_reserve = if purpose.is_bulk() {
            let is_alone =
                self.reserved[Purpose::MediumResponse as usize..].iter().all(|it| *it == 0);
            if is_alone {
                bytes = bytes.min(self.largest_response(self.capacity));
            }
            is_alone && bytes <= self.reserve()
        } else {
            is_first || reserved + held + bytes <= self.reserve()
        };
        if has_reserve {
            return Ok(bytes);
        }
        let ceiling = if is_first { self.capacity } else { self.capacity / 8 * 7 };
        let Some(left) = ceiling.checked_sub(self.used().saturating_add(bytes)) else {
            let is_own_doing = held > (self.used() - self.lasting()) / 2;
            return Err(if is_own_doing { Lack::Part } else { Lack::Memory });
        };
        if held > FAIR_FACTOR * left {
            return Err(Lack::Part);
        }
        // What becomes free is kept for a larger message that waits, or that would starve.
        let is_behind = self.lacks[purpose as usize + 1..].contains(&Some(Lack::Memory));
        let may_pass = is_first || (held == 0 && !purpose.is_bulk());
        match (is_behind && !may_pass, held) {
            (false, _) => Ok(bytes),
            (true, 0) => Err(Lack::Memory),
            // It must not hold up the queue for connections that may pass.
            (true, _) => Err(Lack::Part),
        }
    }

    fn serve_waiters(&mut self) -> Vec<(oneshot::Sender<Reservation>, Reservation)> {
        let mut served = Vec::new();
        self.lacks = Default::default();
        for purpose in Purpose::ALL.into_iter().rev() {
            let mut position = 0;
            while let Some(waiter) = self.queues[purpose as usize].get(position) {
                match self.admit(&waiter.account, purpose, waiter.bytes) {
                    Ok(bytes) => {
                        if let Some(waiter) = self.queues[purpose as usize].remove(position) {
                            served
                                .push((waiter.grant, self.grant(&waiter.account, purpose, bytes)));
                        }
                    }
                    Err(Lack::Part) => position += 1,
                    Err(lack) => {
                        self.lacks[purpose as usize] = Some(lack);
                        break;
                    }
                }
            }
        }
        served
    }

    /// Says what holds the memory, for a connection that has `own` bytes of it.
    pub(super) fn full(&self, own: usize) -> Full {
        Full {
            size: self.size,
            charged: self.charged,
            connections: self.connections * CONNECTION_BYTES,
            requests: self.inbound(),
            responses: self.used() - self.lasting() - self.inbound(),
            own,
        }
    }
}

/// The requests of all connections that may be under way at once. All writes pass one log, so more
/// would only wait there, where each is in memory several times and may wait only for seconds.
fn max_requests(size: usize) -> usize {
    (size / 16).min(256 * MIB)
}

impl Purpose {
    /// What one connection may have under way; more would not make it faster. A larger message
    /// takes all of this, and so is handled alone.
    pub(super) fn max_in_flight(self, size: usize) -> usize {
        match self {
            Self::Request => (max_requests(size) / 2).min(32 * MIB),
            Self::Decoded => size / 8,
            Self::Stream => (size / 8).min(64 * MIB),
            Self::SmallResponse => size,
            Self::Unread | Self::MediumResponse | Self::LargeResponse => usize::MAX,
        }
    }
}
