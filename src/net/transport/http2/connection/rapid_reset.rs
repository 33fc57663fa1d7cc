//! Distinguishes a client that cancels many calls from a rapid reset attack (CVE-2023-44487).

use std::time::{Duration, Instant};

/// An HTTP/2 stream reset is early if it comes within this time and before the response headers.
pub(super) const EARLY: Duration = Duration::from_millis(10);
/// How many early HTTP/2 stream resets the rapid reset limit forgives per millisecond.
const PER_MILLISECOND: usize = 1;

/// A leaky bucket that counts early HTTP/2 stream resets; time and every normal call drain it.
pub(super) struct EarlyResets {
    count: usize,
    pub(super) max: usize,
    /// The instant up to which elapsed time has been deducted from the count of stream resets.
    credited: Instant,
}

impl EarlyResets {
    pub(super) fn new(max: usize, now: Instant) -> Self {
        Self { count: 0, max, credited: now }
    }

    pub(super) fn forgive(&mut self) {
        self.count = self.count.saturating_sub(1);
    }

    /// Counts an early HTTP/2 stream reset; returns whether the rapid reset limit is exceeded.
    pub(super) fn add(&mut self, now: Instant) -> bool {
        let passed = now.saturating_duration_since(self.credited).as_millis();
        if passed > 0 {
            let forgiven = usize::try_from(passed).unwrap_or(usize::MAX);
            self.count = self.count.saturating_sub(forgiven.saturating_mul(PER_MILLISECOND));
            self.credited = now;
        }
        self.count += 1;
        self.count > self.max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resets_are_forgiven_by_time_and_by_calls() {
        let start = Instant::now();
        let mut resets = EarlyResets::new(100, start);
        assert!(!(0..100).any(|_| resets.add(start)));
        resets.forgive();
        assert!(!resets.add(start));
        let later = start + Duration::from_millis(50);
        assert!(!(0..50).any(|_| resets.add(later)));
        assert!(resets.add(later));
    }
}
