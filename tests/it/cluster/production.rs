//! Checks that the production test profile really has TLS, authentication and a shaped network.

use std::io::ErrorKind;
use std::pin::pin;
use std::time::{Duration, Instant};

use etcd::client::Client;
use etcd::proto::etcdserverpb::AuthUserListRequest;
use tokio::time::timeout;

use super::faults::others;
use crate::support::cluster::requests::{get, put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::comes_true;
use crate::support::{http, session};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retrying_client_is_a_user_and_outlasts_members_and_tokens() {
    let mut cluster = Cluster::start(Plan::production()).await;
    assert!(cluster.etcdctl(0, &["auth", "status"]).contains("Authentication Status: true"));
    comes_true("good health", async || {
        let address = cluster.members[0].http_address();
        let is_good = |path: &&str| http::request(&address, "GET", path).status == 200;
        ["/health", "/readyz"].iter().all(is_good).then_some(())
    })
    .await;
    let mut client = cluster.retrying_client(0).with_timeout(Duration::from_secs(1));
    let users =
        |client: Client| async move { client.auth().user_list(AuthUserListRequest {}).await };
    assert_eq!(client.call(users).await.unwrap_err().message(), "etcdserver: permission denied");
    let lease = client.grant(600).await;
    // Simple tokens are kept in memory only.
    (0..3).for_each(|member| cluster.kill(member));
    (1..3).for_each(|member| cluster.launch(member));
    client.switch_to(0);
    let write =
        |client: Client| async move { client.kv().put(session::put_request("a", "1")).await };
    client.call(write).await.unwrap();
    assert_ne!(client.member(), 0);
    comes_true("the lock", async || client.try_lock("lock", lease).await.ok()).await;
    comes_true("the office", async || client.try_campaign("office", lease, "a").await.ok()).await;
    cluster.restart(0).await;
    let added = cluster.add(0, true).await;
    cluster.restart(added.node).await;
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_network_limits_bandwidth_and_refuses_a_member() {
    let cluster = Cluster::start(Plan::production().members(5).paced(100, 5_000)).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    for other in others(&cluster, leader) {
        cluster.network().limit(leader, other, 200_000);
    }
    let began = Instant::now();
    put(&cluster.client(leader), "large", &"v".repeat(200_000)).await;
    assert!(began.elapsed() >= Duration::from_secs(1), "{:?}", began.elapsed());
    cluster.network().heal();

    let local = cluster.id(follower).await;
    let remote = cluster.id(leader).await;
    cluster.network().refuse(follower);
    let port = cluster.members[follower].peer_url().replace("https://", "");
    let refused = async || {
        let error = tokio::net::TcpStream::connect(&port).await.err();
        // The kernel resets a connection that it has queued just before the port closes.
        error.filter(|error| error.kind() != ErrorKind::ConnectionReset)
    };
    let error = comes_true("the peer port to close", refused).await;
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    let active = format!(r#"etcd_network_active_peers{{Local="{local:x}",Remote="{remote:x}"}}"#);
    comes_true("the connections to the leader to be reset", async || {
        cluster.metric(follower, &active).filter(|active| *active == 0.0)
    })
    .await;

    let started = r#"grpc_server_started_total{grpc_method="Range""#;
    let reads = || cluster.metric(follower, started).unwrap();
    let before = reads();
    let client = cluster.client(follower);
    let mut read = pin!(get(&client, "large"));
    tokio::select! {
        early = &mut read => panic!("a read without peers: {early:?}"),
        () = comes_true("the read to arrive", async || (reads() > before).then_some(())) => {}
    }
    assert!(timeout(Duration::from_secs(2), &mut read).await.is_err(), "a read without peers");
    cluster.network().admit(follower);
    assert!(read.await.is_some());
}
