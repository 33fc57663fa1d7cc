//! Detects loopback peer URLs, such as `http://localhost:2380`, among members on different
//! machines.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use super::DiscoveryError;
use super::registration::{LocalMember, Registrant, RegistryBackend};
use etcd_base::types::url::Url;
use etcd_net::transport::dial;

/// Timeout for connecting to a member on this machine.
const LIMIT: Duration = Duration::from_secs(1);

/// Refuses to register if one of two members has a loopback URL and they are on different machines.
pub(super) async fn check_reachable(
    own: &LocalMember,
    others: &[Registrant],
    backend: &impl RegistryBackend,
) -> Result<(), DiscoveryError> {
    let local = own.urls.iter().all(is_local);
    let own_text = || own.urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    for other in others {
        let urls = other.urls();
        let is_other_local = !urls.is_empty() && urls.iter().all(is_local);
        if local && !is_other_local && !is_own_address(&urls).await {
            return Err(DiscoveryError::Unreachable {
                own: own_text(),
                other: other.value.clone(),
            });
        }
        if !local && is_other_local && !is_listening(&urls).await {
            let removal = backend.removal_command(&other.id);
            let other = other.value.clone();
            return Err(DiscoveryError::OtherUnreachable { other, removal });
        }
    }
    if local {
        tracing::warn!(
            "advertise-peer-urls" = own_text(),
            "only members on this machine will reach this member, because it advertises a \
             local-only address such as localhost; for members on other machines, set \
             --initial-advertise-peer-urls to a network address of this machine"
        );
    }
    Ok(())
}

/// Whether a URL is loopback, unspecified or a Unix socket, and so works only on its own machine.
fn is_local(url: &Url) -> bool {
    let address: Option<std::net::IpAddr> = url.host().parse().ok();
    url.host() == "localhost"
        || url.scheme.is_unix()
        || address.is_some_and(|address| address.is_loopback() || address.is_unspecified())
}

/// Whether one of the URLs resolves to an address of this machine, tested by binding to it.
async fn is_own_address(urls: &[Url]) -> bool {
    for url in urls {
        let found = tokio::net::lookup_host(url.address()).await;
        let listens = |address: SocketAddr| UdpSocket::bind((address.ip(), 0)).is_ok();
        if found.is_ok_and(|mut found| found.any(listens)) {
            return true;
        }
    }
    false
}

/// Whether something listens at one of the URLs. A member listens before it registers.
async fn is_listening(urls: &[Url]) -> bool {
    for url in urls {
        let plain = Url { scheme: etcd_base::types::url::Scheme::Http, ..url.clone() };
        if tokio::time::timeout(LIMIT, dial(&plain, None))
            .await
            .is_ok_and(|dialled| dialled.is_ok())
        {
            return true;
        }
    }
    false
}
