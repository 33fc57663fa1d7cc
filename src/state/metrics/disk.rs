//! Metrics of the store's size and disk latencies, under etcd's names.

use std::time::Duration;

use crate::quota::reported_size;
use etcd_base::telemetry::metrics::{Histogram, IntCounter, IntGauge, Registry, buckets};

#[derive(Clone)]
pub(crate) struct DiskMetrics {
    commit: Histogram,
    deletion: Histogram,
    deleted: IntCounter,
    in_use: IntGauge,
    allocated: IntGauge,
    snapshot_sync: Histogram,
    snapshot_save: Histogram,
    image: Histogram,
    received_sync: Histogram,
    received: Histogram,
}

impl DiskMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let histogram = |name, help| registry.histogram(name, help, buckets::disk());
        let gauge = |name, help| {
            let size = registry.gauge(name, help);
            size.set(reported_size(0));
            size
        };
        Self {
            commit: histogram(
                "etcd_disk_backend_commit_duration_seconds",
                "How long commits of applied entries to the store took, in seconds.",
            ),
            deletion: registry.histogram(
                "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
                "How long compactions took to delete one group of records, in milliseconds.",
                buckets::compaction_pause_ms(1.0, 13),
            ),
            deleted: registry.counter(
                "etcd_debugging_mvcc_db_compaction_keys_total",
                "Records deleted by compactions.",
            ),
            in_use: gauge(
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Bytes of the database that are in use. The space quota applies to this size.",
            ),
            allocated: gauge(
                "etcd_mvcc_db_total_size_in_bytes",
                "Size of the state database on disk, in bytes.",
            ),
            snapshot_sync: histogram(
                "etcd_snap_fsync_duration_seconds",
                "How long it took to sync the database to disk for a Raft snapshot, in seconds.",
            ),
            snapshot_save: histogram(
                "etcd_debugging_snap_save_total_duration_seconds",
                "How long Raft snapshots took, in seconds; equal to the duration of their disk \
                 syncs.",
            ),
            image: registry.histogram(
                "etcd_disk_backend_snapshot_duration_seconds",
                "How long database snapshots were held open for sending, in seconds.",
                buckets::snapshot(),
            ),
            received_sync: histogram(
                "etcd_snap_db_fsync_duration_seconds",
                "How long it took to sync a snapshot from another member to disk, in seconds.",
            ),
            received: registry.histogram(
                "etcd_snap_db_save_total_duration_seconds",
                "How long it took to save a snapshot received from another member, in seconds.",
                buckets::received(),
            ),
        }
    }

    /// A large commit counts as one for each MiB, because alerts expect etcd's small commits.
    pub(crate) fn committed(&self, took: Duration, bytes: u64) {
        let parts = (bytes >> 20).max(1);
        (0..parts).for_each(|_| self.commit.observe(took.as_secs_f64() / parts as f64));
    }

    /// Records the size and duration of one batch of a compaction's deletions.
    pub(crate) fn deleted(&self, took: Duration, records: u64) {
        self.deletion.observe(took.as_secs_f64() * 1000.0);
        self.deleted.inc_by(records);
    }

    /// Sets the gauge of bytes in live records.
    pub(super) fn in_use(&self, bytes: u64) {
        let bytes = reported_size(bytes);
        self.in_use.set(bytes);
        // The on-disk size is sampled only periodically, and must never be below the size in use.
        if self.allocated.get() < bytes {
            self.allocated.set(bytes);
        }
    }

    /// Sets the gauge of on-disk size, to at least the size in use: data in memtables has no disk
    /// space yet.
    pub(crate) fn allocated(&self, bytes: u64) {
        self.allocated.set(reported_size(bytes).max(self.in_use.get()));
    }

    /// Records how long a snapshot of the state was held open.
    pub(crate) fn held(&self, took: Duration) {
        self.image.observe(took.as_secs_f64());
    }

    /// Records the total time to receive a snapshot from another member, and the time of its final
    /// sync.
    pub(crate) fn received(&self, took: Duration, sync: Duration) {
        self.received.observe(took.as_secs_f64());
        self.received_sync.observe(sync.as_secs_f64());
    }

    pub(crate) fn snapshot(&self, took: Duration) {
        self.snapshot_sync.observe(took.as_secs_f64());
        self.snapshot_save.observe(took.as_secs_f64());
    }
}
