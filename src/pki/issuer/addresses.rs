//! The addresses that an issuer keeps in its directory: its own, and those of the other issuers.

use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::PORT;
use crate::certs::{CertError, Layout, Owner, Pki, read_json, write_json};
use etcd_base::types::url::Url;
use etcd_config::Config;

/// No cluster has this many machines; the limit keeps every list of issuers short.
const MAX_ISSUERS: usize = 32;

/// The distinct TLS URLs among `texts`.
pub fn parse_issuers(texts: &[String]) -> Vec<Url> {
    let mut urls = Vec::new();
    for url in texts.iter().filter_map(|text| Url::parse(text).ok()) {
        if url.scheme.is_tls() && !urls.contains(&url) && urls.len() < MAX_ISSUERS {
            urls.push(url);
        }
    }
    urls
}

pub(super) fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(ToString::to_string).collect()
}

/// The defaults of `etcd cert serve` on a packaged member. Root derives them from the service's
/// settings before each start, because the issuer's user may not read those.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    pub listen: Vec<String>,
    /// Where other machines reach this issuer; empty while the member is on `localhost`.
    pub advertise: Vec<String>,
    /// The member's client URLs.
    pub endpoints: Vec<String>,
}

impl Addresses {
    /// The issuer listens where the member does, and is reached at the host of its peer URL.
    pub fn of_member(config: &Config) -> Self {
        let member = &config.member;
        let tcp = |url: &&Url| !url.scheme.is_unix();
        let listens = member.listen_client_urls.iter().chain(&member.listen_peer_urls).filter(tcp);
        let mut hosts: Vec<IpAddr> = listens.filter_map(|url| url.host().parse().ok()).collect();
        hosts.push(IpAddr::from([127, 0, 0, 1]));
        hosts.sort_unstable();
        hosts.dedup();
        if let Some(any) = hosts.iter().copied().rfind(IpAddr::is_unspecified) {
            hosts = vec![any];
        }
        let listen = hosts.iter().map(|host| Url::https(&host.to_string(), PORT).to_string());
        let advertised =
            member.initial_advertise_peer_urls.iter().chain(&member.advertise_client_urls);
        let named = advertised.filter(tcp).find(|url| url.host() != "localhost");
        Self {
            listen: listen.collect(),
            advertise: Vec::from_iter(named.map(|url| Url::https(url.host(), PORT).to_string())),
            endpoints: texts(&config.as_configured().member.advertise_client_urls),
        }
    }

    fn path(layout: &Layout) -> PathBuf {
        layout.of_issuer().dir().join("addresses.json")
    }

    pub fn read(layout: &Layout) -> Result<Option<Self>, CertError> {
        read_json(&Self::path(layout))
    }

    pub fn write(&self, layout: &Layout) -> Result<(), CertError> {
        write_json(&Self::path(layout), self, Owner::of(layout.of_issuer().dir())?)
    }
}

/// The URLs of the other issuers that have the same CAs. Writers hold the lock of the CA directory.
pub struct OtherIssuers;

impl OtherIssuers {
    fn path(layout: &Layout) -> PathBuf {
        layout.ca_dir().join("issuers.json")
    }

    pub fn read(layout: &Layout) -> Result<Vec<Url>, CertError> {
        Ok(parse_issuers(&read_json::<Vec<String>>(&Self::path(layout))?.unwrap_or_default()))
    }

    /// Adds `found` to the list, and removes `gone`.
    pub fn update(pki: &Pki, found: &[Url], gone: &[Url]) -> Result<(), CertError> {
        let before = Self::read(pki.layout())?;
        let mut urls = parse_issuers(&texts(&[&before, found].concat()));
        urls.retain(|url| !gone.contains(url));
        if urls == before {
            return Ok(());
        }
        write_json(&Self::path(pki.layout()), &texts(&urls), pki.ca_owner())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(flags: &str) -> Addresses {
        let flags: Vec<_> = flags.split(' ').map(Into::into).collect();
        Addresses::of_member(&etcd_config::Launch::new(&flags, []).load_unchecked())
    }

    #[test]
    fn the_issuer_listens_no_further_than_its_member() {
        let alone = of("--name=a");
        assert_eq!(
            (alone.listen, alone.advertise),
            (vec!["https://127.0.0.1:2382".into()], vec![])
        );
        let peers = "--listen-peer-urls=http://10.0.0.5:2380 --initial-advertise-peer-urls=http://db1:2380 --name=a";
        let named = of(peers);
        assert_eq!(named.listen, ["https://10.0.0.5:2382", "https://127.0.0.1:2382"]);
        assert_eq!(named.advertise, ["https://db1:2382"]);
        let clients =
            "--listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://db1:2379";
        assert_eq!(of(&format!("{peers} {clients}")).listen, ["https://0.0.0.0:2382"]);
    }
}
