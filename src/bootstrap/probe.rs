//! HTTP requests to the peer ports of other members, such as for `/members` and `/version`.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::HOST;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use rustls::{AlertDescription, CertificateError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;

use super::peer_urls::local_address;
use crate::config::{Config, MemberFile};
use crate::transport::{Connection, Credentials, DialError, dial_from, http_client};
use crate::types::ids::ClusterId;
use crate::types::url::Url;

/// Timeouts for querying the other initial members: in general, and right after discovery.
pub(super) const RESTART_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const NEW_MEMBER_TIMEOUT: Duration = Duration::from_millis(200);
/// Timeout for querying a member of the cluster that is to be joined.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedMember {
    pub id: u64,
    #[serde(default, rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(default)]
    pub name: String,
    #[serde(default, rename = "clientURLs")]
    pub client_urls: Vec<String>,
    #[serde(default, rename = "isLearner")]
    pub is_learner: bool,
}

impl ListedMember {
    /// Whether the member has served: it publishes client URLs only after its Raft log has a vote.
    pub(super) fn has_served(&self) -> bool {
        !self.client_urls.is_empty()
    }

    /// Whether the member has exactly these peer URLs, compared as text.
    pub(super) fn has_urls(&self, urls: &[Url]) -> bool {
        let mut written: Vec<String> = urls.iter().map(ToString::to_string).collect();
        let mut reached = self.peer_urls.clone();
        written.sort_unstable();
        reached.sort_unstable();
        written == reached
    }
}

/// A cluster's ID and members, as one member reports them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ListedCluster {
    pub(super) id: ClusterId,
    pub(super) members: Vec<ListedMember>,
}

impl ListedCluster {
    /// Whether the cluster has come into being, as opposed to founders that wait for each other.
    pub(super) fn has_served(&self) -> bool {
        self.members.iter().any(ListedMember::has_served)
    }

    /// The member at this one's advertised peer URLs.
    pub(super) fn local_member(&self, config: &Config) -> Option<&ListedMember> {
        let urls = &config.member.initial_advertise_peer_urls;
        self.members.iter().find(|member| member.has_urls(urls))
    }

    /// The member at this one's advertised peer URLs, if it has not served yet.
    pub(super) fn expected_member(&self, config: &Config) -> Option<&ListedMember> {
        self.local_member(config).filter(|member| !member.has_served())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Versions {
    #[serde(rename = "etcdserver")]
    pub(super) server: String,
    #[serde(rename = "etcdcluster")]
    pub(super) cluster: String,
}

/// Why a peer port gave no usable response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) reason: String,
    /// Whether something is there that turned the request down or made no sense, so that it may be
    /// a running member.
    pub(super) is_refusal: bool,
}

/// The responses of several peer ports to one request.
#[derive(Debug)]
pub(super) struct Survey<T> {
    /// Sorted by URL.
    pub(super) views: Vec<(Url, T)>,
    pub(super) failures: Vec<(Url, Failure)>,
}

impl<T> Survey<T> {
    /// Calls all `urls` at once, until each has had its say or one response `is_enough`.
    pub(super) async fn of<'a, F: Future<Output = Result<T, Failure>>>(
        urls: &'a [Url],
        call: impl Fn(&'a Url) -> F,
        is_enough: impl Fn(&T) -> bool,
    ) -> Self {
        let mut calls = FuturesUnordered::new();
        for url in urls {
            let response = call(url);
            calls.push(async move { (url.clone(), response.await) });
        }
        let mut views = Vec::new();
        let mut failures = Vec::new();
        while !views.last().is_some_and(|(_, view)| is_enough(view)) {
            match calls.next().await {
                Some((url, Ok(view))) => views.push((url, view)),
                Some((url, Err(failure))) => failures.push((url, failure)),
                None => break,
            }
        }
        views.sort_by_key(|(url, _)| url.to_string());
        Self { views, failures }
    }

    /// The reasons of all failures on one line; `None` if there were none.
    pub(super) fn reasons(&self) -> Option<String> {
        let reasons: Vec<&str> = self.failures.iter().map(|(_, it)| it.reason.as_str()).collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

/// The peer URLs of the other members in `--initial-cluster` and in the member file.
pub(super) fn sources(config: &Config, file: Option<&MemberFile>) -> Vec<Url> {
    let own = &config.member.name;
    let members = config.cluster.initial_members.iter().filter(|(name, _)| name != own);
    let recorded = file.into_iter().flat_map(MemberFile::others).flat_map(|it| &it.peer_urls);
    let recorded = recorded.filter_map(|url| Url::parse(url).ok());
    distinct(config, members.flat_map(|(_, urls)| urls.iter().cloned()).chain(recorded).collect())
}

/// Sorts peer URLs, and drops repeated ones and this member's own.
pub(super) fn distinct(config: &Config, mut urls: Vec<Url>) -> Vec<Url> {
    urls.retain(|url| !config.member.initial_advertise_peer_urls.contains(url));
    urls.sort_by_key(ToString::to_string);
    urls.dedup();
    urls
}

/// The member lists at `urls`, until one of them `is_enough`.
pub(super) async fn clusters(
    urls: &[Url],
    dialer: Dialer<'_>,
    limit: Duration,
    is_enough: impl Fn(&ListedCluster) -> bool,
) -> Survey<ListedCluster> {
    Survey::of(urls, |url| members_within(url, dialer, limit), is_enough).await
}

/// The member list from the first of `urls` that responds.
pub(super) async fn first_cluster(
    urls: &[Url],
    dialer: Dialer<'_>,
) -> Option<(Url, ListedCluster)> {
    for url in urls {
        match members_within(url, dialer, JOIN_TIMEOUT).await {
            Ok(cluster) => return Some((url.clone(), cluster)),
            Err(failure) => failure.log(url),
        }
    }
    None
}

impl Failure {
    fn refusal(reason: String) -> Self {
        Self { reason, is_refusal: true }
    }

    pub(super) fn log(&self, url: &Url) {
        tracing::warn!(address = %url, error = self.reason, "failed to get cluster response");
    }
}

async fn members_within(
    url: &Url,
    dialer: Dialer<'_>,
    limit: Duration,
) -> Result<ListedCluster, Failure> {
    let (head, members) = call(url, "/members", None, dialer, limit).await?;
    let cluster = head.get("x-etcd-cluster-id").and_then(|id| id.to_str().ok());
    let reason = match cluster.map(|text| u64::from_str_radix(text, 16)) {
        Some(Ok(id)) => return Ok(ListedCluster { id: ClusterId(id), members }),
        Some(Err(error)) => format!("failed to parse cluster ID: {error}"),
        None => "the response has no cluster ID".to_owned(),
    };
    Err(Failure::refusal(format!("{url}/members: {reason}")))
}

pub(super) async fn versions(url: &Url, dialer: Dialer<'_>) -> Result<Versions, Failure> {
    get(url, "/version", dialer, JOIN_TIMEOUT).await
}

/// Gets JSON from a peer port.
pub(super) async fn get<T: DeserializeOwned>(
    url: &Url,
    path: &str,
    dialer: Dialer<'_>,
    limit: Duration,
) -> Result<T, Failure> {
    Ok(call(url, path, None, dialer, limit).await?.1)
}

/// The status with which a peer port responds to a `GET`, if it does.
pub(super) async fn status(
    url: &Url,
    path: &str,
    dialer: Dialer<'_>,
    limit: Duration,
) -> Option<StatusCode> {
    Some(timeout(limit, fetch(url, path, None, dialer)).await.ok()?.ok()?.status())
}

/// Posts JSON to a peer port, which responds with JSON.
pub(super) async fn post<T: DeserializeOwned>(
    url: &Url,
    path: &str,
    body: &impl Serialize,
    dialer: Dialer<'_>,
    limit: Duration,
) -> Result<T, Failure> {
    let body = serde_json::to_string(body).map_err(|error| Failure::refusal(error.to_string()))?;
    Ok(call(url, path, Some(body), dialer, limit).await?.1)
}

async fn call<T: DeserializeOwned>(
    url: &Url,
    path: &str,
    body: Option<String>,
    dialer: Dialer<'_>,
    limit: Duration,
) -> Result<(HeaderMap, T), Failure> {
    let response = timeout(limit, fetch(url, path, body, dialer)).await.unwrap_or_else(|_| {
        Err(Failure { reason: format!("no response within {limit:?}"), is_refusal: false })
    });
    let parsed = response.and_then(|response| {
        let (head, body) = response.into_parts();
        if head.status != StatusCode::OK {
            return Err(Failure::refusal(head.status.to_string()));
        }
        let parsed = serde_json::from_slice(&body);
        let parsed =
            parsed.map_err(|error| Failure::refusal(format!("failed to unmarshal: {error}")))?;
        Ok((head.headers, parsed))
    });
    parsed.map_err(|it| Failure { reason: format!("{url}{path}: {}", it.reason), ..it })
}

/// A connection that ends without a word is no refusal: a proxy does that for a member that is down.
async fn fetch(
    url: &Url,
    path: &str,
    body: Option<String>,
    dialer: Dialer<'_>,
) -> Result<Response<Vec<u8>>, Failure> {
    // Force HTTP/1.1: on HTTP/2, the peer port of the Go etcd serves only gRPC.
    let tls = dialer.credentials.and_then(|held| {
        held.refresh();
        let mut tls = (*held.live().client?).clone();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Some(Arc::new(tls))
    });
    let stream = dial_from(url, tls.as_ref(), dialer.local_address).await.map_err(|error| {
        let is_refusal = match &error {
            DialError::Connect { .. } => false,
            DialError::Handshake { source, .. } => {
                source.kind() == ErrorKind::InvalidData && !is_not_allowed(source)
            }
            _ => true,
        };
        Failure { reason: error.to_string(), is_refusal }
    })?;
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let request = Request::builder().method(method).uri(path).header(HOST, &url.authority);
    let request = request.body(body.unwrap_or_default());
    let request = request.map_err(|error| Failure::refusal(error.to_string()))?;
    // A completed TLS handshake shows a server. Otherwise the first byte of the response does.
    let is_heard = Arc::new(AtomicBool::new(url.scheme.is_tls()));
    let stream = Box::new(Overheard { inner: stream, is_heard: Arc::clone(&is_heard) });
    let response = http_client::fetch(stream, request).await;
    response.map_err(|reason| Failure { reason, is_refusal: is_heard.load(Ordering::Relaxed) })
}

/// Whether `--peer-cert-allowed-cn` or `--peer-cert-allowed-hostname` of either end has excluded the
/// other. Then the two are no peers by the operator's word, and as in etcd the rest found without it.
fn is_not_allowed(error: &io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|cause| cause.downcast_ref()),
        Some(
            rustls::Error::AlertReceived(AlertDescription::AccessDenied)
                | rustls::Error::InvalidCertificate(
                    CertificateError::ApplicationVerificationFailure
                )
        )
    )
}

/// A connection that notes whether a possible peer has sent anything.
struct Overheard {
    inner: Connection,
    is_heard: Arc<AtomicBool>,
}

impl AsyncRead for Overheard {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.inner).poll_read(context, buffer);
        self.is_heard.fetch_or(buffer.filled().len() > before, Ordering::Relaxed);
        if matches!(&read, Poll::Ready(Err(error)) if is_not_allowed(error)) {
            self.is_heard.store(false, Ordering::Relaxed);
        }
        read
    }
}

impl AsyncWrite for Overheard {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
