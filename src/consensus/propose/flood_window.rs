//! Limits the requests of a flooding connection that are proposed but not yet applied.
//!
//! Whatever is in the log before another client's write delays it. So a flood may have about as
//! much work there as fits into one commit: little on a fast disk, much between distant members.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::batcher::SLOTS;
use etcd_proto::internal::Request;
use etcd_proto::internal::request::Op;

/// The window holds one small put for each such part of a commit's latency. A put takes less, so a
/// larger window cannot feed its own growth.
const TIME_PER_PUT: Duration = Duration::from_micros(100);
/// The smallest window, in small puts.
pub(super) const MIN_WINDOW: usize = 8;
/// The bytes, and the operations of a transaction, that are as much work as a small put. A disk that
/// writes those bytes more slowly lets the window grow, until the batcher's slots bound it.
const BYTES_PER_PUT: usize = 48 << 10;
const OPS_PER_PUT: usize = 4;

/// The work that a request of `size` bytes causes, in small puts.
pub(super) fn cost(request: &Request, size: usize) -> usize {
    let ops = match &request.op {
        Some(Op::Txn(txn)) => txn.success.len().max(txn.failure.len()),
        _ => 0,
    };
    1 + size / BYTES_PER_PUT + ops / OPS_PER_PUT
}

#[derive(Debug, Default)]
pub(super) struct FloodWindow {
    in_flight: Arc<Mutex<InFlight>>,
}

#[derive(Debug, Default)]
struct InFlight {
    batches: usize,
    cost: usize,
    /// The time from proposing to applying. It falls at once and rises slowly, to ignore stalls.
    latency: Duration,
}

impl FloodWindow {
    /// The cost that the next batch may take. One of the batcher's slots is left to others, and
    /// nothing is granted below half the window, which would only make for more syncs.
    pub(super) fn free(&self) -> usize {
        let in_flight = self.in_flight.lock();
        let puts = in_flight.latency.as_nanos() / TIME_PER_PUT.as_nanos();
        let window = usize::try_from(puts).unwrap_or(usize::MAX).max(MIN_WINDOW);
        let is_open = in_flight.batches + 1 < SLOTS && in_flight.cost <= window / 2;
        if is_open { window - in_flight.cost } else { 0 }
    }

    /// Takes `cost` until the result is dropped, which notifies `freed`.
    pub(super) fn take(&self, cost: usize, freed: &Arc<Notify>) -> WindowShare {
        let mut in_flight = self.in_flight.lock();
        in_flight.batches += 1;
        in_flight.cost += cost;
        let in_flight = Arc::clone(&self.in_flight);
        let freed = Arc::clone(freed);
        WindowShare { in_flight, freed, cost, began: Instant::now() }
    }

    /// Forgets the latency, so that the window is the smallest however slowly a test runs.
    #[cfg(test)]
    pub(super) fn reset(&self) {
        self.in_flight.lock().latency = Duration::ZERO;
    }
}

impl InFlight {
    fn observe(&mut self, latency: Duration) {
        self.latency = latency.min(self.latency + self.latency / 8 + TIME_PER_PUT);
    }
}

/// A batch's part of the [`FloodWindow`], kept with its waiters.
#[derive(Debug)]
pub(crate) struct WindowShare {
    in_flight: Arc<Mutex<InFlight>>,
    freed: Arc<Notify>,
    cost: usize,
    began: Instant,
}

impl Drop for WindowShare {
    fn drop(&mut self) {
        let mut in_flight = self.in_flight.lock();
        in_flight.batches -= 1;
        in_flight.cost -= self.cost;
        in_flight.observe(Instant::now() - self.began);
        drop(in_flight);
        self.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_latency_of_commits_and_ignores_a_stall() {
        let window = FloodWindow::default();
        let commit = |times, micros| {
            for _ in 0..times {
                window.in_flight.lock().observe(Duration::from_micros(micros));
            }
            window.free()
        };
        assert_eq!(commit(100, 300), MIN_WINDOW);
        assert_eq!(commit(1, 1_000_000), MIN_WINDOW);
        assert_eq!(commit(100, 20_000), 200);
        assert_eq!(commit(1, 300), MIN_WINDOW);
    }

    #[test]
    fn large_values_share_their_syncs_even_in_the_smallest_window() {
        let fitting = |size| MIN_WINDOW.div_ceil(cost(&Request::default(), size));
        assert_eq!([300, 10_000, 100_000, 1_000_000].map(fitting), [8, 8, 3, 1]);
    }

    #[test]
    fn a_flood_leaves_a_slot_to_others() {
        let window = FloodWindow::default();
        let freed = Arc::default();
        let small = || (window.free() > 0).then(|| window.take(1, &freed));
        let taken: Vec<WindowShare> = std::iter::from_fn(small).collect();
        assert_eq!(taken.len(), SLOTS - 1);
    }
}
