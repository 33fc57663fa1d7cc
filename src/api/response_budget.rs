//! The server-wide memory budget of large responses.
//!
//! A response holds its share from before the store is read until the connection has written it.
//! The response of a slow client is dropped, but only when other requests wait for the budget.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::Status;

use super::errors;

/// Bytes per semaphore permit: tokio acquires at most `u32::MAX` permits at once.
const UNIT: usize = 1024;

/// How long a request waits for a share. Shorter than the usual client timeout, so that the client
/// receives the reason.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a waiting request checks for overdue responses to drop.
const OVERDUE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The time that a client has to read a response of any size while other requests wait.
const GRACE: Duration = Duration::from_secs(10);
/// The read rate required beyond [`GRACE`]: 32 Mbit/s.
const BYTES_PER_SECOND: usize = 4 << 20;

#[derive(Clone)]
pub(crate) struct Budget {
    free: Arc<Semaphore>,
    units: u32,
    /// The large responses being sent, oldest first.
    responses: Arc<Mutex<Vec<Weak<Slot>>>>,
}

/// Memory reserved from the budget of large responses, released on drop.
#[derive(Debug)]
pub(crate) struct Share {
    permit: OwnedSemaphorePermit,
    whole: bool,
}

/// A large response being sent, with its reserved memory. Emptied if its client reads too slowly.
#[derive(Debug)]
pub(crate) struct Slot {
    content: Mutex<Option<(VecDeque<Bytes>, Share)>>,
    due: Instant,
}

impl Budget {
    pub(super) fn new(bytes: usize) -> Self {
        let max = u32::try_from(Semaphore::MAX_PERMITS).unwrap_or(u32::MAX);
        let units = u32::try_from(bytes / UNIT).unwrap_or(max).clamp(1, max);
        Self { free: Arc::new(Semaphore::new(units as usize)), units, responses: Arc::default() }
    }

    /// Waits up to [`ACQUIRE_TIMEOUT`] to reserve `bytes` of memory for a response. A request for
    /// more than the whole budget of large responses gets all of it.
    pub(super) async fn take(&self, bytes: usize) -> Result<Share, Status> {
        self.take_since(bytes, Instant::now()).await
    }

    /// Like [`Self::take`], for a request that has been waiting since `began`. It gets memory that
    /// is free even if its time is up.
    pub(super) async fn take_since(&self, bytes: usize, began: Instant) -> Result<Share, Status> {
        let left = ACQUIRE_TIMEOUT.saturating_sub(began.elapsed());
        let full = || errors::response_budget_exhausted(self.units as usize * UNIT);
        match timeout(left, self.wait(bytes)).await {
            Ok(Ok(share)) => Ok(share),
            Ok(Err(_)) | Err(_) => Err(full()),
        }
    }

    /// Reserves response memory without a timeout. Cannot fail: the semaphore is never closed.
    pub(super) async fn wait(&self, bytes: usize) -> Result<Share, AcquireError> {
        let units = self.units_for(bytes);
        let share = |permit| Share { permit, whole: units == self.units };
        let mut permit = Box::pin(Arc::clone(&self.free).acquire_many_owned(units));
        loop {
            if let Ok(taken) = timeout(Duration::ZERO, permit.as_mut()).await {
                return taken.map(share);
            }
            self.drop_overdue(Instant::now());
            if let Ok(taken) = timeout(OVERDUE_CHECK_INTERVAL, permit.as_mut()).await {
                return taken.map(share);
            }
        }
    }

    /// Registers a response, so that it can be dropped if its client does not read it in time.
    pub(super) fn keep(&self, response: Bytes, share: Share) -> Arc<Slot> {
        self.keep_chunks(vec![response], share)
    }

    /// Like [`Self::keep`], for a response in several buffers.
    pub(super) fn keep_chunks(&self, chunks: Vec<Bytes>, share: Share) -> Arc<Slot> {
        let length: usize = chunks.iter().map(Bytes::len).sum();
        let read = Duration::from_secs((length / BYTES_PER_SECOND) as u64);
        let due = Instant::now() + GRACE + read;
        let slot = Arc::new(Slot { content: Mutex::new(Some((chunks.into(), share))), due });
        let mut responses = self.responses.lock();
        responses.retain(|slot| slot.strong_count() > 0);
        responses.push(Arc::downgrade(&slot));
        slot
    }

    /// Drops the responses that their clients should have read by `now`.
    pub(super) fn drop_overdue(&self, now: Instant) {
        for slot in self.responses.lock().iter().filter_map(Weak::upgrade) {
            if slot.due <= now {
                *slot.content.lock() = None;
            }
        }
    }

    fn units_for(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX).min(self.units)
    }
}

impl Share {
    pub(super) fn bytes(&self) -> usize {
        self.permit.num_permits() * UNIT
    }

    /// Whether this reservation is the entire memory budget of large responses.
    pub(super) fn is_whole(&self) -> bool {
        self.whole
    }

    /// Releases the reserved memory above `bytes`.
    pub(super) fn shrink(&mut self, bytes: usize) {
        let needed = bytes.div_ceil(UNIT).min(self.permit.num_permits());
        drop(self.permit.split(self.permit.num_permits() - needed));
    }

    /// Splits off up to `bytes` of the reserved memory, rounded down so that the last chunk of a
    /// response keeps the remainder.
    pub(super) fn split(&mut self, bytes: usize) -> Option<Self> {
        let units = (bytes / UNIT).min(self.permit.num_permits());
        self.permit.split(units).map(|permit| Self { permit, whole: false })
    }
}

impl Slot {
    /// The first buffer of a response that is not being sent yet.
    pub(super) fn head(&self) -> Bytes {
        let content = self.content.lock();
        content.as_ref().and_then(|(chunks, _)| chunks.front().cloned()).unwrap_or_default()
    }

    /// The response's next chunk, its part of the reserved memory, and whether it is the last.
    /// `None` if the response was dropped because its client read too slowly.
    pub(super) fn next(&self, max: usize) -> Option<(Bytes, Option<Share>, bool)> {
        let mut content = self.content.lock();
        let (chunks, share) = content.as_mut()?;
        let mut chunk = chunks.pop_front()?;
        if chunk.len() > max {
            chunks.push_front(chunk.split_off(max));
        }
        if chunks.is_empty() {
            let (_, share) = content.take()?;
            return Some((chunk, Some(share), true));
        }
        let part = share.split(chunk.len());
        Some((chunk, part, false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(units: usize) -> Budget {
        Budget::new(units * UNIT)
    }

    #[tokio::test]
    async fn shares_are_counted_and_given_back() {
        let budget = budget(10);
        let mut share = budget.take(6 * UNIT).await.unwrap();
        assert_eq!((budget.free.available_permits(), share.bytes()), (4, 6 * UNIT));
        share.shrink(1);
        assert_eq!(budget.free.available_permits(), 9);
        drop(share);
        let all = budget.take(100 * UNIT).await.unwrap();
        assert!(all.is_whole() && budget.free.available_permits() == 0);
        drop(all);
        assert_eq!(budget.free.available_permits(), 10);
    }

    #[tokio::test]
    async fn chunks_hold_their_share_until_written() {
        let budget = budget(10);
        let share = budget.take(10 * UNIT).await.unwrap();
        let slot = budget.keep(vec![7; 10 * UNIT - 1].into(), share);
        let (first, part, last) = slot.next(6 * UNIT).unwrap();
        assert_eq!((first.len(), last), (6 * UNIT, false));
        drop(part);
        assert_eq!(budget.free.available_permits(), 6);
        let (rest, part, last) = slot.next(6 * UNIT).unwrap();
        assert_eq!((rest.len(), last, budget.free.available_permits()), (4 * UNIT - 1, true, 6));
        drop(part);
        assert_eq!(budget.free.available_permits(), 10);
        assert!(slot.next(1).is_none());
    }

    #[tokio::test]
    async fn an_overdue_response_is_dropped_for_waiting_ones() {
        let budget = budget(10);
        let share = budget.take(8 * UNIT).await.unwrap();
        let slot = budget.keep(vec![7; 8 * UNIT].into(), share);
        budget.drop_overdue(slot.due - Duration::from_millis(1));
        assert!(budget.take(4 * UNIT).await.is_err(), "its time is not up");
        budget.drop_overdue(slot.due);
        assert!(slot.next(UNIT).is_none());
        assert!(budget.take(10 * UNIT).await.is_ok());
    }
}
