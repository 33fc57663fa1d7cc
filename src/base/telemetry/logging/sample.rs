//! Samples repeated log messages, as zap does.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Per second, severity and message, the first `FIRST` lines are logged, and then one in
/// `THEREAFTER`.
const FIRST: u64 = 100;
const THEREAFTER: u64 = 100;
/// Log messages whose hashes collide share a sampling counter; at worst both are sampled earlier.
const COUNTERS: usize = 1024;
const COUNT_BITS: u32 = 32;

pub(super) struct Sampler {
    /// Each counter holds the Unix second in its upper 32 bits and the line count in the lower.
    counters: Box<[AtomicU64]>,
}

impl Sampler {
    pub(super) fn new() -> Self {
        Self { counters: (0..COUNTERS).map(|_| AtomicU64::new(0)).collect() }
    }

    /// Whether a line with this message is logged at Unix time `now`.
    pub(super) fn passes(&self, severity: u8, message: &str, now: Duration) -> bool {
        let hash = message.bytes().fold(FNV_START ^ u64::from(severity), |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME)
        });
        let index = usize::try_from(hash >> COUNT_BITS).unwrap_or(0) % COUNTERS;
        let Some(counter) = self.counters.get(index) else { return true };
        let second = now.as_secs() << COUNT_BITS;
        let old = counter.load(Ordering::Relaxed);
        let count = if old & !COUNT_MASK == second { (old & COUNT_MASK) + 1 } else { 1 };
        // Racing threads may lose an increment, which only lets one more log line past sampling.
        counter.store(second | (count & COUNT_MASK), Ordering::Relaxed);
        count <= FIRST || (count - FIRST).is_multiple_of(THEREAFTER)
    }
}

const COUNT_MASK: u64 = (1 << COUNT_BITS) - 1;
const FNV_START: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_thinned_out_and_other_messages_and_seconds_are_not() {
        let sampler = Sampler::new();
        let at = |secs| Duration::from_secs(secs);
        let passed = (0..1000).filter(|_| sampler.passes(2, "flood", at(5))).count();
        assert_eq!(passed, 109);
        assert!(sampler.passes(2, "other", at(5)) && sampler.passes(3, "flood", at(5)));
        assert!(sampler.passes(2, "flood", at(6)));
    }
}
