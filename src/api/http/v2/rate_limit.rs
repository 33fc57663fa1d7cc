//! A token bucket per client address for the discovery service. Forming a cluster takes one
//! discovery token and one entry per member, far below the limit.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::rate_limit::Bucket;

/// The cost of creating a discovery token; a member's entry costs one.
pub(super) const TOKEN: usize = 100;
pub(super) const ENTRY: usize = 1;
/// The bucket holds 20 discovery tokens and refills by one every 100 seconds, so one address cannot
/// use up the server's limit of tokens.
const BURST: usize = 20 * TOKEN;
const PER_SECOND: u64 = 1;
/// Beyond this many client addresses, the rate limiter forgets those with a full token bucket.
const MAX_ADDRESSES: usize = 100_000;

/// Each client address's token bucket. Clones share the state.
#[derive(Clone, Default)]
pub(super) struct RateLimiter(Arc<Mutex<HashMap<IpAddr, Bucket>>>);

impl RateLimiter {
    /// Charges `price` to an address. The error is the number of seconds until its balance
    /// suffices.
    pub(super) fn spend(&self, remote: &str, price: usize) -> Result<(), u64> {
        // Only local users can reach a Unix socket, so its clients are not rate-limited.
        let Ok(address) = remote.parse::<SocketAddr>() else { return Ok(()) };
        self.spend_at(network(address.ip()), price, Instant::now())
    }

    fn spend_at(&self, address: IpAddr, price: usize, now: Instant) -> Result<(), u64> {
        let mut all = self.0.lock();
        if all.len() >= MAX_ADDRESSES {
            all.retain(|_, bucket| !bucket.delay(BURST, now).is_zero());
        }
        let full = || Bucket::with_capacity(PER_SECOND, BURST as u64, now);
        let bucket = all.entry(address).or_insert_with(full);
        let wait = bucket.delay(price, now);
        if !wait.is_zero() {
            return Err(wait.as_secs() + u64::from(wait.subsec_nanos() > 0));
        }
        bucket.take(price);
        Ok(())
    }
}

/// Reduces an IPv6 address to its /64 prefix, which one client usually controls.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_empty_bucket_refills_over_time() {
        let rate_limit = RateLimiter::default();
        let now = Instant::now();
        let one = IpAddr::from([10, 0, 0, 1]);
        let other = IpAddr::from([10, 0, 0, 2]);
        assert!((0..20).all(|_| rate_limit.spend_at(one, TOKEN, now).is_ok()));
        assert_eq!(rate_limit.spend_at(one, TOKEN, now), Err(100));
        assert_eq!(rate_limit.spend_at(one, TOKEN, now + Duration::from_secs(60)), Err(40));
        assert_eq!(rate_limit.spend_at(other, TOKEN, now), Ok(()));
        assert_eq!(rate_limit.spend_at(one, TOKEN, now + Duration::from_secs(100)), Ok(()));
        let [a, b] = ["2001:db8::1", "2001:db8::2"].map(|text| network(text.parse().unwrap()));
        assert_eq!(a, b);
    }
}
