//! Defragmentation: returns the disk space of deleted records.
//!
//! fjall frees it when it merges tables, but only new writes trigger merges, so in a quiet store a
//! compaction frees nothing. This module merges all tables on request, and automatically when the
//! store is mainly waste. Requests continue meanwhile.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};
use tokio::task::spawn_blocking;

use etcd_base::failpoint::scaled;
use etcd_base::tasks::{Backoff, Stage, Supervisor};
use etcd_base::telemetry::metrics::{Histogram, IntGauge, Registry, buckets};
use etcd_state::reader::Sizes;
use etcd_state::{Reader, StateError};
use etcd_storage::StorageError;
use etcd_storage::disk_space::{FreeSpace, Space};

/// How often to check whether deleted records take up most of the store's disk space.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum interval between checks for defragmentation, reached when it frees no space.
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);
const CHECKS: Backoff = Backoff::new(CHECK_INTERVAL, LONGEST_PAUSE);
/// Stop waiting for a compaction that deletes nothing for this long.
const COMPACTION_STALL: Duration = Duration::from_secs(2);
/// Additional timeout for each record in the index, which a compaction searches before it deletes.
const STALL_PER_RECORD: Duration = Duration::from_micros(2);
/// Interval for polling whether a running compaction has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Bytes of reclaimable disk space that automatic defragmentation always tolerates.
const MIN_AUTO_WASTE: u64 = 64 << 20;
/// Bytes of reclaimable disk space below which a requested defragmentation does nothing.
const MIN_WASTE: u64 = 1 << 20;

pub struct DefragmentParts {
    pub reader: Reader,
    pub space: Space,
    /// Runs the defragmentation task, and stops the process when the disk fails.
    pub supervisor: Supervisor,
    pub registry: Registry,
}

/// Why a defragmentation did not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DefragmentError {
    /// Live records are rewritten before the old files are deleted, and the disk has no room for
    /// that.
    #[error(
        "defragmenting needs {needed} bytes of disk until it is done, and too few would stay free"
    )]
    NoSpace { needed: u64 },
    #[error("the member is stopping")]
    Stopped,
}

/// Runs defragmentations, one at a time. Clones share the lock.
#[derive(Clone)]
pub struct Defragmenter {
    reader: Reader,
    space: Space,
    supervisor: Supervisor,
    /// Serializes defragmentations; holds the count of deleted bytes as of the last one.
    turn: Arc<Mutex<u64>>,
    took: Histogram,
    in_flight: IntGauge,
}

impl Defragmenter {
    /// Starts the task for automatic defragmentation.
    pub fn start(parts: DefragmentParts) -> Self {
        let DefragmentParts { reader, space, supervisor, registry } = parts;
        let took = registry.histogram(
            "etcd_disk_backend_defrag_duration_seconds",
            "How long defragmentations took.",
            buckets::defrag(),
        );
        let in_flight =
            registry.gauge("etcd_disk_defrag_inflight", "1 while a defragmentation is under way.");
        let turn = Arc::default();
        let own = Self { reader, space, supervisor, turn, took, in_flight };
        let background = own.clone();
        own.supervisor.spawn_until_stop("defragment", Stage::Maintenance, async move {
            background.run_periodically().await;
        });
        own
    }

    async fn run_periodically(&self) {
        let mut backoff = CHECKS;
        let mut due = Instant::now();
        let mut freed = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let sizes = self.sizes().await;
            // On a disk that refuses writes, each compaction is the operator's way out.
            let is_urgent = self.space.room() < FreeSpace::Ample && freed != Some(sizes.freed);
            if !is_urgent && Instant::now() < due {
                continue;
            }
            freed = is_urgent.then_some(sizes.freed).or(freed);
            let is_waste = is_mostly_waste(sizes) || (is_urgent && is_worth_it(sizes, sizes.freed));
            due = Instant::now() + next_pause(&mut backoff, is_waste);
            if is_waste && let Err(error) = self.run().await {
                tracing::debug!(%error, "failed to reclaim the space of deleted records");
            }
        }
    }

    /// Returns the disk space of deleted records, unless there is very little and no table is
    /// outdated. Takes seconds per gigabyte of live data, and continues if the caller gives up.
    pub async fn run(&self) -> Result<(), DefragmentError> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let (done, defragmented) = oneshot::channel();
        let own = self.clone();
        self.supervisor.spawn_until_stop("defragment now", Stage::Maintenance, async move {
            // Sending fails only if the caller has given up.
            let _ = done.send(own.in_turn(turn).await);
        });
        defragmented.await.unwrap_or(Err(DefragmentError::Stopped))
    }

    async fn in_turn(&self, turn: OwnedMutexGuard<u64>) -> Result<(), DefragmentError> {
        self.wait_for_compaction().await;
        let sizes = self.sizes().await;
        if !is_worth_it(sizes, *turn) && !self.can_speed_up(sizes).await {
            self.took.observe(0.0);
            tracing::info!(
                "current-db-size-bytes" = sizes.allocated,
                "finished defragmenting directory: there is almost no space to reclaim"
            );
            return Ok(());
        }
        let needed = sizes.stored();
        let space = self.space.clone();
        if !spawn_blocking(move || space.admits_merge(needed)).await.unwrap_or(false) {
            return Err(DefragmentError::NoSpace { needed });
        }
        self.merge(turn, sizes).await.unwrap_or(Err(DefragmentError::Stopped))
    }

    /// Whether tables are outdated, and the disk has ample space for the larger new ones.
    async fn can_speed_up(&self, sizes: Sizes) -> bool {
        let reader = self.reader.clone();
        let space = self.space.clone();
        let check = move || reader.engine().has_outdated_tables() && space.takes(sizes.stored());
        spawn_blocking(check).await.unwrap_or(false)
    }

    async fn sizes(&self) -> Sizes {
        let reader = self.reader.clone();
        spawn_blocking(move || reader.sizes()).await.unwrap_or_else(|_| self.reader.known_sizes())
    }

    /// Waits for a running compaction, whose deletions would otherwise keep their space. Gives up
    /// if it stalls.
    async fn wait_for_compaction(&self) {
        let mut freed = self.reader.known_sizes().freed;
        let mut moved = Instant::now();
        let records = u32::try_from(self.reader.key_counts().1).unwrap_or(u32::MAX);
        let stall = COMPACTION_STALL + STALL_PER_RECORD * records;
        while self.reader.is_compacting() {
            let now = self.reader.known_sizes().freed;
            if now != freed {
                freed = now;
                moved = Instant::now();
            } else if Instant::now().duration_since(moved) >= stall {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Merges all tables on a detached thread. Shutdown does not wait for it, since a merge cannot
    /// be cancelled; the next start removes its leftovers.
    fn merge(
        &self,
        mut turn: OwnedMutexGuard<u64>,
        before: Sizes,
    ) -> oneshot::Receiver<Result<(), DefragmentError>> {
        let (done, merged) = oneshot::channel();
        let own = self.clone();
        let work = move || {
            match own.defragment(before) {
                Ok(result) => {
                    if result.is_ok() {
                        *turn = before.freed;
                    }
                    drop(turn);
                    // Sending fails only if the caller has given up.
                    let _ = done.send(result);
                }
                Err(error) => own.supervisor.fail("defragment", error.to_string()),
            }
        };
        if let Err(error) = std::thread::Builder::new().name("defragment".to_owned()).spawn(work) {
            tracing::warn!(%error, "cannot start a thread to defragment");
        }
        merged
    }

    /// Merges all tables, blocking until that is done.
    fn defragment(&self, before: Sizes) -> Result<Result<(), DefragmentError>, StateError> {
        let begun = Instant::now();
        tracing::info!("current-db-size-bytes" = before.allocated, "starting defragment");
        self.in_flight.set(1);
        let merged = self.reader.defragment();
        self.in_flight.set(0);
        if let Err(error) = merged {
            return refusal(error, before).map(Err);
        }
        let took = Instant::now().duration_since(begun);
        self.took.observe(took.as_secs_f64());
        let after = self.reader.sizes().allocated;
        tracing::info!(
            "current-db-size-bytes-diff" = after.cast_signed() - before.allocated.cast_signed(),
            "current-db-size-bytes" = after,
            ?took,
            "finished defragmenting directory"
        );
        Ok(Ok(()))
    }
}

/// Maps a failed defragmentation to the client's error; `Err` if the process must stop.
fn refusal(error: StateError, sizes: Sizes) -> Result<DefragmentError, StateError> {
    match error {
        StateError::Storage(StorageError::NoSpaceToMerge) => {
            Ok(DefragmentError::NoSpace { needed: sizes.stored() })
        }
        error => Err(error),
    }
}

/// The interval until the next defragmentation check. It doubles while reclaimable space remains,
/// since merging tables frees nothing as long as an older view of the store is being read.
fn next_pause(backoff: &mut Backoff, is_waste: bool) -> Duration {
    if !is_waste {
        backoff.reset();
    }
    backoff.next_pause()
}

/// Whether defragmenting frees enough: the files exceed the live data, or much was deleted since
/// the last one, when `merged` bytes had been deleted. Compressed tables can hide the first condition.
fn is_worth_it(sizes: Sizes, merged: u64) -> bool {
    let waste = sizes.allocated.saturating_sub(sizes.stored()).max(sizes.freed.abs_diff(merged));
    waste > (sizes.stored() / 8).max(scaled(MIN_WASTE))
}

fn is_mostly_waste(sizes: Sizes) -> bool {
    sizes.allocated.saturating_sub(sizes.stored()) > 2 * sizes.stored() + scaled(MIN_AUTO_WASTE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_state::{Machine, Options};
    use etcd_storage::engine::{self, Engine};

    #[tokio::test]
    async fn defragmentation_is_refused_without_enough_free_space() {
        let dir = tempfile::tempdir().unwrap();
        let registry = Registry::new();
        let supervisor = Supervisor::new();
        let engine = Engine::open(dir.path(), &engine::Options::default()).unwrap();
        let opened = Machine::open(engine.clone(), &Options::default(), &registry);
        let (_machine, reader) = opened.unwrap();
        // Write a record that takes space but belongs to no key.
        let mut batch = engine.batch();
        batch.put(engine::Space::Records, b"waste", &vec![7; 4 << 20]);
        batch.commit().unwrap();
        let space = Space::new(dir.path(), dir.path());
        // Pretend that more data waits to be flushed than any disk can hold.
        space.wait(1 << 60);
        let short = Defragmenter::start(DefragmentParts { reader, space, supervisor, registry });
        assert_eq!(short.run().await, Err(DefragmentError::NoSpace { needed: 0 }));
        let roomy = Defragmenter { space: Space::unlimited(), ..short };
        assert_eq!(roomy.run().await, Ok(()));
    }

    #[test]
    fn a_full_disk_refuses_a_defragmentation_and_other_failures_end_the_process() {
        let refusal =
            |error| refusal(error, Sizes { allocated: 9, in_use: 7, freed: 0, overhead: 0 });
        let full = refusal(StorageError::NoSpaceToMerge.into());
        assert!(matches!(full, Ok(DefragmentError::NoSpace { needed: 7 })));
        assert!(refusal(StateError::Incomplete("a lease is gone".to_owned())).is_err());
    }

    #[test]
    fn ineffective_defragmentation_backs_off() {
        let mut backoff = CHECKS;
        assert_eq!(backoff.next_pause(), CHECK_INTERVAL);
        let mut pauses = Vec::new();
        for _ in 0..10 {
            pauses.push(next_pause(&mut backoff, true).as_secs());
        }
        assert_eq!(pauses, [20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600]);
        assert_eq!(next_pause(&mut backoff, false), CHECK_INTERVAL);
    }

    #[test]
    fn defragmentation_needs_enough_waste() {
        let judged = |allocated: u64, in_use: u64| {
            let sizes = Sizes {
                allocated: allocated << 20,
                in_use: in_use << 20,
                freed: 7 << 20,
                overhead: 0,
            };
            (is_worth_it(sizes, 7 << 20), is_mostly_waste(sizes))
        };
        assert_eq!(judged(1, 1), (false, false));
        assert_eq!(judged(10, 1), (true, false));
        assert_eq!(judged(1_100, 1_000), (false, false));
        assert_eq!(judged(3_000, 1_000), (true, false));
        assert_eq!(judged(3_100, 1_000), (true, true));
        assert_eq!(judged(100, 0), (true, true));
        let packed = Sizes { allocated: 10 << 20, in_use: 10 << 20, freed: 9 << 20, overhead: 0 };
        assert_eq!((is_worth_it(packed, 8 << 20), is_worth_it(packed, 0)), (false, true));
        let encrypted = Sizes { allocated: 15 << 20, overhead: 5 << 20, ..packed };
        assert!(!is_worth_it(encrypted, 9 << 20));
    }
}
