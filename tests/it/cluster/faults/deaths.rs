//! Processes that end, with and without warning.

use std::time::Duration;

use etcd::types::clock::Clock;

use super::{Trial, leader_soon, others, rounds};
use crate::support::cluster::requests::move_leader;
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::comes_true;

/// Writes that must go on while a minority is away.
const MEANWHILE: usize = 40;

/// Ten election timeouts must be enough for members to start in, too, on a disk that others use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn killed_members_cost_nothing_that_was_acknowledged() {
    let mut trial = Trial::checked(Plan::production().paced(150, 1_500)).await;
    for _ in 0..rounds() {
        trial
            .endures("kill-follower", async |cluster, workload, _| {
                let follower = cluster.follower().await;
                cluster.kill(follower);
                workload.progress(MEANWHILE).await;
                cluster.launch(follower);
            })
            .await;
        trial
            .endures("kill-leader", async |cluster, workload, _| {
                let leader = cluster.leader().await;
                cluster.kill(leader);
                let (_, took) = leader_soon(cluster, &others(cluster, leader), "kill-leader").await;
                eprintln!("kill-leader: another one leads after {took:?}");
                workload.progress(MEANWHILE).await;
                cluster.launch(leader);
            })
            .await;
        trial
            .endures("kill-majority", async |cluster, _, random| {
                let spared = cluster.leader().await;
                let spared = if random.chance(500) { spared } else { (spared + 1) % 3 };
                let killed = others(cluster, spared);
                killed.iter().for_each(|place| cluster.kill(*place));
                killed.iter().for_each(|place| cluster.launch(*place));
            })
            .await;
        trial
            .endures("kill-all", async |cluster, _, _| {
                (0..3).for_each(|place| cluster.kill(place));
                (0..3).for_each(|place| cluster.launch(place));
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
            .endures("rolling-restart", async |cluster, workload, _| {
                for place in 0..3 {
                    cluster.stop(place);
                    workload.progress(MEANWHILE).await;
                    cluster.restart(place).await;
                }
            })
            .await;
    }
    trial.finish().await;
}

/// The last heartbeat may have come one interval before the pause. The rest is for a machine that is late with it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_silent_leader_is_given_the_whole_election_timeout() {
    let mut cluster = Cluster::start(Plan::of(3).paced(100, 3_000)).await;
    let leader = cluster.leader().await;
    let rest = others(&cluster, leader);
    let paused = Clock.now();
    cluster.pause(leader);
    cluster.leader_of(&rest).await;
    let took = paused.elapsed();
    assert!(took >= Duration::from_millis(2_800), "another leader after {took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_killed_leader_is_replaced_by_an_early_election() {
    let mut cluster = Cluster::start(Plan::of(3).paced(100, 5_000)).await;
    let leader = cluster.leader().await;
    cluster.kill(leader);
    let next = cluster.leader_of(&others(&cluster, leader)).await;
    let is_early = |line: &String| line.contains("a quorum has lost the leader");
    comes_true("its reason", async || cluster.members[next].output().into_iter().find(is_early))
        .await;
}

/// A leader that hands over, as one does that stops, is missed by nobody.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn leadership_that_moves_interrupts_nobody_for_long() {
    let mut trial = Trial::checked(Plan::production()).await;
    for _ in 0..rounds() {
        trial
            .endures("move-leader", async |cluster, workload, _| {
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
