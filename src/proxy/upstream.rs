//! Connections to the cluster: one for calls that are answered at once, and more for streams, so that the limit of
//! streams that a member has for a connection never lets the former wait for the latter.

use std::sync::Arc;

use arc_swap::ArcSwap;
use http::{HeaderMap, Request, Response};
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use crate::client::{Availability, Client, ClientError, Options};

/// Streams on one connection. HTTP/2 recommends that servers allow no fewer (RFC 9113, section 6.5.2).
const STREAMS_PER_CONNECTION: usize = 100;
/// What the proxy holds of one answer that its client reads slowly.
pub(super) const STREAM_WINDOW: u32 = 1 << 20;

/// Connections to the members that are known at the moment.
pub(super) struct Upstream {
    options: Mutex<Options>,
    current: ArcSwap<Client>,
    /// Each with one reference for each of its streams.
    stream_clients: Mutex<Vec<Arc<Client>>>,
    pub(super) availability: Arc<Availability>,
}

/// A client with room for one stream, as long as this reference is held.
pub(super) type StreamClient = Arc<Client>;

impl Upstream {
    /// Connects to nothing yet.
    ///
    /// # Errors
    /// If the options cannot be used.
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

    /// For calls that are answered at once.
    pub(super) fn client(&self) -> Arc<Client> {
        self.current.load_full()
    }

    /// For a stream.
    ///
    /// # Errors
    /// If the files for TLS cannot be read any more.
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

    /// A client of one endpoint alone, whose connection does not count as a use of it.
    ///
    /// # Errors
    /// If the files for TLS cannot be read any more.
    pub(super) fn probe_client(&self, endpoint: &str) -> Result<Client, ClientError> {
        let options = self.options.lock().clone();
        Client::lazy(&Options {
            endpoints: vec![endpoint.to_owned()],
            persistent: false,
            ..options
        })
    }

    /// The members that are asked, as they were given.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.options.lock().endpoints.clone()
    }

    /// Goes to other members from now on; calls under way stay where they are. The files for TLS are read again.
    ///
    /// # Errors
    /// If the options cannot be used.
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

/// Makes one call of a method by its path.
///
/// # Errors
/// If no member answers.
pub(super) async fn call(
    client: &Client,
    path: &str,
    metadata: HeaderMap,
    body: Body,
) -> Result<Response<Body>, Status> {
    let mut request = Request::new(body);
    *request.method_mut() = http::Method::POST;
    *request.version_mut() = http::Version::HTTP_2;
    *request.uri_mut() = path.parse().map_err(|_| Status::internal("a path that is none"))?;
    *request.headers_mut() = metadata;
    client.transport().call(request).await.map_err(|error| unreached(client, &error))
}

fn unreached(client: &Client, error: &tonic::transport::Error) -> Status {
    let why = client.last_dial_error().unwrap_or_else(|| chain(error));
    Status::unavailable(format!("no member of the cluster answers the proxy: {why}"))
}

/// An error with its causes, the last of which says what happened.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text = format!("{text}: {next}");
        cause = next.source();
    }
    text
}
