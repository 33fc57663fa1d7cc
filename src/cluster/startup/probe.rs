//! HTTP requests to the peer ports of other members, such as for `/members` and `/version`.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::HOST;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use rustls::{AlertDescription, CertificateError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::peer_urls::local_address;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::ids::ClusterId;
use etcd_base::types::url::Url;
use etcd_config::Config;
use etcd_lifecycle::{Failure, ListedCluster, Starting, Survey, Witness};
use etcd_net::transport::{
    Credentials, DialError, Metrics, Observed, Observer, TlsError, dial_from, http_client, look_up,
};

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

/// The credentials with which a command calls the peer ports in the member's place. Members
/// with `--peer-auto-tls` demand no certificate, so the command needs none from the data directory.
pub fn peer_credentials(config: &Config) -> Result<Option<Credentials>, TlsError> {
    let open = || {
        let metrics = Metrics::new(&Registry::new());
        Credentials::open_for_peers(config.peer_tls.clone(), config.tls.clone(), metrics)
    };
    (config.peer_tls.cert_file.is_some() || config.peer_tls.auto).then(open).transpose()
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Versions {
    #[serde(rename = "etcdserver")]
    pub(super) server: String,
    #[serde(rename = "etcdcluster")]
    pub(super) cluster: String,
}

/// Calls all `urls` at once, until each has had its say or one response `is_enough`.
pub(super) async fn survey<'a, T, F: Future<Output = Result<T, Failure>>>(
    urls: &'a [Url],
    call: impl Fn(&'a Url) -> F,
    is_enough: impl Fn(&Url, &T) -> bool,
) -> Survey<T> {
    let mut calls = FuturesUnordered::new();
    for url in urls {
        let response = call(url);
        calls.push(async move { (url.clone(), response.await) });
    }
    let mut views = Vec::new();
    let mut failures = Vec::new();
    while !views.last().is_some_and(|(url, view)| is_enough(url, view)) {
        match calls.next().await {
            Some((url, Ok(view))) => views.push((url, view)),
            Some((url, Err(failure))) => failures.push((url, failure)),
            None => break,
        }
    }
    views.sort_by_key(|(url, _)| url.to_string());
    Survey { views, failures }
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
    is_enough: impl Fn(&Url, &ListedCluster) -> bool,
) -> Survey<ListedCluster> {
    survey(urls, |url| members_within(url, dialer, limit), is_enough).await
}

/// The member list from the first of `urls` that responds.
pub(super) async fn first_cluster(
    urls: &[Url],
    dialer: Dialer<'_>,
) -> Option<(Url, ListedCluster)> {
    for url in urls {
        match members_within(url, dialer, JOIN_TIMEOUT).await {
            Ok(cluster) => return Some((url.clone(), cluster)),
            Err(failure) => log_failure(url, &failure),
        }
    }
    None
}

fn refusal(reason: String) -> Failure {
    Failure { reason, is_refusal: true, starting: None }
}

pub(super) fn log_failure(url: &Url, failure: &Failure) {
    tracing::warn!(address = %url, error = failure.reason, "failed to get cluster response");
}

pub(super) async fn members_within(
    url: &Url,
    dialer: Dialer<'_>,
    limit: Duration,
) -> Result<ListedCluster, Failure> {
    let (head, members) = call(url, "/members", None, dialer, limit).await?;
    let header = |name: &str| head.get(name)?.to_str().ok();
    let witness = Witness::from_headers(header);
    let reason = match header("x-etcd-cluster-id").map(|text| u64::from_str_radix(text, 16)) {
        Some(Ok(id)) => return Ok(ListedCluster { id: ClusterId(id), members, witness }),
        Some(Err(error)) => format!("failed to parse cluster ID: {error}"),
        None => "the response has no cluster ID".to_owned(),
    };
    Err(refusal(format!("{url}/members: {reason}")))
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
    let body = serde_json::to_string(body).map_err(|error| refusal(error.to_string()))?;
    Ok(call(url, path, Some(body), dialer, limit).await?.1)
}

async fn call<T: DeserializeOwned>(
    url: &Url,
    path: &str,
    body: Option<String>,
    dialer: Dialer<'_>,
    limit: Duration,
) -> Result<(HeaderMap, T), Failure> {
    look_up(url).await.map_err(|error| Failure::silence(format!("{url}{path}: {error}")))?;
    let response = timeout(limit, fetch(url, path, body, dialer))
        .await
        .unwrap_or_else(|_| Err(Failure::silence(format!("no response within {limit:?}"))));
    let parsed = response.and_then(|response| {
        let (head, body) = response.into_parts();
        if head.status != StatusCode::OK {
            let starting = head.headers.get(Starting::HEADER);
            let starting = starting.and_then(|value| Starting::parse(value.to_str().ok()?));
            let is_refusal = starting != Some(Starting::Empty);
            return Err(Failure { reason: head.status.to_string(), is_refusal, starting });
        }
        let parsed = serde_json::from_slice(&body);
        let parsed = parsed.map_err(|error| refusal(format!("failed to unmarshal: {error}")))?;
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
        Failure { reason: error.to_string(), is_refusal, starting: None }
    })?;
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let request = Request::builder().method(method).uri(path).header(HOST, &url.authority);
    let request = request.header(Witness::LINEAGE, "wanted");
    let request = request.body(body.unwrap_or_default());
    let request = request.map_err(|error| refusal(error.to_string()))?;
    // A completed TLS handshake shows a server. Otherwise the first byte of the response does.
    let is_heard = Arc::new(AtomicBool::new(url.scheme.is_tls()));
    let stream = Box::new(Observed::new(stream, Heard(Arc::clone(&is_heard))));
    let response = http_client::fetch(stream, request).await;
    response.map_err(|reason| Failure {
        reason,
        is_refusal: is_heard.load(Ordering::Relaxed),
        starting: None,
    })
}

/// Whether `--peer-cert-allowed-cn` or `--peer-cert-allowed-hostname` of either end has excluded the
/// other. Then the two are no peers by the operator's word.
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

/// Notes whether a possible peer has sent anything.
struct Heard(Arc<AtomicBool>);

impl Observer for Heard {
    fn on_read(&mut self, bytes: usize) {
        self.0.fetch_or(bytes > 0, Ordering::Relaxed);
    }

    fn on_read_error(&mut self, error: &io::Error) {
        if is_not_allowed(error) {
            self.0.store(false, Ordering::Relaxed);
        }
    }
}
