//! Connections to the cluster: one for unary calls and others for streams, so that streams never
//! use up the member's per-connection stream limit and block unary calls.

use std::sync::Arc;

use arc_swap::ArcSwap;
use http::{HeaderMap, Request, Response};
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use super::services::framed;
use etcd_base::types::method::Method;
use etcd_net::client::{Availability, Client, ClientError, Options};

/// HTTP/2 recommends that servers allow at least this many concurrent streams (RFC 9113, section
/// 6.5.2).
const STREAMS_PER_CONNECTION: usize = 100;
/// HTTP/2 stream window: how much of one response the proxy buffers for a slow client.
pub(super) const STREAM_WINDOW: u32 = 1 << 20;

/// The proxy's gRPC clients for the cluster's current endpoints.
pub(super) struct Upstream {
    options: Mutex<Options>,
    current: ArcSwap<Client>,
    /// The gRPC clients for streams. Each `Arc`'s strong count tracks that client's open streams.
    stream_clients: Mutex<Vec<Arc<Client>>>,
    pub(super) availability: Arc<Availability>,
}

/// A gRPC client; holding this reference reserves one of its connection's concurrent streams.
pub(super) type StreamClient = Arc<Client>;

impl Upstream {
    /// Creates the proxy's client of the cluster, without connecting yet.
    pub(super) fn new(options: Options) -> Result<Self, ClientError> {
        let options = Options { stream_window: STREAM_WINDOW, ..options };
        let availability = Arc::default();
        let current = ArcSwap::from_pointee(Client::for_proxy(&options, &availability)?);
        Ok(Self {
            options: Mutex::new(options),
            current,
            stream_clients: Mutex::default(),
            availability,
        })
    }

    /// The gRPC client for unary calls to the cluster.
    pub(super) fn client(&self) -> Arc<Client> {
        self.current.load_full()
    }

    /// A client with room for another gRPC stream. Fails if a new one cannot read the TLS files.
    pub(super) fn stream_client(&self) -> Result<StreamClient, Status> {
        let mut stream_clients = self.stream_clients.lock();
        stream_clients.retain(|client| Arc::strong_count(client) > 1);
        if let Some(free) =
            stream_clients.iter().find(|client| Arc::strong_count(client) <= STREAMS_PER_CONNECTION)
        {
            return Ok(Arc::clone(free));
        }
        let made = Client::for_proxy(&self.options.lock(), &self.availability);
        let made = Arc::new(made.map_err(|error| unusable(&error))?);
        stream_clients.push(Arc::clone(&made));
        Ok(made)
    }

    /// A client for probing one endpoint, whose connection does not mark the endpoint as in use.
    pub(super) fn probe_client(&self, endpoint: &str) -> Result<Client, ClientError> {
        let options = self.options.lock().clone();
        let options =
            Options { endpoints: vec![endpoint.to_owned()], persistent: false, ..options };
        Client::for_proxy(&options, &Arc::default())
    }

    /// The endpoints as configured or last synced.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.options.lock().endpoints.clone()
    }

    /// Sends new calls to these endpoints; calls in flight are not moved. Rereads the TLS files.
    pub(super) fn set_endpoints(&self, endpoints: Vec<String>) -> Result<(), ClientError> {
        let mut options = self.options.lock();
        let changed = Options { endpoints, ..options.clone() };
        self.current.store(Arc::new(Client::for_proxy(&changed, &self.availability)?));
        *options = changed;
        self.stream_clients.lock().clear();
        Ok(())
    }
}

fn unusable(error: &ClientError) -> Status {
    Status::unavailable(format!("the proxy cannot connect to the cluster: {error}"))
}

/// Calls a method of the cluster with one request message.
pub(super) async fn send_message(
    client: &Client,
    method: Method,
    metadata: HeaderMap,
    message: &[u8],
) -> Result<Response<Body>, Status> {
    send_body(client, method, metadata, Body::new(axum::body::Body::from(framed(message)))).await
}

/// Calls a method of the cluster with a body of length-prefixed messages.
pub(super) async fn send_body(
    client: &Client,
    method: Method,
    metadata: HeaderMap,
    body: Body,
) -> Result<Response<Body>, Status> {
    let path = format!("/{}/{}", method.service(), method.name());
    let mut request = Request::new(body);
    *request.method_mut() = http::Method::POST;
    *request.version_mut() = http::Version::HTTP_2;
    *request.uri_mut() = path.parse().map_err(|_| Status::internal("invalid method path"))?;
    *request.headers_mut() = metadata;
    client.transport().call(request).await.map_err(|error| unreached(client, &error))
}

fn unreached(client: &Client, error: &tonic::transport::Error) -> Status {
    let why = client.last_dial_error().unwrap_or_else(|| chain(error));
    Status::unavailable(format!("no member of the cluster responds to the proxy: {why}"))
}

/// An error followed by its sources; tonic's own message alone does not name the cause.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text = format!("{text}: {next}");
        cause = next.source();
    }
    text
}
