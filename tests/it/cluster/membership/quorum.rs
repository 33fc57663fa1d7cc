//! Changes right after a member died, which must never leave fewer than a quorum.

use tonic::Code;

use super::{etcd_error, promote, remove, remove_with_retries, wait_until_stable};
use crate::support::cluster::requests::{put, refusal};
use crate::support::cluster::{Cluster, Plan, add};
use crate::support::wait::comes_true;

const FREE: &str = "http://127.0.0.1:1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_has_just_met_is_not_changed() {
    let mut cluster = Cluster::found(Plan::of(3));
    cluster.launch(0);
    cluster.restart(1).await;
    cluster.wait_ready(0).await;
    let leader = cluster.leader().await;
    let other = cluster.follower().await;
    let client = cluster.client(leader);
    let id = cluster.id(other).await;
    // The last member comes after the election, which could use up the time in which it is new.
    cluster.restart(2).await;
    let unhealthy = etcd_error(Code::Unavailable, "unhealthy cluster");
    assert_eq!(refusal(add(&client, &[FREE], false).await), unhealthy);
    assert_eq!(refusal(add(&client, &[FREE], true).await), unhealthy);
    assert_eq!(refusal(remove(&client, id).await), unhealthy);
    assert_eq!(remove_with_retries(&cluster, leader, id).await.len(), 2);
}

/// The change is refused through either survivor, whether a follower or the leader died.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_change_right_after_a_death_costs_the_quorum() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let unhealthy = etcd_error(Code::Unavailable, "unhealthy cluster");
    for round in 0..3 {
        let leader = cluster.leader().await;
        wait_until_stable(&cluster, leader).await;
        let dead = if round % 2 == 0 { cluster.follower().await } else { leader };
        let left: Vec<usize> = (0..3).filter(|node| *node != dead).collect();
        let through = left[round / 2];
        let other = left[1 - round / 2];
        let client = cluster.client(through);
        let alive = cluster.id(other).await;
        cluster.kill(dead);
        assert_eq!(refusal(remove(&client, alive).await), unhealthy, "round {round}");
        assert_eq!(refusal(add(&client, &[FREE], false).await), unhealthy, "round {round}");
        put(&client, &format!("round/{round}"), "1").await;
        cluster.restart(dead).await;
    }
    assert_eq!(cluster.list(0).await.len(), 3);
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_added_to_five_of_which_one_has_just_died() {
    let mut cluster = Cluster::start(Plan::of(5)).await;
    let leader = cluster.leader().await;
    let dead = cluster.follower().await;
    wait_until_stable(&cluster, leader).await;
    cluster.kill(dead);
    let new = cluster.prepare();
    let client = cluster.client(leader);
    let url = cluster.members[new].peer_url();
    // Retry: four connected members satisfied the wait above, and the fifth may have connected
    // later.
    let added = comes_true("the addition", async || add(&client, &[&url], false).await.ok()).await;
    assert_eq!(added.members.len(), 6);
    cluster.joins(new, &added.members);
    cluster.restart(new).await;
    put(&cluster.members[new].client, "five of six", "1").await;
}

/// The dead learner has the whole log, which is the only condition that the Go etcd checks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_died_gets_no_vote_the_quorum_would_need() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let client = cluster.client(0);
    // A learner is in sync with nine tenths of the log, so its last acknowledgements may be missing.
    for _ in 0..100 {
        put(&client, "before", "1").await;
    }
    let added = cluster.add(0, true).await;
    cluster.restart(added.node).await;
    cluster.same_everywhere().await;
    cluster.kill(added.node);
    let unhealthy = etcd_error(Code::Unavailable, "unhealthy cluster");
    assert_eq!(refusal(promote(&client, added.id).await), unhealthy);
    put(&client, "still", "1").await;
    cluster.restart(added.node).await;
    comes_true("the learner to be promoted", async || promote(&client, added.id).await.ok()).await;
    put(&client, "two", "1").await;
}
