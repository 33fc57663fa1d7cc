//! Measures how long others have been silent, without the time in which this process did not run.
//!
//! After a pause of the virtual machine or the cgroup, their messages may be waiting unread, or
//! they were paused as well. The Go etcd counts ticks, and so does not see such a pause either.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

/// A timeout runs in this many parts. A pause of any length uses up at most one of them.
const PARTS: u32 = 4;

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

/// Like tokio's timeout, but a call that is under way during a pause still gets its response.
pub(crate) struct Timeout<F> {
    future: Pin<Box<F>>,
    timer: Pin<Box<Sleep>>,
    part: Duration,
    /// Those after the part that `timer` measures.
    parts_left: u32,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the deadline has elapsed")]
pub(crate) struct Elapsed;

impl<F> Timeout<F> {
    pub(crate) fn after(limit: Duration, future: F) -> Self {
        let part = limit / PARTS;
        let timer = Box::pin(sleep(part));
        Self { future: Box::pin(future), timer, part, parts_left: PARTS - 1 }
    }

    /// For a deadline that is a point in time, which no pause moves.
    pub(super) fn by_the_clock(limit: Duration, future: F) -> Self {
        Self { future: Box::pin(future), timer: Box::pin(sleep(limit)), part: limit, parts_left: 0 }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(output) = self.future.as_mut().poll(context) {
            return Poll::Ready(Ok(output));
        }
        loop {
            ready!(self.timer.as_mut().poll(context));
            let Some(parts_left) = self.parts_left.checked_sub(1) else {
                return Poll::Ready(Err(Elapsed));
            };
            self.parts_left = parts_left;
            let end = Instant::now() + self.part;
            self.timer.as_mut().reset(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "a blocked thread stands for a paused process")]
    async fn a_call_outlasts_a_pause_and_still_ends() {
        let limit = Duration::from_millis(40);
        let call = Timeout::after(limit, std::future::pending::<()>());
        std::thread::sleep(2 * limit);
        let resumed = Instant::now();
        assert_eq!(call.await, Err(Elapsed));
        assert!(resumed.elapsed() >= limit * 3 / 4);
    }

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
