//! Accepts connections and serves HTTP/1.1 and HTTP/2 on them until the server stops.

use std::future::pending;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, Response};

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tower::{Service, ServiceExt};

use super::BoxError;
use super::connection_memory::{Account, Memory, SLOW_READER};
use super::error::BindError;
use super::handshake::{
    Accepts, Admission, Protocol, Ready, Rejected, negotiate, silent, timed_out,
};
use super::handshake_timer::HandshakeTimer;
use super::http1::disconnect::DisconnectDetector;
use super::http1::upgrade::{Takeover, Upgradable};
use super::http2::connection::Http2Connection;
use super::identity::Identity;
use super::limits::Limits;
use super::metrics::Metrics;
use super::refusals::{Closure, Reporter};
use super::request_body::RequestBody;
use super::socket::listener::Bound;
use super::socket::stream::Stream;
use super::tls::client_expiry::ExpiryGuard;
use super::tls::credentials::Credentials;
use super::tls::distrust::Distrust;
use etcd_base::tasks::{ClientTime, FairShare, Stage, Stop, Supervisor};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;

/// The pause after `accept` failed for lack of file descriptors or memory.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// How long a connection with a revoked certificate stays open to deliver its final gRPC statuses.
const REVOKED_DRAIN: Duration = Duration::from_secs(1);

/// The settings and shared resources of a listener.
#[derive(Clone)]
pub struct Serving {
    /// Names the listener in logs and metrics: `client`, `peer`, `metrics`.
    pub name: &'static str,
    /// The server certificate and trusted CAs; required for TLS.
    pub credentials: Option<Credentials>,
    pub limits: Limits,
    /// The memory pool of all listeners; every request carries its connection's [`Account`] in
    /// its extensions.
    pub memory: Memory,
    /// If set, a connection that floods gives way to the others that share this.
    pub client_time: Option<ClientTime>,
    pub metrics: Metrics,
    pub supervisor: Supervisor,
    /// The shutdown stage in which the listener and its connections stop.
    pub stage: Stage,
}

/// State shared by the connections of one socket.
struct Shared<S> {
    serving: Serving,
    accepts: Accepts,
    service: S,
    handshakes: Arc<Semaphore>,
    handshake_timer: HandshakeTimer,
    /// Notified while more than half of the handshake permits are taken.
    overloaded: Notify,
    quiet: RateLimitedLog,
    stop: Stop,
}

/// Starts serving `service` on `bound`: gRPC and HTTP/1.1 on one port, distinguished by ALPN or by
/// their first bytes. Every request carries the peer's [`Identity`] in its extensions. One over HTTP/2
/// for which the service is not ready is refused.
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
    let supervisor = serving.supervisor.clone();
    let stage = serving.stage;
    let shared = Arc::new(Shared {
        accepts: Accepts { plain: bound.is_plain(), credentials },
        service,
        handshakes: Arc::new(Semaphore::new(serving.limits.max_handshakes)),
        handshake_timer: HandshakeTimer::new(serving.limits.max_handshake_extension),
        overloaded: Notify::new(),
        quiet: RateLimitedLog::default(),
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
        // Take a handshake permit before accepting: until then a connection waits in the kernel's
        // queue and costs us nothing.
        let accepted = async {
            let permit = Arc::clone(&shared.handshakes).acquire_owned().await;
            (bound.accept().await, permit.ok())
        };
        let (accepted, permit) = tokio::select! {
            biased;
            () = &mut stopped => break,
            accepted = accepted => accepted,
        };
        match accepted {
            Ok((stream, remote)) => start(&shared, stream, remote, permit),
            Err(error) if is_about_one_connection(&error) => {}
            Err(error) => {
                tracing::warn!(url = %bound.url(), %error, "cannot accept connections for now");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

fn is_about_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{
        ConnectionAborted, ConnectionReset, Interrupted, InvalidInput, NotConnected,
    };
    // `InvalidInput` and `NotConnected`: the client left between accept and setting the socket
    // options.
    [ConnectionAborted, ConnectionReset, Interrupted, InvalidInput, NotConnected]
        .contains(&error.kind())
}

fn start<S, B>(
    shared: &Arc<Shared<S>>,
    stream: Stream,
    remote: Arc<str>,
    permit: Option<OwnedSemaphorePermit>,
) where
    S: Service<Request<RequestBody>, Response = Response<B>> + Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let pool = &shared.serving.limits.connections;
    let Some(slot) = pool.try_take() else {
        let reporter = shared.reporter(Identity::anonymous(remote, false));
        let limit = format!("too many connections are open, the limit is {}", pool.size);
        return reporter.closed(Closure::Connections, &limit);
    };
    let shared = Arc::clone(shared);
    let supervisor = shared.serving.supervisor.clone();
    supervisor.spawn("connection", shared.serving.stage, async move {
        let _seat = slot;
        let deadline = shared.serving.limits.handshake_deadline;
        let begun = Instant::now();
        // Boxed, because each future that awaits it would hold a copy.
        let negotiating = Box::pin(negotiate(stream, Arc::clone(&remote), &shared.accepts));
        let negotiated = tokio::select! {
            biased;
            () = shared.stop.stopped() => return,
            negotiated = shared.handshake_timer.run(deadline, negotiating) => {
                negotiated.unwrap_or_else(|| Err(timed_out(deadline)))
            }
            shortened = shared.until_overdue_under_load(begun) => Err(timed_out(shortened)),
        };
        drop(permit);
        match negotiated {
            Ok(ready) => {
                if let Some(group) = ready.group {
                    let Serving { name, metrics, .. } = &shared.serving;
                    let seconds = begun.elapsed().as_secs_f64();
                    metrics.handshake_seconds.with_label_values(&[name]).observe(seconds);
                    metrics.handshakes.with_label_values(&[*name, group]).inc();
                }
                let reporter = shared.reporter(ready.identity.clone());
                // Boxed, so that a half-open connection does not pay for this future.
                let connection = pin!(reporter.scope(Box::pin(shared.serve_connection(ready))));
                match &shared.serving.client_time {
                    Some(time) => time.run(connection).await,
                    None => connection.await,
                }
            }
            Err(rejected) => shared.reject(&remote, &rejected),
        }
    });
}

impl<S> Shared<S> {
    fn reporter(&self, client: Identity) -> Reporter {
        let counters = Arc::clone(&self.serving.metrics.refusals);
        Reporter { counters, listener: self.serving.name, client }
    }

    /// Waits until a handshake has used up the timeout under load, and returns that. It also applies
    /// to those that began before the load, or the first of a flood would keep half of the permits.
    async fn until_overdue_under_load(&self, begun: Instant) -> Duration {
        let limits = &self.serving.limits;
        let shortened = limits.handshake_deadline_under_load;
        if shortened >= limits.handshake_deadline {
            return pending().await;
        }
        // Boxed, so that connections without such a timeout do not pay for this future.
        Box::pin(async {
            let overloaded = self.overloaded.notified();
            if self.handshakes.available_permits() < limits.max_handshakes / 2 {
                self.overloaded.notify_waiters();
            }
            overloaded.await;
            self.handshake_timer.until_overdue(begun.into(), shortened).await;
        })
        .await;
        shortened
    }

    /// Counts a connection in the metrics until the guards are dropped.
    fn count(&self, ready: &Ready) -> (OpenGuard, Option<ExpiryGuard>) {
        let listener = self.serving.name;
        let metrics = &self.serving.metrics;
        let open = metrics.connections.with_label_values(&[listener]);
        open.inc();
        let certificate = ready.identity.certificate.as_ref();
        let end =
            certificate.and_then(|info| metrics.clients.enter_with(listener, info, Instant::now()));
        (OpenGuard(open), end)
    }

    /// Waits until the client's admission ends, and reports that. Returns whether it was revoked.
    async fn distrusted(&self, admission: Option<&Admission>, client: &Identity) -> bool {
        let Some((credentials, admission)) = self.accepts.credentials.as_ref().zip(admission)
        else {
            return pending().await;
        };
        let distrust = match admission {
            Admission::Certificates(accepted, begun) => {
                let certificate = client.certificate.as_ref();
                let _listed = certificate.map(|info| credentials.enter(&client.remote, info));
                Some(credentials.until_distrusted(accepted, *begun).await)
            }
            // Boxed, so that the connections outside a transition do not pay for this future.
            Admission::OldWay(way) => Box::pin(way.until_ended(credentials)).await,
        };
        let Some(distrust) = distrust else {
            let remote = &*client.remote;
            tracing::info!(
                "remote-addr" = remote,
                "closed a connection: mutual TLS is now required"
            );
            return false;
        };
        self.report_distrust(&client.remote, &distrust);
        distrust.is_revoked
    }

    fn report_distrust(&self, remote: &str, distrust: &Distrust) {
        let serial = distrust.serial.as_str();
        let listener = self.serving.name;
        self.serving.metrics.revoked.with_label_values(&[listener]).inc();
        self.serving.metrics.events.emit(&super::CertificateEvent {
            name: "ConnectionRevoked",
            is_refusal: true,
            certificate: None,
            fields: &[("serial", serial), ("address", remote), ("listener", listener)],
        });
        tracing::warn!(
            "remote-addr" = remote,
            listener,
            serial,
            "closed a connection: {}",
            if distrust.is_revoked {
                "its certificate was revoked"
            } else {
                "the CA of its certificate is no longer trusted"
            }
        );
    }

    fn reject(&self, remote: &str, rejected: &Rejected) {
        let listener = self.serving.name;
        if rejected.is_unused {
            // Health checks and port scans connect and close; that is not worth a warning.
            tracing::debug!(
                "remote-addr" = remote,
                listener,
                "connection closed before the client sent anything"
            );
            return;
        }
        if rejected.reason == "timeout" {
            let client = Identity::anonymous(remote.into(), false);
            self.reporter(client).closed(Closure::Handshake, &rejected.error);
        }
        // A timeout on a plaintext port is not a TLS handshake failure.
        if self.accepts.credentials.is_some() || rejected.reason == "tls_on_plaintext" {
            let labels = &[listener, rejected.reason];
            self.serving.metrics.handshake_failures.with_label_values(labels).inc();
            self.serving.metrics.events.emit(&super::CertificateEvent {
                name: "Handshake",
                is_refusal: true,
                certificate: rejected.certificate.as_deref(),
                fields: &[("address", remote), ("listener", listener), ("error", rejected.reason)],
            });
        }
        self.quiet.log(|hidden| {
            let info = rejected.certificate.as_deref();
            let dns = info.map(|info| info.dns_names.join(",")).unwrap_or_default();
            let addresses = info.map(|info| {
                info.ip_addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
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

/// The values that every request of a connection carries in its extensions.
struct Extensions {
    identity: Identity,
    account: Account,
}

impl Extensions {
    /// Prepares a request for the service, and counts it.
    fn insert_into<B>(&self, mut request: Request<B>) -> Request<B> {
        FairShare::count_call();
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
    async fn serve_connection(&self, ready: Ready) {
        let _open = self.count(&ready);
        let _old = match (&self.accepts.credentials, &ready.admission) {
            (Some(credentials), Some(Admission::OldWay(way))) => {
                let address = ready.identity.address();
                Some(Box::new(credentials.old_clients().enter(address, &way.words)))
            }
            _ => None,
        };
        let account = match self.serving.memory.open() {
            Ok(account) => account,
            Err(full) => return Closure::Memory.report(&full),
        };
        let extensions = Extensions { identity: ready.identity.clone(), account: account.clone() };
        let remote = Arc::clone(&extensions.identity.remote);
        let serving = async {
            match ready.protocol {
                Protocol::Http2 => self.serve_http2(ready, extensions).await,
                Protocol::Http1 => self.serve_http1(ready, extensions).await,
            }
        };
        let error = tokio::select! {
            biased;
            result = serving => result.err(),
            () = account.until_stalled() => return Closure::SlowReader.report(&SLOW_READER),
        };
        let Some(error) = error else { return };
        match Closure::of(&*error) {
            Some(closure) => closure.report(&error),
            // Clients disconnect all the time, and errors that concern them are in their responses.
            None => tracing::debug!("remote-addr" = &*remote, %error, "connection ended"),
        }
    }

    async fn serve_http2(&self, ready: Ready, extensions: Extensions) -> Result<(), BoxError> {
        let limits = &self.serving.limits;
        let remote = &ready.identity.remote;
        let account = extensions.account.clone();
        let exempt = ready.identity.tls && limits.encrypted_ping_freely;
        let ping_interval = limits.ping_interval.filter(|_| !exempt);
        let opening = Box::pin(Http2Connection::open(ready.stream, limits, account, ping_interval));
        let opened = tokio::select! {
            biased;
            opened = self.handshake_timer.run(limits.handshake_deadline, opening) => opened,
            () = self.stop.stopped() => return Ok(()),
        };
        let Some(opened) = opened else {
            self.reject(remote, &silent(limits.handshake_deadline));
            return Ok(());
        };
        let mut connection = opened?;
        let mut service =
            self.service.clone().map_request(move |request| extensions.insert_into(request));
        let dead = connection.until_dead(limits);
        let deadline = tokio::select! {
            biased;
            // Check revocation first: it may have happened while we waited for the preface.
            is_revoked = self.distrusted(ready.admission.as_ref(), &ready.identity) => {
                // The client may have a renewed certificate, so it must see an error that it retries.
                if !is_revoked {
                    return Ok(());
                }
                connection.close_revoked();
                REVOKED_DRAIN
            }
            result = connection.serve(&mut service) => return Ok(result?),
            () = dead => {
                let timeout = limits.keepalive_timeout;
                Closure::Keepalive.report(&format_args!("no response to a ping within {timeout:?}"));
                return Ok(());
            }
            () = self.stop.stopped() => {
                connection.close();
                limits.drain
            }
        };
        within(deadline, connection.serve(&mut service)).await
    }

    async fn serve_http1(&self, ready: Ready, extensions: Extensions) -> Result<(), BoxError> {
        let limits = &self.serving.limits;
        let service = self.service.clone();
        // Only HTTP/1.1 needs disconnect detection and upgrades; HTTP/2 clients reset their streams
        // and never switch protocols.
        let (stream, departure) = DisconnectDetector::of(ready.stream);
        let takeover = Takeover::new(self.stop.clone());
        let offered = takeover.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let mut request = extensions.insert_into(request.map(RequestBody::Http1));
            request.extensions_mut().insert(departure.clone());
            request.extensions_mut().insert(offered.clone());
            service.clone().oneshot(request)
        });
        let connection = http1(limits).serve_connection(TokioIo::new(stream), service);
        let mut upgradable = Upgradable::new(connection.with_upgrades(), takeover);
        tokio::select! {
            biased;
            result = &mut upgradable => Ok(result?),
            _ = self.distrusted(ready.admission.as_ref(), &ready.identity) => Ok(()),
            () = self.stop.stopped() => {
                upgradable.connection.as_mut().graceful_shutdown();
                within(limits.drain, upgradable).await
            }
        }
    }
}

async fn within<E: Into<BoxError>>(
    drain: Duration,
    connection: impl Future<Output = Result<(), E>>,
) -> Result<(), BoxError> {
    // After the drain timeout the connection is dropped, with any requests in flight.
    timeout(drain, connection).await.unwrap_or(Ok(())).map_err(Into::into)
}

fn http1(limits: &Limits) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(limits.header_timeout)
        // A client may half-close its connection and still expect the response.
        .half_close(true)
        .max_buf_size(usize::try_from(limits.max_headers).unwrap_or(usize::MAX));
    builder
}

struct OpenGuard(prometheus::IntGauge);

impl Drop for OpenGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}
