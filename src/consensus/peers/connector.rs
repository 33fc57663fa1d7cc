//! Where another member is, and how connections to it come about: to one of its addresses, or else through a tunnel that
//! it has opened.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hyper::rt::Executor;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Uri};
use tower::service_fn;

use super::backoff::Backoff;
use super::connections::PeerIdentity;
use super::counted_stream::Counted;
use super::metrics::{PeerMetrics, Presence, Traffic};
use super::tunnel::Tunnel;
use crate::tasks::{Repoll, Stage, Supervisor};
use crate::transport::{Connection, Credentials, dial_with};
use crate::types::ids::MemberId;
use crate::types::url::Url;

/// Bytes a member may send ahead on one connection: enough for a fast network far away, little enough
/// that a heartbeat behind it is not late.
pub(super) const CONNECTION_WINDOW: u32 = 4 << 20;
pub(super) const STREAM_WINDOW: u32 = 1 << 20;
/// In election timeouts; by default enough for a stream window at 2 Mbit/s.
const BULK_PING_TIMEOUT: u32 = 4;

/// Where a member is reached.
pub(super) struct Place {
    /// For the next connection.
    urls: Mutex<Vec<String>>,
    /// The address that answered last.
    current: AtomicUsize,
    credentials: Option<Credentials>,
    patience: Duration,
    backoff: Backoff,
    presence: Presence,
    traffic: Traffic,
    supervisor: Supervisor,
    /// The newest that the member has opened, until it is needed.
    tunnel: Mutex<Option<Tunnel>>,
    /// Calls go through one.
    is_tunnelled: AtomicBool,
    #[cfg(test)]
    road: Option<crate::consensus::simulation::SimulatedDialer>,
}

impl Place {
    /// A member whose addresses are not known yet.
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
            patience: identity.patience,
            backoff: Backoff::new(identity.patience),
            presence: metrics.presence(identity.member, id),
            traffic: metrics.traffic(id),
            supervisor,
            tunnel: Mutex::default(),
            is_tunnelled: AtomicBool::new(false),
            #[cfg(test)]
            road: identity.road.clone(),
        }
    }

    /// The next connection is made to one of these.
    pub(super) fn move_to(&self, urls: &[String]) {
        urls.clone_into(&mut self.urls.lock());
    }

    /// The next connection is made to the address after the one that answered last.
    pub(super) fn try_next(&self) {
        self.current.fetch_add(1, Ordering::Relaxed);
    }

    /// The member is there, and may be tried at once.
    pub(super) fn heard(&self) {
        self.backoff.end();
    }

    /// Since when there has been a connection all the time.
    pub(super) fn connected_since(&self) -> Option<Instant> {
        self.presence.since()
    }

    /// Whether there is no connection, and the last attempt to make one has failed.
    pub(super) fn is_unreachable(&self) -> bool {
        self.connected_since().is_none() && self.backoff.has_failed()
    }

    /// Keeps a tunnel for when no connection can be made.
    pub(super) fn keep(&self, tunnel: Tunnel) {
        *self.tunnel.lock() = Some(tunnel);
        self.heard();
    }

    /// Whether calls went through a tunnel and need not any more.
    pub(super) async fn can_leave_tunnel(&self) -> bool {
        let can = self.is_tunnelled.load(Ordering::Relaxed) && self.dial_any().await.is_ok();
        if can {
            self.is_tunnelled.store(false, Ordering::Relaxed);
        }
        can
    }

    /// A channel that connects at its first call and again after every loss.
    pub(super) fn channel(self: &Arc<Self>) -> Channel {
        self.channel_with(self.patience)
    }

    /// The same for snapshots. A ping waits behind a whole window of chunks there, which takes long on a slow link.
    pub(super) fn bulk_channel(self: &Arc<Self>) -> Channel {
        self.channel_with(BULK_PING_TIMEOUT * self.patience)
    }

    fn channel_with(self: &Arc<Self>, ping_timeout: Duration) -> Channel {
        let patience = self.patience;
        let place = Arc::clone(self);
        let connector = service_fn(move |_: Uri| {
            let connected = Arc::clone(&place).connect_in_task();
            async move { connected.await.map(TokioIo::new) }
        });
        // A peer that vanished without a word is noticed by its silence.
        Channel::builder(Uri::from_static("http://peer"))
            .executor(RepollExecutor)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .http2_keep_alive_interval(patience)
            .keep_alive_timeout(ping_timeout)
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(connector)
    }

    /// Connects in a task of its own. A channel goes on with a connection only while a call waits for it, and
    /// where a handshake takes longer than calls have patience, none would ever be made.
    pub(super) async fn connect_in_task(self: Arc<Self>) -> io::Result<Counted> {
        self.backoff.over()?;
        let (made, connection) = oneshot::channel();
        let stop = self.supervisor.stop_token(Stage::Consensus);
        self.supervisor.clone().spawn("dial", Stage::Consensus, async move {
            tokio::select! {
                () = stop.stopped() => {}
                // Dropped with the channel if that is not wanted any more.
                connected = self.connect() => drop(made.send(connected)),
            }
        });
        connection.await.unwrap_or_else(|_| Err(io::Error::other("the member is stopping")))
    }

    async fn connect(&self) -> io::Result<Counted> {
        let mut dialled = pin!(self.dial_any());
        let made = tokio::select! {
            biased;
            made = &mut dialled => made,
            // A firewall that drops what comes does not even refuse.
            () = sleep(self.patience / 2) => match self.enter_tunnel("no answer yet").await {
                Some(tunnel) => return Ok(tunnel),
                None => dialled.await,
            },
        };
        let why = match made {
            Ok(connection) => return Ok(self.connected(connection)),
            Err(why) => why,
        };
        if let Some(tunnel) = self.enter_tunnel(&why).await {
            return Ok(tunnel);
        }
        if self.backoff.begin(&why) {
            tracing::warn!(
                "peer-id" = self.presence.remote(),
                error = why,
                "cannot reach a member"
            );
        }
        Err(io::Error::other(why))
    }

    fn connected(&self, connection: Connection) -> Counted {
        self.backoff.end();
        Counted::new(connection, self.traffic.clone(), self.presence.connected())
    }

    /// A connection inside one that the member has made, if it has and still answers there.
    async fn enter_tunnel(&self, why: &str) -> Option<Counted> {
        let tunnel = self.tunnel.lock().take()?;
        let tunnel = timeout(self.patience, tunnel.enter()).await.ok()?.ok()?;
        tracing::warn!(
            "peer-id" = self.presence.remote(),
            error = why,
            "cannot connect to a member, which can connect to this one: calls to it go through its connection"
        );
        self.is_tunnelled.store(true, Ordering::Relaxed);
        Some(self.connected(Box::new(tunnel)))
    }

    /// A connection to the first address that answers, from the last one that did on.
    async fn dial_any(&self) -> Result<Connection, String> {
        let first = self.current.load(Ordering::Relaxed);
        // Addresses are checked before they become part of a membership.
        let urls =
            self.urls.lock().iter().filter_map(|url| Url::parse(url).ok()).collect::<Vec<_>>();
        let mut failures = Vec::new();
        for offset in 0..urls.len() {
            let at = (first + offset) % urls.len();
            let Some(url) = urls.get(at) else { continue };
            match self.dial(url).await {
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
        if let Some(road) = &self.road {
            return road.dial(url, self.patience).await;
        }
        let dialled = dial_with(url, self.credentials.as_ref());
        // TCP and TLS 1.2 take three round trips, where a call takes one.
        let limit = 2 * self.patience;
        match timeout(limit, dialled).await {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err(format!("dial {url}: no connection within {limit:?}")),
        }
    }
}

/// Runs what belongs to a connection.
#[derive(Clone)]
pub(super) struct RepollExecutor;

impl<F> Executor<F> for RepollExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, task: F) {
        TokioExecutor::new().execute(Repoll::new(task));
    }
}
