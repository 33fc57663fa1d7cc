//! Members whose logs differ are reverted one by one, and neither lose a write nor diverge.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd::proto::etcdserverpb::{
    AuthRoleAddRequest, AuthUserAddRequest, CompactionRequest, DeleteRangeRequest,
    LeaseGrantRequest, LeaseRevokeRequest, PutRequest, TxnRequest,
};
use etcd::proto::internal::request::Op;
use etcd::proto::internal::{ProposalBatch, Request};
use etcd::proto::load::{Limit, Subject, subject};
use parking_lot::Mutex;
use prost::Message;
use tokio::task::JoinSet;

use super::super::{assert_says, try_etcdctl};
use super::{Log, launch_go, releases, revert};
use crate::support::cluster::requests::{prefix, put_op, range, rpc_briefly};
use crate::support::cluster::retrying::RetryingClient;
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::{comes_true, eventually};
use crate::support::{reference, session};

/// The revision of each acknowledged write, by key.
type Acknowledged = Arc<Mutex<BTreeMap<Bytes, i64>>>;

async fn write(mut client: RetryingClient, writer: usize, acknowledged: Acknowledged) {
    for number in 0..u64::MAX {
        let request = session::put_request(&format!("k/{writer}/{number}"), "v");
        let key = request.key.clone();
        match client.attempt(async |client| client.kv().put(request).await).await {
            Ok(response) => _ = acknowledged.lock().insert(key, response.header.unwrap().revision),
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

async fn wait_for_writes(acknowledged: &Acknowledged) {
    let wanted = acknowledged.lock().len() + 30;
    comes_true("more writes", async || (acknowledged.lock().len() >= wanted).then_some(())).await;
}

/// Kills the members one by one under writes. The old leader, which has the longest log and a write
/// that nobody else has, starts after the Go etcd has put other entries in its place.
async fn go_back_under_writes(plan: Plan, release: &Path) {
    let mut cluster = Cluster::start(plan).await;
    let acknowledged = Acknowledged::default();
    let start_writers = |cluster: &Cluster, numbers: std::ops::Range<usize>| {
        let client = cluster.retrying_client(0);
        let writer = |number| write(client.clone(), number, Arc::clone(&acknowledged));
        numbers.map(writer).collect::<JoinSet<()>>()
    };
    let mut writers = start_writers(&cluster, 0..6);
    let mut order = Vec::new();
    for _ in 0..2 {
        wait_for_writes(&acknowledged).await;
        let follower = cluster.follower().await;
        cluster.kill(follower);
        order.push(follower);
    }
    let last = cluster.running()[0];
    let request = session::put_request("unacknowledged", "v");
    rpc_briefly(cluster.client(last).kv().put(request)).await.unwrap_err();
    cluster.kill(last);
    for member in &cluster.members {
        revert(member, &[]);
    }

    // The writers still have their connections and their token.
    order.iter().for_each(|member| launch_go(&mut cluster, *member, release));
    wait_for_writes(&acknowledged).await;
    launch_go(&mut cluster, last, release);
    cluster.wait_ready(last).await;
    writers.shutdown().await;
    cluster.same_everywhere().await;
    for member in 0..3 {
        let stored = range(&cluster.client(member), prefix("k/")).await.kvs;
        let stored: BTreeMap<_, _> =
            stored.into_iter().map(|kv| (kv.key, kv.mod_revision)).collect();
        for (key, revision) in acknowledged.lock().iter() {
            assert_eq!(stored.get(key), Some(revision), "{key:?} on member {member}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn members_that_are_killed_under_writes_lose_none() {
    go_back_under_writes(Plan::of(3), &reference::newest()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn a_production_cluster_goes_back_under_writes() {
    go_back_under_writes(Plan::production(), &reference::folder()).await;
}

/// Batches that write the keys `k/kept` and `k/txn`, and try what only this program refuses.
fn batches() -> Vec<Vec<u8>> {
    let put = |key, lease| Op::Put(PutRequest { lease, ..session::put_request(key, "v") });
    let limit = Limit {
        subject: Some(Subject { kind: Some(subject::Kind::Prefix("k/full/".into())) }),
        quota_bytes: 1,
        ..Limit::default()
    };
    let user = AuthUserAddRequest {
        name: "late".into(),
        hashed_password: "aGFzaA==".into(),
        ..AuthUserAddRequest::default()
    };
    let first = vec![
        Op::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 5000 }),
        put("k/held", 7),
        put("k/deleted", 0),
        put("k/without-lease", 8),
        Op::LimitSet(limit),
        put("k/full/refused", 0),
        Op::RoleAdd(AuthRoleAddRequest { name: "late".into() }),
        Op::UserAdd(user),
    ];
    let last = vec![
        Op::Txn(TxnRequest { success: vec![put_op("k/txn", "v")], ..TxnRequest::default() }),
        Op::DeleteRange(DeleteRangeRequest { key: "k/deleted".into(), ..Default::default() }),
        Op::LeaseRevoke(LeaseRevokeRequest { id: 7 }),
    ];
    let mut full = vec![put("k/kept", 0); 255];
    full.push(Op::Compaction(CompactionRequest { revision: 100, physical: false }));
    let encode = |ops: Vec<Op>| {
        let request = |op| Request { op: Some(op), internal: true, ..Request::default() };
        let batch =
            ProposalBatch { origin: 0, id: 0, requests: ops.into_iter().map(request).collect() };
        [vec![1], batch.encode_to_vec()].concat()
    };
    [first, full, last].map(encode).into()
}

/// One member applies the entries to its database, and the Go etcd applies them on the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn uncommitted_requests_have_the_same_effect_in_the_go_etcd() {
    for release in releases() {
        let mut cluster = Cluster::start(Plan::of(2).flags(&["--bcrypt-cost=4"])).await;
        for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
            cluster.etcdctl(0, &line.split(' ').collect::<Vec<_>>());
        }
        (0..2).for_each(|member| cluster.kill(member));
        let mut logs = [0, 1].map(|member| (member, Log::open(&cluster.members[member])));
        logs.sort_by_key(|(_, log)| log.last());
        // The logs differ only if an election has just begun. Then the longer one wins.
        let [(other, other_log), (longest, log)] = logs;
        if other_log.last() == log.last() {
            batches().into_iter().for_each(|batch| other_log.append(batch));
            other_log.commit_all();
        }
        batches().into_iter().for_each(|batch| log.append(batch));
        drop((log, other_log));
        revert(&cluster.members[other], &[]);
        assert_says(&revert(&cluster.members[longest], &[]), "the next leader will commit or drop");

        (0..2).for_each(|member| launch_go(&mut cluster, member, &release));
        let as_root = |member: usize, line: &str| {
            let address = cluster.members[member].client_address();
            let line = format!("{line} --user=root:pw");
            eventually(&line, || Some(try_etcdctl(&address, &line)).filter(|it| it.0)).1
        };
        assert_eq!([0, 1].map(|member| as_root(member, "user list")), ["late\nroot\n"; 2]);
        as_root(0, "auth disable");
        for member in 0..2 {
            cluster.wait_ready(member).await;
            let stored = range(&cluster.client(member), prefix("k/")).await.kvs;
            assert_eq!(stored.iter().map(|kv| &kv.key).collect::<Vec<_>>(), ["k/kept", "k/txn"]);
        }
        let hash = cluster.same_everywhere().await;
        assert_eq!((hash.revision, hash.compacted), (261, 100));
    }
}
