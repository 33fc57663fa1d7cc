//! Compares peer URLs as etcd does: as text and, if they differ, by their resolved addresses.

use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::{sleep, timeout};

use etcd_base::types::url::Url;
use etcd_config::Config;

/// How long failing DNS lookups are retried, as in etcd: the resolver may come up late at boot.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(1);

/// Checks that the advertised peer URLs match this member's entry in `--initial-cluster`.
pub(super) async fn check_advertised(config: &Config) -> Result<(), String> {
    let Err(mismatch) = config.check_advertised(None) else { return Ok(()) };
    let named = config.own_initial_urls()?;
    let advertised = &config.member.initial_advertise_peer_urls;
    if named.len() != advertised.len() {
        return Err(mismatch);
    }
    match tokio::join!(resolve(advertised), resolve(named)) {
        (Ok(advertised), Ok(named)) => config.check_advertised(Some((&advertised, &named))),
        (Err(reason), _) | (_, Err(reason)) => {
            let urls: Vec<String> = advertised.iter().map(ToString::to_string).collect();
            let initial = &config.cluster.initial_cluster;
            Err(format!(
                "failed to resolve {} to match --initial-cluster={initial} ({reason})",
                urls.join(",")
            ))
        }
    }
}

/// Replaces the host names in `urls` with addresses, resolved concurrently, and sorts the result.
pub(super) async fn resolve(urls: &[Url]) -> Result<Vec<String>, String> {
    let mut resolved = try_join_all(urls.iter().map(resolve_one)).await?;
    resolved.sort_unstable();
    Ok(resolved)
}

async fn resolve_one(url: &Url) -> Result<String, String> {
    if url.scheme.is_unix() {
        return Ok(url.to_string());
    }
    let lookup = async {
        loop {
            match tokio::net::lookup_host(url.address()).await {
                Ok(found) => return first(found),
                Err(error) => {
                    tracing::warn!(url = %url, %error, "failed to resolve URL Host");
                    sleep(RETRY).await;
                }
            }
        }
    };
    match timeout(RESOLVE_TIMEOUT, lookup).await {
        Ok(Some(address)) => Ok(format!("{}://{address}", url.scheme.as_str())),
        Ok(None) => Err(format!("{url} has no address")),
        Err(_) => Err(format!("{url} did not resolve within {RESOLVE_TIMEOUT:?}")),
    }
}

/// Picks the first IPv4 address if there is one, as Go's resolver does.
fn first(found: impl Iterator<Item = std::net::SocketAddr>) -> Option<std::net::SocketAddr> {
    found.min_by_key(std::net::SocketAddr::is_ipv6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn names_become_the_addresses_they_stand_for() {
        let urls = ["http://localhost:2380", "http://127.0.0.1:2379", "unix://folder/socket"];
        let urls = urls.map(|url| Url::parse(url).unwrap());
        let resolved = resolve(&urls).await.unwrap();
        assert_eq!(
            resolved,
            ["http://127.0.0.1:2379", "http://127.0.0.1:2380", "unix://folder/socket"]
        );
    }
}
