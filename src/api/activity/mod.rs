//! Counts what a member serves by client, method, prefix and key, while somebody views it.
//!
//! Clients and methods are counted once for all viewers, in shards that threads rarely share. Keys
//! go to each viewer, which groups them in its own way; at high rates only a sample of them does.

mod counts;
mod sketch;
#[cfg(test)]
mod tests;
mod view;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use counts::Counts;
pub use counts::{ClientNames, Operation};
use view::View;
pub use view::{Grouping, cut};

use etcd_proto::load::{ActivityResponse, Traffic};

/// Each viewer takes up to a few megabytes, and time for every sampled key.
pub(crate) const MAX_VIEWERS: usize = 16;
const SHARDS: usize = 8;
/// The keys of this many requests of a shard are all counted. Of as many more every second one is,
/// then every third, and so on.
const EXACT_REQUESTS: u64 = 2048;
const MAX_SAMPLING_STEP: u64 = 16;
/// Requests of this size, with their responses, are never sampled: a few may be most of the load.
const LARGE_BYTES: u64 = 16 << 10;

/// In the extensions of an HTTP response: a limit has slowed or refused the request, or would have.
#[derive(Clone, Copy)]
pub struct Limited;

#[derive(Default)]
pub struct Activity {
    is_viewed: AtomicBool,
    leases_granted: AtomicU64,
    shards: [Shard; SHARDS],
    /// Locked before a shard.
    views: Mutex<[Option<Box<View>>; MAX_VIEWERS]>,
}

/// What has not been given to the viewers yet. Aligned, so that shards share no cache line.
#[derive(Default)]
#[repr(align(128))]
struct Shard(Mutex<Counts>);

impl Activity {
    pub(crate) fn is_viewed(&self) -> bool {
        self.is_viewed.load(Ordering::Relaxed)
    }

    /// Counts traffic, if [`Self::is_viewed`]. `keys` is called only for a sampled request.
    pub fn count<'a>(
        &self,
        client: ClientNames<'_>,
        operation: Operation,
        traffic: Traffic,
        keys: Option<impl FnOnce() -> Vec<&'a [u8]>>,
    ) {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local! {
            static SHARD: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS;
        }
        let mut counts = self.shards[SHARD.with(|shard| *shard)].0.lock();
        counts.add(client, operation, traffic);
        let Some(keys) = keys else { return };
        let step = (1 + counts.with_keys / EXACT_REQUESTS).min(MAX_SAMPLING_STEP);
        counts.with_keys += 1;
        drop(counts);
        if step == 1 || traffic.received_bytes + traffic.sent_bytes >= LARGE_BYTES {
            self.count_keys(keys(), traffic, 1);
        } else if fastrand::u64(..step) == 0 {
            self.count_keys(keys(), traffic, step);
        }
    }

    /// The request counts `weight` times for each of its keys, which share its bytes equally.
    fn count_keys(&self, mut keys: Vec<&[u8]>, traffic: Traffic, weight: u64) {
        keys.sort_unstable();
        keys.dedup();
        let number = keys.len().max(1) as u64;
        let share = Traffic {
            requests: traffic.requests * weight,
            received_bytes: traffic.received_bytes * weight / number,
            sent_bytes: traffic.sent_bytes * weight / number,
            limited: traffic.limited * weight,
        };
        for view in self.views.lock().iter_mut().flatten() {
            view.add_keys(&keys, share);
        }
    }

    pub(crate) fn count_lease_grant(&self) {
        self.leases_granted.fetch_add(1, Ordering::Relaxed);
    }

    /// Leases granted through this member while it was viewed.
    pub fn leases_granted(&self) -> u64 {
        self.leases_granted.load(Ordering::Relaxed)
    }

    /// Starts counting for a new viewer; `None` if there are [`MAX_VIEWERS`].
    pub fn view(self: &Arc<Self>, grouping: Grouping) -> Option<Viewer> {
        let mut views = self.views.lock();
        let slot = views.iter().position(Option::is_none)?;
        self.drain(views.as_mut_slice());
        views[slot] = Some(Box::new(View::new(grouping)));
        self.is_viewed.store(true, Ordering::Relaxed);
        Some(Viewer { activity: Arc::clone(self), slot })
    }

    /// Moves the counts of the shards to every view.
    fn drain(&self, views: &mut [Option<Box<View>>]) {
        for shard in &self.shards {
            let counts = std::mem::take(&mut *shard.0.lock());
            for view in views.iter_mut().flatten() {
                view.counts.merge(&counts);
            }
        }
    }
}

/// Counting stops when the last viewer is dropped.
pub struct Viewer {
    activity: Arc<Activity>,
    slot: usize,
}

impl Viewer {
    /// The traffic since the previous call, with at most `limit` entries in each list.
    pub fn take(&self, limit: usize) -> ActivityResponse {
        let mut views = self.activity.views.lock();
        self.activity.drain(views.as_mut_slice());
        let view = views[self.slot].as_mut().map(|view| view.take());
        drop(views);
        view.map(|view| view.into_response(limit)).unwrap_or_default()
    }
}

impl Drop for Viewer {
    fn drop(&mut self) {
        let mut views = self.activity.views.lock();
        views[self.slot] = None;
        if views.iter().all(Option::is_none) {
            self.activity.is_viewed.store(false, Ordering::Relaxed);
            self.activity.drain(&mut []);
        }
    }
}
