//! Gives the disk back what deleted records took.
//!
//! The state database does that as it merges its tables, but what makes it merge them is that others are
//! written: in a quiet store a compaction frees nothing. So everything is merged when a client asks for it,
//! and by itself where most of it is waste. Requests go on meanwhile.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};

use crate::failpoint::scaled;
use crate::state::reader::Sizes;
use crate::state::{Reader, StateError};
use crate::storage::StorageError;
use crate::storage::disk_space::Space;
use crate::tasks::{Stage, Supervisor};
use crate::telemetry::metrics::{Histogram, IntGauge, Registry, buckets};
use crate::types::clock::Clock;

/// How often to look whether most of the state is of no use.
const LOOK: Duration = Duration::from_secs(10);
/// The same at last where merging does not help.
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);
/// How long a compaction may delete nothing before it is not waited for: it may go through millions of keys that have
/// nothing to delete.
const STANDSTILL: Duration = Duration::from_secs(2);
/// How soon to look again whether it has ended.
const SOON: Duration = Duration::from_millis(20);
/// Bytes of deleted records for which nothing is merged without being asked.
const LITTLE: u64 = 64 << 20;
/// The same when a client asks.
const NEXT_TO_NOTHING: u64 = 1 << 20;

/// What defragmenting needs.
pub struct DefragmentParts {
    /// Whose records.
    pub reader: Reader,
    /// The disk they are on.
    pub space: Space,
    /// Starts the task, and stops the process when the disk fails.
    pub supervisor: Supervisor,
    /// Takes the metrics.
    pub registry: Registry,
}

/// Why nothing was defragmented.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DefragmentError {
    /// What is kept is written anew before the old files go.
    #[error(
        "defragmenting needs {needed} bytes of disk until it is done, and too few would stay free"
    )]
    NoSpace {
        /// Bytes that are written.
        needed: u64,
    },
    /// Writes come faster than the disk takes them.
    #[error("the disk is too busy with writes to defragment; try again later")]
    Busy,
    /// The member stops.
    #[error("the member is stopping")]
    Stopped,
}

/// Defragments. Clones share the turns.
#[derive(Clone)]
pub struct Defragmenter {
    reader: Reader,
    space: Space,
    supervisor: Supervisor,
    /// Whose turn it is, and how many bytes had been deleted when the last one was through.
    turn: Arc<Mutex<u64>>,
    took: Histogram,
    under_way: IntGauge,
}

impl Defragmenter {
    /// Starts looking after the space that deleted records take.
    pub fn start(parts: DefragmentParts) -> Self {
        let DefragmentParts { reader, space, supervisor, registry } = parts;
        let took = registry.histogram(
            "etcd_disk_backend_defrag_duration_seconds",
            "How long defragmentations took.",
            buckets::defrag(),
        );
        let under_way =
            registry.gauge("etcd_disk_defrag_inflight", "1 while a defragmentation is under way.");
        let turn = Arc::default();
        let own = Self { reader, space, supervisor, turn, took, under_way };
        let (stop, looks) = (own.supervisor.stop_token(Stage::Upkeep), own.clone());
        own.supervisor.spawn("defragment", Stage::Upkeep, async move {
            tokio::select! {
                () = stop.stopped() => {}
                () = looks.look_after() => {}
            }
        });
        own
    }

    async fn look_after(&self) {
        let mut pause = LOOK;
        loop {
            tokio::time::sleep(pause).await;
            let is_waste = is_mostly_waste(self.reader.sizes());
            pause = next_pause(pause, is_waste);
            if is_waste && let Err(error) = self.run().await {
                tracing::debug!(%error, "deleted records keep their space");
            }
        }
    }

    /// Gives the space of deleted records back, unless it is next to nothing. Takes seconds for each gigabyte that is
    /// kept. Goes on if the caller gives up; others wait for their turn.
    ///
    /// # Errors
    /// See [`DefragmentError`].
    pub async fn run(&self) -> Result<(), DefragmentError> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let (done, defragmented) = oneshot::channel();
        let (own, stop) = (self.clone(), self.supervisor.stop_token(Stage::Upkeep));
        self.supervisor.spawn("defragment now", Stage::Upkeep, async move {
            tokio::select! {
                () = stop.stopped() => {}
                result = own.in_turn(turn) => {
                    // Fails only when the caller has given up.
                    let _ = done.send(result);
                }
            }
        });
        defragmented.await.unwrap_or(Err(DefragmentError::Stopped))
    }

    async fn in_turn(&self, turn: OwnedMutexGuard<u64>) -> Result<(), DefragmentError> {
        self.compactions_end().await;
        let sizes = self.reader.sizes();
        if !is_worth_it(sizes, *turn) {
            self.took.observe(0.0);
            tracing::info!(
                "current-db-size-bytes" = sizes.allocated,
                "finished defragmenting directory: there is next to nothing to give back"
            );
            return Ok(());
        }
        let needed = sizes.in_use;
        if !self.space.takes(needed) {
            return Err(DefragmentError::NoSpace { needed });
        }
        self.merge(turn, sizes).await.unwrap_or(Err(DefragmentError::Stopped))
    }

    /// What is deleted later keeps its space. One that pauses for long is not waited for.
    async fn compactions_end(&self) {
        let (mut freed, mut moved) = (self.reader.sizes().freed, Clock.now());
        while self.reader.is_compacting() {
            let now = self.reader.sizes().freed;
            if now != freed {
                (freed, moved) = (now, Clock.now());
            } else if Clock.now().duration_since(moved) >= STANDSTILL {
                return;
            }
            tokio::time::sleep(SOON).await;
        }
    }

    /// On a thread that the stop does not wait for: a merge cannot be broken off, and the next start removes
    /// what one has left.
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
                    // Fails only when the caller has given up.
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

    /// Blocks until it is done.
    fn defragment(&self, before: Sizes) -> Result<Result<(), DefragmentError>, StateError> {
        let begun = Clock.now();
        tracing::info!("current-db-size-bytes" = before.allocated, "starting defragment");
        self.under_way.set(1);
        let merged = self.reader.defragment();
        self.under_way.set(0);
        if let Err(error) = merged {
            return refusal(error, before).map(Err);
        }
        let took = Clock.now().duration_since(begun);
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

/// The client's error for a failed merge, unless the process must stop for it.
fn refusal(error: StateError, sizes: Sizes) -> Result<DefragmentError, StateError> {
    match error {
        StateError::Storage(StorageError::Stalled { .. }) => Ok(DefragmentError::Busy),
        StateError::Storage(StorageError::NoSpaceToMerge) => {
            Ok(DefragmentError::NoSpace { needed: sizes.in_use })
        }
        error => Err(error),
    }
}

/// When to look again. As long as an older view is being read, a merge frees nothing.
fn next_pause(pause: Duration, is_waste: bool) -> Duration {
    if is_waste { (2 * pause).min(LONGEST_PAUSE) } else { LOOK }
}

/// Whether much is of no use: more lies on the disk than is kept, or much was deleted since `merged` bytes had been.
/// Values that compress well take less of the disk than they count for, and hide the first.
fn is_worth_it(sizes: Sizes, merged: u64) -> bool {
    let waste = sizes.allocated.saturating_sub(sizes.in_use).max(sizes.freed.abs_diff(merged));
    waste > (sizes.in_use / 8).max(scaled(NEXT_TO_NOTHING))
}

fn is_mostly_waste(sizes: Sizes) -> bool {
    sizes.allocated.saturating_sub(sizes.in_use) > 2 * sizes.in_use + scaled(LITTLE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Machine, Options};
    use crate::storage::engine::{self, Engine};

    #[tokio::test]
    async fn nothing_is_written_anew_where_too_little_would_stay_free() {
        let dir = tempfile::tempdir().unwrap();
        let (registry, supervisor) = (Registry::new(), Supervisor::new());
        let engine = Engine::open(dir.path(), &engine::Options::default()).unwrap();
        let opened = Machine::open(engine.clone(), &Options::default(), &registry);
        let (_machine, reader) = opened.unwrap();
        // Waste: takes space and can no longer be read.
        let mut batch = engine.batch();
        batch.put(engine::Space::Records, b"waste", &vec![7; 4 << 20]);
        batch.commit().unwrap();
        let space = Space::new(dir.path(), dir.path());
        // More waits in memory for the disk than fits on any.
        space.wait(1 << 60);
        let short = Defragmenter::start(DefragmentParts { reader, space, supervisor, registry });
        assert_eq!(short.run().await, Err(DefragmentError::NoSpace { needed: 0 }));
        let roomy = Defragmenter { space: Space::unlimited(), ..short };
        assert_eq!(roomy.run().await, Ok(()));
    }

    #[test]
    fn a_disk_that_cannot_keep_up_is_busy_and_other_failures_end_the_process() {
        let stalled = StorageError::Stalled { space: "records", seconds: 61, sealed: 1, runs: 0 };
        let refusal = |error| refusal(error, Sizes { allocated: 9, in_use: 7, freed: 0 });
        assert!(matches!(refusal(stalled.into()), Ok(DefragmentError::Busy)));
        assert!(refusal(StateError::Incomplete("a lease is gone".to_owned())).is_err());
    }

    #[test]
    fn what_merging_does_not_help_is_merged_less_and_less_often() {
        let mut pause = LOOK;
        let mut pauses = Vec::new();
        for _ in 0..10 {
            pause = next_pause(pause, true);
            pauses.push(pause.as_secs());
        }
        assert_eq!(pauses, [20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600]);
        assert_eq!(next_pause(pause, false), LOOK);
    }

    #[test]
    fn what_is_of_use_is_written_anew_for_much_waste_only() {
        let judged = |allocated: u64, in_use: u64| {
            let sizes = Sizes { allocated: allocated << 20, in_use: in_use << 20, freed: 7 << 20 };
            (is_worth_it(sizes, 7 << 20), is_mostly_waste(sizes))
        };
        assert_eq!(judged(1, 1), (false, false));
        assert_eq!(judged(10, 1), (true, false));
        assert_eq!(judged(1_100, 1_000), (false, false));
        assert_eq!(judged(3_000, 1_000), (true, false));
        assert_eq!(judged(3_100, 1_000), (true, true));
        assert_eq!(judged(100, 0), (true, true));
        let packed = Sizes { allocated: 10 << 20, in_use: 10 << 20, freed: 9 << 20 };
        assert_eq!((is_worth_it(packed, 8 << 20), is_worth_it(packed, 0)), (false, true));
    }
}
