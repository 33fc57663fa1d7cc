//! Measures how long others have been silent, without the time in which this process did not run.
//!
//! After a pause of the virtual machine or the cgroup, their messages may be waiting unread, or
//! they were paused as well. The Go etcd counts ticks, and so does not see such a pause either.

use std::time::Duration;

use tokio::time::Instant;

pub(super) struct Silence<T> {
    /// The longest time between two checks while the process runs.
    interval: Duration,
    checked: Instant,
    last_heard: Option<T>,
    counted: Duration,
}

impl<T: PartialEq> Silence<T> {
    pub(super) fn checked_every(interval: Duration) -> Self {
        Self { interval, checked: Instant::now(), last_heard: None, counted: Duration::ZERO }
    }

    /// The silence since `heard`, which identifies the last contact. By the clock, that was `ago`.
    pub(super) fn since(&mut self, heard: T, ago: Duration) -> Duration {
        let now = Instant::now();
        let step = (now - std::mem::replace(&mut self.checked, now)).min(self.interval);
        if self.last_heard.as_ref() != Some(&heard) {
            self.last_heard = Some(heard);
            self.counted = Duration::ZERO;
        }
        self.counted = (self.counted + step).min(ago);
        self.counted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_counts_as_one_interval() {
        let mut silence = Silence::checked_every(Duration::from_millis(100));
        let mut after = |slept: u64, heard: u8, ago: u64| {
            silence.checked -= Duration::from_millis(slept);
            silence.since(heard, Duration::from_millis(ago)).as_millis()
        };
        assert_eq!(after(100, 1, 30), 30);
        assert_eq!(after(100, 1, 130), 130);
        assert_eq!(after(5_000, 1, 5_130), 230);
        assert_eq!(after(5_000, 2, 4_990), 100);
    }
}
