//! A token bucket that may go into debt.

use std::time::Duration;

use tokio::time::Instant;

/// Keeps the arithmetic of instants from overflowing, whatever the debt.
const MAX_DELAY: Duration = Duration::from_secs(365 * 24 * 3600);

pub(crate) struct Bucket {
    /// Tokens a second; zero is unlimited.
    rate: f64,
    capacity: f64,
    balance: f64,
    updated: Instant,
}

impl Bucket {
    /// A full bucket that holds one second of its rate.
    pub(super) fn full(rate: u64, now: Instant) -> Self {
        Self::with_capacity(rate, rate, now)
    }

    pub(crate) fn with_capacity(rate: u64, capacity: u64, now: Instant) -> Self {
        let capacity = capacity as f64;
        Self { rate: rate as f64, capacity, balance: capacity, updated: now }
    }

    /// The time until the bucket holds `tokens`.
    pub(crate) fn delay(&mut self, tokens: usize, now: Instant) -> Duration {
        if self.rate == 0.0 {
            return Duration::ZERO;
        }
        let elapsed = now.saturating_duration_since(self.updated);
        self.updated += elapsed;
        self.balance = (self.balance + elapsed.as_secs_f64() * self.rate).min(self.capacity);
        let seconds = (tokens as f64 - self.balance) / self.rate;
        Duration::from_secs_f64(seconds.clamp(0.0, MAX_DELAY.as_secs_f64()))
    }

    /// Takes tokens whether or not they are there. Call [`Self::delay`] first, which refills.
    pub(crate) fn take(&mut self, tokens: usize) {
        self.balance -= tokens as f64;
    }

    pub(super) fn refund(&mut self, tokens: usize) {
        self.balance = (self.balance + tokens as f64).min(self.capacity);
    }
}
