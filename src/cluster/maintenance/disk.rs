//! Watches the disk: free space, the latency of WAL syncs, and WAL failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use super::better_disk::{DiskFault, HUNG, transfer_to_better_disk};
use etcd_base::failpoint::scaled;
use etcd_base::tasks::blocking::in_place;
use etcd_base::tasks::{Stage, Supervisor, ticks, until_tick};
use etcd_base::telemetry::metrics::{IntCounter, IntGauge, Registry};
use etcd_consensus::Node;
use etcd_storage::disk_space::{FreeSpace, Space};
use etcd_storage::wal::Wal;

/// Maximum interval between two checks of the disk.
const INTERVAL: Duration = Duration::from_millis(250);
/// Requests may use the free space that is left at a shortage divided by this number. They take
/// their size in the WAL, the journal and a table, and the rest is for emptying the disk.
const ALLOWANCE_DIVISOR: u64 = 16;
/// This much fits in the WAL's allocated segments and in memory, without any free space.
const MIN_ALLOWANCE: u64 = 1 << 20;

pub struct DiskParts {
    pub space: Space,
    pub wal: Wal,
    /// The election timeout; a WAL sync that takes longer counts as slow.
    pub election: Duration,
    /// Runs the disk monitoring task, and stops the process when the WAL fails.
    pub supervisor: Supervisor,
    pub registry: Registry,
    /// For transferring leadership when this member's disk is slow or full.
    pub node: Node,
}

impl DiskParts {
    fn interval(&self) -> Duration {
        INTERVAL.min(self.election / 4)
    }
}

/// The current state of the disk. Clones share it.
#[derive(Clone)]
pub struct DiskWatch {
    space: Space,
    wal: Wal,
    slow: Arc<Mutex<Option<Duration>>>,
    /// The value of [`Wal::written`] at which the allowance of the present shortage ends.
    allowance_end: Arc<AtomicU64>,
}

impl DiskWatch {
    pub fn start(parts: DiskParts) -> Self {
        let space = parts.space.clone();
        let wal = parts.wal.clone();
        let allowance_end = Arc::new(AtomicU64::new(u64::MAX));
        let watch = Self { space, wal, slow: Arc::default(), allowance_end };
        let own = watch.clone();
        let supervisor = parts.supervisor.clone();
        supervisor.spawn_until_stop("disk", Stage::Maintenance, async move {
            tokio::select! {
                () = own.run(&parts) => {}
                () = own.follow_space(&parts) => {}
                () = own.transfer_while_faulty(&parts) => {}
            }
        });
        watch
    }

    /// How much free space there is; cheap enough to call for every write.
    pub fn room(&self) -> FreeSpace {
        // Read from the WAL directly: a busy member can fill the rest of a segment between two
        // polls.
        let log = match (self.wal.is_stalled(), self.wal.low_space()) {
            (true, _) => FreeSpace::Full,
            (false, true) => FreeSpace::Low,
            (false, false) => FreeSpace::Ample,
        };
        self.space.room().min(log)
    }

    /// Like [`Self::room`], but ample until requests have used an allowance. A disk that another
    /// program has filled then stops a quiet cluster only long after the alert, as with the Go etcd.
    pub fn room_for_requests(&self) -> FreeSpace {
        let room = self.room();
        if room == FreeSpace::Ample || self.wal.is_stalled() || self.space.is_state_stalled() {
            return room;
        }
        let is_usable = room == FreeSpace::Low && !self.wal.low_space();
        let usable = if is_usable { self.space.free() / ALLOWANCE_DIVISOR } else { 0 };
        let written = self.wal.written();
        let end = written.saturating_add(usable.max(scaled(MIN_ALLOWANCE)));
        if written < self.allowance_end.fetch_min(end, Ordering::Relaxed) {
            FreeSpace::Ample
        } else {
            room
        }
    }

    /// See [`Latency::is_sluggish`](etcd_storage::wal::Latency::is_sluggish).
    pub fn is_sluggish(&self) -> bool {
        self.wal.latency().is_sluggish()
    }

    /// Runs a read of the state in place. On a sluggish disk, another thread first takes over the
    /// other tasks of this runtime worker.
    pub fn read<T>(&self, read: impl FnOnce() -> T) -> T {
        if self.is_sluggish() { in_place(read) } else { read() }
    }

    /// The duration of a current or recent WAL sync, if it exceeds the election timeout.
    pub fn slow(&self) -> Option<Duration> {
        *self.slow.lock()
    }

    /// Keeps trying to transfer leadership: this member may be elected again, or another's disk may
    /// recover. A leader whose disk hangs still sends heartbeats, which prevent an election.
    async fn transfer_while_faulty(&self, parts: &DiskParts) {
        loop {
            tokio::time::sleep(until_tick(parts.interval())).await;
            if let Some(fault) = self.fault(parts.election)
                && parts.node.status().is_leader
            {
                transfer_to_better_disk(&parts.node, parts.election, fault).await;
            }
        }
    }

    fn fault(&self, election: Duration) -> Option<DiskFault> {
        let writing = self.wal.latency().running_sync();
        // A stalled write waits for disk space.
        if writing > election && !self.wal.is_stalled() {
            return Some(DiskFault::Slow(writing));
        }
        (self.room() < FreeSpace::Ample).then_some(DiskFault::Full)
    }

    async fn run(&self, parts: &DiskParts) {
        let metrics = Metrics::new(&parts.registry);
        let mut interval = ticks(parts.interval());
        loop {
            interval.tick().await;
            if let Some(error) = parts.wal.fault() {
                parts.supervisor.fail("wal", error.to_string());
                return;
            }
            self.space.log_is_short(parts.wal.low_space());
            self.space.set_log_stalled(parts.wal.is_stalled());
            // The allowance also shrinks through entries that other members have accepted.
            self.room_for_requests();
            self.check_sync_latency(parts.election, &metrics);
        }
    }

    /// A frozen or hung file system blocks even the question of how full it is.
    async fn follow_space(&self, parts: &DiskParts) {
        let metrics = Metrics::new(&parts.registry);
        let mut interval = ticks(parts.interval());
        loop {
            interval.tick().await;
            let before = self.space.room();
            let space = self.space.clone();
            if let Ok(now) = spawn_blocking(move || space.refresh()).await {
                self.report_space(before, now, &metrics);
            }
            if self.room() == FreeSpace::Ample {
                self.allowance_end.store(u64::MAX, Ordering::Relaxed);
            }
        }
    }

    fn report_space(&self, before: FreeSpace, now: FreeSpace, metrics: &Metrics) {
        let free = self.space.free();
        let low = now < FreeSpace::Ample;
        if low != (metrics.low.get() == 1) {
            if low {
                tracing::warn!(
                    free,
                    "by-quota" = self.space.is_by_quota(),
                    "the disk is nearly full; writes will soon be refused, until space is freed"
                );
            } else {
                tracing::info!(free, ?before, "there is room on the disk; writes are accepted");
            }
        }
        metrics.low.set(i64::from(low));
        metrics.free.set(i64::try_from(free).unwrap_or(i64::MAX));
    }

    fn check_sync_latency(&self, election: Duration, metrics: &Metrics) {
        let slow = Some(self.wal.latency().slowest_sync()).filter(|took| *took > election);
        let mut known = self.slow.lock();
        match (*known, slow) {
            (None, Some(took)) => {
                metrics.episodes.inc();
                tracing::warn!(
                    took = ?took,
                    "election-timeout" = ?election,
                    "the disk is slower than the election timeout allows: a WAL sync exceeded the \
                     timeout, which can cause leader elections"
                );
            }
            (Some(_), None) => {
                tracing::info!("disk syncs are faster than the election timeout again");
            }
            _ => {}
        }
        metrics.slow.set(i64::from(slow.is_some()));
        metrics.hung.set(i64::from(
            self.wal.latency().running_sync() > HUNG * election && !self.wal.is_stalled(),
        ));
        *known = slow;
    }
}

struct Metrics {
    free: IntGauge,
    low: IntGauge,
    slow: IntGauge,
    hung: IntGauge,
    episodes: IntCounter,
}

impl Metrics {
    fn new(registry: &Registry) -> Self {
        Self {
            free: registry.gauge(
                "etcd_rs_disk_free_bytes",
                "Bytes free for the data directory, on the disk or in its file system quota, \
                 whichever is less.",
            ),
            low: registry.gauge(
                "etcd_rs_disk_space_low",
                "1 while disk space is so low that writes are refused, or soon will be.",
            ),
            slow: registry.gauge(
                "etcd_rs_disk_slow",
                "1 if a current or recent WAL sync took longer than the election timeout.",
            ),
            hung: registry.gauge(
                "etcd_rs_disk_hung",
                "1 while a write to the WAL has been running for over four election timeouts.",
            ),
            episodes: registry.counter(
                "etcd_rs_disk_slow_total",
                "Number of periods in which WAL syncs took longer than the election timeout.",
            ),
        }
    }
}
