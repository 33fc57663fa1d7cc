//! Exponential backoff between attempts.

use std::time::Duration;

/// Pauses that double up to a limit. They have no jitter, so the simulation can repeat them.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// No pause exceeds `max`, not even the first.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, next: first }
    }

    pub fn next_pause(&mut self) -> Duration {
        let pause = self.next.min(self.max);
        self.next = pause.saturating_mul(2);
        pause
    }

    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn pauses_double_up_to_the_limit_until_a_reset() {
        let mut backoff = Backoff::new(SECOND, 5 * SECOND);
        for _ in 0..2 {
            assert_eq!([(); 5].map(|()| backoff.next_pause().as_secs()), [1, 2, 4, 5, 5]);
            backoff.reset();
        }
    }

    #[test]
    fn no_pause_exceeds_the_limit_or_overflows() {
        for max in [SECOND, Duration::MAX] {
            let mut backoff = Backoff::new(Duration::MAX, max);
            assert_eq!([(); 2].map(|()| backoff.next_pause()), [max; 2]);
        }
    }
}
