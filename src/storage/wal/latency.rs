//! Times the WAL's writes, so that a slow or hung disk is noticed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a sync is remembered, since a disk that was slow is likely to be slow again.
const REMEMBERED: Duration = Duration::from_secs(10);
/// A task that changes the segment also syncs the old one, the new one and their directory.
const MAX_SYNCS_PER_TASK: u32 = 4;
/// fjall locks a keyspace for five syncs in a row, which at this duration is a heartbeat interval.
const SLUGGISH: Duration = Duration::from_millis(20);

/// The durations of the WAL's writes. Clones share them, and do not keep the WAL open.
#[derive(Clone, Default)]
pub struct Latency(Arc<Mutex<Times>>);

#[derive(Default)]
struct Times {
    /// When the running write-and-fsync began.
    sync_began: Option<Instant>,
    /// When the WAL's current task (write, fsync or segment change) began.
    task_began: Option<Instant>,
    /// The end and the duration of each sync that took longer than all later ones, oldest first.
    slowest: VecDeque<(Instant, Duration)>,
}

impl Times {
    fn record(&mut self, ended: Instant, took: Duration) {
        while self.slowest.back().is_some_and(|(_, other)| *other <= took) {
            self.slowest.pop_back();
        }
        while self.slowest.front().is_some_and(|(end, _)| *end + REMEMBERED <= ended) {
            self.slowest.pop_front();
        }
        self.slowest.push_back((ended, took));
    }

    /// The durations of the remembered syncs, longest first.
    fn remembered(&self, now: Instant) -> impl Iterator<Item = Duration> {
        self.slowest.iter().filter(move |(end, _)| now < *end + REMEMBERED).map(|(_, took)| *took)
    }

    fn last(&self) -> Duration {
        self.slowest.back().map_or(Duration::ZERO, |(_, took)| *took)
    }

    fn running(&self, now: Instant) -> Option<Duration> {
        self.sync_began.map(|began| now.duration_since(began))
    }

    fn slowest_at(&self, now: Instant) -> Duration {
        self.remembered(now).next().max(self.running(now)).unwrap_or_default()
    }

    fn newest_at(&self, now: Instant) -> Duration {
        self.remembered(now).last().max(self.running(now)).unwrap_or_default()
    }
}

impl Latency {
    /// The longest write-and-fsync of the last ten seconds, including one still running.
    pub fn slowest_sync(&self) -> Duration {
        self.0.lock().slowest_at(Instant::now())
    }

    /// How long the WAL's current task (write, fsync or segment change) has been running; zero when
    /// idle.
    pub fn at_work(&self) -> Duration {
        let task_began = self.0.lock().task_began;
        task_began.map_or(Duration::ZERO, |since| Instant::now().duration_since(since))
    }

    /// How long the WAL's current task has taken for one sync, at least; zero when idle.
    pub fn running_sync(&self) -> Duration {
        let running = self.0.lock().running(Instant::now());
        running.unwrap_or_default().max(self.at_work() / MAX_SYNCS_PER_TASK)
    }

    /// The newest write-and-fsync of the last ten seconds, or the running one if that is longer.
    pub fn newest_sync(&self) -> Duration {
        self.0.lock().newest_at(Instant::now())
    }

    /// Whether the disk is so slow that a runtime worker must not use the state database. Even a read
    /// from memory waits while fjall syncs a manifest, and a few reads would stop the whole member.
    pub fn is_sluggish(&self) -> bool {
        let times = self.0.lock();
        times.last() > SLUGGISH || times.task_began.is_some_and(|since| since.elapsed() > SLUGGISH)
    }

    /// The last write-and-fsync that has ended, however long ago.
    pub(super) fn last_sync(&self) -> Duration {
        self.0.lock().last()
    }

    pub(super) fn task_begins(&self) {
        self.0.lock().task_began = Some(Instant::now());
    }

    pub(super) fn task_ended(&self) {
        self.0.lock().task_began = None;
    }

    pub(super) fn sync_begins(&self) {
        self.0.lock().sync_began = Some(Instant::now());
    }

    pub(super) fn sync_ended(&self) {
        let mut times = self.0.lock();
        let now = Instant::now();
        if let Some(began) = times.sync_began.take() {
            times.record(now, now.duration_since(began));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sync_counts_for_ten_seconds() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut times = Times::default();
        for (ended, millis) in [(0, 3_000), (2, 5), (4, 1_200), (6, 7)] {
            times.record(at(ended), Duration::from_millis(millis));
        }
        let slowest = [9, 10, 14, 16].map(|now| times.slowest_at(at(now)).as_millis());
        assert_eq!(slowest, [3_000, 1_200, 7, 0]);
        assert_eq!([9, 16].map(|now| times.newest_at(at(now)).as_millis()), [7, 0]);
        times.sync_began = Some(at(16));
        assert_eq!(times.newest_at(at(60)).as_secs(), 44);
        assert_eq!(times.slowest_at(at(60)).as_secs(), 44);
    }
}
