//! Rate limit for invalid tokens and certificates presented to the issuer.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Failed authentications that the issuer allows per minute: for one address, and in total.
const MAX_PER_ADDRESS: u32 = 10;
const MAX_TOTAL: u32 = 1000;
const WINDOW: Duration = Duration::from_secs(60);
/// Maximum IP addresses in the rate limiter; failures of others count only towards the total.
const MAX_ADDRESSES: usize = 4096;

/// Counts failed authentications at the certificate issuer. A join token's 256-bit secret cannot be
/// guessed; the limit only keeps guessers from occupying the issuer and flooding its log.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    window: Mutex<Option<Window>>,
}

#[derive(Debug)]
struct Window {
    since: Instant,
    all: u32,
    each: HashMap<IpAddr, u32>,
}

impl Attempts {
    /// Whether this IP address is under the limit of failed attempts; checked before each request.
    pub(super) fn may_try(&self, from: Option<IpAddr>, now: Instant) -> bool {
        let mut window = self.window.lock();
        if window.as_ref().is_some_and(|window| now.duration_since(window.since) >= WINDOW) {
            *window = None;
        }
        let Some(window) = window.as_ref() else { return true };
        let own = from.and_then(|from| window.each.get(&from)).copied().unwrap_or_default();
        own < MAX_PER_ADDRESS && window.all < MAX_TOTAL
    }

    pub(super) fn failed(&self, from: Option<IpAddr>, now: Instant) {
        let mut window = self.window.lock();
        let window =
            window.get_or_insert_with(|| Window { since: now, all: 0, each: HashMap::new() });
        window.all = window.all.saturating_add(1);
        if let Some(from) = from
            && (window.each.len() < MAX_ADDRESSES || window.each.contains_key(&from))
        {
            *window.each.entry(from).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_fails_often_waits_and_others_do_not() {
        let attempts = Attempts::default();
        let now = Instant::now();
        let bad = "10.0.0.1".parse().ok();
        let good = "10.0.0.2".parse().ok();
        for _ in 0..MAX_PER_ADDRESS {
            assert!(attempts.may_try(bad, now));
            attempts.failed(bad, now);
        }
        assert!(!attempts.may_try(bad, now) && attempts.may_try(good, now));
        assert!(attempts.may_try(bad, now + WINDOW));
        attempts.failed(bad, now + WINDOW);
        for _ in 0..MAX_TOTAL {
            attempts.failed(good, now + WINDOW);
        }
        assert!(!attempts.may_try("10.0.0.3".parse().ok(), now + WINDOW));
    }
}
