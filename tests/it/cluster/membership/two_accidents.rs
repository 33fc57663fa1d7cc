//! Stories from the search of short lives, in which empty members meet those that know of data.

use std::fs;

use super::{OTHER_HISTORY, has_not_logged, logs, restore, save_snapshot, write};
use crate::support::cluster::requests::try_get;
use crate::support::cluster::{Cluster, Plan};
use crate::support::files::copy_dir;
use crate::support::wait::eventually;

const RAFT_RUNS: &str = "now serving peer/client/metrics";
const ELECTED: &str = "elected leader";

/// Members 0 and 1 have written the key `kept`, and are down. Member 2 has never started.
async fn two_founders_have_served() -> Cluster {
    let mut cluster = Cluster::found(Plan::of(3).on_a_network());
    (0..2).for_each(|member| cluster.launch(member));
    for member in 0..2 {
        cluster.wait_ready(member).await;
    }
    write(&cluster, 0, "kept").await;
    (0..2).for_each(|member| cluster.kill(member));
    cluster
}

/// Member 1 starts on an empty directory, and cannot reach member 0.
fn boot_empty_and_cut_off(cluster: &mut Cluster) {
    cluster.members[1].wipe();
    cluster.network().part(&[0], &[1]);
    cluster.launch(1);
    logs(cluster, 1, RAFT_RUNS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_founder_that_has_reached_data_makes_no_quorum_with_a_wiped_member() {
    let mut cluster = two_founders_have_served().await;
    cluster.launch(0);
    logs(&cluster, 0, RAFT_RUNS);
    boot_empty_and_cut_off(&mut cluster);
    cluster.launch(2);
    assert_eq!(cluster.members[1].wait_end().code(), Some(1));
    logs(&cluster, 1, "has lost data");
    cluster.wait_ready(2).await;
    assert!(cluster.has_key(2, "kept").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founders_that_a_forced_member_has_left_bootstrap_nothing_once_one_has_reached_it() {
    let mut cluster = two_founders_have_served().await;
    cluster.launch_with(0, &["--force-new-cluster"]);
    cluster.wait_ready(0).await;
    boot_empty_and_cut_off(&mut cluster);
    cluster.launch(2);
    assert_eq!(cluster.members[2].wait_end().code(), Some(0));
    (1..3).for_each(|member| has_not_logged(&cluster, member, ELECTED));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_that_refuses_a_restored_member_elects_no_empty_leader() {
    let mut source = Cluster::start(Plan::of(1)).await;
    let file = save_snapshot(&source, 0);
    source.kill(0);
    let mut cluster = Cluster::found(Plan::of(5).on_a_network());
    for member in 0..2 {
        cluster.launch(member);
        logs(&cluster, member, RAFT_RUNS);
    }
    cluster.kill(0);
    cluster.members[0].wipe();
    restore(&cluster, 0, &file);
    cluster.launch(0);
    logs(&cluster, 1, OTHER_HISTORY);
    logs(&cluster, 0, OTHER_HISTORY);
    cluster.kill(0);
    let knows_of_data = |cluster: &Cluster, member: usize| {
        let history = fs::read_to_string(cluster.members[member].data().join("member/history"));
        history.unwrap().contains(r#""origin":"restored"#)
    };
    assert!(knows_of_data(&cluster, 1), "whichever of the two called the other");

    (2..4).for_each(|member| cluster.launch(member));
    for member in 2..4 {
        logs(&cluster, member, RAFT_RUNS);
        eventually("the news of the data", || knows_of_data(&cluster, member).then_some(()));
    }
    assert!(try_get(&cluster.client(3), "k").await.is_err(), "an empty store serves");
    (1..4).for_each(|member| has_not_logged(&cluster, member, ELECTED));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repaired_founder_that_restarts_before_it_has_heard_its_leader_does_not_bootstrap() {
    let plan = Plan::of(3).on_a_network().paced(100, 2_000).flags(&["--auto-rejoin"]);
    let mut cluster = Cluster::start(plan).await;
    let leader = cluster.leader().await;
    let repaired = cluster.follower().await;
    cluster.kill(repaired);
    cluster.members[repaired].wipe();
    cluster.network().part(&[repaired], &[leader]);
    cluster.launch(repaired);
    logs(&cluster, repaired, RAFT_RUNS);
    (0..3).for_each(|member| cluster.kill(member));

    cluster.launch(repaired);
    // It resumes if the other follower has come to lead meanwhile.
    let ends = ["cannot fetch cluster info", RAFT_RUNS];
    eventually("the start to be decided", || {
        let mut lines = cluster.members[repaired].output().into_iter();
        lines.find(|line| ends.iter().any(|end| line.contains(end)))
    });
    has_not_logged(&cluster, repaired, r#""step":"bootstrap""#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_cluster_has_forgotten_it_has_another_history_and_keeps_its_store() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let data = cluster.members[0].data();
    let copy = data.with_extension("copy");
    cluster.stop(0);
    copy_dir(&data, &copy);
    cluster.restart(0).await;
    let added = cluster.grow(0).await;
    (0..2).for_each(|member| cluster.kill(member));
    cluster.members[0].wipe();
    fs::rename(&copy, &data).unwrap();
    cluster.restart(0).await;

    cluster.launch_with(added, &["--auto-rejoin"]);
    logs(&cluster, added, "restored separately from this machine");
    assert!(!cluster.members[added].data().join("set-aside").exists());
}
