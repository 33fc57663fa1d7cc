//! The names in a certificate that is issued for another machine or for a client.

use etcd_pki::certs::Purpose;

/// The SANs of a certificate: the loopback names, `name` and `more`, or only `more` for a client.
pub(crate) fn hosts(purpose: Purpose, name: &str, more: Vec<String>) -> Vec<String> {
    if purpose == Purpose::Client {
        return more;
    }
    let mut hosts = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
    if name.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '.')) {
        hosts.push(name.to_owned());
    }
    for host in more {
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    hosts
}
