//! The buckets of one user or certificate name on this member.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::bucket::Bucket;
use etcd_proto::load::Limit;

/// The longest that a request waits before it is refused instead.
/// Waiting comes first, because the Go client does not retry a refused write.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(1);
/// Max requests that wait for one limit.
const MAX_WAITERS: usize = 1024;

pub(super) struct Limiter {
    log_only: bool,
    state: Mutex<State>,
}

struct State {
    requests: Bucket,
    bytes: Bucket,
    waiters: usize,
}

/// The tokens of one request. Unless they are spent, dropping gives them back.
pub(super) struct Reservation<'a> {
    limiter: &'a Limiter,
    /// The time until the request is within the rates.
    pub(super) delay: Duration,
    bytes: usize,
    is_spent: bool,
}

impl Limiter {
    pub(super) fn new(limit: &Limit, now: Instant) -> Self {
        let state = State {
            requests: Bucket::full(limit.requests_per_second, now),
            bytes: Bucket::full(limit.bytes_per_second, now),
            waiters: 0,
        };
        Self { log_only: limit.log_only, state: Mutex::new(state) }
    }

    /// Takes the tokens of a request of `bytes`; `None` if it would wait longer than `max_wait` or
    /// among too many. It waits only for the debt of earlier bytes, so no size is impossible.
    pub(super) fn reserve(
        &self,
        bytes: usize,
        max_wait: Option<Duration>,
        now: Instant,
    ) -> Option<Reservation<'_>> {
        let mut state = self.state.lock();
        let delay = state.requests.delay(1, now).max(state.bytes.delay(0, now));
        if !delay.is_zero() {
            if max_wait.is_some_and(|max| delay > max || state.waiters >= MAX_WAITERS) {
                return None;
            }
            state.waiters += 1;
        }
        state.requests.take(1);
        state.bytes.take(bytes);
        Some(Reservation { limiter: self, delay, bytes, is_spent: false })
    }

    /// Takes the tokens of bytes that were sent, and returns the time until the debt is paid.
    pub(super) fn charge(&self, bytes: usize, now: Instant) -> Duration {
        let mut state = self.state.lock();
        let delay = state.bytes.delay(0, now);
        // An enforced limit would not have let these bytes out. Counted, they would keep the log
        // going long after the client has calmed down.
        if self.log_only && delay > MAX_WAIT {
            return delay;
        }
        state.bytes.take(bytes);
        state.bytes.delay(0, now)
    }
}

impl Reservation<'_> {
    pub(super) fn spend(mut self) {
        self.is_spent = true;
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if self.is_spent && self.delay.is_zero() {
            return;
        }
        let mut state = self.limiter.state.lock();
        state.waiters -= usize::from(!self.delay.is_zero());
        if !self.is_spent {
            state.requests.refund(1);
            state.bytes.refund(self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn limiter(requests_per_second: u64, bytes_per_second: u64, now: Instant) -> Limiter {
        Limiter::new(&Limit { requests_per_second, bytes_per_second, ..Limit::default() }, now)
    }

    /// The delay of a request in milliseconds; `None` if it is refused.
    fn send(limiter: &Limiter, bytes: usize, now: Instant) -> Option<u128> {
        let reservation = limiter.reserve(bytes, Some(MAX_WAIT), now)?;
        let delay = reservation.delay.as_millis();
        reservation.spend();
        Some(delay)
    }

    #[test]
    fn a_burst_passes_then_requests_wait_then_they_are_refused() {
        let now = Instant::now();
        let limiter = limiter(2, 0, now);
        let burst = |now| [(); 6].map(|()| send(&limiter, 1 << 20, now));
        let expected = [Some(0), Some(0), Some(500), Some(1000), None, None];
        assert_eq!(burst(now), expected);
        // Refusals cost nothing, and an idle hour saves up no more than a second.
        assert_eq!(burst(now + 2 * SECOND), expected);
        assert_eq!(burst(now + 3600 * SECOND), expected);
    }

    #[test]
    fn a_flood_gets_exactly_its_rate() {
        let start = Instant::now();
        let limiter = limiter(64, 0, start);
        let times = (0..=10 * 512).map(|step| start + SECOND / 512 * step);
        let passed = times.filter(|now| send(&limiter, 0, *now).is_some()).count();
        // Ten seconds, the burst, and those that still wait.
        assert_eq!(passed, 10 * 64 + 64 + 64);
    }

    #[test]
    fn a_message_larger_than_the_bucket_makes_debt() {
        let now = Instant::now();
        let limiter = limiter(0, 1000, now);
        assert_eq!(send(&limiter, 5000, now), Some(0));
        assert_eq!(limiter.charge(6000, now), 10 * SECOND);
        assert_eq!(send(&limiter, 0, now + 8 * SECOND), None);
        assert_eq!(send(&limiter, 0, now + 9 * SECOND), Some(1000));
        assert_eq!(send(&limiter, 5000, now + 10 * SECOND), Some(0));
    }

    #[test]
    fn a_short_deadline_refuses_and_a_cancelled_request_is_refunded() {
        let now = Instant::now();
        let limiter = limiter(1, 0, now);
        assert_eq!(send(&limiter, 0, now), Some(0));
        assert!(limiter.reserve(0, Some(SECOND / 2), now).is_none());
        drop(limiter.reserve(0, Some(MAX_WAIT), now).unwrap());
        assert_eq!(send(&limiter, 0, now), Some(1000));
        assert_eq!(limiter.reserve(0, None, now).unwrap().delay, 2 * SECOND);
    }

    #[test]
    fn waiters_are_bounded() {
        let now = Instant::now();
        let limiter = limiter(0, 1000, now);
        limiter.charge(1500, now);
        let reserve = || limiter.reserve(0, Some(MAX_WAIT), now);
        let mut waiting: Vec<_> = (0..2 * MAX_WAITERS).filter_map(|_| reserve()).collect();
        assert_eq!(waiting.len(), MAX_WAITERS);
        waiting.pop().unwrap().spend();
        assert!(reserve().is_some());
    }

    #[test]
    fn log_only_has_the_debt_of_an_enforced_limit() {
        let now = Instant::now();
        let limit = Limit { bytes_per_second: 1000, log_only: true, ..Limit::default() };
        let limiter = Limiter::new(&limit, now);
        assert!((0..100).all(|_| limiter.charge(5000, now) == 4 * SECOND));
    }

    #[test]
    fn extreme_numbers_do_not_overflow() {
        let now = Instant::now();
        assert!(now + limiter(1, 1, now).charge(usize::MAX, now) > now);
        assert_eq!(send(&limiter(u64::MAX, u64::MAX, now), 1 << 30, now), Some(0));
    }
}
