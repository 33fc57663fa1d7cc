//! Checks a peer's source address against the SANs of its certificate, as etcd does
//! (`listener_tls.go`), which makes a stolen key less useful on another machine.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::transport::dns::Resolver;
use crate::transport::hosts;
use crate::transport::socket::lookup;
use etcd_base::types::certificate::{CertificateInfo, HOLDER_DOMAIN};

/// Accepts a certificate from `remote` if it has no SANs, an IP SAN equals the address, a DNS SAN
/// resolves to it, or its reverse lookup matches a DNS SAN. The error has etcd's wording.
pub async fn check(certificate: &CertificateInfo, remote: &str) -> Result<(), String> {
    let CertificateInfo { ip_addresses, dns_names, .. } = certificate;
    if ip_addresses.is_empty() && dns_names.iter().all(|name| name.ends_with(HOLDER_DOMAIN)) {
        return Ok(());
    }
    // A peer on a Unix socket has no IP address to compare with its certificate's SANs.
    let Ok(address) = remote.parse::<SocketAddr>() else { return Ok(()) };
    let address = address.ip().to_canonical();
    if ip_addresses.iter().any(|named| named.to_canonical() == address) {
        return Ok(());
    }
    if hosts::names_of(address).await.iter().any(|host| covers(dns_names, host)) {
        return Ok(());
    }
    // Side by side, because a name that does not exist may take longer than the right one.
    let names = dns_names.iter().filter(|name| {
        !name.contains('*') && !name.ends_with(HOLDER_DOMAIN) && hosts::get(name).is_none()
    });
    let mut lookups: FuturesUnordered<_> = names.map(|name| has(name, address)).collect();
    while let Some(is_match) = lookups.next().await {
        if is_match {
            return Ok(());
        }
    }
    let reverse = if dns_names.is_empty() {
        String::new()
    } else {
        match names_of(address).await {
            Ok(hosts) if hosts.iter().any(|host| covers(dns_names, host)) => return Ok(()),
            Ok(hosts) => format!(" (it resolves to {hosts:?})"),
            Err(error) => format!(" ({error})"),
        }
    };
    Err(format!(
        "tls: {:?} does not match any of DNSNames {dns_names:?}{reverse}, or any of the IP \
         addresses {ip_addresses:?}; add the peer's address or host name to the peer's \
         certificate, or set --peer-skip-client-san-verification",
        address.to_string()
    ))
}

/// Whether one of the DNS SANs matches `host`. As in etcd, a wildcard here matches any number of
/// labels.
fn covers(names: &[String], host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    names.iter().map(|name| name.to_ascii_lowercase()).any(|name| match name.strip_prefix('*') {
        Some(domain) => domain.starts_with('.') && host.ends_with(domain),
        None => name == host,
    })
}

/// All names of an address, from `/etc/hosts` or else from DNS. A Kubernetes pod has one for each
/// of its services.
async fn names_of(address: IpAddr) -> Result<Vec<String>, String> {
    let hosts = tokio::fs::read("/etc/hosts").await.unwrap_or_default();
    let listed = listed(&String::from_utf8_lossy(&hosts), address);
    if !listed.is_empty() {
        return Ok(listed);
    }
    Resolver::read(Path::new("/etc/resolv.conf")).names_of(address).await
}

fn listed(hosts: &str, address: IpAddr) -> Vec<String> {
    let mut names = Vec::new();
    for line in hosts.lines() {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        let first = words.next().and_then(|word| word.split('%').next()?.parse::<IpAddr>().ok());
        if first.is_some_and(|first| first.to_canonical() == address) {
            names.extend(words.map(str::to_owned));
        }
    }
    names
}

async fn has(name: &str, address: IpAddr) -> bool {
    let found = lookup::addresses(name).await.unwrap_or_default();
    found.iter().any(|found| found.to_canonical() == address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(names: &[&str], addresses: &[&str]) -> CertificateInfo {
        CertificateInfo {
            dns_names: names.iter().map(|name| (*name).to_owned()).collect(),
            ip_addresses: addresses.iter().map(|address| address.parse().unwrap()).collect(),
            ..CertificateInfo::default()
        }
    }

    #[tokio::test]
    async fn a_certificate_is_shown_from_where_it_says() {
        let from = "127.0.0.1:5";
        for (names, addresses, admitted) in [
            (&[][..], &[][..], true),
            (&[], &["127.0.0.1"], true),
            (&[], &["::ffff:127.0.0.1"], true),
            (&["localhost"], &["10.0.0.1"], true),
            (&[], &["10.0.0.1"], false),
            (&["*.example.org"], &[], false),
        ] {
            let checked = check(&certificate(names, addresses), from).await;
            assert_eq!(checked.is_ok(), admitted, "{names:?} {addresses:?} {checked:?}");
        }
        assert_eq!(check(&certificate(&["a"], &[]), "@").await, Ok(()));
    }
}
