//! Watches the disk: free space, the latency of WAL syncs, and WAL failures.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::timeout;

use etcd_base::tasks::{Stage, Supervisor, ticks, until_tick};
use etcd_base::telemetry::metrics::{IntCounter, IntGauge, Registry};
use etcd_base::types::ids::MemberId;
use etcd_consensus::Node;
use etcd_proto::peer::ProbeQuestion;
use etcd_proto::peer::raft_client::RaftClient;
use etcd_storage::disk_space::{FreeSpace, Space};
use etcd_storage::wal::Wal;

/// Maximum interval between two checks of the disk.
const INTERVAL: Duration = Duration::from_millis(250);
/// How long the disk counts as slow after a slow sync, since it is likely to be slow again.
const REMEMBERED: Duration = Duration::from_secs(10);
/// Election timeouts after which a write to the log counts as hung.
const HUNG: u32 = 4;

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

/// The current state of the disk. Clones share it.
#[derive(Clone)]
pub struct DiskWatch {
    space: Space,
    wal: Wal,
    slow: Arc<Mutex<Option<Slow>>>,
}

#[derive(Clone, Copy)]
struct Slow {
    took: Duration,
    until: Instant,
}

impl DiskWatch {
    pub fn start(parts: DiskParts) -> Self {
        let space = parts.space.clone();
        let wal = parts.wal.clone();
        let watch = Self { space, wal, slow: Arc::default() };
        let own = watch.clone();
        let supervisor = parts.supervisor.clone();
        supervisor.spawn_until_stop("disk", Stage::Maintenance, async move {
            tokio::select! {
                () = own.run(&parts) => {}
                () = own.transfer_while_low(&parts) => {}
                () = own.transfer_while_hung(&parts) => {}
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

    /// The duration of a current or recent WAL sync, if it exceeds the election timeout.
    pub fn slow(&self) -> Option<Duration> {
        self.slow.lock().map(|slow| slow.took)
    }

    /// Keeps trying to transfer leadership while space is low: this member may be elected again, or
    /// another may gain space.
    async fn transfer_while_low(&self, parts: &DiskParts) {
        loop {
            tokio::time::sleep(until_tick(INTERVAL)).await;
            if self.room() < FreeSpace::Ample && parts.node.status().is_leader {
                transfer_to_sound_member(&parts.node, parts.election, "the disk is nearly full")
                    .await;
            }
        }
    }

    /// Keeps trying to transfer leadership while a WAL write hangs. Such a leader commits nothing,
    /// yet its heartbeats prevent an election, and the one attempt at the start of a slow period
    /// may have failed.
    async fn transfer_while_hung(&self, parts: &DiskParts) {
        loop {
            tokio::time::sleep(until_tick(parts.election)).await;
            // A write that waits for disk space is handled by `transfer_while_low`.
            if self.wal.at_work() > HUNG * parts.election && !self.wal.is_stalled() {
                parts.node.hand_over().await;
            }
        }
    }

    async fn run(&self, parts: &DiskParts) {
        let metrics = Metrics::new(&parts.registry);
        let mut interval = ticks(INTERVAL.min(parts.election / 4));
        loop {
            interval.tick().await;
            if let Some(error) = parts.wal.fault() {
                parts.supervisor.fail("wal", error.to_string());
                return;
            }
            self.check_space(&parts.wal, &metrics);
            if self.check_sync_latency(parts, &metrics) && parts.node.status().is_leader {
                let node = parts.node.clone();
                parts.supervisor.spawn("hand-over", Stage::Maintenance, async move {
                    node.hand_over().await;
                });
            }
        }
    }

    fn check_space(&self, wal: &Wal, metrics: &Metrics) {
        let before = self.space.room();
        self.space.log_is_short(wal.low_space());
        self.space.set_log_stalled(wal.is_stalled());
        let now = self.space.refresh();
        let free = self.space.free();
        let low = now < FreeSpace::Ample;
        if low != (metrics.low.get() == 1) {
            if low {
                tracing::warn!(
                    free,
                    "by-quota" = self.space.is_by_quota(),
                    "the disk is nearly full; writes are refused until space is freed"
                );
            } else {
                tracing::info!(free, ?before, "there is room on the disk; writes are accepted");
            }
        }
        metrics.low.set(i64::from(low));
        metrics.free.set(i64::try_from(free).unwrap_or(i64::MAX));
    }

    /// Checks the latency of WAL syncs; returns true only at the start of a slow period. If all
    /// members share a disk, repeated transfers would not find a better leader.
    fn check_sync_latency(&self, parts: &DiskParts, metrics: &Metrics) -> bool {
        let now = Instant::now();
        let took = parts.wal.slowest_sync();
        let mut slow = self.slow.lock();
        let begins = slow.is_none() && took > parts.election;
        if took > parts.election {
            if begins {
                metrics.episodes.inc();
                tracing::warn!(
                    took = ?took,
                    "election-timeout" = ?parts.election,
                    "the disk is slower than the election timeout allows: a WAL sync exceeded the \
                     timeout, which can cause leader elections"
                );
            }
            *slow = Some(Slow { took, until: now + REMEMBERED });
        } else if slow.is_some_and(|slow| slow.until <= now) {
            *slow = None;
            tracing::info!("disk syncs are faster than the election timeout again");
        }
        metrics.slow.set(i64::from(slow.is_some()));
        begins
    }
}

struct Metrics {
    free: IntGauge,
    low: IntGauge,
    slow: IntGauge,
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
                "1 while writes are refused for lack of disk space.",
            ),
            slow: registry.gauge(
                "etcd_rs_disk_slow",
                "1 if a current or recent WAL sync took longer than the election timeout.",
            ),
            episodes: registry.counter(
                "etcd_rs_disk_slow_total",
                "Number of periods in which WAL syncs took longer than the election timeout.",
            ),
        }
    }
}

/// Transfers leadership to the voter with the longest log among those with free space and without
/// damage. If there is none it does nothing, or members that share a full disk would pass leadership
/// round for ever.
pub async fn transfer_to_sound_member(node: &Node, probe_timeout: Duration, reason: &str) {
    let members = node.members();
    let is_voter = |id: MemberId| members.iter().any(|voter| voter.id == id && !voter.is_learner);
    let voters = node.replicated().into_iter().filter(|(id, _)| is_voter(*id));
    let probes = voters.map(|(id, matched)| async move {
        let mut client = RaftClient::new(node.peer(id)?);
        let response = timeout(probe_timeout, client.probe(ProbeQuestion {})).await.ok()?.ok()?;
        let state = response.into_inner();
        (!state.low_on_space && !state.damaged).then_some((matched, id))
    });
    let Some((_, target)) = join_all(probes).await.into_iter().flatten().max() else { return };
    tracing::warn!(transferee = %target, "{reason}; handing leadership over");
    if let Err(error) = node.move_leader(target).await {
        tracing::warn!(transferee = %target, %error, "the leadership transfer failed: the target member did not become leader");
    }
}
