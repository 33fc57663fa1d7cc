//! Keeps the size of the pool at what the rest of the process leaves of the memory limit.
//!
//! The index, the storage and the allocator's waste are not counted but measured, so whatever the
//! accounts miss makes the pool smaller too.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::pool::{Pool, State};
use super::{Account, Memory, Purpose, Reservation};
use etcd_base::memory;
use etcd_base::tasks::blocking::run_blocking;
use etcd_base::tasks::{Stage, Supervisor, until_tick};
use etcd_base::telemetry::metrics::Registry;

/// The time between two measurements while the pool is in demand.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

impl Memory {
    /// Lets the pool follow the memory of the process, and reports it in the metrics.
    /// `release_caches` is called when clients need the memory.
    pub fn follow(
        &self,
        supervisor: &Supervisor,
        registry: &Registry,
        release_caches: impl Fn() + Send + Sync + 'static,
    ) {
        self.register_metrics(registry);
        // Only the task owns this, so that no connection keeps a stopped member's store open.
        let release_caches: Arc<dyn Fn() + Send + Sync> = Arc::new(release_caches);
        let pool = Arc::clone(&self.pool);
        pool.release_caches.get_or_init(|| Arc::downgrade(&release_caches));
        pool.resize();
        supervisor.spawn_until_stop("client-memory", Stage::Serving, async move {
            let _owned = release_caches;
            loop {
                // A measurement counts as a use, so a pool that stays in demand is measured again.
                let _ = timeout(until_tick(IDLE_INTERVAL), pool.in_demand.notified()).await;
                let measured = Arc::clone(&pool);
                // Only a shutdown keeps it from running.
                let _ = run_blocking(move || measured.measure(false)).await;
                sleep(until_tick(BUSY_INTERVAL)).await;
            }
        });
    }

    fn register_metrics(&self, registry: &Registry) {
        let pool = Arc::clone(&self.pool);
        let help = "The memory that the limit leaves for clients.";
        registry.refreshed_gauge_vec("etcd_rs_client_memory_pool_bytes", help, &[], move |gauge| {
            gauge.with_label_values::<&str>(&[]).set(pool.hints.size.load(Relaxed) as i64);
        });
        let pool = Arc::clone(&self.pool);
        let name = "etcd_rs_client_memory_used_bytes";
        let help = "The memory that clients make the server hold, by holder.";
        registry.refreshed_gauge_vec(name, help, &["holder"], move |gauge| {
            let full = pool.state.lock().full(0);
            for (holder, bytes) in [
                ("watchers_and_calls", full.charged),
                ("connections", full.connections),
                ("requests", full.requests),
                ("responses", full.responses),
            ] {
                gauge.with_label_values(&[holder]).set(bytes as i64);
            }
        });
    }
}

impl State {
    fn is_short(&self) -> bool {
        // Long-lived state stays for long, so the caches give way to it only now and then.
        let is_due = self.released.is_none_or(|at| at.elapsed() > IDLE_INTERVAL);
        self.lacks_memory()
            || self.used() > self.capacity / 8 * 7
            || (is_due && self.lasting() > self.size / 2)
    }
}

impl Pool {
    /// Brings the size up to date. If the pool is short, or if `needs_all`, it first gets back what
    /// the allocator keeps for reuse, and then the caches. That blocks for milliseconds.
    fn measure(&self, needs_all: bool) {
        let Some(release_caches) = self.release_caches.get().and_then(Weak::upgrade) else {
            return;
        };
        let _alone = self.measuring.lock();
        if !self.resize() && !needs_all {
            return;
        }
        memory::purge();
        if self.resize() || needs_all {
            release_caches();
            self.state.lock().released = Some(Instant::now());
            memory::purge();
            self.resize();
        }
    }

    /// Returns whether memory is short.
    fn resize(&self) -> bool {
        let resident = |state: &State| {
            state.lasting() + state.reserved[Purpose::Unread as usize] + self.sending.load(Relaxed)
        };
        let before = resident(&self.state.lock());
        let Some(room) = memory::room() else { return false };
        self.update(|state| {
            state.size = room.pool(state.used());
            state.capacity = room.pool(resident(state).min(before));
        });
        room.is_exceeded() || self.state.lock().is_short()
    }
}

impl Account {
    /// The size of the largest response that the connection can count on, if it waits for its turn.
    pub fn largest_response(&self) -> usize {
        let state = self.inner.pool.state.lock();
        state.largest_response(state.size)
    }

    /// Whether requests hold so much that the largest response is smaller for the moment.
    pub fn is_crowded_by_requests(&self) -> bool {
        let state = self.inner.pool.state.lock();
        state.inbound() > state.size / 16
    }

    /// Makes the pool as large as it can be, before something is refused. Blocks for milliseconds.
    pub fn make_room(&self) {
        self.inner.pool.measure(true);
    }
}

impl Reservation {
    /// Checks that the memory for a response of `wanted` bytes is really there, and that no more
    /// could be had. If not, the caller has to reserve again. May block for milliseconds.
    pub fn confirm(&self, wanted: usize) -> bool {
        let pool = &self.account.inner.pool;
        let small = pool.hints.size.load(Relaxed) / 64;
        let is_cut = self.bytes() < wanted;
        if !self.purpose.is_bulk() || (self.bytes() <= small && !is_cut) {
            return true;
        }
        pool.measure(is_cut);
        let state = pool.state.lock();
        let could_grow = is_cut && state.largest_response(state.capacity) > self.bytes() + small;
        let is_overdrawn = state.used() > state.capacity && self.bytes() > state.reserve();
        !could_grow && !is_overdrawn
    }
}
