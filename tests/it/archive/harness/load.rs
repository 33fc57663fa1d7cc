//! A background client that writes, deletes and attaches leases at random.

use std::time::{Duration, Instant};

use etcd::client::Client;
use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use fastrand::Rng;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::support::cluster::Cluster;
use crate::support::cluster::requests::{end, put_op};
use crate::support::cluster::retrying::{RetryingClient, is_transient};
use crate::support::session::put_request;
use crate::support::wait::within;

/// Leaves the processors to the programs under test.
const PACE: Duration = Duration::from_millis(5);
/// Outlasts every test.
const TTL: i64 = 3600;

/// The revision of each acknowledged write, and when it was acknowledged.
pub(in crate::archive) type Acknowledged = Vec<(i64, Instant)>;

pub(in crate::archive) struct Load {
    acknowledged: watch::Sender<Acknowledged>,
    writers: JoinSet<()>,
}

impl Load {
    /// Starts one client for each member.
    pub(in crate::archive) fn start(cluster: &Cluster, seed: u64) -> Self {
        let acknowledged = watch::Sender::new(Vec::new());
        let mut writers = JoinSet::new();
        let mut random = Rng::with_seed(seed);
        for member in 0..cluster.members.len() {
            let client = cluster.retrying_client(member);
            writers.spawn(write(client, random.fork(), acknowledged.clone()));
        }
        Self { acknowledged, writers }
    }

    /// Waits for `more` further writes, and returns the revision of the last one.
    pub(in crate::archive) async fn progress(&self, more: usize) -> i64 {
        let mut acknowledged = self.acknowledged.subscribe();
        let enough = acknowledged.borrow().len() + more;
        let all = within("writes", acknowledged.wait_for(|all| all.len() >= enough)).await;
        all.unwrap().last().unwrap().0
    }

    /// Stops the clients. A write that is under way may still be applied.
    pub(in crate::archive) async fn end(mut self) -> Acknowledged {
        self.writers.abort_all();
        while let Some(ended) = self.writers.join_next().await {
            assert!(ended.unwrap_err().is_cancelled(), "a client has failed");
        }
        self.acknowledged.send_replace(Vec::new())
    }
}

async fn write(
    mut client: RetryingClient,
    mut random: Rng,
    acknowledged: watch::Sender<Acknowledged>,
) {
    let lease = client.grant(TTL).await;
    loop {
        let request = transaction(&mut random, lease);
        match client.attempt(|client: Client| async move { client.kv().txn(request).await }).await {
            Ok(response) => {
                let revision = response.header.unwrap().revision;
                acknowledged.send_modify(|all| all.push((revision, Instant::now())));
            }
            Err(status) => assert!(is_transient(&status), "{status}"),
        }
        tokio::time::sleep(PACE).await;
    }
}

/// A transaction that puts at least one key, and so makes a revision.
fn transaction(random: &mut Rng, lease: i64) -> TxnRequest {
    let group = random.u8(..8);
    let value = random.u64(..).to_string();
    let other = format!("{}/", group + 1);
    let second = match random.u8(..8) {
        0 => Some(Request::RequestDeleteRange(DeleteRangeRequest {
            range_end: end(&other),
            key: other.into(),
            prev_kv: false,
        })),
        1 | 2 => Some(Request::RequestPut(PutRequest {
            lease,
            ..put_request(&format!("{other}held"), &value)
        })),
        _ => None,
    };
    let mut success = vec![put_op(&format!("{group}/{}", random.u8(..8)), &value)];
    success.extend(second.map(|request| RequestOp { request: Some(request) }));
    TxnRequest { success, ..TxnRequest::default() }
}
