//! Asking the others every now and then whether they are there: so every member is connected to every
//! other before it has something to say, and knows how long an answer takes.

use std::time::Duration;

use futures::future::join_all;
use openraft::raft::VoteResponse;
use tokio::time::timeout;

use super::admission::says_another;
use super::connections::{Links, PeerChannel};
use super::network::Network;
use super::wire;
use crate::consensus::raft::types::TypeConfig;
use crate::proto::peer::ProbeQuestion;
use crate::proto::peer::raft_client::RaftClient;
use crate::tasks::Stop;
use crate::types::ids::MemberId;

/// How often, as in etcd.
const EVERY: Duration = Duration::from_secs(4);

impl Links {
    /// Whether a member responds within `limit`; this one always does.
    pub(crate) async fn responds(&self, id: MemberId, limit: Duration) -> bool {
        if id == self.identity().member {
            return true;
        }
        let Some(channel) = self.to(id.0) else { return false };
        matches!(timeout(limit, RaftClient::new(channel).probe(ProbeQuestion {})).await, Ok(Ok(_)))
    }
}

impl Network {
    /// Calls the member until asked to stop, and notes when it answers that this one was removed.
    pub(crate) async fn probe(self, stop: Stop) {
        loop {
            let round = self.links.all().into_iter().map(|(id, way)| self.ask(id, way));
            tokio::select! {
                () = stop.stopped() => return,
                _ = join_all(round) => {}
            }
            tokio::select! {
                () = stop.stopped() => return,
                () = tokio::time::sleep(EVERY) => {}
            }
        }
    }

    /// Calls a member now, which makes a connection if there is none.
    pub(crate) async fn reconnect(&self, id: MemberId) {
        if let Some(way) = self.links.to(id.0) {
            self.ask(id, way).await;
        }
    }

    /// Asks a member whether it has lost its leader; `None` without an answer within `limit`.
    pub(crate) async fn leader_loss(
        &self,
        id: u64,
        limit: Duration,
    ) -> Option<VoteResponse<TypeConfig>> {
        let mut client = RaftClient::new(self.links.to(id)?);
        let answer = timeout(limit, client.leader_loss(ProbeQuestion {})).await.ok()?.ok()?;
        wire::to_vote_answer(answer.get_ref()).ok()
    }

    async fn ask(&self, id: MemberId, way: PeerChannel) {
        let began = self.shared.clock.now();
        let mut client = RaftClient::new(way);
        let limit = self.links.identity().patience;
        match timeout(limit, client.probe(ProbeQuestion {})).await {
            Ok(Ok(_)) => {
                self.links.metrics().answered(id, self.shared.clock.now() - began);
                self.links.leave_tunnel(id).await;
            }
            Ok(Err(status)) => {
                self.not_taken(id, &status);
                if says_another(&status) {
                    self.links.leave(id);
                }
            }
            Err(_) => self.links.metrics().not_sent(id),
        }
    }
}
