//! A token bucket per client address for the discovery service. Forming a cluster takes one
//! discovery token and one entry per member, far below the limit.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::types::clock::unix_time;
use parking_lot::Mutex;

/// The cost of creating a discovery token; a member's entry costs one.
pub(super) const TOKEN: f64 = 100.0;
pub(super) const ENTRY: f64 = 1.0;
/// The bucket holds 20 discovery tokens and refills by one every 100 seconds, so one address cannot
/// use up the server's limit of tokens.
const BURST: f64 = 20.0 * TOKEN;
const PER_SECOND: f64 = 1.0;
/// Beyond this many client addresses, the rate limiter forgets those with a full token bucket.
const MAX_ADDRESSES: usize = 100_000;

/// Each client address's token bucket: its balance and last update. Clones share the state.
#[derive(Clone, Default)]
pub(super) struct RateLimiter(Arc<Mutex<HashMap<IpAddr, (f64, Duration)>>>);

impl RateLimiter {
    /// Charges `price` to an address. The error is the number of seconds until its balance
    /// suffices.
    pub(super) fn spend(&self, remote: &str, price: f64) -> Result<(), u64> {
        // Only local users can reach a Unix socket, so its clients are not rate-limited.
        let Ok(address) = remote.parse::<SocketAddr>() else { return Ok(()) };
        self.spend_at(network(address.ip()), price, unix_time())
    }

    fn spend_at(&self, address: IpAddr, price: f64, now: Duration) -> Result<(), u64> {
        let mut all = self.0.lock();
        let left = |(left, then): &(f64, Duration)| {
            (left + now.saturating_sub(*then).as_secs_f64() * PER_SECOND).min(BURST)
        };
        if all.len() >= MAX_ADDRESSES {
            all.retain(|_, spent| left(spent) < BURST);
        }
        let have = all.get(&address).map_or(BURST, left);
        if have < price {
            let wait = Duration::from_secs_f64((price - have) / PER_SECOND);
            return Err(wait.as_secs() + u64::from(wait.subsec_nanos() > 0));
        }
        all.insert(address, (have - price, now));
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
    use super::*;

    #[test]
    fn an_empty_bucket_refills_over_time() {
        let rate_limit = RateLimiter::default();
        let now = Duration::from_secs(1000);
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
