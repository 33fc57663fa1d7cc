//! The move of a cluster machine by machine, in and back, in the production profile and under running clients.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use etcd::client::Client;
use etcd::proto::etcdserverpb::{LeaseKeepAliveRequest, PutRequest, WatchCreateRequest};
use tokio::sync::watch;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{sleep, timeout};
use tonic::Response;

use super::etcdutl;
use super::exchange::{WAITING, go_cluster, launch_by, launch_go, wait_log, write};
use crate::support::cluster::requests::{self, get};
use crate::support::cluster::retrying::RetryingClient;
use crate::support::cluster::{Cluster, Plan};
use crate::support::reference;
use crate::support::session::{WatchSession, opening, put_request};
use crate::support::wait::within;

/// What the clients have seen so far.
#[derive(Default)]
struct Seen {
    /// The keys `w/0` to `w/N-1` are acknowledged.
    written: usize,
    watched: BTreeSet<String>,
    renewals: usize,
}

async fn writer(mut client: RetryingClient, seen: watch::Sender<Seen>) {
    for number in 0..usize::MAX {
        write(&mut client, &format!("w/{number}")).await;
        seen.send_modify(|seen| seen.written = number + 1);
        sleep(Duration::from_millis(10)).await;
    }
}

/// Resumes elsewhere whenever its stream ends or is silent. Only the writer changes keys after
/// `revision`, so each event has the next one.
async fn watcher(mut client: RetryingClient, mut revision: i64, seen: watch::Sender<Seen>) {
    loop {
        let read = |client: Client| async move {
            client.kv().range(requests::one("w/")).await?;
            Ok(Response::new(client))
        };
        let mut stream = WatchSession::over(&client.call(read).await.unwrap());
        let key = "w/".into();
        let range_end = requests::end("w/");
        let start_revision = revision + 1;
        stream
            .send(opening(WatchCreateRequest {
                key,
                range_end,
                start_revision,
                ..Default::default()
            }))
            .await;
        while let Ok(Ok(response)) = timeout(Duration::from_secs(2), stream.receive()).await {
            for kv in response.events.into_iter().filter_map(|event| event.kv) {
                revision += 1;
                assert_eq!(kv.mod_revision, revision);
                seen.send_modify(|seen| {
                    seen.watched.insert(String::from_utf8_lossy(&kv.key).into());
                });
            }
        }
    }
}

async fn renewer(mut client: RetryingClient, id: i64, seen: watch::Sender<Seen>) {
    loop {
        let renew = |client: Client| async move {
            let requests = tokio_stream::once(LeaseKeepAliveRequest { id });
            let response =
                client.lease().lease_keep_alive(requests).await?.into_inner().message().await?;
            response.map(Response::new).ok_or_else(|| tonic::Status::unavailable("no response"))
        };
        assert!(client.call(renew).await.unwrap().ttl > 0, "the lease has expired");
        seen.send_modify(|seen| seen.renewals += 1);
        sleep(Duration::from_millis(200)).await;
    }
}

/// Waits until every client has made progress, and the watcher has seen all writes before that.
async fn clients_go_on(seen: &watch::Sender<Seen>, clients: &mut JoinSet<()>) {
    let written = seen.borrow().written + 5;
    let renewals = seen.borrow().renewals;
    let is_far = |seen: &Seen| {
        let has_all = (0..written).all(|number| seen.watched.contains(&format!("w/{number}")));
        has_all && seen.written >= written && seen.renewals > renewals
    };
    let mut changes = seen.subscribe();
    tokio::select! {
        _ = within("the clients to go on", changes.wait_for(is_far)) => {}
        Some(ended) = clients.join_next() => panic!("a client has ended: {ended:?}"),
    }
}

/// The cluster ID, and the members with their IDs and URLs.
async fn identities(cluster: &Cluster) -> String {
    format!("{:x} {:?}", cluster.status(0).await.header.unwrap().cluster_id, cluster.list(0).await)
}

async fn move_in_and_back(release: &Path) {
    // etcd 3.7 reads no CRL in PEM.
    let plan = Plan::production().flags(&["--client-crl-file=", "--peer-crl-file="]);
    let mut cluster = go_cluster(release, plan).await;
    cluster.enable_auth().await;
    let mut client = cluster.retrying_client(0);
    let lease = client.grant(20).await;
    let held = |client: Client| async move {
        client.kv().put(PutRequest { lease, ..put_request("held", "1") }).await
    };
    client.call(held).await.unwrap();
    let before = cluster.same_everywhere().await;
    let members = identities(&cluster).await;
    let seen = watch::Sender::new(Seen::default());
    let mut clients = JoinSet::new();
    clients.spawn(writer(cluster.retrying_client(0), seen.clone()));
    clients.spawn(watcher(cluster.retrying_client(1), before.revision, seen.clone()));
    clients.spawn(renewer(cluster.retrying_client(2), lease, seen.clone()));
    clients_go_on(&seen, &mut clients).await;

    cluster.kill(0);
    for is_killed in [true, false] {
        cluster.launch(0);
        wait_log(&mut cluster.members[0], &[WAITING]);
        is_killed.then(|| cluster.kill(0));
    }
    clients_go_on(&seen, &mut clients).await;
    cluster.kill(1);
    launch_by(&mut cluster, 1, &["env", "FAIL_POINT=exchange:6"]);
    wait_log(&mut cluster.members[1], &["fail point exchange reached"]);
    block_in_place(|| cluster.members[1].wait_end());
    cluster.restart(1).await;
    clients_go_on(&seen, &mut clients).await;
    cluster.kill(2);
    cluster.restart(2).await;
    clients_go_on(&seen, &mut clients).await;
    cluster.wait_ready(0).await;
    assert_eq!(identities(&cluster).await, members);
    let moved = cluster.same_everywhere().await;
    assert_eq!(cluster.hash(0, before.revision).await, before);

    for member in [2, 0, 1] {
        cluster.kill(member);
        let revert = || etcdutl(cluster.members[member].home(), &["revert", "--data-dir=data"]);
        let (is_done, said) = block_in_place(revert);
        assert!(is_done, "{said}");
        launch_go(&mut cluster, member, release);
    }
    clients_go_on(&seen, &mut clients).await;
    clients.shutdown().await;
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    assert_eq!(identities(&cluster).await, members);
    cluster.same_everywhere().await;
    assert_eq!(cluster.hash(0, moved.revision).await, moved);
    let root = cluster.client(0);
    let written = seen.borrow().written;
    let keys = requests::range(&root, requests::prefix("w/")).await.kvs;
    let has = |number: usize| keys.iter().any(|kv| kv.key == format!("w/{number}"));
    assert!((0..written).all(has) && get(&root, "held").await.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn three_members_of_etcd_3_5_move_in_and_back_under_their_clients() {
    move_in_and_back(&reference::folder()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn three_members_of_etcd_3_7_move_in_and_back_under_their_clients() {
    move_in_and_back(&reference::newest()).await;
}
