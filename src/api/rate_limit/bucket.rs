//! A token bucket that holds one second of its rate, and may go into debt.

use std::time::Duration;

use tokio::time::Instant;

/// Keeps the arithmetic of instants from overflowing, whatever the debt.
const MAX_DELAY: Duration = Duration::from_secs(365 * 24 * 3600);

pub(super) struct Bucket {
    /// Tokens a second; zero is unlimited.
    rate: f64,
    balance: f64,
    updated: Instant,
}

impl Bucket {
    pub(super) fn full(rate: u64, now: Instant) -> Self {
        Self { rate: rate as f64, balance: rate as f64, updated: now }
    }

    /// The time until the bucket holds `tokens`.
    pub(super) fn delay(&mut self, tokens: usize, now: Instant) -> Duration {
        if self.rate == 0.0 {
            return Duration::ZERO;
        }
        let elapsed = now.saturating_duration_since(self.updated);
        self.updated += elapsed;
        self.balance = (self.balance + elapsed.as_secs_f64() * self.rate).min(self.rate);
        let seconds = (tokens as f64 - self.balance) / self.rate;
        Duration::from_secs_f64(seconds.clamp(0.0, MAX_DELAY.as_secs_f64()))
    }

    /// Takes tokens whether or not they are there. Call [`Self::delay`] first, which refills.
    pub(super) fn take(&mut self, tokens: usize) {
        self.balance -= tokens as f64;
    }

    pub(super) fn refund(&mut self, tokens: usize) {
        self.balance = (self.balance + tokens as f64).min(self.rate);
    }
}
