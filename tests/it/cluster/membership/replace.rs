//! Replacing a member in one step (`etcdctl member replace`).

use etcd::client::Client;
use etcd::proto::members::{ReplaceRequest, ReplaceResponse};
use tonic::{Code, Status};

use super::removal::{exits_cleanly, hands_over_first};
use super::{etcd_error, promote, wait_until_stable};
use crate::support::cluster::requests::{get, move_leader, put, refusal, rpc};
use crate::support::cluster::{Cluster, Plan, accepted};
use crate::support::wait::comes_true;

/// A learner that was added to replace the member `old`, and has not been started yet.
struct Replacement {
    node: usize,
    id: u64,
    old: u64,
}

async fn replace(client: &Client, id: u64, url: &str) -> Result<ReplaceResponse, Status> {
    let request = ReplaceRequest { id, peer_urls: vec![url.to_owned()] };
    rpc(client.members().replace(request)).await
}

/// Requests a replacement, retrying while the cluster is reported as unhealthy.
async fn begin(cluster: &mut Cluster, through: usize, old: u64) -> Replacement {
    let node = cluster.prepare();
    let url = cluster.members[node].peer_url();
    let client = cluster.client(through);
    let added = comes_true("the cluster to take the new member", async || {
        accepted(replace(&client, old, &url).await)
    })
    .await;
    cluster.joins(node, &added.members);
    let new = added.member.unwrap();
    assert!(new.is_learner && added.members.iter().any(|member| member.id == old), "{new:?}");
    Replacement { node, id: new.id, old }
}

/// Waits until the member `through` lists the new member as a voter and the old one no more.
async fn done(cluster: &Cluster, through: usize, replacement: &Replacement) {
    comes_true("the new member to become a voter", async || {
        let listed = cluster.list(through).await;
        let new = listed.iter().find(|member| member.id == replacement.id).unwrap();
        let gone = listed.iter().all(|member| member.id != replacement.old);
        assert!(!gone || listed.len() == 3, "{listed:?}");
        (gone && !new.is_learner).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_member_is_replaced_once_the_new_one_has_caught_up() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let dead = cluster.follower().await;
    let third = (0..3).find(|node| ![leader, dead].contains(node)).unwrap();
    let old = cluster.id(dead).await;
    for number in 0..200 {
        put(&cluster.members[leader].client, &format!("key/{number}"), "v").await;
    }
    cluster.kill(dead);
    let replacement = begin(&mut cluster, third, old).await;
    // The voters are unchanged until the learner has caught up.
    let late = etcd_error(
        Code::FailedPrecondition,
        "can only promote a learner member which is in sync with leader",
    );
    let client = cluster.client(leader);
    assert_eq!(refusal(promote(&client, replacement.id).await), late);
    assert_eq!(cluster.list(leader).await.iter().filter(|member| !member.is_learner).count(), 3);

    cluster.restart(replacement.node).await;
    done(&cluster, leader, &replacement).await;
    let new = &cluster.members[replacement.node].client;
    comes_true("the new member to serve as a voter", async || {
        (!cluster.status(replacement.node).await.is_learner).then_some(())
    })
    .await;
    assert_eq!(get(new, "key/199").await.as_deref(), Some("v"));
    cluster.launch(dead);
    exits_cleanly(&mut cluster, dead);

    // The new member votes: with it, two of the three members are a quorum.
    cluster.kill(third);
    put(&cluster.members[replacement.node].client, "two of three", "1").await;
    cluster.restart(third).await;
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_is_replaced_and_another_one_leads() {
    let mut cluster = Cluster::start(Plan::of(3).steady().with_mutual_tls()).await;
    let leader = cluster.leader().await;
    let through = cluster.follower().await;
    put(&cluster.members[leader].client, "before", "1").await;
    let old = cluster.id(leader).await;
    let replacement = begin(&mut cluster, through, old).await;
    cluster.restart(replacement.node).await;
    exits_cleanly(&mut cluster, leader);
    hands_over_first(&cluster, leader);
    done(&cluster, through, &replacement).await;
    cluster.leader().await;
    put(&cluster.members[replacement.node].client, "after", "1").await;
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_member_is_replaced() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    put(&cluster.members[0].client, "before", "1").await;
    let old = cluster.id(0).await;
    let node = begin(&mut cluster, 0, old).await.node;
    cluster.restart(node).await;
    exits_cleanly(&mut cluster, 0);
    cluster.leader().await;
    let client = &cluster.members[node].client;
    assert_eq!(get(client, "before").await.as_deref(), Some("1"));
    put(client, "after", "1").await;
    assert_eq!(cluster.list(node).await.len(), 1);
}

/// The next leader finds the pending replacement in the membership record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_outlives_the_leader_that_began_it() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let leaving = cluster.follower().await;
    let old = cluster.id(leaving).await;
    let replacement = begin(&mut cluster, leader, old).await;
    cluster.kill(leader);
    let next = cluster.leader().await;
    cluster.restart(leader).await;
    cluster.restart(replacement.node).await;
    exits_cleanly(&mut cluster, leaving);
    done(&cluster, if next == leaving { leader } else { next }, &replacement).await;
    cluster.same_everywhere().await;
}

/// The request is sent only once, and waits for the next leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_is_replaced_right_after_its_death() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    // Any member may lead next and judges by its own connections, so wait until each has stable
    // ones.
    for member in 0..3 {
        let id = cluster.id(member).await;
        let moved = async || move_leader(&cluster.client(cluster.leader().await), id).await.ok();
        comes_true("leadership to move", moved).await;
        wait_until_stable(&cluster, member).await;
    }
    let leader = cluster.leader().await;
    let through = cluster.follower().await;
    let old = cluster.id(leader).await;
    let node = cluster.prepare();
    let client = cluster.client(through);
    let url = cluster.members[node].peer_url();
    cluster.kill(leader);
    let added = replace(&client, old, &url).await.unwrap();
    cluster.joins(node, &added.members);
    cluster.restart(node).await;
    let replacement = Replacement { node, id: added.member.unwrap().id, old };
    done(&cluster, through, &replacement).await;
    cluster.same_everywhere().await;
}

/// The leader dies during joint consensus, and the next one must append the final configuration.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_dies_between_the_two_configurations_leaves_the_rest_to_the_next() {
    let mut cluster = Cluster::found(Plan::of(3).steady());
    for node in 0..3 {
        cluster.members[node].by = vec!["env".into(), "FAIL_POINT=members-joint:1".into()];
        cluster.launch(node);
    }
    for node in 0..3 {
        cluster.wait_ready(node).await;
    }
    let leader = cluster.leader().await;
    let leaving = cluster.follower().await;
    let old = cluster.id(leaving).await;
    let replacement = begin(&mut cluster, leader, old).await;
    cluster.restart(replacement.node).await;
    cluster.members[leader].wait_end();
    let died = "fail point members-joint reached".to_owned();
    assert!(cluster.members[leader].output().contains(&died));
    cluster.members[leader].by.clear();
    cluster.restart(leader).await;
    exits_cleanly(&mut cluster, leaving);
    done(&cluster, leader, &replacement).await;
    put(&cluster.members[replacement.node].client, "after", "1").await;
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacements_that_make_no_sense_are_refused() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let client = cluster.client(leader);
    let id = cluster.id(follower).await;
    let leaders = cluster.members[leader].peer_url();
    let free = "http://127.0.0.1:1";
    let unknown = etcd_error(Code::NotFound, "member not found");
    assert_eq!(refusal(replace(&client, 1, free).await), unknown);
    let bad = etcd_error(Code::InvalidArgument, "given member URLs are invalid");
    assert_eq!(refusal(replace(&client, id, "127.0.0.1:1").await), bad);
    let taken = comes_true("the cluster to be quiet", async || {
        let refused = refusal(replace(&client, id, &leaders).await);
        (refused.1 != "etcdserver: unhealthy cluster").then_some(refused)
    })
    .await;
    assert_eq!(taken, etcd_error(Code::FailedPrecondition, "Peer URLs already exists"));
    // The old member's peer URL can be reused only if that member is dead.
    let own = cluster.members[follower].peer_url();
    assert_eq!(refusal(replace(&client, id, &own).await), taken);

    let learner = cluster.add(leader, true).await;
    let voteless = etcd_error(Code::FailedPrecondition, "can only replace a voting member");
    assert_eq!(refusal(replace(&client, learner.id, free).await), voteless);
    let many = etcd_error(Code::FailedPrecondition, "too many learner members in cluster");
    assert_eq!(refusal(replace(&client, id, free).await), many);
    super::remove_with_retries(&cluster, leader, learner.id).await;

    // All members other than the replaced one must be up.
    let third = (0..3).find(|node| ![leader, follower].contains(node)).unwrap();
    cluster.kill(third);
    comes_true("its absence to be noticed", async || {
        let refused = refusal(replace(&client, id, &leaders).await);
        (refused == etcd_error(Code::Unavailable, "unhealthy cluster")).then_some(())
    })
    .await;
}
