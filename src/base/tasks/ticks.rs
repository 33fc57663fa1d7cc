//! Timers for periodic checks, which share their wake-ups.
//!
//! Waking a core costs more than most checks. These timers fire at multiples of their period on the
//! monotonic clock, so one whose period is a multiple of another's causes no wake-up of its own.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// An interval whose first tick is due at once.
pub fn ticks(period: Duration) -> Interval {
    let since = since_tick(monotonic(), period);
    let now = Instant::now();
    let mut interval = interval_at(now.checked_sub(since).unwrap_or(now), period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    interval
}

/// The time until the next tick: more than zero, and at most `period`.
pub fn until_tick(period: Duration) -> Duration {
    period - since_tick(monotonic(), period)
}

fn monotonic() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

fn since_tick(now: Duration, period: Duration) -> Duration {
    Duration::from_nanos(now.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ticks_of_a_longer_period_are_among_those_of_a_shorter_one() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..1000 {
            let now = Duration::from_nanos(rng.u64(..));
            let short = Duration::from_micros(rng.u64(1..1_000_000));
            let long = short * rng.u32(1..20);
            let since = since_tick(now, long);
            assert!(since < long);
            assert_eq!(since_tick(now + long - since, short), Duration::ZERO);
        }
    }
}
