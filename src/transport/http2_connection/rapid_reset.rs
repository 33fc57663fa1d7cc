//! Tells a client that cancels many calls from one that opens streams only to reset them (CVE-2023-44487).

use std::time::{Duration, Instant};

/// A call that is reset within this time, and before its response begins, was hardly waited for.
pub(super) const EARLY: Duration = Duration::from_millis(10);
/// Resets that are forgiven each millisecond.
const PER_MILLISECOND: usize = 1;

/// Counts the streams that were reset early. Time and every other call lower the count.
pub(super) struct EarlyResets {
    count: usize,
    max: usize,
    /// Up to when time was credited.
    credited: Instant,
}

impl EarlyResets {
    pub(super) fn new(max: usize, now: Instant) -> Self {
        Self { count: 0, max, credited: now }
    }

    pub(super) fn forgive(&mut self) {
        self.count = self.count.saturating_sub(1);
    }

    /// Counts one; whether they are too many.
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
    use crate::types::clock::Clock;

    #[test]
    fn resets_are_forgiven_by_time_and_by_calls() {
        let start = Clock.now();
        let mut resets = EarlyResets::new(100, start);
        assert!(!(0..100).any(|_| resets.add(start)));
        resets.forgive();
        assert!(!resets.add(start));
        let later = start + Duration::from_millis(50);
        assert!(!(0..50).any(|_| resets.add(later)));
        assert!(resets.add(later));
    }
}
