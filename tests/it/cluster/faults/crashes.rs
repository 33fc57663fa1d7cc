//! Members that are killed or stopped gracefully.

use std::time::{Duration, Instant};

use super::{Trial, others, rounds, timed_leader};
use crate::support::cluster::requests::{move_leader, put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::random::RngExt;
use crate::support::wait::comes_true;

/// Writes that must succeed while a minority is down.
const MEANWHILE: usize = 40;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn killed_members_cost_nothing_that_was_acknowledged() {
    let mut trial = Trial::checked(Plan::production().paced(150, 1_500)).await;
    for _ in 0..rounds() {
        trial
            .run_fault("kill-follower", async |cluster, workload, _| {
                let follower = cluster.follower().await;
                cluster.kill(follower);
                workload.progress(MEANWHILE).await;
                cluster.launch(follower);
            })
            .await;
        trial
            .run_fault("kill-leader", async |cluster, workload, _| {
                let leader = cluster.leader().await;
                cluster.kill(leader);
                let (_, took) = timed_leader(cluster, &others(cluster, leader)).await;
                eprintln!("kill-leader: another one leads after {took:?}");
                workload.progress(MEANWHILE).await;
                cluster.launch(leader);
            })
            .await;
        trial
            .run_fault("kill-majority", async |cluster, _, random| {
                let spared = cluster.leader().await;
                let spared = if random.chance(500) { spared } else { (spared + 1) % 3 };
                let killed = others(cluster, spared);
                killed.iter().for_each(|node| cluster.kill(*node));
                killed.iter().for_each(|node| cluster.launch(*node));
            })
            .await;
        trial
            .run_fault("kill-all", async |cluster, _, _| {
                (0..3).for_each(|node| cluster.kill(node));
                (0..3).for_each(|node| cluster.launch(node));
            })
            .await;
    }
    trial.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn members_restarted_one_after_the_other_interrupt_nobody_for_long() {
    let mut trial = Trial::checked(Plan::production()).await;
    for _ in 0..rounds() {
        trial
            .run_fault("rolling-restart", async |cluster, workload, _| {
                for node in 0..3 {
                    cluster.stop(node);
                    workload.progress(MEANWHILE).await;
                    cluster.restart(node).await;
                }
            })
            .await;
    }
    trial.finish().await;
}

/// The time counts from a write, which a follower must have heard of; a heartbeat may be late.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_silent_leader_is_given_the_whole_election_timeout() {
    let mut cluster = Cluster::start(Plan::of(3).paced(100, 3_000)).await;
    let leader = cluster.leader().await;
    let rest = others(&cluster, leader);
    let heard = Instant::now();
    put(&cluster.client(leader), "k", "v").await;
    cluster.pause(leader);
    cluster.leader_of(&rest).await;
    let took = heard.elapsed();
    assert!(took >= Duration::from_millis(2_800), "another leader after {took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_killed_leader_is_replaced_by_an_early_election() {
    let mut cluster = Cluster::start(Plan::of(3).paced(100, 5_000)).await;
    let leader = cluster.leader().await;
    cluster.kill(leader);
    let next = cluster.leader_of(&others(&cluster, leader)).await;
    let is_early = |line: &String| line.contains("voters has lost contact with the leader");
    comes_true("its reason", async || cluster.members[next].output().into_iter().find(is_early))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn leadership_that_moves_interrupts_nobody_for_long() {
    let mut trial = Trial::checked(Plan::production()).await;
    for _ in 0..rounds() {
        trial
            .run_fault("move-leader", async |cluster, workload, _| {
                for _ in 0..3 {
                    let next = cluster.follower().await;
                    let target = cluster.id(next).await;
                    comes_true("leadership to move", async || {
                        let leader = cluster.leader().await;
                        move_leader(&cluster.members[leader].client, target).await.ok()
                    })
                    .await;
                    workload.progress(MEANWHILE).await;
                }
            })
            .await;
    }
    trial.finish().await;
}
