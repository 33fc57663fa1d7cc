//! `--force-new-cluster`: recovery of a cluster that has lost its quorum for good.

use crate::support::cluster::requests::{get, put};
use crate::support::cluster::{Cluster, Plan};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_new_cluster_keeps_ids_and_data() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let client = cluster.client(0);
    put(&client, "kept", "1").await;
    let before = cluster.same_everywhere().await;
    let id = cluster.id(0).await;
    let cluster_id = cluster.status(0).await.header.unwrap().cluster_id;
    // Stop gracefully, so that the commit index is stored: the Go etcd drops the entries after it.
    [1, 2, 0].into_iter().for_each(|node| cluster.stop(node));

    cluster.launch_with(0, &["--force-new-cluster"]);
    cluster.wait_ready(0).await;
    let header = cluster.status(0).await.header.unwrap();
    assert_eq!((header.member_id, header.cluster_id), (id, cluster_id));
    let listed = cluster.list(0).await;
    assert_eq!(listed.len(), 1, "{listed:?}");
    assert_eq!((listed[0].id, &listed[0].name), (id, &cluster.members[0].name));
    assert_eq!(cluster.hash(0, before.revision).await, before, "nothing is lost");
    put(&client, "alone", "1").await;
    assert_eq!(get(&client, "alone").await.as_deref(), Some("1"));

    // The recovered cluster restarts and grows like any other.
    cluster.stop(0);
    cluster.restart(0).await;
    assert_eq!(get(&client, "alone").await.as_deref(), Some("1"));
    let second = cluster.grow(0).await;
    assert_eq!(get(&cluster.members[second].client, "kept").await.as_deref(), Some("1"));
    cluster.same_everywhere().await;
}

/// No member had time to store the commit index; the Go etcd may lose the newest writes in this
/// case.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_new_cluster_after_a_crash_loses_nothing_and_removes_the_others() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let client = cluster.client(0);
    for number in 0..50 {
        put(&client, &format!("key{number}"), "1").await;
    }
    let before = cluster.same_everywhere().await;
    (0..3).for_each(|node| cluster.kill(node));

    cluster.launch_with(0, &["--force-new-cluster"]);
    cluster.wait_ready(0).await;
    assert_eq!(cluster.hash(0, before.revision).await, before);
    cluster.launch(1);
    assert_eq!(cluster.members[1].wait_end().code(), Some(0));
    put(&client, "alone", "1").await;
    assert_eq!(cluster.list(0).await.len(), 1);
}
