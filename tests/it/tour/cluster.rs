//! A cluster serves as long as a majority of its members does.

use std::time::Duration;

use etcd::client::Client;

use crate::support::cluster::Cluster;
use crate::support::cluster::requests::{local, one, rpc_briefly, value};
use crate::support::session::put_request;
use crate::three_members;

/// Puts a key as an application does, which tries the next member after a failure.
async fn put_through_any_member(cluster: &Cluster, key: &str) {
    let put = |client: Client| async move { client.kv().put(put_request(key, "v")).await };
    cluster.retrying_client(0).with_timeout(Duration::from_secs(5)).call(put).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_with_mutual_tls_survive_the_loss_of_their_leader() {
    let mut cluster = Cluster::start(three_members().with_mutual_tls()).await;
    put_through_any_member(&cluster, "before").await;

    let lost = cluster.leader().await;
    cluster.kill(lost);
    let successor = cluster.leader().await;
    assert!(cluster.has_key(successor, "before").await);
    put_through_any_member(&cluster, "meanwhile").await;

    cluster.restart(lost).await;
    assert!(cluster.has_key(lost, "meanwhile").await);
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_majority_takes_no_write_and_still_serves_serializable_reads() {
    let mut cluster = Cluster::start(three_members()).await;
    put_through_any_member(&cluster, "key").await;
    assert!(cluster.has_key(0, "key").await);

    cluster.kill(1);
    cluster.kill(2);
    let survivor = cluster.client(0);
    assert!(rpc_briefly(survivor.kv().put(put_request("key", "new"))).await.is_err());
    assert_eq!(value(&local(&survivor, one("key")).await).as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_gets_the_keys_that_were_written_before_it_joined() {
    let mut cluster = Cluster::start(three_members().members(1)).await;
    put_through_any_member(&cluster, "early").await;

    let new = cluster.grow(0).await;
    assert!(cluster.has_key(new, "early").await);
    assert_eq!(cluster.list(new).await.len(), 2);
}
