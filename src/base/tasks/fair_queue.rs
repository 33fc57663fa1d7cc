//! A bounded queue for a few workers, in which a client's backlog delays only that client.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Max requests in a queue, including the running ones. Half of it holds a whole fleet that
/// logs in from one address.
const MAX_QUEUED: usize = 1 << 17;

/// Each client `K` may have at most `width` requests competing for a worker.
#[derive(Debug)]
pub struct FairQueue<K> {
    width: usize,
    workers: Arc<Semaphore>,
    by_client: Mutex<HashMap<K, ClientQueue>>,
}

#[derive(Debug)]
struct ClientQueue {
    length: usize,
    front: Arc<Semaphore>,
}

/// What a running request holds.
pub struct Permit<K: Eq + Hash> {
    _worker: OwnedSemaphorePermit,
    _front: OwnedSemaphorePermit,
    _slot: Slot<K>,
}

impl<K: Clone + Eq + Hash> FairQueue<K> {
    pub fn new(workers: usize) -> Arc<Self> {
        let by_client = Mutex::default();
        Arc::new(Self { width: workers, workers: Arc::new(Semaphore::new(workers)), by_client })
    }

    /// Waits for a worker; `None` if the queue has no room for this client.
    pub async fn acquire(self: &Arc<Self>, client: K) -> Option<Permit<K>> {
        let (slot, front) = self.slot(client)?;
        // The semaphores are never closed.
        let front = front.acquire_owned().await.ok()?;
        let worker = Arc::clone(&self.workers).acquire_owned().await.ok()?;
        Some(Permit { _worker: worker, _front: front, _slot: slot })
    }

    /// Reserves a slot and returns the client's semaphore. A client gets another slot only while it
    /// holds fewer than remain free.
    pub fn slot(self: &Arc<Self>, client: K) -> Option<(Slot<K>, Arc<Semaphore>)> {
        let mut by_client = self.by_client.lock();
        // Each slot holds a reference to the queue, and so does its owner.
        let taken = Arc::strong_count(self) - 1;
        let own = by_client.get(&client).map_or(0, |own_queue| own_queue.length);
        if own >= MAX_QUEUED.saturating_sub(taken) {
            return None;
        }
        let own_queue = by_client.entry(client.clone()).or_insert_with(|| ClientQueue {
            length: 0,
            front: Arc::new(Semaphore::new(self.width)),
        });
        own_queue.length += 1;
        Some((Slot { queue: Arc::clone(self), client }, Arc::clone(&own_queue.front)))
    }
}

/// A request's position in a queue, released on drop.
pub struct Slot<K: Eq + Hash> {
    queue: Arc<FairQueue<K>>,
    client: K,
}

impl<K: Eq + Hash> Drop for Slot<K> {
    fn drop(&mut self) {
        let mut by_client = self.queue.by_client.lock();
        if let Some(own_queue) = by_client.get_mut(&self.client) {
            own_queue.length -= 1;
            if own_queue.length == 0 {
                by_client.remove(&self.client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    #[test]
    fn one_client_gets_half_of_the_slots_and_leaves_nothing_behind() {
        let queue = FairQueue::new(1);
        let slots: Vec<_> = std::iter::from_fn(|| queue.slot(1)).collect();
        assert_eq!(slots.len(), MAX_QUEUED / 2);
        assert!(queue.slot(2).is_some());
        drop(slots);
        assert!(queue.by_client.lock().is_empty());
    }

    #[tokio::test]
    async fn a_long_queue_of_one_client_does_not_delay_others() {
        let queue = FairQueue::new(1);
        let running = queue.acquire(1).await.unwrap();
        let mut next = pin!(queue.acquire(1));
        let mut other = pin!(queue.acquire(2));
        assert!(poll!(next.as_mut()).is_pending() && poll!(other.as_mut()).is_pending());
        drop(running);
        assert!(poll!(next.as_mut()).is_pending() && poll!(other.as_mut()).is_ready());
    }
}
