//! The HTTP client of API version 2. It tries endpoints in turn, and words errors as etcd's Go
//! client does.

use std::cell::{Cell, OnceCell};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use rustls::ClientConfig;
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::settings::{
    DEBUG, DISCOVERY_SRV, DISCOVERY_SRV_NAME, INSECURE_DISCOVERY, NO_SYNC, TIMEOUT, TOTAL_TIMEOUT,
};
use super::{failure, plain_failure, settings};
use etcd_base::args::Values;
use etcd_base::types::go_formats::nil_as_empty;
use etcd_base::types::url::Url;
use etcd_command::Environment;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::srv_endpoints::discover;
use etcd_config::Tls;
use etcd_net::client::v2;
use etcd_net::transport::{DialError, dial_as, http_client};

/// The limit for a response is high because a recursive listing holds the whole store.
const MAX_RESPONSE_BYTES: usize = 2 << 30;

pub(super) type Response = http::Response<Vec<u8>>;

/// An HTTP request of API version 2, not yet bound to an endpoint.
pub(super) struct Request {
    pub(super) method: Method,
    /// The path and query of the request's URL.
    pub(super) target: String,
    /// The content type and text of the request's body.
    pub(super) body: Option<(&'static str, String)>,
    /// Whether the request may be retried on another endpoint after one may have executed it.
    pub(super) is_repeatable: bool,
}

impl Request {
    pub(super) fn get(target: impl Into<String>) -> Self {
        Self { method: Method::GET, target: target.into(), body: None, is_repeatable: true }
    }
}

#[derive(Debug)]
pub(super) enum Error {
    /// No connection was made, so nothing was sent.
    Unreachable(String),
    /// `--total-timeout` has expired.
    Deadline,
    /// Every endpoint failed, each with one of these errors.
    Cluster(Vec<Self>),
    Other(String),
}

impl Error {
    /// The error for an unexpected HTTP status, with the server's reason if it gave one.
    pub(super) fn unexpected(response: &Response) -> Self {
        let status = response.status().as_u16();
        Self::Other(format!("unexpected status code {status}{}", hint(response)))
    }

    /// Converts to a failure that is printed after `Error:`, listing each endpoint's error.
    pub(super) fn into_failure(self, exit: ExitKind) -> Failure {
        let Self::Cluster(errors) = &self else { return failure(exit, self) };
        let details =
            errors.iter().enumerate().map(|(number, error)| format!("error #{number}: {error}\n"));
        failure(exit, format!("{self}\n{}", details.collect::<String>()))
    }

    fn is_of_connection(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Deadline => true,
            Self::Cluster(errors) => errors.iter().all(Self::is_of_connection),
            Self::Other(_) => false,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(text) | Self::Other(text) => out.write_str(text),
            Self::Deadline => out.write_str("context deadline exceeded"),
            Self::Cluster(errors) => {
                out.write_str("client: etcd cluster is unavailable or misconfigured")?;
                let mut errors = errors.iter().enumerate();
                errors.try_for_each(|(number, error)| writeln!(out, "; error #{number}: {error}"))
            }
        }
    }
}

#[derive(Deserialize)]
pub(super) struct Refusal {
    #[serde(default, rename = "errorCode")]
    pub(super) code: u64,
    pub(super) message: String,
    #[serde(default)]
    pub(super) cause: String,
    #[serde(default)]
    pub(super) index: u64,
}

/// A `hint:` line with the server's reason, for responses of which etcd's client reports only the
/// status.
pub(super) fn hint(response: &Response) -> String {
    match serde_json::from_slice::<Refusal>(response.body()) {
        Ok(Refusal { message, cause, .. }) if cause.is_empty() => format!("\nhint: {message}"),
        Ok(Refusal { cause, .. }) => format!("\nhint: {cause}"),
        Err(_) if response.status() == StatusCode::NOT_FOUND => {
            "\nhint: members serve API version 2 only with --enable-v2".to_owned()
        }
        Err(_) => String::new(),
    }
}

#[derive(Deserialize)]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) name: String,
    #[serde(rename = "peerURLs", deserialize_with = "nil_as_empty")]
    pub(super) peer_urls: Vec<String>,
    #[serde(rename = "clientURLs", deserialize_with = "nil_as_empty")]
    pub(super) client_urls: Vec<String>,
}

/// Decodes the JSON body of a response, which must have this status.
pub(super) fn decode<'a, T: Deserialize<'a>>(
    response: &'a Response,
    status: StatusCode,
) -> Result<T, Error> {
    if response.status() != status {
        return Err(Error::unexpected(response));
    }
    serde_json::from_slice(response.body()).map_err(|error| Error::Other(error.to_string()))
}

pub(super) struct Client {
    endpoints: Vec<String>,
    /// The endpoint that responded last, and is tried first.
    pinned: Cell<usize>,
    tls_files: Tls,
    /// Built on first use, because loading the system's CA bundle takes longer than a request.
    tls: OnceCell<Result<Arc<ClientConfig>, String>>,
    server_name: Option<String>,
    user: Option<(String, String)>,
    header_timeout: Duration,
    total_timeout: Duration,
    debug: bool,
}

impl Client {
    /// Creates a v2 API client of the configured endpoints, not yet synced with the member list.
    pub(super) async fn new(
        values: &mut Values,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        settings::read_variables(values, environment)?;
        let discovered = discover(
            values.text(&DISCOVERY_SRV),
            values.text(&DISCOVERY_SRV_NAME),
            values.get(&INSECURE_DISCOVERY),
        );
        let (endpoints, server_name) =
            match discovered.await.map_err(|text| Failure::new(ExitKind::Error, text))? {
                Some(found) => (found.endpoints, found.server_name),
                None => (settings::endpoints(values), None),
            };
        endpoints
            .iter()
            .try_for_each(|endpoint| split(endpoint).map(drop))
            .map_err(plain_failure)?;
        if endpoints.is_empty() {
            return Err(plain_failure("client: no endpoints available"));
        }
        let client = Self {
            endpoints,
            pinned: Cell::new(0),
            tls_files: settings::tls_files(values),
            tls: OnceCell::new(),
            server_name,
            user: settings::user(values)?,
            header_timeout: values.get(&TIMEOUT),
            total_timeout: values.get(&TOTAL_TIMEOUT),
            debug: values.get(&DEBUG),
        };
        if client.tls_files != Tls::default() {
            client.tls().map_err(plain_failure)?;
        }
        Ok(client)
    }

    fn tls(&self) -> Result<Arc<ClientConfig>, String> {
        self.tls.get_or_init(|| settings::tls(&self.tls_files)).clone()
    }

    /// A client of the URLs that the members advertise, unless `--no-sync` is given.
    pub(super) async fn connect(
        values: &mut Values,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        let mut client = Self::new(values, environment).await?;
        if !values.get(&NO_SYNC) {
            match client.members().await {
                Ok(members) => client.use_urls_of(members)?,
                Err(error) if error.is_of_connection() => {
                    return Err(error.into_failure(ExitKind::BadConnection));
                }
                // Ignore other errors of fetching the member list: the actual request reports them,
                // or works without the list.
                Err(_) => {}
            }
        }
        if client.debug {
            eprintln!("Cluster-Endpoints: {}", client.endpoints.join(", "));
        }
        Ok(client)
    }

    /// Switches to the members' client URLs. The member that just responded stays first, so that a
    /// script reads its own writes.
    fn use_urls_of(&mut self, members: Vec<Member>) -> Result<(), Failure> {
        let urls: Vec<String> = members.into_iter().flat_map(|member| member.client_urls).collect();
        if urls.is_empty() {
            let why = "client: no endpoints available\nhint: no member advertises a client URL; try --no-sync";
            return Err(failure(super::SERVER_ERROR, why));
        }
        let responded = self.endpoints.get(self.pinned.get());
        self.pinned.set(urls.iter().position(|url| Some(url) == responded).unwrap_or_default());
        self.endpoints = urls;
        Ok(())
    }

    pub(super) async fn members(&self) -> Result<Vec<Member>, Error> {
        #[derive(Deserialize)]
        struct List {
            #[serde(deserialize_with = "nil_as_empty")]
            members: Vec<Member>,
        }
        let response = self.send(&Request::get("/v2/members")).await?;
        decode::<List>(&response, StatusCode::OK).map(|list| list.members)
    }

    /// Sends a request within `--total-timeout`.
    pub(super) async fn send(&self, request: &Request) -> Result<Response, Error> {
        timeout(self.total_timeout, self.poll(request)).await.unwrap_or(Err(Error::Deadline))
    }

    /// Sends a request without `--total-timeout`; only the response headers must arrive in time.
    pub(super) async fn poll(&self, request: &Request) -> Result<Response, Error> {
        let mut errors = Vec::new();
        let endpoints = self.endpoints.iter().enumerate().cycle().skip(self.pinned.get());
        for (position, endpoint) in endpoints.take(self.endpoints.len()) {
            let error = match self.send_to(endpoint, request, self.header_timeout).await {
                Ok(response) if response.status().is_server_error() => {
                    server_error(endpoint, &response)
                }
                Ok(response) => {
                    self.pinned.set(position);
                    return Ok(response);
                }
                Err(error) => error,
            };
            let is_last = errors.len() + 1 == self.endpoints.len();
            if !request.is_repeatable && (is_last || !matches!(error, Error::Unreachable(_))) {
                return Err(error);
            }
            errors.push(error);
        }
        Err(Error::Cluster(errors))
    }

    /// Sends a request to one endpoint, whose response must begin within `header_timeout` unless that is zero.
    pub(super) async fn send_to(
        &self,
        endpoint: &str,
        request: &Request,
        header_timeout: Duration,
    ) -> Result<Response, Error> {
        let (url, prefix) = split(endpoint).map_err(Error::Other)?;
        let tls = url.scheme.is_tls().then(|| self.tls()).transpose().map_err(Error::Other)?;
        let request = self.build(&url, prefix, request)?;
        let has_begun = Cell::new(header_timeout.is_zero());
        let exchange = async {
            let dialled = dial_as(&url, tls.as_ref(), self.server_name.as_deref()).await;
            let connection = dialled.map_err(|error| match error {
                DialError::Connect { .. } => Error::Unreachable(error.to_string()),
                _ => Error::Other(error.to_string()),
            })?;
            let response = http_client::send(connection, request).await;
            has_begun.set(true);
            http_client::read_body(response.map_err(Error::Other)?, MAX_RESPONSE_BYTES)
                .await
                .map_err(Error::Other)
        };
        let is_late = async {
            sleep(header_timeout).await;
            !has_begun.get()
        };
        tokio::select! {
            response = exchange => response,
            true = is_late => Err(Error::Other(format!("client: endpoint {endpoint} exceeded header timeout"))),
        }
    }

    fn build(
        &self,
        url: &Url,
        prefix: &str,
        request: &Request,
    ) -> Result<http::Request<String>, Error> {
        let Request { method, target, body, .. } = request;
        if self.debug {
            let data = body.as_ref().map(|(_, body)| format!(" -d {body:?}")).unwrap_or_default();
            eprintln!("cURL Command: curl -X {method} {url}{prefix}{target}{data}");
        }
        let head = v2::request_head(method.clone(), url, &format!("{prefix}{target}"));
        v2::request(head, self.user.as_ref(), body.clone()).map_err(Error::Other)
    }
}

fn server_error(endpoint: &str, response: &Response) -> Error {
    let what = match response.status() {
        StatusCode::INTERNAL_SERVER_ERROR | StatusCode::SERVICE_UNAVAILABLE => {
            "has no leader".to_owned()
        }
        other => format!("returns server error [{}]", other.canonical_reason().unwrap_or_default()),
    };
    Error::Other(format!("client: etcd member {endpoint} {what}{}", hint(response)))
}

/// Splits an endpoint into its server URL, whose port is optional, and a path prefix, as used
/// behind a reverse proxy.
fn split(endpoint: &str) -> Result<(Url, &str), String> {
    let (scheme, rest) = endpoint.split_once("://").unwrap_or_default();
    let (server, prefix) = match rest.find('/').filter(|_| !scheme.starts_with("unix")) {
        Some(slash) => endpoint.split_at(endpoint.len() - rest.len() + slash),
        None => (endpoint, ""),
    };
    let port = if scheme == "https" { 443 } else { 80 };
    let url = Url::parse(server)
        .or_else(|error| Url::parse(&format!("{server}:{port}")).map_err(|_| error));
    Ok((url.map_err(|error| error.to_string())?, prefix.trim_end_matches('/')))
}
