//! Finds the members of the cluster for which this server is a proxy (`--proxy`).

use super::discovery::{self, DiscoveryError};
use super::probe;
use etcd_base::types::url::Url;
use etcd_config::{Config, initial_members};
use etcd_net::transport::Credentials;

/// The sorted URLs of a running cluster's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterUrls {
    pub peer_urls: Vec<String>,
    /// Client URLs of the voters only, since learners refuse many requests.
    pub client_urls: Vec<String>,
}

/// The peer URLs of the initial members, from the flags or from discovery, which is waited for.
pub async fn initial_peer_urls(config: &Config) -> Result<Vec<Url>, DiscoveryError> {
    let members = match discovery::list_members(config).await? {
        Some(list) => initial_members(&list).map_err(DiscoveryError::List)?,
        None => config.cluster.initial_members.clone(),
    };
    Ok(members.into_iter().flat_map(|(_, urls)| urls).collect())
}

/// A cluster's URLs from the first member that responds; `None` if none does or serves clients yet.
pub async fn cluster_urls(urls: &[Url], credentials: Option<&Credentials>) -> Option<ClusterUrls> {
    let dialer = probe::Dialer { credentials, local_address: None };
    let (_, cluster) = probe::first_cluster(urls, dialer).await?;
    let voters = cluster.members.iter().filter(|member| !member.is_learner);
    let mut client_urls: Vec<String> =
        voters.flat_map(|member| member.client_urls.iter().cloned()).collect();
    let peer_urls = cluster.members.iter().flat_map(|member| member.peer_urls.iter().cloned());
    let mut peer_urls: Vec<String> = peer_urls.collect();
    client_urls.sort_unstable();
    peer_urls.sort_unstable();
    (!client_urls.is_empty()).then_some(ClusterUrls { peer_urls, client_urls })
}
