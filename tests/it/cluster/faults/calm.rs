//! Troubles of one member that are no reason for an election.

use std::time::Duration;

use etcd::types::clock::Clock;

use super::disk::on_slow_disks;
use super::{Trial, last, others, rounds};
use crate::support::cluster::requests::put;
use crate::support::cluster::{Cluster, Plan};

/// Milliseconds; long enough that a loaded machine alone makes no election.
const ELECTION: u32 = 1_500;
/// As long as it takes to give a connection up; a busy machine must not look like that.
const PATIENT: u32 = 5_000;
const HEARTBEAT: u32 = 500;
/// Times the election timeout, so that the member had every reason to want one.
const AWAY: u64 = 3 * ELECTION as u64;

/// The term and who leads.
async fn reign(cluster: &Cluster) -> (u64, usize) {
    (cluster.term().await, cluster.leader().await)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_follower_that_comes_back_makes_no_election() {
    let mut trial = Trial::start(Plan::of(3).on_a_network().paced(100, ELECTION)).await;
    let before = reign(&trial.cluster).await;
    for _ in 0..rounds() {
        trial
            .endures("cut-off-follower", async |cluster, _, _| {
                let follower = cluster.follower().await;
                cluster.network().part(&[follower], &others(cluster, follower));
                last(AWAY).await;
                cluster.network().heal();
            })
            .await;
        assert_eq!(reign(&trial.cluster).await, before, "after a cut");
        trial
            .endures("paused-follower", async |cluster, _, _| {
                let follower = cluster.follower().await;
                cluster.pause(follower);
                last(AWAY).await;
                cluster.resume(follower);
            })
            .await;
        assert_eq!(reign(&trial.cluster).await, before, "after a pause");
    }
}

/// A follower that is cut off long enough to want an election, or nearly so, again and again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_follower_that_comes_and_goes_makes_no_election() {
    let mut trial = Trial::start(Plan::of(3).on_a_network().paced(100, ELECTION)).await;
    let before = reign(&trial.cluster).await;
    let election = u64::from(ELECTION);
    for _ in 0..rounds() {
        trial
            .endures("flapping-follower", async |cluster, _, random| {
                let follower = cluster.follower().await;
                for _ in 0..5 {
                    cluster.network().part(&[follower], &others(cluster, follower));
                    last(election / 2 + random.below(election)).await;
                    cluster.network().heal();
                    last(random.below(election / 4)).await;
                }
            })
            .await;
        assert_eq!(reign(&trial.cluster).await, before, "after the cuts");
    }
}

/// It hears no leader, and everybody hears it; or the leader does not hear it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_follower_cut_off_one_way_makes_no_election() {
    let mut trial = Trial::start(Plan::of(3).on_a_network().paced(100, ELECTION)).await;
    let before = reign(&trial.cluster).await;
    let kinds = [("deaf-follower", false), ("mute-follower", true)];
    for (name, hears) in kinds.into_iter().cycle().take(2 * rounds()) {
        trial
            .endures(name, async |cluster, _, _| {
                let (leader, follower) = (cluster.leader().await, cluster.follower().await);
                let (from, to) = if hears { (follower, leader) } else { (leader, follower) };
                cluster.network().cut(from, to);
                last(AWAY).await;
                cluster.network().heal();
            })
            .await;
        assert_eq!(reign(&trial.cluster).await, before, "after a {name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_follower_on_a_slow_disk_makes_no_election() {
    let Some(plan) = on_slow_disks(Plan::of(3).paced(100, ELECTION)) else { return };
    let mut trial = Trial::start(plan).await;
    let before = reign(&trial.cluster).await;
    for _ in 0..rounds() {
        trial
            .endures("slow-follower", async |cluster, workload, _| {
                let follower = cluster.follower().await;
                let rules = cluster.members[follower].home().join("rules");
                std::fs::write(&rules, format!("sync .wal slow {}", 2 * ELECTION)).unwrap();
                workload.progress(60).await;
                last(AWAY).await;
                std::fs::remove_file(&rules).unwrap();
            })
            .await;
        assert_eq!(reign(&trial.cluster).await, before);
    }
}

/// How long writes take through members that are there: half of them, and the slowest.
async fn taken(cluster: &Cluster, members: &[usize]) -> [Duration; 2] {
    let mut taken = Vec::new();
    for number in 0..40 {
        for member in members {
            let began = Clock.now();
            put(&cluster.members[*member].client, "quick", &number.to_string()).await;
            taken.push(began.elapsed());
        }
    }
    taken.sort_unstable();
    [taken[taken.len() / 2], taken[taken.len() - 1]]
}

/// Whoever waited for the third would wait for as long as it takes to give a connection up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_member_that_is_dead_or_silent_delays_nobody() {
    let mut cluster = Cluster::start(Plan::of(3).on_a_network().paced(HEARTBEAT, PATIENT)).await;
    let silent = cluster.follower().await;
    let rest = others(&cluster, silent);
    // Half of them in less than a heartbeat, and none in the time after which a connection is given up.
    let limits = [HEARTBEAT, PATIENT].map(|limit| Duration::from_millis(u64::from(limit)));
    cluster.pause(silent);
    let paused = taken(&cluster, &rest).await;
    cluster.resume(silent);
    cluster.network().part(&[silent], &rest);
    let cut = taken(&cluster, &rest).await;
    cluster.network().heal();
    cluster.kill(silent);
    let dead = taken(&cluster, &rest).await;
    for (trouble, taken) in [("silent", paused), ("cut off", cut), ("dead", dead)] {
        assert!(taken[0] < limits[0] && taken[1] < limits[1], "{trouble}: {taken:?}");
    }
    cluster.restart(silent).await;
    cluster.same_everywhere().await;
}
