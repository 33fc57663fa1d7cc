//! gRPC channels to the other members. Each connects lazily and reconnects with the peer URLs and
//! certificates that are current at that time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::admission::{self, PeerIdentity};
use super::connector::Connector;
use super::history::HistoryGuard;
use super::metrics::PeerMetrics;
use super::tunnel::Tunnel;
use crate::raft::types::{Membership, Peer};
use etcd_base::tasks::{Stage, Stop, Supervisor};
use etcd_base::types::ids::MemberId;
use etcd_base::types::opaque::Opaque;

/// A gRPC channel to a peer that adds the identity headers to every request.
pub type PeerChannel = InterceptedService<Channel, PeerHeaders>;

/// The channels to all other members. Clones share them.
#[derive(Clone)]
pub(crate) struct Links {
    inner: Opaque<Inner>,
}

struct Inner {
    identity: PeerIdentity,
    /// `None` only in tests of connections.
    history: Option<HistoryGuard>,
    metrics: PeerMetrics,
    supervisor: Supervisor,
    links: Mutex<HashMap<u64, Link>>,
    /// Announces each new peer channel to the task that opens reverse tunnels to peers.
    new_links: mpsc::UnboundedSender<NewLink>,
    new_links_receiver: Mutex<Option<mpsc::UnboundedReceiver<NewLink>>>,
    new_tunnel: Notify,
}

struct Link {
    connector: Arc<Connector>,
    channel: PeerChannel,
    /// Dropped with the peer's channels, which ends the task that keeps a tunnel open to the peer.
    _end: oneshot::Sender<()>,
}

impl Link {
    fn is_connected_since(&self, since: Instant) -> bool {
        self.connector.connected_since().is_some_and(|made| made <= since)
    }
}

/// A newly created channel to a peer, for the task that keeps a reverse tunnel open on it.
pub(super) struct NewLink {
    pub(super) to: MemberId,
    pub(super) channel: PeerChannel,
    /// Completes when the channels to this peer are dropped.
    pub(super) end: oneshot::Receiver<()>,
}

impl Links {
    /// Creates channels to `identity.initial_peers`, which tasks of `supervisor` dial.
    pub(crate) fn new(
        identity: PeerIdentity,
        history: Option<HistoryGuard>,
        metrics: PeerMetrics,
        supervisor: Supervisor,
    ) -> Self {
        let members = identity.initial_peers.clone();
        let (new_links, receiver) = mpsc::unbounded_channel();
        let links = Mutex::default();
        let new_links_receiver = Mutex::new(Some(receiver));
        let inner = Inner {
            identity,
            history,
            metrics,
            supervisor,
            links,
            new_links,
            new_links_receiver,
            new_tunnel: Notify::new(),
        };
        let links = Self { inner: Opaque::new(inner) };
        for (id, peer_urls) in members {
            links.add(id.0, &Peer { peer_urls, ..Peer::default() });
        }
        links
    }

    pub(crate) fn identity(&self) -> &PeerIdentity {
        &self.inner.identity
    }

    pub(super) fn history(&self) -> Option<&HistoryGuard> {
        self.inner.history.as_ref()
    }

    /// Whether this member knows of no other.
    pub(super) fn is_empty(&self) -> bool {
        self.inner.links.lock().is_empty()
    }

    /// Ends calls at shutdown, which would otherwise wait for a member that hangs.
    pub(super) fn stop_token(&self) -> Stop {
        self.inner.supervisor.stop_token(Stage::Consensus)
    }

    pub(super) fn supervisor(&self) -> &Supervisor {
        &self.inner.supervisor
    }

    pub(super) fn metrics(&self) -> &PeerMetrics {
        &self.inner.metrics
    }

    /// Updates the peer channels to match a new membership; connections to removed members close
    /// once unused. An empty membership, as in a new log, is ignored.
    pub(crate) fn learn(&self, membership: &Membership) {
        if membership.nodes().next().is_none() {
            return;
        }
        let mut links = self.inner.links.lock();
        links.retain(|id, _| membership.get_node(id).is_some());
        for (id, peer) in membership.nodes() {
            self.set(&mut links, *id, peer);
        }
    }

    pub(crate) fn add(&self, id: u64, peer: &Peer) {
        self.set(&mut self.inner.links.lock(), id, peer);
    }

    /// Sets a member's peer URLs, but keeps an open connection: after `member update`, the member
    /// listens at its old URL until it is restarted.
    fn set(&self, links: &mut HashMap<u64, Link>, id: u64, peer: &Peer) {
        if id != self.inner.identity.member.0 {
            let new = || {
                let Inner { identity, metrics, supervisor, .. } = &*self.inner;
                let connector = Connector::new(identity, metrics, supervisor.clone(), MemberId(id));
                self.link(id, Arc::new(connector))
            };
            let link = links.entry(id).or_insert_with(new);
            link.connector.set_urls(&peer.peer_urls);
        }
    }

    /// Reconnects to a member at its next peer URL, because something else listens at the current
    /// one.
    pub(super) fn skip_address(&self, id: MemberId) {
        if let Some(link) = self.inner.links.lock().get_mut(&id.0) {
            link.connector.try_next();
            *link = self.link(id.0, Arc::clone(&link.connector));
        }
    }

    pub(super) fn connector(&self, id: MemberId) -> Option<Arc<Connector>> {
        self.inner.links.lock().get(&id.0).map(|link| Arc::clone(&link.connector))
    }

    /// Replaces the channel to a member, so that the next call connects anew.
    pub(super) fn replace_channel(&self, id: MemberId) {
        if let Some(link) = self.inner.links.lock().get_mut(&id.0) {
            if !link.connector.prefers_tunnel() {
                link.connector.leave_tunnel();
            }
            *link = self.link(id.0, Arc::clone(&link.connector));
        }
    }

    /// Whether calls to a member may go through its tunnel.
    pub(super) fn is_tunnelled(&self, id: MemberId) -> bool {
        self.inner.links.lock().get(&id.0).is_none_or(|link| link.connector.is_tunnelled())
    }

    /// Stores a tunnel that a peer has opened, for use if that peer cannot be dialled.
    pub(super) fn offer_tunnel(&self, by: MemberId, tunnel: Tunnel) {
        if let Some(link) = self.inner.links.lock().get(&by.0) {
            link.connector.keep_tunnel(tunnel);
            self.inner.new_tunnel.notify_one();
        }
    }

    /// Waits until some member has opened a tunnel since the previous call.
    pub(super) async fn new_tunnel(&self) {
        self.inner.new_tunnel.notified().await;
    }

    /// The receiver of every past and future peer channel. Only the first call returns it.
    pub(super) fn new_links(&self) -> Option<mpsc::UnboundedReceiver<NewLink>> {
        self.inner.new_links_receiver.lock().take()
    }

    /// Ends the backoff for a peer that has just called this member and so is up.
    pub(super) fn reset_backoff(&self, id: MemberId) {
        if let Some(link) = self.inner.links.lock().get(&id.0) {
            link.connector.reset_backoff();
        }
    }

    pub(super) fn headers(&self, id: u64) -> PeerHeaders {
        PeerHeaders::new(&self.inner.identity, self.inner.history.clone(), id)
    }

    fn link(&self, id: u64, connector: Arc<Connector>) -> Link {
        let channel = InterceptedService::new(connector.channel(), self.headers(id));
        let (_end, end) = oneshot::channel();
        // Ignore a send error: the task that keeps reverse tunnels to peers may not be running.
        let _ =
            self.inner.new_links.send(NewLink { to: MemberId(id), channel: channel.clone(), end });
        Link { connector, channel, _end }
    }

    /// The channel to a member, if its peer URLs are known.
    pub(crate) fn to(&self, id: u64) -> Option<PeerChannel> {
        self.inner.links.lock().get(&id).map(|link| link.channel.clone())
    }

    pub(crate) fn all(&self) -> Vec<(MemberId, PeerChannel)> {
        let links = self.inner.links.lock();
        links.iter().map(|(id, link)| (MemberId(*id), link.channel.clone())).collect()
    }

    pub(crate) fn connected(&self) -> Vec<MemberId> {
        let links = self.inner.links.lock();
        let connected = links.iter().filter(|(_, link)| link.connector.connected_since().is_some());
        connected.map(|(id, _)| MemberId(*id)).collect()
    }

    /// Waits until the last connection to some member has closed since the previous call.
    pub(crate) async fn disconnection(&self) {
        self.inner.metrics.disconnection.notified().await;
    }

    pub(super) fn unconnected(&self) -> Vec<u64> {
        let links = self.inner.links.lock();
        let others = links.iter().filter(|(_, link)| link.connector.connected_since().is_none());
        others.map(|(id, _)| *id).collect()
    }

    /// Whether there is no connection to a member and the last attempt to connect failed.
    pub(crate) fn is_unreachable(&self, id: MemberId) -> bool {
        self.inner.links.lock().get(&id.0).is_some_and(|link| link.connector.is_unreachable())
    }

    /// Whether a member has been connected without interruption since `since`.
    pub(crate) fn is_connected_since(&self, id: MemberId, since: Instant) -> bool {
        self.inner.links.lock().get(&id.0).is_some_and(|link| link.is_connected_since(since))
    }

    /// Whether this member has been connected to `leader` without interruption since `since`, or,
    /// if it is the leader, to a majority of all members.
    pub(crate) fn has_contact_since(&self, leader: MemberId, since: Instant) -> bool {
        if leader != self.inner.identity.member {
            return self.is_connected_since(leader, since);
        }
        let links = self.inner.links.lock();
        let others = links.values().filter(|link| link.is_connected_since(since)).count();
        2 * (others + 1) > links.len() + 1
    }

    /// A new channel to a member for one snapshot, which then does not delay heartbeats.
    pub(crate) fn bulk(&self, id: u64) -> Option<PeerChannel> {
        let channel = self.connector(MemberId(id))?.channel();
        Some(InterceptedService::new(channel, self.headers(id)))
    }
}

/// A tonic interceptor that adds cluster ID, sender, recipient, protocol version and lineage to a
/// request.
#[derive(Clone)]
pub struct PeerHeaders {
    cluster: MetadataValue<Ascii>,
    from: MetadataValue<Ascii>,
    to: MetadataValue<Ascii>,
    recipient: MemberId,
    history: Option<HistoryGuard>,
}

impl PeerHeaders {
    fn new(identity: &PeerIdentity, history: Option<HistoryGuard>, to: u64) -> Self {
        // Hexadecimal digits are always a valid header value, so the fallback is never used.
        let hex =
            |id: u64| format!("{id:x}").parse().unwrap_or_else(|_| MetadataValue::from_static("0"));
        let cluster = hex(identity.cluster.0);
        let from = hex(identity.member.0);
        Self { cluster, from, to: hex(to), recipient: MemberId(to), history }
    }
}

impl Interceptor for PeerHeaders {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata_mut();
        metadata.insert(admission::CLUSTER, self.cluster.clone());
        metadata.insert(admission::FROM, self.from.clone());
        metadata.insert(admission::TO, self.to.clone());
        metadata.insert(admission::PROTOCOL, MetadataValue::from_static(admission::VERSION));
        if let Some(history) = &self.history {
            history.sign(self.recipient, metadata)?;
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests;
