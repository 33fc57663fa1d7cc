//! Discovery: the initial members of a cluster find each other through a service or DNS.

mod dns;
mod http;
mod loopback;
mod proxy;
mod registration;
mod v2;
mod v3;

use self::registration::InitialCluster;
use etcd_config::{ClusterState, Config, Discovery};

/// Why discovery failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiscoveryError {
    /// The discovery service has no size key for this cluster; holds the command that creates it.
    #[error("discovery: size key not found: set the number of members: {0}")]
    NoSize(String),
    #[error(
        "discovery: size key is bad: {text:?} is not a valid number of members; set it: {command}"
    )]
    BadSize { text: String, command: String },
    #[error(
        "discovery: cluster is full: all {size} members are registered; add this member with \
         etcdctl member add, or use a new token for a new cluster"
    )]
    Full {
        size: usize,
        /// The cluster's members, in the format of `--initial-cluster`.
        members: String,
    },
    #[error(
        "discovery: found duplicate id: these peer URLs are registered as {value}; give each \
         member its own peer URLs, or remove that registration: {removal}"
    )]
    DuplicateId { value: String, removal: String },
    #[error(
        "discovery: found duplicate name: {value} is already registered; give each member a \
         --name of its own, or remove that registration: {removal}"
    )]
    DuplicateName { value: String, removal: String },
    #[error(
        "discovery: found duplicate URL: {value} is already registered; give each member \
         --initial-advertise-peer-urls of its own, or remove that registration: {removal}"
    )]
    DuplicateUrl { value: String, removal: String },
    #[error(
        "discovery: {own} is reachable only from this machine, but {other} is on another machine; \
         set --initial-advertise-peer-urls to an address that the other members can reach"
    )]
    Unreachable { own: String, other: String },
    /// Another member advertises a loopback URL, but is not on this machine.
    #[error(
        "discovery: {other} is registered with an address that other machines cannot reach; \
         remove the registration ({removal}), and restart that member with a reachable address in \
         --initial-advertise-peer-urls"
    )]
    OtherUnreachable { other: String, removal: String },
    /// This member's registration was deleted while it waited for the others.
    #[error(
        "discovery: this member ({0}) was removed from the list of members in the discovery \
         service; restart the member to register it again"
    )]
    Removed(String),
    /// The discovery URL or endpoint is invalid, or is not a discovery service.
    #[error("discovery: bad discovery endpoint: {0}")]
    BadEndpoint(String),
    #[error("invalid proxy address {0}; write --discovery-proxy=http://HOST:PORT")]
    Proxy(String),
    #[error(
        "cannot find local etcd member {0:?} in SRV records: no SRV target matches \
         --initial-advertise-peer-urls"
    )]
    NotInRecords(String),
    /// The SRV records list this member only with the other URL scheme.
    #[error(
        "the SRV records list this member as {0}, which differs from \
         --initial-advertise-peer-urls: use _etcd-server-ssl records for https URLs, and \
         _etcd-server records for http URLs"
    )]
    OtherScheme(String),
    #[error("{0}")]
    NoRecords(String),
    #[error("discovery URL should not be set when joining existing initial cluster")]
    Existing,
    /// The discovered member list is not a valid `--initial-cluster`.
    #[error("{0}")]
    List(String),
}

/// The configuration with the discovered members as its initial cluster.
pub(super) struct Discovered {
    pub(super) config: Config,
    /// Whether this member registered during this start, and so is unlikely to have served before.
    pub(super) is_new: bool,
}

/// Runs the configured discovery, retrying while the service is unreachable. `None` if the members
/// are configured statically.
pub(super) async fn discover(config: &Config) -> Result<Option<Discovered>, DiscoveryError> {
    let cluster = &config.cluster;
    if cluster.initial_cluster_state == ClusterState::Existing
        && matches!(cluster.discovery, Discovery::Url { .. } | Discovery::Registry(_))
    {
        return Err(DiscoveryError::Existing);
    }
    let (joined, token) = match &cluster.discovery {
        Discovery::Static => return Ok(None),
        Discovery::Url { url, proxy } => (v2::join(config, url, proxy).await, Some(url.clone())),
        Discovery::Registry(backend) => {
            (v3::join(config, backend).await, Some(backend.token.clone()))
        }
        Discovery::Dns { domain, suffix } => {
            let members = dns::members(config, domain, suffix).await;
            (members.map(|members| InitialCluster { members, is_new: false }), None)
        }
    };
    if matches!(joined, Err(DiscoveryError::Full { .. })) {
        tracing::warn!("failed to bootstrap; discovery token was already used");
        tracing::warn!("do not reuse discovery token; generate a new one to bootstrap a cluster");
    }
    let InitialCluster { members, is_new } = joined?;
    let config = config.with_initial_cluster(members, token).map_err(DiscoveryError::List)?;
    Ok(Some(Discovered { config, is_new }))
}

/// Waits for the complete member list of a cluster that this server does not join, in the format of
/// `--initial-cluster`. `None` if the members are configured statically.
pub(super) async fn list_members(config: &Config) -> Result<Option<String>, DiscoveryError> {
    match &config.cluster.discovery {
        Discovery::Static => Ok(None),
        Discovery::Url { url, proxy } => v2::list_members(url, proxy).await.map(Some),
        Discovery::Registry(backend) => v3::list_members(backend).await.map(Some),
        Discovery::Dns { domain, suffix } => dns::list_members(domain, suffix).await.map(Some),
    }
}
