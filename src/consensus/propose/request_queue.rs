//! The queue of requests that wait to be packed into a log entry.

use std::collections::VecDeque;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::grant_fence::FencedIds;
use super::waiters::Waiter;
use crate::consensus::error::ProposeError;
use crate::proto::internal::Request;

/// Maximum requests in one log entry.
pub(crate) const MAX_BATCH_REQUESTS: usize = 256;
/// A log entry takes no further request once it holds this many bytes.
pub(crate) const MAX_BATCH_BYTES: usize = 1024 * 1024;

#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) request: Request,
    pub(crate) size: usize,
    pub(crate) waiter: Waiter,
}

/// A FIFO queue of proposals, bounded by the admission [`Budget`](super::waiters::Budget).
#[derive(Debug, Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct State {
    requests: VecDeque<Queued>,
    closed: bool,
}

impl Queue {
    /// Queues a request, or fails it at once if the member is stopping.
    pub(crate) fn push(&self, queued: Queued) {
        let refused = {
            let mut state = self.state.lock();
            if state.closed {
                Some(queued)
            } else {
                state.requests.push_back(queued);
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

    /// Takes the requests for the next log entry. `leading` is the term in which this member leads,
    /// if any; requests bound to another term fail. Cancelled requests are dropped, and grants of
    /// `fenced` lease IDs stay at the front.
    pub(crate) fn take_batch(&self, leading: Option<u64>, fenced: &FencedIds) -> Vec<Queued> {
        let mut state = self.state.lock();
        let (mut over, mut blocked) = (Vec::new(), Vec::new());
        let mut batch = Vec::with_capacity(state.requests.len().min(MAX_BATCH_REQUESTS));
        let mut bytes = 0;
        while batch.len() < MAX_BATCH_REQUESTS && bytes < MAX_BATCH_BYTES {
            let Some(queued) = state.requests.pop_front() else { break };
            if !queued.waiter.may_propose_in(leading) {
                over.push(queued.waiter);
            } else if fenced.blocks(&queued.request) {
                blocked.push(queued);
            } else if !queued.waiter.is_gone() {
                bytes += queued.size;
                batch.push(queued);
            }
        }
        blocked.into_iter().rev().for_each(|queued| state.requests.push_front(queued));
        drop(state);
        for waiter in over {
            waiter.respond(Err(ProposeError::LeaderChanged));
        }
        batch
    }

    pub(crate) async fn filled(&self) {
        self.filled.notified().await;
    }

    /// Wakes the task that waits in [`Self::filled`] for queued proposals.
    pub(crate) fn wake(&self) {
        self.filled.notify_one();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().requests.is_empty()
    }

    /// Fails every queued request that began before `limit`, and returns their number.
    pub(crate) fn expire(&self, limit: Instant) -> usize {
        let mut late = Vec::new();
        let mut state = self.state.lock();
        // Requeued requests go to the front, so the front is always the oldest.
        while state.requests.front().is_some_and(|queued| queued.waiter.since() < limit) {
            late.extend(state.requests.pop_front());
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
        let requests = std::mem::take(&mut state.requests);
        drop(state);
        for queued in requests {
            queued.waiter.respond(Err(ProposeError::Stopped));
        }
    }
}
