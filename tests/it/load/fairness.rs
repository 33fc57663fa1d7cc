//! A modest client beside one connection that floods. The benchmark's set `fairness` has the latencies.

use std::cell::Cell;

use etcd::client::Client;
use etcd::proto::etcdserverpb::watch_request::RequestUnion;
use etcd::proto::etcdserverpb::{
    LeaseKeepAliveRequest, PutRequest, TxnRequest, WatchCreateRequest, WatchRequest,
};
use futures::future::join_all;
use futures::{StreamExt, stream};
use tonic::{Response, Status};

use crate::support::cluster::requests::{end, one, prefix, put_op, value};
use crate::support::cluster::retrying::RetryingClient;
use crate::support::cluster::{Cluster, Plan};
use crate::support::session;
use crate::support::wait::LIMIT;

const TTL: i64 = 60;
/// The keys below `/filled/`, written in transactions of a hundred.
const KEYS: usize = 500;
const WATCHERS: usize = 20;
/// The modest client's rounds during each flood, at least.
const ROUNDS: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Flood {
    Puts,
    Ranges,
    Watches,
}

impl Flood {
    /// The requests in flight, and how many must succeed while the modest client is at work.
    fn size(self) -> (usize, usize) {
        match self {
            Self::Puts => (300, 2_000),
            Self::Ranges => (16, 100),
            Self::Watches => (4, 12),
        }
    }

    /// Makes one request and checks its response. `filled` is a revision before the keys were.
    async fn request(self, client: Client, filled: i64) -> Result<Response<()>, Status> {
        match self {
            Self::Puts => drop(client.kv().put(session::put_request("/flood", "x")).await?),
            Self::Ranges => {
                let listed = client.kv().range(prefix("/filled/")).await?.into_inner();
                assert_eq!(listed.kvs.len(), KEYS);
            }
            Self::Watches => watch_the_past(&client, filled).await?,
        }
        Ok(Response::new(()))
    }
}

async fn watch_the_past(client: &Client, start_revision: i64) -> Result<(), Status> {
    let key = "/filled/".into();
    let range_end = end("/filled/");
    let create = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = stream::iter(vec![request; WATCHERS]).chain(stream::pending());
    let mut responses = client.watch().watch(requests).await?.into_inner();
    // A transaction that was retried may have been applied twice; its second events have version 2.
    let mut seen = [0; WATCHERS];
    while seen != [KEYS; WATCHERS] {
        let response = responses.message().await?.unwrap();
        assert!(!response.canceled, "{response:?}");
        let created =
            response.events.iter().filter(|event| event.kv.as_ref().unwrap().version == 1);
        seen[usize::try_from(response.watch_id).unwrap()] += created.count();
    }
    Ok(())
}

/// Writes the keys, and returns a revision before them.
async fn write_in_batches(client: &mut RetryingClient) -> i64 {
    let before = client.call(|client| async move { client.kv().range(one("/")).await }).await;
    let value = "v".repeat(200);
    for hundred in 0..KEYS / 100 {
        let put = |number| put_op(&format!("/filled/{hundred}/{number}"), &value);
        let txn = &TxnRequest { success: (0..100).map(put).collect(), ..Default::default() };
        client.call(|client| async move { client.kv().txn(txn.clone()).await }).await.unwrap();
    }
    before.unwrap().header.unwrap().revision
}

/// Writes a key that `lease` holds, reads it back, and renews the lease.
async fn modest_round(client: &mut RetryingClient, lease: i64, key: &str) {
    let put = &PutRequest { lease, ..session::put_request(key, "held") };
    client.call(|client| async move { client.kv().put(put.clone()).await }).await.unwrap();
    let found = client.call(|client| async move { client.kv().range(one(key)).await }).await;
    assert_eq!(value(&found.unwrap()).as_deref(), Some("held"));
    let renew = |client: Client| async move {
        let requests = stream::iter([LeaseKeepAliveRequest { id: lease }]).chain(stream::pending());
        let mut responses = client.lease().lease_keep_alive(requests).await?.into_inner();
        responses.message().await.map(Response::new)
    };
    assert_eq!(client.call(renew).await.unwrap().unwrap().ttl, TTL);
}

/// Every request of both sides must succeed, and neither side ends before the other has advanced.
async fn serves_both_during_each_flood(plan: Plan) {
    let cluster = Cluster::start(plan).await;
    let leader = cluster.leader().await;
    let [mut flooder, mut modest] =
        [leader; 2].map(|member| cluster.retrying_client(member).with_timeout(LIMIT / 3));
    let filled = write_in_batches(&mut flooder).await;
    let lease = modest.grant(TTL).await;
    for flood in [Flood::Puts, Flood::Ranges, Flood::Watches] {
        let (in_flight, wanted) = flood.size();
        let done = &Cell::new(0);
        let is_over = &Cell::new(false);
        let senders = vec![flooder.clone(); in_flight].into_iter().map(|mut client| async move {
            while !is_over.get() {
                client.call(|client| flood.request(client, filled)).await.unwrap();
                done.set(done.get() + 1);
            }
        });
        let rounds = async {
            let mut round = 0;
            while round < ROUNDS || done.get() < wanted {
                modest_round(&mut modest, lease, &format!("/modest/{flood:?}/{round}")).await;
                round += 1;
            }
            is_over.set(true);
        };
        tokio::join!(join_all(senders), rounds);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_modest_client_is_served_and_keeps_its_lease_during_each_flood() {
    serves_both_during_each_flood(Plan::of(1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_modest_client_is_served_during_each_flood_in_production() {
    serves_both_during_each_flood(Plan::production()).await;
}
