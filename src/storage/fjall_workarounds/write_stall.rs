//! Backpressure for fjall that notices a failure.
//!
//! fjall sleeps inside a commit while 4 memtables await flushing or 30 runs await compaction,
//! without checking that its flush thread is alive. On a full disk it would sleep for ever. So we
//! wait before the commit, at lower thresholds, and check for a failed database meanwhile. There is
//! no timeout: a disk that is only slow or frozen recovers, and a restart would not help it.

use std::thread;
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Database, Keyspace, PersistMode};

use crate::error::StorageError;
use crate::keyspace::Space;

/// Limits for sealed memtables and level-0 runs, below fjall's own of 4 and 30.
const SEALED_LIMIT: usize = 3;
const RUNS_LIMIT: usize = 28;
/// A wait of this length is logged.
const LONG_STALL: Duration = Duration::from_secs(60);
/// Polling interval, short compared with a flush.
const STEP: Duration = Duration::from_millis(1);

/// Waits until `keyspace` can take a commit without stalling inside fjall.
pub(crate) fn wait_for_room(
    db: &Database,
    space: Space,
    keyspace: &Keyspace,
) -> Result<(), StorageError> {
    wait(db, space, keyspace, SEALED_LIMIT)
}

/// Waits until the memtables recovered from the journal are flushed, so that writes do not stall
/// right after a crash.
pub(crate) fn flush_recovered(
    db: &Database,
    space: Space,
    keyspace: &Keyspace,
) -> Result<(), StorageError> {
    if keyspace.sealed_memtable_count() > 0 {
        // fjall queues one flush per keyspace after recovery; rotating queues another for the
        // remaining memtables.
        keyspace.rotate_memtable().map_err(StorageError::engine("flush", keyspace.path()))?;
    }
    written_out(db, space, keyspace)
}

/// Waits until every sealed memtable of `keyspace` is flushed.
pub(crate) fn written_out(
    db: &Database,
    space: Space,
    keyspace: &Keyspace,
) -> Result<(), StorageError> {
    wait(db, space, keyspace, 1)
}

fn wait(
    db: &Database,
    space: Space,
    keyspace: &Keyspace,
    sealed_limit: usize,
) -> Result<(), StorageError> {
    let behind = || {
        let sealed = keyspace.sealed_memtable_count();
        let runs = keyspace.tree.l0_run_count();
        (sealed >= sealed_limit || runs >= RUNS_LIMIT).then_some((sealed, runs))
    };
    if behind().is_none() {
        return Ok(());
    }
    let mut unlogged_since = Instant::now();
    while let Some((sealed, runs)) = behind() {
        // Flushing the journal buffer is cheap, and fails if a fjall background thread has failed.
        db.persist(PersistMode::Buffer)
            .map_err(StorageError::engine("flush buffers", keyspace.path()))?;
        if unlogged_since.elapsed() > LONG_STALL {
            unlogged_since = Instant::now();
            tracing::warn!(
                keyspace = space.name(),
                "sealed-memtables" = sealed,
                "level-0-runs" = runs,
                "the state database has waited a minute for its tables to be written; check the disk"
            );
        }
        pause();
    }
    Ok(())
}

/// Sleeps for a relative duration. `park_timeout` uses an absolute deadline, which never arrives
/// under a simulated clock.
#[expect(clippy::disallowed_methods, reason = "fjall has no notification for a finished flush")]
fn pause() {
    thread::sleep(STEP);
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use fjall::KeyspaceCreateOptions;

    use super::*;

    /// A database with three sealed memtables and no flush requested.
    fn stuck(dir: &Path) -> (Database, Keyspace) {
        let db = Database::builder(dir).open().unwrap();
        let keyspace = db.keyspace("records", KeyspaceCreateOptions::default).unwrap();
        for key in ["a", "b", "c"] {
            keyspace.insert(key, "value").unwrap();
            assert!(keyspace.tree.rotate_memtable().is_some());
        }
        keyspace.insert("d", "value").unwrap();
        (db, keyspace)
    }

    #[test]
    fn a_commit_waits_until_the_memtables_are_flushed() {
        let dir = tempfile::tempdir().unwrap();
        let (db, keyspace) = stuck(dir.path());
        thread::scope(|scope| {
            let waiter = scope.spawn(|| {
                wait_for_room(&db, Space::Records, &keyspace).unwrap();
                keyspace.sealed_memtable_count()
            });
            keyspace.rotate_memtable().unwrap();
            assert!(waiter.join().unwrap() < SEALED_LIMIT);
        });
    }
}
