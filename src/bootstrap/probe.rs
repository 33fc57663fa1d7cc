//! Asking other members who belongs to their cluster.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::HOST;
use http::{Request, StatusCode};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::config::Config;
use crate::transport::{Credentials, dial};
use crate::types::ids::ClusterId;
use crate::types::url::Url;

/// How long a member may take that is asked before a cluster is founded.
const SHORT: Duration = Duration::from_secs(1);
const BRIEF: Duration = Duration::from_millis(200);
/// How long one may take that is asked to be joined.
const LONG: Duration = Duration::from_secs(10);
/// The largest answer taken, in bytes; thousands of members fit in.
const MOST: usize = 1 << 20;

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
    /// A member publishes its client URLs only after its own log has a vote.
    pub(super) fn has_served(&self) -> bool {
        !self.client_urls.is_empty()
    }
}

/// A cluster and its members, as one of them answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ListedCluster {
    pub(super) id: ClusterId,
    pub(super) members: Vec<ListedMember>,
}

/// The versions of a member.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Versions {
    #[serde(rename = "etcdserver")]
    pub(super) server: String,
    #[serde(rename = "etcdcluster")]
    pub(super) cluster: String,
}

/// Where the other first members are reached, sorted, as etcd asks them.
pub(super) fn others(config: &Config) -> Vec<Url> {
    let own = &config.member.name;
    let members = config.cluster.initial_members.iter().filter(|(name, _)| name != own);
    let mut urls: Vec<Url> = members.flat_map(|(_, urls)| urls.iter().cloned()).collect();
    urls.sort_by_key(ToString::to_string);
    urls
}

/// The cluster of the other founders, if it runs already. Members that do not answer do not count: those that are about
/// to found the cluster do not serve yet, and one that is new waits for them only briefly.
pub(super) async fn running_cluster(
    config: &Config,
    credentials: Option<&Credentials>,
    is_new: bool,
) -> Option<ListedCluster> {
    let limit = if is_new { BRIEF } else { SHORT };
    let others = others(config);
    let asked = others.iter().map(|url| members_within(url, credentials, limit));
    let mut asked: FuturesUnordered<_> = asked.collect();
    while let Some(answer) = asked.next().await {
        if let Ok(cluster) = answer {
            return Some(cluster);
        }
    }
    None
}

/// The cluster of the first of `urls` that answers.
pub(super) async fn first_cluster(
    urls: &[Url],
    credentials: Option<&Credentials>,
) -> Option<(Url, ListedCluster)> {
    for url in urls {
        match members_within(url, credentials, LONG).await {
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
    credentials: Option<&Credentials>,
    limit: Duration,
) -> Result<ListedCluster, String> {
    let (cluster, members) = get(url, "/members", credentials, limit).await?;
    let id = cluster.as_deref().map(|text| u64::from_str_radix(text, 16));
    match id {
        Some(Ok(id)) => Ok(ListedCluster { id: ClusterId(id), members }),
        Some(Err(error)) => Err(format!("failed to parse cluster ID: {error}")),
        None => Err("the answer names no cluster ID".to_owned()),
    }
}

/// The versions of a member.
pub(super) async fn versions(
    url: &Url,
    credentials: Option<&Credentials>,
) -> Result<Versions, String> {
    get(url, "/version", credentials, LONG).await.map(|(_, versions)| versions)
}

/// One question on the peer port: the id of the cluster that answers, if it says it, and the answer.
async fn get<T: DeserializeOwned>(
    url: &Url,
    path: &str,
    credentials: Option<&Credentials>,
    limit: Duration,
) -> Result<(Option<String>, T), String> {
    let asked = ask(url, path, credentials);
    match timeout(limit, asked).await {
        Ok(answer) => {
            let (cluster, body) = answer?;
            let read = serde_json::from_slice(&body);
            Ok((cluster, read.map_err(|error| format!("failed to unmarshal {path}: {error}"))?))
        }
        Err(_) => Err(format!("no answer to {url}{path} within {limit:?}")),
    }
}

async fn ask(
    url: &Url,
    path: &str,
    credentials: Option<&Credentials>,
) -> Result<(Option<String>, Vec<u8>), String> {
    // In HTTP/1.1: the Go etcd has nothing but gRPC for members that speak HTTP/2.
    let tls = credentials.and_then(|held| held.live().client).map(|tls| {
        let mut tls = (*tls).clone();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Arc::new(tls)
    });
    let stream = dial(url, tls.as_ref()).await.map_err(|error| error.to_string())?;
    let lost = |error: hyper::Error| format!("{url}{path}: {error}");
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(lost)?;
    let request = Request::get(path)
        .header(HOST, &url.authority)
        .body(Body::empty())
        .map_err(|error| error.to_string())?;
    let answered = async {
        let response = sender.send_request(request).await.map_err(lost)?;
        let (head, body) = response.into_parts();
        let body = to_bytes(Body::new(body), MOST).await.map_err(|error| error.to_string())?;
        if head.status != StatusCode::OK {
            return Err(format!("{url}{path}: {}", head.status));
        }
        let cluster = head.headers.get("x-etcd-cluster-id").and_then(|id| id.to_str().ok());
        Ok((cluster.map(str::to_owned), body.to_vec()))
    };
    tokio::pin!(answered);
    tokio::select! {
        answer = &mut answered => answer,
        // The end of the connection may be the end of the answer.
        _ = connection => answered.await,
    }
}
