//! Probes all peers periodically, which keeps connections open and measures round-trip times.

use std::time::{Duration, Instant};

use futures::future::join_all;
use openraft::raft::VoteResponse;
use tokio::time::timeout;

use super::admission::is_wrong_peer;
use super::connections::{Links, PeerChannel};
use super::network::Network;
use super::wire;
use crate::raft::types::TypeConfig;
use etcd_base::tasks::{Stop, until_tick};
use etcd_base::types::ids::MemberId;
use etcd_proto::peer::ProbeQuestion;
use etcd_proto::peer::raft_client::RaftClient;

/// Interval between probes of a peer, as in etcd.
const INTERVAL: Duration = Duration::from_secs(4);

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
        loop {
            let round =
                self.links.all().into_iter().map(|(id, channel)| self.probe_peer(id, channel));
            if stop.until(join_all(round)).await.is_none() {
                return;
            }
            if stop.sleep(until_tick(INTERVAL)).await {
                return;
            }
        }
    }

    /// Probes a peer now, which dials it if there is no connection.
    pub(crate) async fn reconnect(&self, id: MemberId) {
        if let Some(channel) = self.links.to(id.0) {
            self.probe_peer(id, channel).await;
        }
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

    async fn probe_peer(&self, id: MemberId, channel: PeerChannel) {
        let began = Instant::now();
        let mut client = RaftClient::new(channel);
        let limit = self.links.identity().ping_timeout;
        match timeout(limit, client.probe(ProbeQuestion {})).await {
            Ok(Ok(_)) => {
                self.links.metrics().round_trip_took(id, Instant::now() - began);
                self.links.leave_tunnel(id).await;
            }
            Ok(Err(status)) => {
                self.call_failed(id, &status);
                if is_wrong_peer(&status) {
                    self.links.skip_address(id);
                }
            }
            Err(_) => self.links.metrics().send_failed(id),
        }
    }
}
