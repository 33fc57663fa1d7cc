//! An ordinary join is never taken for lost data or for another history.

use std::time::Duration;

use etcd::client::Client;
use tokio::task::JoinSet;

use super::{NO_RECONFIG_CHECK, has_not_logged, remove_with_retries, write};
use crate::support::cluster::requests::rpc_briefly;
use crate::support::cluster::{Cluster, Path, Plan};
use crate::support::session;

#[track_caller]
fn has_no_verdict(cluster: &Cluster, member: usize) {
    has_not_logged(cluster, member, "has lost data");
    has_not_logged(cluster, member, "comes from a different cluster");
    has_not_logged(cluster, member, "bootstrapped or restored separately");
}

/// Waits until each running member has applied the changes of members, since a new one may fetch
/// its list from any of them.
async fn lists_are_current(cluster: &Cluster) {
    for member in cluster.running() {
        cluster.list(member).await;
    }
}

/// Starts a member whose first call reaches a follower only after the member has published itself.
async fn joins_with_a_slow_follower(cluster: &mut Cluster, new: usize) {
    lists_are_current(cluster).await;
    let follower = cluster.follower().await;
    let id = format!("{:x}", cluster.id(follower).await);
    cluster.network().delay(new, follower, Duration::from_millis(300));
    cluster.launch(new);
    // No reads until then: each makes the leader call the follower, and so introduce the new store.
    let is_admitted = |line: &str| {
        (line.contains("established TCP streaming connection") && line.contains(&id)).then_some(())
    };
    let process = cluster.members[new].process.as_mut().unwrap();
    process.wait_line("the follower to admit the new member", is_admitted);
    cluster.network().heal();
    cluster.wait_ready(new).await;
    assert!(cluster.has_key(new, "k").await);
    cluster.running().into_iter().for_each(|member| has_no_verdict(cluster, member));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_founder_and_added_members_join_while_a_follower_is_slow_and_heartbeats_are_rare() {
    let plan = Plan::of(3).on_a_network().paced(1_000, 5_000).flags(&[NO_RECONFIG_CHECK]);
    let mut cluster = Cluster::found(plan);
    (0..2).for_each(|member| cluster.launch(member));
    for member in 0..2 {
        cluster.wait_ready(member).await;
    }
    write(&cluster, 0, "k").await;
    joins_with_a_slow_follower(&mut cluster, 2).await;
    // Twice, because a heartbeat at the right moment introduces the new store, too.
    for _ in 0..2 {
        let added = cluster.add(0, false).await;
        joins_with_a_slow_follower(&mut cluster, added.node).await;
    }
}

async fn keep_writing(client: Client) {
    loop {
        let _may_fail = rpc_briefly(client.kv().put(session::put_request("load", "1"))).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes"]
async fn many_joins_under_load_draw_no_false_verdict() {
    let joins: usize = std::env::var("ETCD_JOINS").map_or(200, |text| text.parse().unwrap());
    let plan = Plan::of(3).on_a_network().paced(300, 3_000).flags(&[NO_RECONFIG_CHECK]);
    let mut cluster = Cluster::start(plan).await;
    let delay = Duration::from_millis(2);
    let jitter = Duration::from_millis(20);
    cluster.network().shape(Path { delay, jitter, ..Path::default() });
    let mut load = JoinSet::new();
    for member in 0..3 {
        load.spawn(keep_writing(cluster.another_client(member)));
    }
    for round in 0..joins {
        let leader = cluster.leader().await;
        let follower = cluster.follower().await;
        let added = cluster.add(leader, true).await;
        // The moment at which the first call arrives moves through the whole join.
        let late = Duration::from_millis(25) * u32::try_from(round % 10).unwrap();
        cluster.network().delay(added.node, follower, late);
        lists_are_current(&cluster).await;
        cluster.restart(added.node).await;
        remove_with_retries(&cluster, leader, added.id).await;
        cluster.kill(added.node);
        [0, 1, 2, added.node].into_iter().for_each(|member| has_no_verdict(&cluster, member));
        // A failure would print the output of every earlier learner.
        cluster.members[added.node].process = None;
        cluster.members[added.node].wipe();
    }
    load.shutdown().await;
    assert!(cluster.has_key(0, "load").await, "there was no load");
    cluster.same_everywhere().await;
    (0..3).for_each(|member| has_no_verdict(&cluster, member));
}
