//! Accepts connections and serves HTTP/1.1 and HTTP/2 on them until asked to stop.

use std::future::pending;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tower::{Service, ServiceExt};

use super::BoxError;
use super::client_departure::DisconnectDetector;
use super::client_expiry::ClientEnd;
use super::connection_memory::{Account, Memory};
use super::credentials::Credentials;
use super::error::BindError;
use super::handshake::{Protocol, Ready, Rejected, Terms, greet, silent};
use super::http_upgrade::{Lasting, Takeover};
use super::http2_connection::Http2Connection;
use super::identity::Identity;
use super::limits::Limits;
use super::listener::Bound;
use super::metrics::Metrics;
use super::request_body::RequestBody;
use super::stream::Stream;
use crate::tasks::{Stage, Stop, Supervisor};
use crate::telemetry::rate_limited_log::Quiet;
use crate::types::clock::Clock;

/// Pause after the system refused a connection for want of files or memory.
const BREATHER: Duration = Duration::from_millis(100);
/// How long a client whose certificate was revoked may take to hear why its streams end.
const FAREWELL: Duration = Duration::from_secs(1);
/// Shortest time a handshake gets when many are under way.
const SHORT_PATIENCE: Duration = Duration::from_secs(2);

/// What serving a socket needs besides the socket and the service.
#[derive(Clone)]
pub struct Serving {
    /// Names the listener in logs and metrics: `client`, `peer`, `metrics`.
    pub name: &'static str,
    /// What the listener proves its identity with; needed if it is encrypted.
    pub credentials: Option<Credentials>,
    /// Bounds.
    pub limits: Limits,
    /// What the connections of all listeners may hold; every request carries the [`Account`] of its
    /// connection in its extensions.
    pub memory: Memory,
    /// Counters.
    pub metrics: Metrics,
    /// Owner of the tasks.
    pub supervisor: Supervisor,
    /// With which stage they stop.
    pub stage: Stage,
}

/// State shared by the connections of one socket.
struct Shared<S> {
    serving: Serving,
    terms: Terms,
    service: S,
    connections: Arc<Semaphore>,
    handshakes: Arc<Semaphore>,
    quiet: Quiet,
    stop: Stop,
}

/// Starts serving `service` on `bound`: gRPC and HTTP/1.1 on one port, distinguished by ALPN or by
/// their first bytes. Every request carries the peer's [`Identity`] in its extensions. One over HTTP/2
/// for which the service is not ready is refused.
///
/// # Errors
/// If the socket is for encrypted connections and there are no credentials.
pub fn serve<S, B>(bound: Bound, serving: Serving, service: S) -> Result<(), BindError>
where
    S: Service<Request<RequestBody>, Response = Response<B>> + Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let credentials = serving.credentials.clone().filter(|_| bound.is_tls());
    let shows_certificate = credentials.as_ref().is_some_and(|held| held.server().is_ok());
    if bound.is_tls() && !shows_certificate {
        return Err(BindError::NoCredentials { url: bound.url().to_string() });
    }
    let (supervisor, stage) = (serving.supervisor.clone(), serving.stage);
    let shared = Arc::new(Shared {
        terms: Terms { plain: bound.is_plain(), credentials },
        service,
        connections: Arc::new(Semaphore::new(serving.limits.max_connections)),
        handshakes: Arc::new(Semaphore::new(serving.limits.max_handshakes)),
        quiet: Quiet::default(),
        stop: supervisor.stop_token(stage),
        serving,
    });
    supervisor.spawn("listener", stage, accept_until_stopped(bound, shared));
    Ok(())
}

async fn accept_until_stopped<S, B>(bound: Bound, shared: Arc<Shared<S>>)
where
    S: Service<Request<RequestBody>, Response = Response<B>> + Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let stop = shared.stop.clone();
    let mut stopped = pin!(stop.stopped());
    loop {
        // A place for the handshake first: without one the connection is better off in the kernel's
        // queue, where it costs us nothing.
        let accepted = async {
            let place = Arc::clone(&shared.handshakes).acquire_owned().await;
            (bound.accept().await, place.ok())
        };
        let (accepted, place) = tokio::select! {
            biased;
            () = &mut stopped => break,
            accepted = accepted => accepted,
        };
        match accepted {
            Ok((stream, remote)) => start(&shared, stream, remote, place),
            Err(error) if is_about_one_connection(&error) => {}
            Err(error) => {
                tracing::warn!(url = %bound.url(), %error, "cannot accept connections for now");
                tokio::time::sleep(BREATHER).await;
            }
        }
    }
}

fn is_about_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{
        ConnectionAborted, ConnectionReset, Interrupted, InvalidInput, NotConnected,
    };
    // The last two: the peer left between accept and the setting of socket options.
    [ConnectionAborted, ConnectionReset, Interrupted, InvalidInput, NotConnected]
        .contains(&error.kind())
}

fn start<S, B>(
    shared: &Arc<Shared<S>>,
    stream: Stream,
    remote: Arc<str>,
    place: Option<OwnedSemaphorePermit>,
) where
    S: Service<Request<RequestBody>, Response = Response<B>> + Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let Ok(seat) = Arc::clone(&shared.connections).try_acquire_owned() else {
        let most = shared.serving.limits.max_connections;
        shared.quiet.say(|hidden| {
            tracing::warn!(
                "remote-addr" = &*remote,
                most,
                hidden,
                "connection closed: too many are open"
            );
        });
        return;
    };
    let shared = Arc::clone(shared);
    let supervisor = shared.serving.supervisor.clone();
    supervisor.spawn("connection", shared.serving.stage, async move {
        let _seat = seat;
        let patience = shared.patience();
        let begun = Clock.now();
        let greeted = tokio::select! {
            () = shared.stop.stopped() => return,
            greeted = greet(stream, Arc::clone(&remote), &shared.terms, patience) => greeted,
        };
        drop(place);
        match greeted {
            Ok(ready) => {
                if ready.encrypted {
                    let seconds = Clock.now().duration_since(begun).as_secs_f64();
                    let name = &[shared.serving.name];
                    shared
                        .serving
                        .metrics
                        .handshake_seconds
                        .with_label_values(name)
                        .observe(seconds);
                }
                shared.converse(ready).await;
            }
            Err(rejected) => shared.reject(&remote, &rejected),
        }
    });
}

impl<S> Shared<S> {
    /// Time for a handshake: less when half the places are taken, so that a flood of half-open
    /// connections passes through quickly and honest clients still get in.
    fn patience(&self) -> Duration {
        let limits = &self.serving.limits;
        if self.handshakes.available_permits() < limits.max_handshakes / 2 {
            limits.handshake_deadline.min(SHORT_PATIENCE)
        } else {
            limits.handshake_deadline
        }
    }

    /// Counts a connection until the answer is dropped.
    fn count(&self, ready: &Ready) -> (Closed, Option<ClientEnd>) {
        let (listener, metrics) = (self.serving.name, &self.serving.metrics);
        let open = metrics.connections.with_label_values(&[listener]);
        open.inc();
        let certificate = ready.identity.certificate.as_ref();
        let end =
            certificate.and_then(|shown| metrics.clients.enter_with(listener, shown, Clock.now()));
        (Closed(open), end)
    }

    /// Waits until a certificate of this connection is revoked.
    async fn revoked(&self, serials: &[Vec<u8>]) -> String {
        match &self.terms.credentials {
            Some(credentials) if !serials.is_empty() => credentials.until_revoked(serials).await,
            _ => pending().await,
        }
    }

    /// Says why a connection ends in the middle of what it was doing.
    fn tell_cut(&self, remote: &str, serial: &str) {
        let listener = self.serving.name;
        self.serving.metrics.revoked.with_label_values(&[listener]).inc();
        tracing::warn!(
            "remote-addr" = remote,
            listener,
            serial,
            "closed a connection: its certificate was revoked"
        );
    }

    fn reject(&self, remote: &str, rejected: &Rejected) {
        let listener = self.serving.name;
        if rejected.reason == "closed" && rejected.error == "EOF" {
            // Load balancers and port probes connect and leave: no fault.
            tracing::debug!("remote-addr" = remote, listener, "connection closed without a word");
            return;
        }
        // Who is late on a plaintext port had no handshake to make.
        if self.terms.credentials.is_some() || rejected.reason == "tls_on_plaintext" {
            let labels = &[listener, rejected.reason];
            self.serving.metrics.handshake_failures.with_label_values(labels).inc();
        }
        self.quiet.say(|hidden| {
            let shown = rejected.certificate.as_deref();
            let dns = shown.map(|shown| shown.dns_names.join(",")).unwrap_or_default();
            let addresses = shown.map(|shown| {
                shown.ip_addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
            });
            tracing::warn!(
                "remote-addr" = remote,
                "server-name" = %rejected.server_name,
                "ip-addresses" = addresses.unwrap_or_default(),
                "dns-names" = dns,
                reason = rejected.reason,
                error = %rejected.error,
                hidden,
                "rejected connection on {listener} endpoint"
            );
        });
    }
}

/// What every request of a connection carries in its extensions.
struct Origin {
    identity: Identity,
    account: Account,
}

impl Origin {
    fn mark<B>(&self, mut request: Request<B>) -> Request<B> {
        request.extensions_mut().insert(self.identity.clone());
        request.extensions_mut().insert(self.account.clone());
        request
    }
}

impl<S, B> Shared<S>
where
    S: Service<Request<RequestBody>, Response = Response<B>> + Clone + Send + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    async fn converse(&self, ready: Ready) {
        let _open = self.count(&ready);
        let account = self.serving.memory.account();
        let origin = Origin { identity: ready.identity.clone(), account };
        let remote = Arc::clone(&origin.identity.remote);
        let result = match ready.protocol {
            Protocol::Http2 => self.speak_http2(ready, origin).await,
            Protocol::Http1 => self.speak_http1(ready, origin).await,
        };
        if let Err(error) = result {
            // Clients vanish all the time; errors that matter to them are in answers.
            tracing::debug!("remote-addr" = &*remote, %error, "connection ended");
        }
    }

    async fn speak_http2(&self, ready: Ready, origin: Origin) -> Result<(), BoxError> {
        let (limits, remote) = (&self.serving.limits, &ready.identity.remote);
        let window = self.serving.memory.window(limits.connection_window);
        let exempt = ready.encrypted && limits.encrypted_ping_freely;
        let ping_interval = limits.ping_interval.filter(|_| !exempt);
        let opening = Http2Connection::open(ready.stream, limits, window.bytes(), ping_interval);
        let opened = tokio::select! {
            biased;
            opened = timeout(limits.handshake_deadline, opening) => opened,
            () = self.stop.stopped() => return Ok(()),
        };
        let Ok(opened) = opened else {
            self.reject(remote, &silent(limits.handshake_deadline));
            return Ok(());
        };
        let mut connection = opened?;
        let mut service = self.service.clone().map_request(move |request| origin.mark(request));
        let dead = connection.until_dead(limits);
        let patience = tokio::select! {
            biased;
            // First: it may have been revoked while the client had not begun.
            serial = self.revoked(&ready.serials) => {
                self.tell_cut(remote, &serial);
                connection.cut();
                FAREWELL
            }
            result = connection.serve(&mut service) => return Ok(result?),
            () = dead => return Err("the client has not answered a ping".into()),
            () = self.stop.stopped() => {
                connection.close();
                limits.drain
            }
        };
        within(patience, connection.serve(&mut service)).await
    }

    async fn speak_http1(&self, ready: Ready, origin: Origin) -> Result<(), BoxError> {
        let (limits, service) = (&self.serving.limits, self.service.clone());
        // Clients of HTTP/2 need neither: they reset each request that they give up, and never change the protocol.
        let (stream, departure) = DisconnectDetector::of(ready.stream);
        let takeover = Takeover::new(self.stop.clone());
        let offered = takeover.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let mut request = origin.mark(request.map(RequestBody::Http1));
            request.extensions_mut().insert(departure.clone());
            request.extensions_mut().insert(offered.clone());
            service.clone().oneshot(request)
        });
        let connection = http1(limits).serve_connection(TokioIo::new(stream), service);
        let mut lasting = Lasting::new(connection.with_upgrades(), takeover);
        tokio::select! {
            biased;
            result = &mut lasting => Ok(result?),
            serial = self.revoked(&ready.serials) => {
                self.tell_cut(&ready.identity.remote, &serial);
                Ok(())
            }
            () = self.stop.stopped() => {
                lasting.connection.as_mut().graceful_shutdown();
                within(limits.drain, lasting).await
            }
        }
    }
}

async fn within<E: Into<BoxError>>(
    drain: Duration,
    connection: impl Future<Output = Result<(), E>>,
) -> Result<(), BoxError> {
    // After the deadline the connection is dropped, and with it what is still under way.
    timeout(drain, connection).await.unwrap_or(Ok(())).map_err(Into::into)
}

fn http1(limits: &Limits) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(limits.header_timeout)
        // A client may close its sending half and still want the answer.
        .half_close(true)
        .max_buf_size(usize::try_from(limits.max_headers).unwrap_or(usize::MAX));
    builder
}

struct Closed(prometheus::IntGauge);

impl Drop for Closed {
    fn drop(&mut self) {
        self.0.dec();
    }
}
