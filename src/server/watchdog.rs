//! Pings systemd's watchdog while the Raft loop and the apply thread respond, or wait for the disk.
//! Otherwise the pings stop, and systemd kills the process.

use std::sync::Arc;
use std::time::Duration;

use super::open_stores::SLOW_SYNC;
use etcd_base::systemd::Notifier;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_consensus::Node;
use etcd_state::Reader;
use etcd_storage::disk_space::{FreeSpace, Space};
use etcd_storage::wal::Wal;

/// The components whose liveness is checked before each ping of systemd's watchdog.
pub(super) struct Parts {
    pub(super) node: Node,
    pub(super) reader: Reader,
    pub(super) wal: Wal,
    pub(super) space: Space,
}

/// Starts the watchdog task, if the unit has `WatchdogSec`.
pub(super) fn start(notifier: &Arc<Notifier>, parts: Parts, supervisor: &Supervisor) {
    let Some(interval) = notifier.watchdog_interval() else { return };
    let notifier = Arc::clone(notifier);
    supervisor.spawn_until_stop("watchdog", Stage::Maintenance, async move {
        loop {
            parts.alive(interval).await;
            notifier.ping();
            tokio::time::sleep(pause(interval)).await;
        }
    });
}

impl Parts {
    /// Returns once every component has responded. Having no leader does not count as a failure.
    async fn alive(&self, interval: Duration) {
        tokio::select! {
            () = self.responsive(interval) => {}
            // A restart would not end these waits, and all members may have the same disk.
            () = self.until_wait_is_expected(interval) => {}
        }
    }

    async fn responsive(&self, interval: Duration) {
        // If Raft has stopped, the supervisor reports that and ends the process.
        let _ = self.node.ping().await;
        while self.reader.at_work() >= interval {
            tokio::time::sleep(pause(interval)).await;
        }
    }

    async fn until_wait_is_expected(&self, interval: Duration) {
        let latency = self.wal.latency();
        let is_disk_slow = || latency.at_work().max(latency.slowest_sync()) > SLOW_SYNC;
        while !is_disk_slow() && !may_wait(&self.space, &self.reader) {
            tokio::time::sleep(pause(interval)).await;
        }
    }
}

/// Whether writes may legitimately block for long: the disk is full or is being defragmented.
fn may_wait(space: &Space, reader: &Reader) -> bool {
    space.room() == FreeSpace::Full || reader.is_defragmenting()
}

/// The pause between watchdog pings: half of `interval`, so that one late wake-up does no harm.
fn pause(interval: Duration) -> Duration {
    interval / 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_base::telemetry::metrics::Registry;
    use etcd_state::{Machine, Options};
    use etcd_storage::engine::{self, Engine};

    #[test]
    fn writes_may_wait_for_a_defragmentation() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &engine::Options::default()).unwrap();
        let opened = Machine::open(engine.clone(), &Options::default(), &Registry::new());
        let (_machine, reader) = opened.unwrap();
        let space = Space::unlimited();
        assert!(!may_wait(&space, &reader));
        engine.seem_to_merge();
        assert!(may_wait(&space, &reader));
    }
}
