//! Expiry of leases: across a paused or partitioned leader, and of many together.

use std::collections::HashSet;
use std::time::Duration;

use etcd::client::Client;
use etcd::proto::etcdserverpb::{LeaseKeepAliveRequest, PutRequest, WatchCreateRequest};
use etcd::proto::mvccpb::event::EventType;
use futures::future::join_all;
use tokio::task::JoinSet;
use tonic::Code;

use crate::support::cluster::requests::{end, grant, put, rpc_briefly, time_to_live};
use crate::support::cluster::retrying::RetryingClient;
use crate::support::cluster::{Cluster, Plan};
use crate::support::session::{self, WatchSession, opening};
use crate::support::wait::{LIMIT, comes_true};

/// Election timeout in milliseconds; two-second leases expire before a partitioned leader steps
/// down.
const ELECTION: u32 = 1_300;
const GRANTED: i64 = 2;
const LEASES: usize = 20;
/// More leases than one log entry revokes.
const MANY: usize = 600;
/// More writes than a leader has in flight at once.
const STUCK: usize = 8;

/// Renews a lease every 100 ms, for ever.
async fn keep_alive(client: Client, id: i64) {
    loop {
        let once = tokio_stream::once(LeaseKeepAliveRequest { id });
        // Without a leader the renewal times out; the next attempt may find one.
        if let Ok(mut responses) = rpc_briefly(client.lease().lease_keep_alive(once)).await {
            let _ = responses.message().await;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Seconds for which the member is paused; longer than the leases' TTL.
const PAUSE: u64 = 7;
const SHORTER: i64 = 5;

/// The renewals that were sent during the pause are still waiting in the socket when it resumes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_member_expires_no_lease_that_is_renewed() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let mut leases = Vec::new();
    let mut clients = JoinSet::new();
    for _ in 0..LEASES {
        let client = cluster.client(0);
        let lease = grant(&client, SHORTER).await;
        clients.spawn(keep_alive(client, lease));
        leases.push(lease);
    }
    cluster.pause(0);
    tokio::time::sleep(Duration::from_secs(PAUSE)).await;
    cluster.resume(0);
    for lease in leases {
        let left = comes_true("a renewal", async || {
            let left = time_to_live(&cluster.members[0].client, lease).await.ttl;
            (!(0..SHORTER - 1).contains(&left)).then_some(left)
        });
        assert!(left.await >= 0, "a lease that was renewed all the time has ended");
    }
}

/// A partitioned leader gets no renewals and queues revocations behind writes that cannot commit.
/// It must not forward them to its successor, which has renewed the leases.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_was_cut_off_ends_no_lease_that_its_successor_renewed() {
    let cluster = Cluster::start(Plan::of(3).on_a_network().paced(100, ELECTION)).await;
    let before = cluster.leader().await;
    let rest: Vec<usize> = (0..3).filter(|member| *member != before).collect();
    let mut leases = Vec::new();
    let mut clients = JoinSet::new();
    for number in 0..LEASES {
        let client = cluster.client(rest[number % rest.len()]);
        let lease = grant(&client, GRANTED).await;
        clients.spawn(keep_alive(client, lease));
        leases.push(lease);
    }

    cluster.network().part(&[before], &rest);
    for number in 0..STUCK {
        let client = cluster.client(before);
        clients.spawn(async move {
            let _ = client.kv().put(session::put_request(&format!("stuck-{number}"), "v")).await;
        });
    }
    comes_true("the old leader to end leases, or to give up", async || {
        let leads_on = cluster.status(before).await.leader != 0;
        let expired = cluster.metric(before, "etcd_debugging_server_lease_expired_total");
        (expired.unwrap() > 0.0 || !leads_on).then_some(())
    })
    .await;
    cluster.leader_of(&rest).await;
    cluster.network().heal();

    cluster.same_everywhere().await;
    // Anything that the old leader still had queued would reach the log before this put.
    put(&cluster.members[before].client, "after", "v").await;
    for lease in leases {
        let left = time_to_live(&cluster.members[rest[0]].client, lease).await;
        assert!(left.ttl >= 0, "a lease that was renewed all the time has ended: {left:?}");
    }
}

/// Grants a short lease and attaches a key, unless the lease has expired by then.
async fn abandon_with_key(mut client: RetryingClient) {
    let lease = client.grant(GRANTED).await;
    let request = &PutRequest { lease, ..session::put_request(&format!("held/{lease}"), "") };
    let attach = |client: Client| async move { client.kv().put(request.clone()).await };
    if let Err(status) = client.call(attach).await {
        assert_eq!(status.code(), Code::NotFound, "{status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_gets_a_revision_for_each_of_many_leases_that_expire_together() {
    let cluster = Cluster::start(Plan::production()).await;
    let follower = cluster.follower().await;
    let mut watch = WatchSession::over(&cluster.client(follower));
    let key = "held/".into();
    let range_end = end("held/");
    watch.send(opening(WatchCreateRequest { key, range_end, ..Default::default() })).await;
    assert!(watch.next().await.created);
    let mut client = cluster.retrying_client(follower).with_timeout(LIMIT);
    // Grant one lease first, so that all clones of the client share its login.
    client.grant(GRANTED).await;
    join_all((0..MANY).map(|_| abandon_with_key(client.clone()))).await;
    let mark =
        |client: Client| async move { client.kv().put(session::put_request("held/", "")).await };
    let marked = client.call(mark).await.unwrap().header.unwrap().revision;

    let mut held = HashSet::new();
    let mut revisions = Vec::new();
    while revisions.last().is_none_or(|last| *last < marked) || !held.is_empty() {
        for event in watch.next().await.events {
            let kind = event.r#type();
            let kv = event.kv.unwrap();
            revisions.push(kv.mod_revision);
            if kind == EventType::Delete {
                assert!(held.remove(&kv.key), "{kv:?}");
            } else if kv.lease != 0 {
                held.insert(kv.key);
            }
        }
    }
    assert!(revisions.windows(2).all(|pair| pair[1] == pair[0] + 1), "{revisions:?}");
    cluster.same_everywhere().await;
}
