//! Connects to one peer: directly at one of its URLs, or else through a tunnel that it has opened.

use std::future::{Future, ready};
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use super::admission::{PeerIdentity, is_from_recipient};
use super::backoff::Backoff;
use super::connections::PeerHeaders;
use super::counted_stream::{Counted, counted};
use super::http1_warning::Http1Warning;
use super::metrics::{PeerMetrics, Presence, Traffic};
use super::tunnel::Tunnel;
use etcd_base::tasks::joined::FutureSet;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;
use etcd_net::transport::{Connection, Credentials, dial_with, look_up};
use etcd_proto::peer::ProbeQuestion;
use etcd_proto::peer::raft_client::RaftClient;

/// The HTTP/2 window of a peer connection. h2 closes a connection with more than one small unread
/// frame per 512 bytes of it, and a fleet's calls to the leader each cause one.
pub(super) const CONNECTION_WINDOW: u32 = 256 << 20;
/// The HTTP/2 window of a stream: large enough for a fast long-distance link, small enough that a
/// heartbeat queued behind a full window is not late.
pub(super) const STREAM_WINDOW: u32 = 1 << 20;
/// A handshake, a connection or a route is given up after a silence of this many ping timeouts,
/// about when etcd closes a connection. Either end may only have been paused, and starting over
/// costs a starved member more than waiting. A ping also queues behind a snapshot's stream window,
/// which by default drains in this time at 2 Mbit/s.
pub(super) const PING_TIMEOUTS_TO_GIVE_UP: u32 = 4;

pub(super) struct Connector {
    /// The peer URLs for the next connection attempt.
    urls: Mutex<Vec<String>>,
    /// Index of the peer URL that connected last.
    current: AtomicUsize,
    credentials: Option<Credentials>,
    local_address: Option<IpAddr>,
    ping_timeout: Duration,
    backoff: Backoff,
    presence: Presence,
    traffic: Traffic,
    supervisor: Supervisor,
    /// The newest unused tunnel that the peer has opened.
    tunnel: Mutex<Option<Tunnel>>,
    /// Whether calls to the peer currently go through a tunnel.
    is_tunnelled: AtomicBool,
    /// Why no peer URL led to the peer at the last check. While it is set, a tunnel comes first.
    url_failure: Mutex<Option<String>>,
    http1_warning: Http1Warning,
    #[cfg(test)]
    dialer: Option<crate::simulation::SimulatedDialer>,
}

impl Connector {
    pub(super) fn new(
        identity: &PeerIdentity,
        metrics: &PeerMetrics,
        supervisor: Supervisor,
        id: MemberId,
    ) -> Self {
        Self {
            urls: Mutex::default(),
            current: AtomicUsize::new(0),
            credentials: identity.credentials.clone(),
            local_address: identity.local_address,
            ping_timeout: identity.ping_timeout,
            backoff: Backoff::new(identity.ping_timeout),
            presence: metrics.presence(identity.member, id),
            traffic: metrics.traffic(id),
            supervisor,
            tunnel: Mutex::default(),
            is_tunnelled: AtomicBool::new(false),
            url_failure: Mutex::default(),
            http1_warning: Http1Warning::new(),
            #[cfg(test)]
            dialer: identity.dialer.clone(),
        }
    }

    fn silence_limit(&self) -> Duration {
        PING_TIMEOUTS_TO_GIVE_UP * self.ping_timeout
    }

    pub(super) fn set_urls(&self, urls: &[String]) {
        urls.clone_into(&mut self.urls.lock());
    }

    /// Makes the next connection start with the URL after the one that connected last.
    pub(super) fn try_next(&self) {
        self.current.fetch_add(1, Ordering::Relaxed);
    }

    /// Ends the backoff, so that the peer may be dialled again at once.
    pub(super) fn reset_backoff(&self) {
        self.backoff.end();
    }

    /// Since when the peer has been connected without interruption.
    pub(super) fn connected_since(&self) -> Option<Instant> {
        self.presence.since()
    }

    /// Whether there is no connection to the peer and the last attempt to connect failed.
    pub(super) fn is_unreachable(&self) -> bool {
        self.connected_since().is_none() && self.backoff.has_failed()
    }

    /// Stores a tunnel as the fallback for when the peer cannot be dialled.
    pub(super) fn keep_tunnel(&self, tunnel: Tunnel) {
        *self.tunnel.lock() = Some(tunnel);
        self.reset_backoff();
    }

    pub(super) fn is_tunnelled(&self) -> bool {
        self.is_tunnelled.load(Ordering::Relaxed)
    }

    /// Notes that new channels are about to replace those that may go through a tunnel.
    pub(super) fn leave_tunnel(&self) {
        self.is_tunnelled.store(false, Ordering::Relaxed);
    }

    pub(super) fn has_spare_tunnel(&self) -> bool {
        self.tunnel.lock().as_ref().is_some_and(Tunnel::is_open)
    }

    pub(super) fn prefers_tunnel(&self) -> bool {
        self.url_failure.lock().is_some()
    }

    /// Probes the peer URLs until the peer itself responds at one, and passes the errors of the
    /// others to `on_error`. Returns whether later connections take another way than before.
    pub(super) async fn check_urls(
        &self,
        headers: &PeerHeaders,
        on_error: impl Fn(&Status),
    ) -> bool {
        let mut failures = Vec::new();
        for (at, url) in self.urls_in_turn() {
            match self.probe_at(&url, headers.clone()).await {
                Err(status) if !is_from_recipient(&status) => {
                    on_error(&status);
                    failures.push(format!(
                        "cannot reach the expected member at {url}: {}",
                        status.message()
                    ));
                }
                _ => {
                    self.current.store(at, Ordering::Relaxed);
                    return self.url_failure.lock().take().is_some() || !failures.is_empty();
                }
            }
        }
        self.url_failure.lock().replace(failures.join("; ")).is_none()
    }

    /// Sends one probe over a connection of its own, which does not count as contact with the peer.
    async fn probe_at(&self, url: &Url, headers: PeerHeaders) -> Result<(), Status> {
        let mut connection = Some(self.dial(url).await.map_err(Status::unavailable)?);
        let once = service_fn(move |_: Uri| {
            let closed = || io::Error::other("the connection was closed");
            ready(connection.take().map(TokioIo::new).ok_or_else(closed))
        });
        let channel = self.endpoint().connect_with_connector_lazy(once);
        let mut client = RaftClient::with_interceptor(channel, headers);
        let response = timeout(self.silence_limit(), client.probe(ProbeQuestion {})).await;
        response.map_err(|_| Status::deadline_exceeded("there is no response"))?.map(drop)
    }

    /// A channel that connects at its first call and reconnects after every loss.
    pub(super) fn channel(self: &Arc<Self>) -> Channel {
        let connector = Arc::clone(self);
        let service = service_fn(move |_: Uri| {
            let connected = Arc::clone(&connector).connect_in_task();
            async move { connected.await.map(TokioIo::new) }
        });
        self.endpoint().connect_with_connector_lazy(service)
    }

    fn endpoint(&self) -> Endpoint {
        // HTTP/2 pings detect a peer that has vanished without closing the connection.
        Channel::builder(Uri::from_static("http://peer"))
            .executor(JoinedExecutor::default())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            // h2 counts late responses to cancelled calls, over the connection's whole life.
            .http2_max_local_error_reset_streams(None)
            .http2_keep_alive_interval(self.ping_timeout)
            .keep_alive_timeout(self.silence_limit())
            .keep_alive_while_idle(true)
    }

    /// Connects in a separate task. tonic drives a connection attempt only while a call waits for
    /// it, so a handshake slower than the call timeout would never finish.
    pub(super) async fn connect_in_task(self: Arc<Self>) -> io::Result<Counted> {
        self.backoff.check()?;
        let (made, connection) = oneshot::channel();
        self.supervisor.clone().spawn_until_stop("dial", Stage::Consensus, async move {
            // Nobody awaits the connection if the gRPC channel was dropped meanwhile.
            drop(made.send(self.connect().await));
        });
        connection.await.unwrap_or_else(|_| Err(io::Error::other("the member is stopping")))
    }

    async fn connect(&self) -> io::Result<Counted> {
        let url_failure = self.url_failure.lock().clone();
        if let Some(reason) = url_failure
            && let Some(tunnel) = self.enter_tunnel(&reason).await
        {
            return Ok(tunnel);
        }
        let mut dialled = pin!(self.dial_any());
        // A silent name server or firewall makes the dial hang, and a tunnel may arrive meanwhile.
        let made = loop {
            if let Ok(made) = timeout(self.ping_timeout / 2, &mut dialled).await {
                break made;
            }
            if let Some(tunnel) = self.enter_tunnel("no response yet").await {
                return Ok(tunnel);
            }
        };
        let reason = match made {
            Ok(connection) => return Ok(self.connected(connection)),
            Err(reason) => reason,
        };
        if let Some(tunnel) = self.enter_tunnel(&reason).await {
            return Ok(tunnel);
        }
        if self.backoff.begin(&reason) {
            tracing::warn!(
                "peer-id" = self.presence.remote(),
                error = reason,
                "cannot reach a member"
            );
        }
        Err(io::Error::other(reason))
    }

    fn connected(&self, connection: Connection) -> Counted {
        self.backoff.end();
        counted(connection, self.traffic.clone(), self.presence.connected())
    }

    /// Uses the tunnel that the peer has opened as the connection, if there is one and it still
    /// responds.
    async fn enter_tunnel(&self, reason: &str) -> Option<Counted> {
        let tunnel = self.tunnel.lock().take()?;
        let tunnel = timeout(self.ping_timeout, tunnel.enter()).await.ok()?.ok()?;
        tracing::warn!(
            "peer-id" = self.presence.remote(),
            error = reason,
            "cannot connect to a peer, but the peer can connect to this member; sending requests through the peer's incoming connection"
        );
        self.is_tunnelled.store(true, Ordering::Relaxed);
        Some(self.connected(Box::new(tunnel)))
    }

    /// The peer URLs and their indexes, starting with the one that connected last.
    fn urls_in_turn(&self) -> Vec<(usize, Url)> {
        // Peer URLs are validated before they enter the membership, so none is skipped here.
        let mut urls: Vec<_> =
            self.urls.lock().iter().filter_map(|url| Url::parse(url).ok()).enumerate().collect();
        let first = self.current.load(Ordering::Relaxed) % urls.len().max(1);
        urls.rotate_left(first);
        urls
    }

    async fn dial_any(&self) -> Result<Connection, String> {
        let mut failures = Vec::new();
        for (at, url) in self.urls_in_turn() {
            match self.dial(&url).await {
                Ok(connection) => {
                    self.current.store(at, Ordering::Relaxed);
                    return Ok(connection);
                }
                Err(failure) => failures.push(failure),
            }
        }
        Err(failures.join("; "))
    }

    async fn dial(&self, url: &Url) -> Result<Connection, String> {
        #[cfg(test)]
        if let Some(dialer) = &self.dialer {
            return dialer.dial(url, self.ping_timeout).await;
        }
        look_up(url).await.map_err(|error| error.to_string())?;
        let dialled = dial_with(url, self.credentials.as_ref(), self.local_address);
        let limit = self.silence_limit();
        match timeout(limit, dialled).await {
            Ok(Ok(connection)) => Ok(self.http1_warning.watch(connection, url)),
            Ok(Err(error)) => {
                if error.is_protocol_refused() {
                    self.http1_warning.log(url);
                }
                Err(error.to_string())
            }
            Err(_) => Err(format!("dial {url}: no connection within {limit:?}")),
        }
    }
}

/// A hyper executor that runs all futures of one connection in one task. A call then wakes no other
/// thread on its way through tonic, hyper and h2, and its headers and message leave in one packet.
#[derive(Clone, Default)]
pub(super) struct JoinedExecutor(Arc<FutureSet>);

impl<F> Executor<F> for JoinedExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, task: F) {
        self.0.join(Box::pin(task));
    }
}
