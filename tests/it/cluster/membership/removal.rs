//! Removal of members.

use tonic::Code;

use super::{etcd_error, remove, remove_with_retries};
use crate::support::cluster::address::reserve;
use crate::support::cluster::requests::{get, put, refusal};
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::comes_true;

const REMOVED: &str = "the member has been permanently removed from the cluster";

/// Checks that a removed member exits with code 0 and logs why.
pub(super) fn exits_cleanly(cluster: &mut Cluster, node: usize) {
    let member = &mut cluster.members[node];
    let status = member.wait_end();
    assert_eq!(status.code(), Some(0), "{status}\n{}", member.output().join("\n"));
    let said = member.output().iter().any(|line| line.contains(REMOVED));
    assert!(said, "{}", member.output().join("\n"));
}

/// Checks that a removed leader transferred leadership before it exited.
pub(super) fn hands_over_first(cluster: &Cluster, node: usize) {
    let output = cluster.members[node].output();
    let line = |text: &str| output.iter().position(|line| line.contains(text));
    let handed = line("leadership transfer finished");
    let removed = line(REMOVED);
    assert!(handed.is_some() && handed < removed, "{}", output.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_follower_ends_by_itself_and_comes_back_only_as_somebody_new() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let leaving = cluster.follower().await;
    let client = cluster.client(leader);
    let id = cluster.id(leaving).await;
    put(&client, "before", "1").await;
    let left = remove_with_retries(&cluster, leader, id).await;
    assert!(left.len() == 2 && left.iter().all(|entry| entry.id != id), "{left:?}");
    exits_cleanly(&mut cluster, leaving);
    put(&client, "without", "1").await;
    assert_eq!(refusal(remove(&client, id).await), etcd_error(Code::NotFound, "member not found"));

    // Restarted on its old data, the member learns again that it was removed.
    cluster.launch(leaving);
    exits_cleanly(&mut cluster, leaving);
    assert_eq!(cluster.list(leader).await, left);

    // With the same peer URL and an empty data directory, it joins as a new member.
    std::fs::remove_dir_all(cluster.members[leaving].data()).unwrap();
    let url = cluster.members[leaving].peer_url();
    let added = comes_true("the cluster to take it back", async || {
        let response = crate::support::cluster::add(&client, &[&url], false).await;
        crate::support::cluster::accepted(response)
    })
    .await;
    let new = added.member.unwrap().id;
    assert_ne!(new, id, "an id is never used again");
    cluster.joins(leaving, &added.members);
    cluster.restart(leaving).await;
    assert_eq!(cluster.id(leaving).await, new);
    assert_eq!(get(&cluster.members[leaving].client, "before").await.as_deref(), Some("1"));
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_leader_ends_by_itself_and_another_one_leads() {
    let mut cluster = Cluster::start(Plan::of(3).steady()).await;
    let leaving = cluster.leader().await;
    let through = cluster.follower().await;
    let id = cluster.id(leaving).await;
    put(&cluster.members[leaving].client, "before", "1").await;
    let left = remove_with_retries(&cluster, through, id).await;
    assert_eq!(left.len(), 2, "{left:?}");
    exits_cleanly(&mut cluster, leaving);
    hands_over_first(&cluster, leaving);
    let leader = cluster.leader().await;
    assert_ne!(leader, leaving);
    let client = cluster.client(through);
    assert_eq!(get(&client, "before").await.as_deref(), Some("1"));
    put(&client, "after", "1").await;
    // Both remaining members are voters, and there is no other.
    let other = cluster.running().into_iter().find(|node| *node != through).unwrap();
    cluster.same_everywhere().await;
    let id = cluster.id(other).await;
    remove_with_retries(&cluster, through, id).await;
    exits_cleanly(&mut cluster, other);
    assert_eq!(cluster.leader().await, through);
    put(&client, "alone", "1").await;
    assert_eq!(cluster.list(through).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_removed_while_down_exits_when_it_restarts() {
    let mut cluster = Cluster::start(Plan::of(3).steady()).await;
    let leader = cluster.leader().await;
    let leaving = cluster.follower().await;
    let id = cluster.id(leaving).await;
    cluster.kill(leaving);
    remove_with_retries(&cluster, leader, id).await;
    let term = cluster.term().await;
    cluster.launch(leaving);
    exits_cleanly(&mut cluster, leaving);
    put(&cluster.members[leader].client, "after", "1").await;
    assert_eq!(cluster.term().await, term, "it disturbed nobody");
}

/// The member listens at an address that no peer dials, so it knows its peers only from joining.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_removed_before_it_has_heard_a_leader_ends_by_itself() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let added = cluster.add(0, true).await;
    let elsewhere = format!("--listen-peer-urls=http://{}", reserve());
    cluster.launch_with(added.node, &[&elsewhere]);
    comes_true("the member to have joined", async || {
        let output = cluster.members[added.node].output();
        output.iter().any(|line| line.contains("starting local member")).then_some(())
    })
    .await;
    remove_with_retries(&cluster, 0, added.id).await;
    exits_cleanly(&mut cluster, added.node);
}
