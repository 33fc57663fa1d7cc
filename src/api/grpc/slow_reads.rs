//! Detects when small reads wait for the disk, so that they can move to the blocking pool.
//!
//! A read from memory takes microseconds and runs on its connection's thread. A read that waits for
//! the disk would stall that thread's other connections, and Raft.
//!
//! fjall locks a keyspace while it syncs a manifest, so on a slow disk a few reads on runtime
//! workers would block them all.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The average read latency, in nanoseconds, above which reads are assumed to hit the disk.
const SLOW: u64 = 200_000;
/// How long reads stay on the blocking pool, at least, before inline reads are tried again.
const LASTS: Duration = Duration::from_millis(100);
/// The inverse weight of one read in the moving average, so that one preempted read changes little.
const WEIGHT: u64 = 16;

/// A moving average of the latency of small reads.
#[derive(Debug)]
pub(super) struct ReadLatency {
    /// The instant from which `slow_until`, the end of reading on the blocking pool, is measured.
    since: Instant,
    average: AtomicU64,
    slow_until: AtomicU64,
}

impl ReadLatency {
    pub(super) fn new(now: Instant) -> Self {
        Self { since: now, average: AtomicU64::new(0), slow_until: AtomicU64::new(0) }
    }

    pub(super) fn is_slow(&self, now: Instant) -> bool {
        self.at(now) < self.slow_until.load(Ordering::Relaxed)
    }

    /// Adds a read's latency to the moving average. A race may lose a sample, which is harmless.
    pub(super) fn note(&self, began: Instant, ended: Instant) {
        let average = self.average.load(Ordering::Relaxed);
        let took = nanos(ended.saturating_duration_since(began));
        let average = average - average / WEIGHT + took / WEIGHT;
        if average > SLOW {
            // Inline reads then block a worker for a small part of the time, however slow they are.
            let lasts = nanos(LASTS).max(took.saturating_mul(WEIGHT));
            self.slow_until.store(self.at(ended).saturating_add(lasts), Ordering::Relaxed);
            // Lower the average latency, so that only several slow reads bring back the pool.
            self.average.store(SLOW / 2, Ordering::Relaxed);
        } else {
            self.average.store(average, Ordering::Relaxed);
        }
    }

    fn at(&self, moment: Instant) -> u64 {
        nanos(moment.saturating_duration_since(self.since))
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Duration = Duration::from_micros(60);

    #[test]
    fn one_long_read_is_chance_and_several_are_a_slow_disk() {
        let start = Instant::now();
        let read_latency = ReadLatency::new(start);
        let note = |took| read_latency.note(start, start + took);
        for _ in 0..1000 {
            note(QUICK);
        }
        note(Duration::from_millis(2));
        assert!(!read_latency.is_slow(start + Duration::from_millis(2)));
        for _ in 0..3 {
            note(Duration::from_millis(2));
        }
        let noticed = start + Duration::from_millis(2);
        assert!(read_latency.is_slow(noticed));
        assert!(read_latency.is_slow(noticed + LASTS - Duration::from_millis(1)));
        assert!(!read_latency.is_slow(noticed + LASTS), "they are never tried again");
        note(QUICK);
        assert!(!read_latency.is_slow(noticed + LASTS));
    }
}
