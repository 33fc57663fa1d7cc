//! Backpressure for fjall with a timeout.
//!
//! fjall sleeps inside a commit while 4 memtables await flushing or 30 runs await compaction,
//! without checking that its flush thread is alive. On a full disk it would sleep for ever. So we
//! wait before the commit, at lower thresholds, check for a failed database meanwhile, and time out
//! with an error.

use std::thread;
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Database, Keyspace, PersistMode};

use crate::error::StorageError;
use crate::keyspace::Space;

/// Limits for sealed memtables and level-0 runs, below fjall's own of 4 and 30.
const SEALED_LIMIT: usize = 3;
const RUNS_LIMIT: usize = 28;
/// A disk that needs longer to flush one memtable cannot serve a cluster.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Polling interval, short compared with a flush.
const STEP: Duration = Duration::from_millis(1);

/// Waits until `keyspace` can take a commit without stalling inside fjall. The timeout restarts
/// while `excused` returns true.
pub(crate) fn wait_for_room(
    db: &Database,
    space: Space,
    keyspace: &Keyspace,
    excused: impl Fn() -> bool,
) -> Result<(), StorageError> {
    wait(db, space, keyspace, SEALED_LIMIT, STALL_TIMEOUT, excused)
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
    flushed(db, space, keyspace, || false)
}

/// Like [`written_out`], but the timeout restarts while `excused` returns true.
pub(crate) fn flushed(
    db: &Database,
    space: Space,
    keyspace: &Keyspace,
    excused: impl Fn() -> bool,
) -> Result<(), StorageError> {
    wait(db, space, keyspace, 1, STALL_TIMEOUT, excused)
}

fn wait(
    db: &Database,
    space: Space,
    keyspace: &Keyspace,
    sealed_limit: usize,
    timeout: Duration,
    excused: impl Fn() -> bool,
) -> Result<(), StorageError> {
    let behind = || {
        let sealed = keyspace.sealed_memtable_count();
        let runs = keyspace.tree.l0_run_count();
        (sealed >= sealed_limit || runs >= RUNS_LIMIT).then_some((sealed, runs))
    };
    if behind().is_none() {
        return Ok(());
    }
    let mut start = Instant::now();
    while let Some((sealed, runs)) = behind() {
        // Flushing the journal buffer is cheap, and fails if a fjall background thread has failed.
        db.persist(PersistMode::Buffer)
            .map_err(StorageError::engine("flush buffers", keyspace.path()))?;
        let now = Instant::now();
        if excused() {
            start = now;
        }
        let waited = now.duration_since(start);
        if waited > timeout {
            let seconds = waited.as_secs();
            return Err(StorageError::Stalled { space: space.name(), seconds, sealed, runs });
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
    use std::cell::Cell;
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
    fn a_disk_that_does_not_keep_up_is_given_up_unless_that_is_excused() {
        let dir = tempfile::tempdir().unwrap();
        let (db, keyspace) = stuck(dir.path());
        let wait = |excused: &dyn Fn() -> bool| {
            wait(&db, Space::Records, &keyspace, SEALED_LIMIT, Duration::ZERO, excused)
        };
        let error = wait(&|| false).unwrap_err();
        assert!(matches!(error, StorageError::Stalled { sealed: 3, .. }), "{error}");
        let polls = Cell::new(0);
        let excused = || {
            polls.set(polls.get() + 1);
            // Start the flush only after the timeout would have expired.
            if polls.get() == 3 {
                keyspace.rotate_memtable().unwrap();
            }
            true
        };
        wait(&excused).unwrap();
        assert!(polls.get() >= 3);
    }
}
