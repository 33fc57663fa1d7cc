//! Queries `/members` and `/version` on the peer ports of other members.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::HOST;
use http::{Request, Response, StatusCode};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::peer_urls::local_address;
use crate::config::Config;
use crate::transport::{Credentials, dial_from, http_client};
use crate::types::ids::ClusterId;
use crate::types::url::Url;

/// Timeouts for querying the other initial members: in general, and right after discovery.
const RESTART_TIMEOUT: Duration = Duration::from_secs(1);
const NEW_MEMBER_TIMEOUT: Duration = Duration::from_millis(200);
/// Timeout for querying a member of the cluster that is to be joined.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The TLS credentials and source address with which peer ports are dialled.
#[derive(Clone, Copy)]
pub(super) struct Dialer<'a> {
    pub(super) credentials: Option<&'a Credentials>,
    pub(super) local_address: Option<IpAddr>,
}

impl<'a> Dialer<'a> {
    pub(super) fn for_member(config: &Config, credentials: Option<&'a Credentials>) -> Self {
        Self { credentials, local_address: local_address(config) }
    }
}

/// A member in the list that the peer port serves.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct ListedMember {
    pub(super) id: u64,
    #[serde(default, rename = "peerURLs")]
    pub(super) peer_urls: Vec<String>,
    #[serde(default)]
    pub(super) name: String,
    #[serde(default, rename = "clientURLs")]
    pub(super) client_urls: Vec<String>,
    #[serde(default, rename = "isLearner")]
    pub(super) is_learner: bool,
}

impl ListedMember {
    /// Whether the member has served: it publishes client URLs only after its Raft log has a vote.
    pub(super) fn has_served(&self) -> bool {
        !self.client_urls.is_empty()
    }
}

/// A cluster's ID and members, as one member reports them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ListedCluster {
    pub(super) id: ClusterId,
    pub(super) members: Vec<ListedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Versions {
    #[serde(rename = "etcdserver")]
    pub(super) server: String,
    #[serde(rename = "etcdcluster")]
    pub(super) cluster: String,
}

/// The peer URLs of the other initial members, sorted, which is the order in which etcd queries
/// them.
pub(super) fn others(config: &Config) -> Vec<Url> {
    let own = &config.member.name;
    let members = config.cluster.initial_members.iter().filter(|(name, _)| name != own);
    let mut urls: Vec<Url> = members.flat_map(|(_, urls)| urls.iter().cloned()).collect();
    urls.sort_by_key(ToString::to_string);
    urls
}

/// The cluster of the other initial members, if it already runs. Members that do not respond are
/// ignored, since initial members do not serve before the cluster exists.
pub(super) async fn running_cluster(
    config: &Config,
    dialer: Dialer<'_>,
    is_new: bool,
) -> Option<ListedCluster> {
    let limit = if is_new { NEW_MEMBER_TIMEOUT } else { RESTART_TIMEOUT };
    let others = others(config);
    let calls = others.iter().map(|url| members_within(url, dialer, limit));
    let mut calls: FuturesUnordered<_> = calls.collect();
    while let Some(result) = calls.next().await {
        if let Ok(cluster) = result {
            return Some(cluster);
        }
    }
    None
}

/// The member list from the first of `urls` that responds.
pub(super) async fn first_cluster(
    urls: &[Url],
    dialer: Dialer<'_>,
) -> Option<(Url, ListedCluster)> {
    for url in urls {
        match members_within(url, dialer, JOIN_TIMEOUT).await {
            Ok(cluster) => return Some((url.clone(), cluster)),
            Err(error) => {
                tracing::warn!(address = %url, %error, "failed to get cluster response");
            }
        }
    }
    None
}

async fn members_within(
    url: &Url,
    dialer: Dialer<'_>,
    limit: Duration,
) -> Result<ListedCluster, String> {
    let (cluster, members) = get(url, "/members", dialer, limit).await?;
    let id = cluster.as_deref().map(|text| u64::from_str_radix(text, 16));
    match id {
        Some(Ok(id)) => Ok(ListedCluster { id: ClusterId(id), members }),
        Some(Err(error)) => Err(format!("failed to parse cluster ID: {error}")),
        None => Err("the response has no cluster ID".to_owned()),
    }
}

pub(super) async fn versions(url: &Url, dialer: Dialer<'_>) -> Result<Versions, String> {
    get(url, "/version", dialer, JOIN_TIMEOUT).await.map(|(_, versions)| versions)
}

/// Gets JSON from a peer port; also returns the cluster ID header, if there is one.
async fn get<T: DeserializeOwned>(
    url: &Url,
    path: &str,
    dialer: Dialer<'_>,
    limit: Duration,
) -> Result<(Option<String>, T), String> {
    let request = fetch(url, path, dialer);
    let response = http_client::with_timeout(Some(limit), request).await;
    let (head, body) = response.map_err(|error| format!("{url}{path}: {error}"))?.into_parts();
    if head.status != StatusCode::OK {
        return Err(format!("{url}{path}: {}", head.status));
    }
    let parsed = serde_json::from_slice(&body);
    let parsed = parsed.map_err(|error| format!("failed to unmarshal {path}: {error}"))?;
    let cluster = head.headers.get("x-etcd-cluster-id").and_then(|id| id.to_str().ok());
    Ok((cluster.map(str::to_owned), parsed))
}

async fn fetch(url: &Url, path: &str, dialer: Dialer<'_>) -> Result<Response<Vec<u8>>, String> {
    // Force HTTP/1.1: on HTTP/2, the peer port of the Go etcd serves only gRPC.
    let tls = dialer.credentials.and_then(|held| held.live().client).map(|tls| {
        let mut tls = (*tls).clone();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Arc::new(tls)
    });
    let stream = dial_from(url, tls.as_ref(), dialer.local_address)
        .await
        .map_err(|error| error.to_string())?;
    let request = Request::get(path).header(HOST, &url.authority).body(String::new());
    http_client::fetch(stream, request.map_err(|error| error.to_string())?).await
}
