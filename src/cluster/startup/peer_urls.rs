//! This member's own peer URLs: the source address that they give its connections, and whether they
//! still match the member list after a restart.

use std::net::IpAddr;
use std::time::Duration;

use super::resolve::resolve;
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;
use etcd_config::Config;

/// Timeout for resolving two URL lists to see whether they name the same addresses.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The source address for connections to peers under the feature gate `SetMemberLocalAddr`: the
/// first advertised peer URL that is an IP address, neither loopback nor unspecified. `None` leaves
/// the choice to the kernel. Follows `InferLocalAddr` in etcd's `server/embed/config.go`.
pub fn local_address(config: &Config) -> Option<IpAddr> {
    if !config.features.set_member_local_addr {
        return None;
    }
    let urls = config.member.initial_advertise_peer_urls.iter().filter(|url| !url.scheme.is_unix());
    urls.filter_map(|url| url.host().parse().ok())
        .map(|address: IpAddr| address.to_canonical())
        .find(|address| !address.is_loopback() && !address.is_unspecified())
}

/// A mismatch between a member's configured peer URLs (`to`) and those in the member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerUrlMismatch {
    pub to: String,
    /// The `etcdctl` command that updates the member list.
    pub command: String,
    /// Whether the member is at its listed address, and has only changed between `http` and `https`.
    pub is_only_tls: bool,
}

/// The way back for members that have changed between `http` and `https` before the member list.
pub const AFTER_TLS_CHANGE: &str = "start each member with its listed peer URLs again, which loses \
    nothing. Then, for one member at a time, run `etcdctl member update` with the new URL, and \
    restart that member with it";

/// Compares the configured peer URLs of a restarted member with its entry in the member list, which
/// alone counts by then. A member added later would get the old URL and wait there for ever.
pub async fn peer_url_mismatch(
    config: &Config,
    id: MemberId,
    listed: &[String],
) -> Option<PeerUrlMismatch> {
    let listed: Vec<Url> = listed.iter().filter_map(|url| Url::parse(url).ok()).collect();
    let configured = configured_urls(config, &listed)?;
    let differ =
        configured.iter().any(|url| !listed.contains(url)) || configured.len() != listed.len();
    if !differ || resolve_equal(configured, &listed).await {
        return None;
    }
    let to = configured.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let endpoint = config.member.advertise_client_urls.first();
    let endpoint = endpoint.map(|url| format!("--endpoints={url} ")).unwrap_or_default();
    let command = format!("etcdctl {endpoint}member update {id} --peer-urls={to}");
    let is_only_tls =
        configured.iter().all(|url| listed.iter().any(|it| it.differs_only_in_tls(url)));
    Some(PeerUrlMismatch { to, command, is_only_tls })
}

/// The peer URLs to compare with the member list: the advertised ones. If those are the default:
/// the listen URLs if all `listed` URLs are `localhost` ports not listened on, or else `None`.
fn configured_urls<'a>(config: &'a Config, listed: &[Url]) -> Option<&'a [Url]> {
    let member = &config.member;
    let advertised = &member.initial_advertise_peer_urls;
    if advertised.iter().any(|url| url.authority != "localhost:2380") {
        return Some(advertised);
    }
    let listens = &member.listen_peer_urls;
    let leads_nowhere = |url: &Url| {
        url.host() == "localhost" && listens.iter().all(|listens| port(listens) != port(url))
    };
    let is_address = |url: &Url| !["0.0.0.0", "::"].contains(&url.host());
    let counts = listed.iter().all(leads_nowhere) && listens.iter().all(is_address);
    counts.then_some(listens.as_slice())
}

fn port(url: &Url) -> &str {
    url.authority.rsplit_once(':').map_or("", |(_, port)| port)
}

async fn resolve_equal(configured: &[Url], listed: &[Url]) -> bool {
    let resolved = async { tokio::join!(resolve(configured), resolve(listed)) };
    match tokio::time::timeout(RESOLVE_TIMEOUT, resolved).await {
        Ok((Ok(configured), Ok(listed))) => configured == listed,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn command_for(advertised: &str, listens: &str, listed: &str) -> Option<String> {
        let mut config = Config::default();
        config.member.initial_advertise_peer_urls = Url::parse_list(advertised).unwrap();
        config.member.listen_peer_urls = Url::parse_list(listens).unwrap();
        peer_url_mismatch(&config, MemberId(0xabc), &[listed.to_owned()])
            .await
            .map(|mismatch| mismatch.command)
    }

    #[test]
    fn the_local_address_is_the_first_specific_advertised_ip_address() {
        let chosen = |urls: &str, gate: bool| {
            let mut config = Config::default();
            config.features.set_member_local_addr = gate;
            let urls = urls.split(',').map(|url| Url::parse(url).unwrap());
            config.member.initial_advertise_peer_urls = urls.collect();
            local_address(&config).map(|address| address.to_string())
        };
        let unsuitable = "http://db1:1,http://127.0.0.2:1,http://[::1]:1,http://0.0.0.0:1";
        assert_eq!(chosen(unsuitable, true), None);
        let both = format!("{unsuitable},https://10.0.0.7:1,http://10.0.0.5:1");
        assert_eq!(chosen(&both, true).as_deref(), Some("10.0.0.7"));
        assert_eq!(chosen(&both, false), None);
        assert_eq!(chosen("http://[fd00::7]:1", true).as_deref(), Some("fd00::7"));
    }

    #[tokio::test]
    async fn a_changed_peer_url_yields_the_member_update_command() {
        let new = "http://127.0.0.1:9";
        let usual = "http://localhost:2380";
        let command = format!(
            "etcdctl --endpoints=http://localhost:2379 member update abc --peer-urls={new}"
        );
        assert_eq!(command_for(new, new, "http://127.0.0.1:8").await, Some(command.clone()));
        assert_eq!(command_for(usual, new, usual).await, Some(command), "nobody listens there");
        for (advertised, listens, listed) in [
            (new, new, new),
            ("http://localhost:9", new, new),
            (usual, usual, "http://10.0.0.1:2380"),
            (usual, "http://127.0.0.1:2380", usual),
            (usual, "http://0.0.0.0:9", usual),
        ] {
            assert_eq!(
                command_for(advertised, listens, listed).await,
                None,
                "{advertised} {listens}"
            );
        }
    }
}
