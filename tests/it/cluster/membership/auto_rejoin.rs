//! `--auto-rejoin`, with flags that all members share and never change, as in a StatefulSet.

use super::{MEMBER_FILE, NO_RECONFIG_CHECK, logs, remove_with_retries, votes, write};
use crate::support::cluster::requests::{get, put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::comes_true;

const AUTO: &str = "--auto-rejoin";

/// Waits until a member that was started is one of `count` voters, and has the data.
async fn is_back(cluster: &mut Cluster, member: usize, count: usize) -> u64 {
    cluster.wait_ready(member).await;
    votes(cluster, member).await;
    assert_eq!(get(&cluster.client(member), "k").await.as_deref(), Some("1"));
    assert_eq!(cluster.list(member).await.len(), count);
    cluster.id(member).await
}

async fn volume_is_lost(plan: Plan) {
    let mut cluster = Cluster::start(plan).await;
    put(&cluster.client(0), "k", "1").await;
    let old = cluster.id(0).await;
    (0..2).for_each(|member| cluster.kill(member));
    cluster.members[0].wipe();
    cluster.launch(0);
    logs(&cluster, 0, "the other members have no quorum");
    cluster.launch(1);
    assert_ne!(is_back(&mut cluster, 0, 3).await, old);
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_its_volume_waits_for_a_quorum_and_replaces_itself() {
    volume_is_lost(Plan::of(3).flags(&[AUTO])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_its_volume_replaces_itself_in_production() {
    volume_is_lost(Plan::production().flags(&[AUTO, MEMBER_FILE])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_moved_or_was_removed_comes_back() {
    let mut cluster = Cluster::start(Plan::of(3).flags(&[AUTO, MEMBER_FILE])).await;
    put(&cluster.client(0), "k", "1").await;
    let id = cluster.id(0).await;
    cluster.stop(0);
    let url = cluster.members[0].move_peer_listener();
    cluster.leader().await;
    cluster.launch(0);
    assert_eq!(is_back(&mut cluster, 0, 3).await, id);
    assert!(cluster.list(1).await.iter().any(|member| member.peer_ur_ls == [url.clone()]));

    cluster.stop(0);
    remove_with_retries(&cluster, cluster.leader().await, id).await;
    cluster.launch(0);
    assert_ne!(is_back(&mut cluster, 0, 3).await, id);
    let kept = cluster.members[0].data().join("set-aside").read_dir().unwrap().next().unwrap();
    assert!(kept.unwrap().path().join("member/format").exists());

    // A new machine at a new address, which has nothing but the name of the lost one.
    let old = cluster.id(1).await;
    cluster.kill(1);
    cluster.members[1].wipe();
    std::fs::remove_file(cluster.members[1].home().join("member.json")).unwrap();
    cluster.members[1].move_peer_listener();
    cluster.launch(1);
    cluster.wait_ready(1).await;
    comes_true("the old member to leave", async || {
        cluster.list(2).await.iter().all(|member| member.id != old).then_some(())
    })
    .await;
    is_back(&mut cluster, 1, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_nobody_promotes_has_itself_promoted() {
    let mut cluster = Cluster::start(Plan::of(1).flags(&[AUTO])).await;
    put(&cluster.client(0), "k", "1").await;
    let added = cluster.add(0, true).await;
    cluster.launch(added.node);
    assert_eq!(is_back(&mut cluster, added.node, 2).await, added.id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_store_of_a_history_is_not_given_up_for_a_second_founding() {
    let mut cluster = Cluster::start(Plan::of(3).flags(&[AUTO])).await;
    put(&cluster.client(2), "k", "1").await;
    (0..3).for_each(|member| cluster.kill(member));
    for member in 0..2 {
        cluster.members[member].wipe();
        cluster.launch(member);
    }
    for member in 0..2 {
        cluster.wait_ready(member).await;
    }
    cluster.launch(2);
    logs(&cluster, 2, "a peer has another history");
    cluster.kill(2);
    cluster.launch_with(2, &["--force-new-cluster"]);
    cluster.wait_ready(2).await;
    assert_eq!(get(&cluster.client(2), "k").await.as_deref(), Some("1"));
}

/// Its flags give the ID that the first repair has removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repaired_member_that_loses_its_disk_again_and_boots_first_fails_and_repairs_itself() {
    let mut cluster = Cluster::start(Plan::of(3).flags(&[AUTO, NO_RECONFIG_CHECK])).await;
    write(&cluster, 0, "k").await;
    cluster.same_everywhere().await;
    cluster.kill(0);
    cluster.members[0].wipe();
    cluster.launch(0);
    let repaired = is_back(&mut cluster, 0, 3).await;
    for member in 1..3 {
        cluster.list(member).await;
    }
    // Stopped gracefully, the others know of the removal as soon as they start.
    [1, 2, 0].into_iter().for_each(|member| cluster.stop(member));

    cluster.members[0].wipe();
    cluster.launch(0);
    logs(&cluster, 0, "now serving peer/client/metrics");
    (1..3).for_each(|member| cluster.launch(member));
    assert_eq!(cluster.members[0].wait_end().code(), Some(1), "systemd restarts only a failure");
    logs(&cluster, 0, "will try to rejoin at the next startup");
    cluster.launch(0);
    assert_ne!(is_back(&mut cluster, 0, 3).await, repaired);
}
