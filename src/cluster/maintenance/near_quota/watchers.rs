//! Finds how far the watchers of all keys have got, on every member. The archive's agent is such a
//! watcher, and writes nothing to the cluster by which its progress could be known.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use etcd_consensus::{Node, PeerService};
use etcd_proto::watchers::watchers_client::WatchersClient;
use etcd_proto::watchers::watchers_server::{Watchers, WatchersServer};
use etcd_proto::watchers::{LagRequest, LagResponse};
use etcd_watch::Hub;

/// Short, because writes may be waiting for the compaction.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The lowest [`Hub::sent_to_all`] of the members. Skips those that are down or too old to respond.
pub(super) async fn sent_to_all(node: &Node, hub: &Hub) -> Option<i64> {
    let others = node.members().into_iter().filter(|member| member.id != node.id());
    let calls = others.filter_map(|member| node.peer(member.id)).map(|channel| async move {
        let mut client = WatchersClient::new(channel);
        let response = timeout(REQUEST_TIMEOUT, client.lag(LagRequest {})).await;
        response.ok()?.ok()?.into_inner().sent_revision
    });
    join_all(calls).await.into_iter().flatten().chain(hub.sent_to_all()).min()
}

pub struct LagService {
    hub: Hub,
    peers: PeerService,
}

impl LagService {
    pub fn server(hub: Hub, peers: PeerService) -> WatchersServer<Self> {
        WatchersServer::new(Self { hub, peers })
    }
}

#[tonic::async_trait]
impl Watchers for LagService {
    async fn lag(&self, request: Request<LagRequest>) -> Result<Response<LagResponse>, Status> {
        self.peers.admit(&request)?;
        Ok(Response::new(LagResponse { sent_revision: self.hub.sent_to_all() }))
    }
}
