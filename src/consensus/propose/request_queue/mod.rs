//! The queue of requests that wait to be packed into a log entry.
//!
//! Requests leave in the order of their arrival, except that those of a connection which
//! [dominates](FairShare::dominates) wait behind all others. Each connection keeps its own order.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::flood_window::{FloodWindow, WindowShare, cost};
use super::grant_fence::FencedIds;
use super::waiters::Waiter;
use crate::error::ProposeError;
use etcd_base::tasks::FairShare;
use etcd_proto::internal::Request;

/// Maximum requests in one log entry.
pub(crate) const MAX_BATCH_REQUESTS: usize = 256;
/// A log entry takes no further request once it holds this many bytes.
pub(crate) const MAX_BATCH_BYTES: usize = 1024 * 1024;
/// How long a request may be held back in favour of other connections. Far below its timeout.
const MAX_DELAY: Duration = Duration::from_secs(1);
/// How long a flood stays within its window after a write of another connection. Readers do not
/// count: the window costs much throughput, and they do not wait for the log.
const WINDOW_LASTS: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) request: Request,
    pub(crate) size: usize,
    pub(crate) waiter: Waiter,
}

/// The queue of proposals, bounded by the admission [`Budget`](super::waiters::Budget).
#[derive(Debug, Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    filled: Arc<Notify>,
    window: FloodWindow,
}

#[derive(Debug, Default)]
struct State {
    requests: VecDeque<Queued>,
    /// The connection that dominated last, and its requests. They are newer than those that it has
    /// in `requests`.
    dominant: Option<Arc<FairShare>>,
    behind: VecDeque<Queued>,
    /// When the last request of a connection that does not dominate began.
    other_write: Option<Instant>,
    closed: bool,
}

impl State {
    fn push(&mut self, queued: Queued, from: Option<Arc<FairShare>>) {
        let Some(from) = from else { return self.requests.push_back(queued) };
        let dominates = from.dominates();
        let did = self.dominant.as_ref().is_some_and(|known| Arc::ptr_eq(known, &from));
        if dominates != did {
            self.requests.append(&mut self.behind);
            self.dominant = dominates.then_some(from);
        }
        if dominates {
            self.behind.push_back(queued);
        } else {
            self.other_write = Some(queued.waiter.since());
            self.requests.push_back(queued);
        }
    }

    fn needs_window(&self) -> bool {
        self.dominant.as_deref().is_some_and(FairShare::floods)
            && self.other_write.is_some_and(|last| Instant::now() < last + WINDOW_LASTS)
    }
}

/// A log entry that is being filled.
struct Packing<'a> {
    leading: Option<u64>,
    fenced: &'a FencedIds,
    requests: Vec<Queued>,
    bytes: usize,
    /// The clients of requests whose term is over.
    over: Vec<Waiter>,
    /// Grants of fenced lease IDs.
    blocked: Vec<Queued>,
}

impl Packing<'_> {
    fn is_full(&self) -> bool {
        self.requests.len() >= MAX_BATCH_REQUESTS || self.bytes >= MAX_BATCH_BYTES
    }

    /// Takes requests until the entry is full or their [`cost`] reaches `max_cost`; returns that.
    fn fill(&mut self, from: &mut VecDeque<Queued>, max_cost: usize) -> usize {
        let mut taken = 0;
        while !self.is_full() && taken < max_cost {
            let Some(queued) = from.pop_front() else { break };
            if !queued.waiter.may_propose_in(self.leading) {
                self.over.push(queued.waiter);
            } else if self.fenced.blocks(&queued.request) {
                self.blocked.push(queued);
            } else if !queued.waiter.is_gone() {
                taken += cost(&queued.request, queued.size);
                self.bytes += queued.size;
                self.requests.push(queued);
            }
        }
        taken
    }
}

impl Queue {
    /// Queues a request of the connection `from`, or fails it at once if the member is stopping.
    pub(crate) fn push(&self, queued: Queued, from: Option<Arc<FairShare>>) {
        let refused = {
            let mut state = self.state.lock();
            if state.closed {
                Some(queued)
            } else {
                state.push(queued, from);
                None
            }
        };
        match refused {
            Some(queued) => queued.waiter.respond(Err(ProposeError::Stopped)),
            None => self.filled.notify_one(),
        }
    }

    /// Puts requests that were not appended back at the front of the queue, in order.
    pub(crate) fn give_back(&self, requests: impl DoubleEndedIterator<Item = Queued>) {
        let mut state = self.state.lock();
        if state.closed {
            drop(state);
            return requests.for_each(|queued| queued.waiter.respond(Err(ProposeError::Stopped)));
        }
        for queued in requests.rev() {
            state.requests.push_front(queued);
        }
        drop(state);
        self.filled.notify_one();
    }

    /// Takes the requests for the next log entry, and their part of the window if some are of a
    /// flood. `leading` is the term in which this member leads, if any; requests bound to another
    /// term fail. Cancelled requests are dropped, and grants of `fenced` lease IDs stay at the front.
    pub(crate) fn take_batch(
        &self,
        leading: Option<u64>,
        fenced: &FencedIds,
    ) -> (Vec<Queued>, Option<WindowShare>) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let waiting = state.requests.len() + state.behind.len();
        let mut batch = Packing {
            leading,
            fenced,
            requests: Vec::with_capacity(waiting.min(MAX_BATCH_REQUESTS)),
            bytes: 0,
            over: Vec::new(),
            blocked: Vec::new(),
        };
        batch.fill(&mut state.requests, usize::MAX);
        let is_late = |first: &Queued| Instant::now() > first.waiter.since() + MAX_DELAY;
        let is_overdue = state.behind.front().is_some_and(is_late);
        let mut window = None;
        if is_overdue && batch.is_full() {
            state.requests.append(&mut state.behind);
        } else if !is_overdue && state.needs_window() {
            let cost = batch.fill(&mut state.behind, self.window.free());
            window = (cost > 0).then(|| self.window.take(cost, &self.filled));
        } else {
            batch.fill(&mut state.behind, usize::MAX);
        }
        batch.blocked.into_iter().rev().for_each(|queued| state.requests.push_front(queued));
        drop(guard);
        for waiter in batch.over {
            waiter.respond(Err(ProposeError::LeaderChanged));
        }
        (batch.requests, window)
    }

    pub(crate) async fn filled(&self) {
        self.filled.notified().await;
    }

    /// Wakes the task that waits in [`Self::filled`] for queued proposals.
    pub(crate) fn wake(&self) {
        self.filled.notify_one();
    }

    pub(crate) fn is_empty(&self) -> bool {
        let state = self.state.lock();
        state.requests.is_empty() && state.behind.is_empty()
    }

    /// Fails every queued request that began before `limit`, and returns their number.
    pub(crate) fn expire(&self, limit: Instant) -> usize {
        let mut late = Vec::new();
        let mut state = self.state.lock();
        let State { requests, behind, .. } = &mut *state;
        for queue in [requests, behind] {
            // Requests that waited behind may have been appended to newer ones, so check them all.
            if queue.iter().any(|queued| queued.waiter.since() < limit) {
                let (old, rest): (VecDeque<Queued>, VecDeque<Queued>) =
                    queue.drain(..).partition(|queued| queued.waiter.since() < limit);
                late.extend(old);
                *queue = rest;
            }
        }
        drop(state);
        let count = late.len();
        for queued in late {
            queued.waiter.respond(Err(ProposeError::Deadline));
        }
        count
    }

    /// Fails all queued and future requests with [`ProposeError::Stopped`].
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        let mut requests = std::mem::take(&mut state.requests);
        requests.append(&mut state.behind);
        drop(state);
        for queued in requests {
            queued.waiter.respond(Err(ProposeError::Stopped));
        }
    }
}

#[cfg(test)]
mod tests;
