//! Delays the deletions of a compaction for readers that were admitted before it.
//!
//! etcd builds events and responses in memory while it applies a request. We read large ones later,
//! from the records. A compaction rejects new reads below its revision at once, but drops nothing
//! while a [`Hold`] is below it. That takes no memory, and timeouts bound the disk space.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a compaction waits while nobody reads the history that it is to delete.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a compaction waits at most: enough for a gigabyte of events at 2 MB/s.
const MAX_DELAY: Duration = Duration::from_secs(600);
/// How long it waits if writers need the space. `etcdctl compact --physical` gives up after 5 s.
const URGENT_DELAY: Duration = Duration::from_secs(3);

/// Keeps the store readable at a revision and above, until the last clone is dropped.
#[derive(Clone, Debug, Default)]
pub struct Hold(Arc<AtomicI64>);

impl Hold {
    /// Lets compactions up to `revision` delete their records.
    pub fn advance(&self, revision: i64) {
        self.0.store(revision, Ordering::Release);
    }
}

/// All holds on one store.
#[derive(Default)]
pub(crate) struct Holds {
    all: Mutex<Vec<Weak<AtomicI64>>>,
    /// Whether compacted history was read since a [`Delay`] last checked.
    was_read: AtomicBool,
}

impl Holds {
    pub(crate) fn hold(&self, revision: i64) -> Hold {
        let hold = Arc::new(AtomicI64::new(revision));
        let mut all = self.all.lock();
        if all.len() == all.capacity() {
            all.retain(|hold| hold.strong_count() > 0);
        }
        all.push(Arc::downgrade(&hold));
        Hold(hold)
    }

    /// Records that a reader of compacted history has advanced.
    pub(crate) fn note_read(&self) {
        self.was_read.store(true, Ordering::Relaxed);
    }

    fn any_below(&self, revision: i64) -> bool {
        let all = self.all.lock();
        all.iter().filter_map(Weak::upgrade).any(|hold| hold.load(Ordering::Acquire) < revision)
    }
}

/// One compaction's wait for the holds below its revision.
pub(crate) struct Delay {
    revision: i64,
    begun: Instant,
    last_read: Instant,
}

impl Delay {
    pub(crate) fn new(revision: i64, begun: Instant) -> Self {
        Self { revision, begun, last_read: begun }
    }

    /// Whether the compaction may begin to drop records.
    pub(crate) fn is_over(&mut self, holds: &Holds, now: Instant, is_urgent: bool) -> bool {
        if !holds.any_below(self.revision) {
            return true;
        }
        if holds.was_read.swap(false, Ordering::Relaxed) {
            self.last_read = now;
        }
        let waited = now - self.begun;
        let limit = if is_urgent { URGENT_DELAY } else { MAX_DELAY };
        let is_over = waited >= limit || now - self.last_read >= IDLE_TIMEOUT;
        if is_over {
            tracing::warn!(
                "compact-revision" = self.revision,
                ?waited,
                "near-quota" = is_urgent,
                "compacting revisions that slow watchers have not received yet; those watchers \
                 will be cancelled"
            );
        }
        is_over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_waits_for_every_hold_below_it() {
        let holds = Holds::default();
        let now = Instant::now();
        let first = holds.hold(3);
        let second = holds.hold(4);
        let mut delay = Delay::new(5, now);
        first.advance(5);
        assert!(!delay.is_over(&holds, now, false));
        drop(second);
        assert!(delay.is_over(&holds, now, false));
    }

    #[test]
    fn no_reader_delays_a_compaction_for_ever() {
        let holds = Holds::default();
        let begun = Instant::now();
        let _hold = holds.hold(3);
        let waited = |reads: bool, is_urgent: bool| {
            let mut delay = Delay::new(5, begun);
            (0..1_000).map(Duration::from_secs).find(|after| {
                if reads {
                    holds.note_read();
                }
                delay.is_over(&holds, begun + *after, is_urgent)
            })
        };
        assert_eq!(waited(false, false), Some(IDLE_TIMEOUT));
        assert_eq!(waited(true, false), Some(MAX_DELAY));
        assert_eq!(waited(true, true), Some(URGENT_DELAY));
    }
}
