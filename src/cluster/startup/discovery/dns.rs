//! Discovery from the DNS SRV records of a domain (`--discovery-srv`, RFC 2782).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::DiscoveryError;
use etcd_base::types::url::{Scheme, Url};
use etcd_config::Config;
use etcd_net::client::{Resolver, Service};

/// How long failing DNS lookups are retried. The resolver may come up late at boot, and a member
/// that omitted a peer for that reason would bootstrap a different cluster than the others.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(500);

/// An SRV target or one of this member's peer URLs, with the addresses it resolves to.
#[derive(Clone, Debug)]
struct Target {
    url: Url,
    addresses: BTreeSet<SocketAddr>,
}

/// The members in the SRV records, in the format of `--initial-cluster`.
pub(super) async fn members(
    config: &Config,
    domain: &str,
    suffix: &str,
) -> Result<String, DiscoveryError> {
    let [secure, plain] = records(domain, suffix).await?;
    let urls = [(Scheme::Https, secure), (Scheme::Http, plain)].into_iter();
    let urls =
        urls.flat_map(|(scheme, services)| services.into_iter().map(move |to| url(scheme, &to)));
    let (targets, own) =
        tokio::join!(resolved(urls), resolved(config.member.initial_advertise_peer_urls.clone()));
    named(&config.member.name, targets, &own)
}

/// All SRV targets in the format of `--initial-cluster`, with numbers as names.
pub(super) async fn list_members(domain: &str, suffix: &str) -> Result<String, DiscoveryError> {
    let [secure, plain] = records(domain, suffix).await?;
    let secure = secure.iter().map(|to| url(Scheme::Https, to));
    let urls = secure.chain(plain.iter().map(|to| url(Scheme::Http, to)));
    Ok(urls
        .enumerate()
        .map(|(number, url)| format!("{number}={url}"))
        .collect::<Vec<_>>()
        .join(","))
}

/// Queries the TLS and the plain SRV records, retrying until a server responds. "No such host" is
/// final.
async fn records(domain: &str, suffix: &str) -> Result<[Vec<Service>; 2], DiscoveryError> {
    let resolver = Resolver::read(Path::new("/etc/resolv.conf"));
    let mut last = String::new();
    let call = async {
        loop {
            let [secure, plain] = match resolver.look_up_domain("etcd-server", domain, suffix).await
            {
                Ok(found) => return Ok(found),
                Err(failures) => failures,
            };
            let is_final = secure.is_final() && plain.is_final();
            last = format!("error querying DNS SRV records for _etcd-server-ssl {secure}; {plain}");
            if is_final {
                return Err(DiscoveryError::NoRecords(last.clone()));
            }
            tracing::warn!(error = last, "failed to resolve during SRV discovery; retrying");
            sleep(RETRY).await;
        }
    };
    let result = timeout(RESOLVE_TIMEOUT, call).await;
    result.unwrap_or(Err(DiscoveryError::NoRecords(last)))
}

fn url(scheme: Scheme, service: &Service) -> Url {
    Url { scheme, authority: format!("{}:{}", service.host.trim_end_matches('.'), service.port) }
}

/// Resolves all URLs concurrently, and omits those without an address.
async fn resolved(urls: impl IntoIterator<Item = Url>) -> Vec<Target> {
    join_all(urls.into_iter().map(target)).await.into_iter().flatten().collect()
}

async fn target(url: Url) -> Option<Target> {
    let found = async {
        loop {
            match tokio::net::lookup_host(url.address()).await {
                Ok(found) => return found.collect(),
                Err(error) => {
                    tracing::warn!(target = url.authority, %error, "failed to resolve during SRV discovery");
                    sleep(RETRY).await;
                }
            }
        }
    };
    match timeout(RESOLVE_TIMEOUT, found).await {
        Ok(addresses) => Some(Target { url, addresses }),
        Err(_) => {
            tracing::warn!(
                target = url.authority,
                "skipped an SRV target whose host name could not be resolved"
            );
            None
        }
    }
}

/// Formats SRV targets as `--initial-cluster`: this member's get its name, the others get numbers.
fn named(name: &str, targets: Vec<Target>, own: &[Target]) -> Result<String, DiscoveryError> {
    // TLS and plain records may name the same members; use the scheme that this member advertises.
    let same_scheme = |target: &Target| own.iter().any(|own| own.url.scheme == target.url.scheme);
    let (targets, others): (Vec<_>, Vec<_>) = targets.into_iter().partition(same_scheme);
    let is_own =
        |target: &Target| own.iter().any(|own| !own.addresses.is_disjoint(&target.addresses));
    if !targets.iter().any(is_own) {
        let other = others.iter().find(|target| is_own(target));
        return Err(match other {
            Some(other) => DiscoveryError::OtherScheme(other.url.to_string()),
            None => DiscoveryError::NotInRecords(name.to_owned()),
        });
    }
    let mut numbers = (0..).map(|number: usize| number.to_string()).filter(|number| number != name);
    let mut members = Vec::new();
    for machine in machines(targets, own.len() > 1) {
        let is_own = machine.iter().any(is_own);
        let name = if is_own { name.to_owned() } else { numbers.next().unwrap_or_default() };
        members.extend(machine.iter().map(|target| format!("{name}={}", target.url)));
    }
    Ok(members.join(","))
}

/// Groups SRV targets by member, independently of record order. Targets that share an address count
/// once; if members have several peer URLs, all targets on one host are one member.
fn machines(mut targets: Vec<Target>, have_several: bool) -> Vec<Vec<Target>> {
    targets.sort_by_key(|target| target.url.to_string());
    let mut machines: Vec<Vec<Target>> = Vec::new();
    for target in targets {
        let same = |other: &Target| !other.addresses.is_disjoint(&target.addresses);
        if machines.iter().flatten().any(same) {
            continue;
        }
        let hosts: BTreeSet<_> = target.addresses.iter().map(SocketAddr::ip).collect();
        let near = |other: &Target| other.addresses.iter().any(|other| hosts.contains(&other.ip()));
        match machines.iter_mut().find(|machine| have_several && machine.iter().any(near)) {
            Some(machine) => machine.push(target),
            None => machines.push(vec![target]),
        }
    }
    machines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(url: &str, address: &str) -> Target {
        Target { url: Url::parse(url).unwrap(), addresses: [address.parse().unwrap()].into() }
    }

    #[test]
    fn the_own_target_has_the_own_name_and_others_have_numbers() {
        let targets = [("c", 3), ("a", 1), ("b", 2)]
            .map(|(host, at)| target(&format!("http://{host}:2380"), &format!("10.0.0.{at}:2380")));
        let own = [target("http://10.0.0.2:2380", "10.0.0.2:2380")];
        let members = named("0", targets.to_vec(), &own).unwrap();
        assert_eq!(members, "1=http://a:2380,0=http://b:2380,2=http://c:2380");
        let stranger = named("x", targets.to_vec(), &[target("http://x:1", "10.0.0.9:1")]);
        assert!(matches!(stranger, Err(DiscoveryError::NotInRecords(_))), "{stranger:?}");
        let secure = named("x", targets.to_vec(), &[target("https://b:2380", "10.0.0.2:2380")]);
        assert!(matches!(secure, Err(DiscoveryError::OtherScheme(_))), "{secure:?}");
    }

    #[test]
    fn several_records_of_one_machine_are_one_member() {
        let both = [
            target("https://a:2380", "10.0.0.1:2380"),
            target("https://b:2380", "10.0.0.2:2380"),
            target("https://alias:2380", "10.0.0.2:2380"),
            target("http://b:2380", "10.0.0.2:2380"),
            target("http://a:2380", "10.0.0.1:2380"),
        ];
        let own = [target("https://a:2380", "10.0.0.1:2380")];
        let members = named("m", both.to_vec(), &own).unwrap();
        assert_eq!(members, "m=https://a:2380,0=https://alias:2380");
        let two = [
            target("https://b:2380", "10.0.0.2:2380"),
            target("https://a:2380", "10.0.0.1:2380"),
            target("http://a:7001", "10.0.0.1:7001"),
            target("http://b:7001", "10.0.0.2:7001"),
        ];
        let own = [two[1].clone(), two[2].clone()];
        let members = named("m", two.to_vec(), &own).unwrap();
        let expected = "m=http://a:7001,m=https://a:2380,0=http://b:7001,0=https://b:2380";
        assert_eq!(members, expected);
    }
}
