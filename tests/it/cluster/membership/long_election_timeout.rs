//! Many installers set an election timeout of 5 s, which is also etcdctl's timeout. No command and no
//! stop may wait for it.

use std::time::{Duration, Instant};

use super::{has_not_logged, logs, promote, remove, update, wait_until_stable, write};
use crate::support::cluster::requests::move_leader;
use crate::support::cluster::{Cluster, Plan, accepted, add};
use crate::support::wait::comes_true;

const ELECTION: u32 = 5_000;

async fn start(size: usize) -> Cluster {
    Cluster::start(Plan::of(size).paced(250, ELECTION)).await
}

async fn in_time<T>(what: &str, action: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let result = action.await;
    let took = began.elapsed();
    println!("{what} took {took:?}");
    assert!(took < Duration::from_millis(ELECTION.into()), "{what} took {took:?}");
    result
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_change_while_one_hangs() {
    let mut cluster = start(4).await;
    let leader = cluster.leader().await;
    let hung = cluster.follower().await;
    let hung_id = cluster.id(hung).await;
    let client = cluster.client(leader);
    wait_until_stable(&cluster, leader).await;
    cluster.pause(hung);

    let learner = cluster.prepare();
    let url = cluster.members[learner].peer_url();
    let attempt = async || accepted(in_time("member add", add(&client, &[&url], true)).await);
    let added = comes_true("the addition", attempt).await;
    cluster.joins(learner, &added.members);
    cluster.restart(learner).await;
    let id = added.member.unwrap().id;
    let attempt = async || in_time("member promote", promote(&client, id)).await.ok();
    comes_true("the promotion", attempt).await;
    let url = cluster.members[hung].move_peer_listener();
    in_time("member update", update(&client, hung_id, &url)).await.unwrap();
    in_time("member remove", remove(&client, hung_id)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_is_removed_and_the_next_stops_while_a_member_hangs() {
    let mut cluster = start(5).await;
    let first = cluster.leader().await;
    wait_until_stable(&cluster, first).await;
    let hung = cluster.follower().await;
    cluster.pause(hung);
    let second = cluster.follower().await;
    let id = cluster.id(second).await;
    in_time("move-leader", move_leader(&cluster.client(first), id)).await.unwrap();
    let client = cluster.client(second);
    let attempt = async || accepted(in_time("member remove", remove(&client, id)).await);
    comes_true("the removal", attempt).await;
    cluster.kill(second);
    let third = cluster.leader().await;
    write(&cluster, third, "k").await;
    in_time("the stop", async { cluster.stop(third) }).await;
    logs(&cluster, third, "leadership transfer finished");
}

/// Without writes the logs are equally long, and the stopped member has responded a moment ago.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_that_stop_in_turn_pass_over_a_member_that_has_just_stopped() {
    let mut cluster = start(5).await;
    let leader = cluster.leader().await;
    let mut followers = Vec::new();
    for member in (0..5).filter(|member| *member != leader) {
        followers.push((cluster.id(member).await, member));
    }
    write(&cluster, leader, "k").await;
    cluster.same_everywhere().await;
    let (_, with_highest_id) = followers.into_iter().max().unwrap();
    cluster.stop(with_highest_id);
    for _ in 0..2 {
        let leader = cluster.leader().await;
        assert!(cluster.has_key(leader, "k").await);
        in_time("the stop", async { cluster.stop(leader) }).await;
        logs(&cluster, leader, "leadership transfer finished");
        has_not_logged(&cluster, leader, "did not become leader");
    }
}
