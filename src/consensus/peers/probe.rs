//! Probes all peers periodically, which keeps connections open and measures round-trip times.
//!
//! A dial that succeeds does not show who has accepted it. So probes also decide between a member's
//! peer URLs and its tunnel.

use std::time::{Duration, Instant};

use futures::future::join_all;
use openraft::raft::VoteResponse;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::admission::{is_from_recipient, is_wrong_peer};
use super::connections::{Links, PeerChannel};
use super::connector::{Connector, PING_TIMEOUTS_TO_GIVE_UP};
use super::network::Network;
use super::wire;
use crate::raft::types::TypeConfig;
use etcd_base::tasks::{Stop, until_tick};
use etcd_base::types::ids::MemberId;
use etcd_proto::peer::ProbeQuestion;
use etcd_proto::peer::raft_client::RaftClient;

/// Interval between probes of a peer, as in etcd.
const INTERVAL: Duration = Duration::from_secs(4);
/// The pause before a round of probes that a new tunnel causes.
const MIN_PAUSE: Duration = Duration::from_millis(100);

/// What a member says in response to a probe.
#[derive(Clone, Debug)]
pub struct PeerState {
    pub id: MemberId,
    /// The members to which it has no connection.
    pub unconnected: Vec<MemberId>,
    pub is_stopping: bool,
}

impl Links {
    /// Whether a member responds to a probe within `limit`; always true for this member.
    pub(crate) async fn responds(&self, id: MemberId, limit: Duration) -> bool {
        id == self.identity().member || self.state_of(id, limit).await.is_some()
    }

    /// Probes another member; `None` if it does not respond within `limit`.
    pub(crate) async fn state_of(&self, id: MemberId, limit: Duration) -> Option<PeerState> {
        let mut client = RaftClient::new(self.to(id.0)?);
        let state = timeout(limit, client.probe(ProbeQuestion {})).await.ok()?.ok()?.into_inner();
        let unconnected = state.unconnected.into_iter().map(MemberId).collect();
        Some(PeerState { id, unconnected, is_stopping: state.stopping })
    }
}

impl Network {
    /// Probes every peer periodically until `stop`. A probe also reveals that this member was
    /// removed.
    pub(crate) async fn probe(self, stop: Stop) {
        let rounds = async {
            loop {
                let peers = self.links.all().into_iter();
                join_all(peers.map(|(id, channel)| self.choose_route(id, channel))).await;
                // A member that has just started may be reachable only through its tunnel.
                if timeout(until_tick(INTERVAL), self.links.new_tunnel()).await.is_ok() {
                    sleep(MIN_PAUSE).await;
                }
            }
        };
        stop.until(rounds).await;
    }

    /// Probes a peer. Calls move to its tunnel if its peer URLs do not lead to it, and move back only
    /// once it responds there.
    async fn choose_route(&self, id: MemberId, channel: PeerChannel) {
        let has_responded = self.probe_peer(id, channel).await;
        let Some(connector) = self.links.connector(id) else { return };
        let needs_tunnel = || !has_responded && connector.has_spare_tunnel();
        if !needs_tunnel() && !connector.is_tunnelled() && !connector.prefers_tunnel() {
            return;
        }
        let has_changed = self.check_urls(id, &connector).await;
        let has_better_route = if connector.prefers_tunnel() {
            needs_tunnel()
        } else {
            connector.is_tunnelled() || has_changed && !has_responded
        };
        if has_better_route {
            self.links.replace_channel(id);
        }
    }

    /// Finds the route for a further connection to a peer. The open one says nothing about that,
    /// because it outlasts a `member update`.
    pub(super) async fn prepare_connection(&self, id: MemberId) {
        let Some(connector) = self.links.connector(id) else { return };
        if connector.has_spare_tunnel() && !connector.prefers_tunnel() {
            self.check_urls(id, &connector).await;
        }
    }

    /// See [`Connector::check_urls`]. Another cluster at a peer URL may be this one's successor.
    async fn check_urls(&self, id: MemberId, connector: &Connector) -> bool {
        let on_error = |status: &Status| {
            if is_wrong_peer(status) {
                self.call_failed(id, status);
            }
        };
        connector.check_urls(&self.links.headers(id.0), on_error).await
    }

    /// Probes a peer now, which dials it if there is no connection. Returns whether it has responded.
    pub(crate) async fn reconnect(&self, id: MemberId) -> bool {
        let Some(channel) = self.links.to(id.0) else { return false };
        self.probe_peer(id, channel).await
    }

    /// Queries whether a peer has lost its leader; `None` if it does not respond within `limit`.
    pub(crate) async fn leader_loss(
        &self,
        id: u64,
        limit: Duration,
    ) -> Option<VoteResponse<TypeConfig>> {
        let mut client = RaftClient::new(self.links.to(id)?);
        let response = timeout(limit, client.leader_loss(ProbeQuestion {})).await.ok()?.ok()?;
        wire::to_vote_response(response.get_ref()).ok()
    }

    /// Returns whether the peer itself has responded, if only with a refusal.
    async fn probe_peer(&self, id: MemberId, channel: PeerChannel) -> bool {
        let began = Instant::now();
        let mut client = RaftClient::new(channel);
        let limit = PING_TIMEOUTS_TO_GIVE_UP * self.links.identity().ping_timeout;
        match timeout(limit, client.probe(ProbeQuestion {})).await {
            Ok(Ok(response)) => {
                self.check_release(id, response.get_ref());
                self.links.metrics().round_trip_took(id, Instant::now() - began);
                true
            }
            Ok(Err(status)) => {
                self.call_failed(id, &status);
                if is_wrong_peer(&status) {
                    self.links.skip_address(id);
                }
                is_from_recipient(&status)
            }
            Err(_) => {
                self.links.metrics().send_failed(id);
                false
            }
        }
    }
}
