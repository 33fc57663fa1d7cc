//! Members that are paused with SIGSTOP and resume without having noticed.

use super::{Trial, hold_for, others, rounds};
use crate::support::cluster::{Cluster, Plan};

const SHORTEST: u64 = 100;
/// The longest pause in milliseconds for a single round; with more rounds it is [`LONGEST`].
const SHORT: u64 = 3_000;
const LONGEST: u64 = 30_000;

fn length(random: &mut fastrand::Rng) -> u64 {
    let longest = if rounds() == 1 { SHORT } else { LONGEST };
    SHORTEST + random.u64(..longest - SHORTEST)
}

async fn pause(cluster: &mut Cluster, nodes: &[usize], milliseconds: u64) {
    nodes.iter().for_each(|node| cluster.pause(*node));
    hold_for(milliseconds).await;
    nodes.iter().for_each(|node| cluster.resume(*node));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_paused_leader_serves_no_stale_data() {
    let mut trial = Trial::checked(Plan::production()).await;
    for _ in 0..rounds() {
        trial
            .run_fault("pause-leader", async |cluster, _, random| {
                let leader = cluster.leader().await;
                pause(cluster, &[leader], length(random)).await;
            })
            .await;
        trial
            .run_fault("pause-leader-until-replaced", async |cluster, workload, _| {
                let leader = cluster.leader().await;
                cluster.pause(leader);
                cluster.leader().await;
                workload.progress(40).await;
                cluster.resume(leader);
            })
            .await;
        trial
            .run_fault("pause-all-but-leader", async |cluster, _, random| {
                let leader = cluster.leader().await;
                let rest = others(cluster, leader);
                pause(cluster, &rest, length(random)).await;
            })
            .await;
    }
    trial.finish().await;
}
