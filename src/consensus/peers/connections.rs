//! The ways to the other members: one connection each, made when first needed, made anew when it
//! breaks, always to the addresses and with the certificates of that moment.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::admission;
use super::connector::Place;
use super::metrics::PeerMetrics;
use super::tunnel::Tunnel;
use crate::consensus::raft::types::{Membership, Peer};
use crate::tasks::Supervisor;
use crate::transport::Credentials;
use crate::types::ids::{ClusterId, MemberId};

/// What calls to another member go through.
pub type PeerChannel = InterceptedService<Channel, Introduction>;

/// Who we are, and how we reach others.
#[derive(Clone)]
pub struct PeerIdentity {
    /// The cluster; every call says it, and members of another refuse it.
    pub cluster: ClusterId,
    /// This member.
    pub member: MemberId,
    /// Certificates for `https` addresses.
    pub credentials: Option<Credentials>,
    /// Longest time to answer a ping; a connection may take twice as long to make.
    pub patience: Duration,
    /// Where the members are that a joining one was told of. Until the log says who belongs to the cluster, it
    /// hears from them alone whether it still does.
    pub told: Vec<(MemberId, Vec<String>)>,
    /// The way to the others where there are no sockets.
    #[cfg(test)]
    pub(crate) road: Option<crate::consensus::simulation::SimulatedDialer>,
}

impl PeerIdentity {
    /// A member of a cluster, with certificates for `https` addresses if it has some. `patience` is the
    /// longest time to answer a ping.
    pub fn new(
        cluster: ClusterId,
        member: MemberId,
        credentials: Option<Credentials>,
        patience: Duration,
    ) -> Self {
        Self {
            cluster,
            member,
            credentials,
            patience,
            told: Vec::new(),
            #[cfg(test)]
            road: None,
        }
    }
}

/// The ways to all other members. Clones share them.
#[derive(Clone)]
pub(crate) struct Links {
    inner: Arc<Inner>,
}

struct Inner {
    identity: PeerIdentity,
    metrics: PeerMetrics,
    supervisor: Supervisor,
    links: Mutex<HashMap<u64, Link>>,
    /// Receives every new connection.
    news: mpsc::UnboundedSender<NewLink>,
    told: Mutex<Option<mpsc::UnboundedReceiver<NewLink>>>,
}

/// The way to one member.
struct Link {
    place: Arc<Place>,
    channel: PeerChannel,
    /// A connection of its own for what is large and in no hurry.
    bulk: PeerChannel,
    /// Dropped with the link.
    _end: oneshot::Sender<()>,
}

impl Link {
    fn is_held_since(&self, since: Instant) -> bool {
        self.place.connected_since().is_some_and(|made| made <= since)
    }
}

/// A link that was made, for the task that keeps a tunnel open on it.
pub(super) struct NewLink {
    pub(super) to: MemberId,
    pub(super) channel: PeerChannel,
    /// Comes to an end with the link.
    pub(super) end: oneshot::Receiver<()>,
}

impl Links {
    /// Connections to the members named by the flags, for a member that joins. Connections are made by tasks
    /// of `supervisor`.
    pub(crate) fn new(
        identity: PeerIdentity,
        metrics: PeerMetrics,
        supervisor: Supervisor,
    ) -> Self {
        let members = identity.told.clone();
        let (news, told) = mpsc::unbounded_channel();
        let (links, told) = (Mutex::default(), Mutex::new(Some(told)));
        let inner = Inner { identity, metrics, supervisor, links, news, told };
        let links = Self { inner: Arc::new(inner) };
        for (id, peer_urls) in members {
            links.add(id.0, &Peer { peer_urls, ..Peer::default() });
        }
        links
    }

    /// Who we are.
    pub(crate) fn identity(&self) -> &PeerIdentity {
        &self.inner.identity
    }

    /// Where what goes over them is counted.
    pub(super) fn metrics(&self) -> &PeerMetrics {
        &self.inner.metrics
    }

    /// Takes the addresses of a new membership; connections to members that left are closed once they are
    /// unused. One without members is that of a log that has not begun, and says nothing.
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

    /// Takes the addresses of one member.
    pub(crate) fn add(&self, id: u64, peer: &Peer) {
        self.set(&mut self.inner.links.lock(), id, peer);
    }

    /// A connection that is there stays: a member is told to move before it does, and listens at the old place
    /// until it is restarted.
    fn set(&self, links: &mut HashMap<u64, Link>, id: u64, peer: &Peer) {
        if id != self.inner.identity.member.0 {
            let new = || {
                let Inner { identity, metrics, supervisor, .. } = &*self.inner;
                let place = Place::new(identity, metrics, supervisor.clone(), MemberId(id));
                self.link(id, Arc::new(place))
            };
            let link = links.entry(id).or_insert_with(new);
            link.place.move_to(&peer.peer_urls);
        }
    }

    /// Looks for a member anew, at the next of its addresses: another member answers at the last one.
    pub(super) fn leave(&self, id: MemberId) {
        if let Some(link) = self.inner.links.lock().get_mut(&id.0) {
            link.place.try_next();
            *link = self.link(id.0, Arc::clone(&link.place));
        }
    }

    /// Calls to a member that go through a tunnel have a connection of their own from now on, if one can be made
    /// again.
    pub(super) async fn leave_tunnel(&self, id: MemberId) {
        let place = self.inner.links.lock().get(&id.0).map(|link| Arc::clone(&link.place));
        let Some(place) = place else { return };
        if place.can_leave_tunnel().await
            && let Some(link) = self.inner.links.lock().get_mut(&id.0)
            && Arc::ptr_eq(&link.place, &place)
        {
            *link = self.link(id.0, place);
        }
    }

    /// A member has opened a tunnel for calls to it.
    pub(super) fn opened(&self, by: MemberId, tunnel: Tunnel) {
        if let Some(link) = self.inner.links.lock().get(&by.0) {
            link.place.keep(tunnel);
        }
    }

    /// All links there are and will be; for one caller.
    pub(super) fn news(&self) -> Option<mpsc::UnboundedReceiver<NewLink>> {
        self.inner.told.lock().take()
    }

    /// A member has called, so it is there: the next call need not wait for the backoff.
    pub(super) fn heard(&self, id: MemberId) {
        if let Some(link) = self.inner.links.lock().get(&id.0) {
            link.place.heard();
        }
    }

    fn link(&self, id: u64, place: Arc<Place>) -> Link {
        let introduction = Introduction::new(&self.inner.identity, id);
        let channel = InterceptedService::new(place.channel(), introduction.clone());
        let bulk = InterceptedService::new(place.bulk_channel(), introduction);
        let (_end, end) = oneshot::channel();
        // There is no receiver where no tunnels are kept.
        let _ = self.inner.news.send(NewLink { to: MemberId(id), channel: channel.clone(), end });
        Link { place, channel, bulk, _end }
    }

    /// The way to a member, if its addresses are known.
    pub(crate) fn to(&self, id: u64) -> Option<PeerChannel> {
        self.inner.links.lock().get(&id).map(|link| link.channel.clone())
    }

    /// The ways to all of them.
    pub(crate) fn all(&self) -> Vec<(MemberId, PeerChannel)> {
        let links = self.inner.links.lock();
        links.iter().map(|(id, link)| (MemberId(*id), link.channel.clone())).collect()
    }

    /// The members there is a connection to.
    pub(crate) fn connected(&self) -> Vec<MemberId> {
        let links = self.inner.links.lock();
        let connected = links.iter().filter(|(_, link)| link.place.connected_since().is_some());
        connected.map(|(id, _)| MemberId(*id)).collect()
    }

    /// Whether there is no connection to a member, and the last attempt to make one has failed.
    pub(crate) fn is_unreachable(&self, id: MemberId) -> bool {
        self.inner.links.lock().get(&id.0).is_some_and(|link| link.place.is_unreachable())
    }

    /// Whether a member has been connected ever since then, without a break.
    pub(crate) fn is_connected_since(&self, id: MemberId, since: Instant) -> bool {
        self.inner.links.lock().get(&id.0).is_some_and(|link| link.is_held_since(since))
    }

    /// Whether the leader has been in touch ever since: with this member, or, if it is this one, with others that are
    /// more than half of all members together with it.
    pub(crate) fn is_held(&self, leader: MemberId, since: Instant) -> bool {
        if leader != self.inner.identity.member {
            return self.is_connected_since(leader, since);
        }
        let links = self.inner.links.lock();
        let others = links.values().filter(|link| link.is_held_since(since)).count();
        2 * (others + 1) > links.len() + 1
    }

    /// As [`Self::to`], for what is large.
    pub(crate) fn bulk(&self, id: u64) -> Option<PeerChannel> {
        self.inner.links.lock().get(&id).map(|link| link.bulk.clone())
    }
}

/// Names the calling and the called member in every call.
#[derive(Clone)]
pub struct Introduction {
    cluster: MetadataValue<Ascii>,
    from: MetadataValue<Ascii>,
    to: MetadataValue<Ascii>,
}

impl Introduction {
    fn new(identity: &PeerIdentity, to: u64) -> Self {
        // Hexadecimal digits are always valid there.
        let hex =
            |id: u64| format!("{id:x}").parse().unwrap_or_else(|_| MetadataValue::from_static("0"));
        Self { cluster: hex(identity.cluster.0), from: hex(identity.member.0), to: hex(to) }
    }
}

impl Interceptor for Introduction {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata_mut();
        metadata.insert(admission::CLUSTER, self.cluster.clone());
        metadata.insert(admission::FROM, self.from.clone());
        metadata.insert(admission::TO, self.to.clone());
        metadata.insert(admission::PROTOCOL, MetadataValue::from_static(admission::VERSION));
        Ok(request)
    }
}

#[cfg(test)]
mod tests;
