//! Host name matching for certificates, and grouping of client addresses.

use std::net::{IpAddr, Ipv6Addr};

/// The URI SAN that marks a server certificate. Such a certificate also allows `clientAuth`,
/// because the Go etcd dials itself with it, but our servers refuse it from clients.
pub const SERVER_URI: &str = "urn:etcd:server";

/// The key for per-address limits: an IPv4 address, or the /64 prefix of an IPv6 address, since one
/// host can use all of it.
pub fn site(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(all) => Ipv6Addr::from_bits(all.to_bits() & !u128::from(u64::MAX)).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

/// Whether a DNS SAN matches a host, ignoring case. `*` matches exactly the first label (RFC 6125,
/// section 6.4.3).
pub(crate) fn name_matches(name: &str, host: &str) -> bool {
    let below = |suffix: &str| {
        let parts = host.split_once('.');
        parts.is_some_and(|(first, rest)| !first.is_empty() && rest.eq_ignore_ascii_case(suffix))
    };
    name.eq_ignore_ascii_case(host) || name.strip_prefix("*.").is_some_and(below)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_one_network_are_of_one_site() {
        for (address, expected) in [
            ("10.0.0.7", "10.0.0.7"),
            ("::ffff:10.0.0.7", "10.0.0.7"),
            ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::"),
        ] {
            assert_eq!(site(address.parse().unwrap()), expected.parse::<IpAddr>().unwrap());
        }
    }
}
