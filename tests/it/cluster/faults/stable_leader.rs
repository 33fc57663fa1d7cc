//! Faults of one follower that must not cause an election.

use super::disk::on_slow_disks;
use super::{Trial, hold_for, others, rounds};
use crate::support::cluster::requests::put;
use crate::support::cluster::{Cluster, Plan};

/// Election timeout in milliseconds; long enough that a loaded machine alone causes no election.
const ELECTION: u32 = 1_500;
/// An election timeout, and so connection timeout, that a busy machine cannot reach by accident.
const LONG_ELECTION: u32 = 5_000;
const HEARTBEAT: u32 = 500;
/// Duration of a fault: three election timeouts, so that the follower tries to campaign.
const AWAY: u64 = 3 * ELECTION as u64;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_follower_that_comes_back_makes_no_election() {
    let mut trial = Trial::start(Plan::of(3).on_a_network().paced(100, ELECTION)).await;
    let before = trial.cluster.leadership().await;
    for _ in 0..rounds() {
        trial
            .run_fault("cut-off-follower", async |cluster, _, _| {
                let follower = cluster.follower().await;
                cluster.network().part(&[follower], &others(cluster, follower));
                hold_for(AWAY).await;
                cluster.network().heal();
            })
            .await;
        assert_eq!(trial.cluster.leadership().await, before, "after a cut");
        trial
            .run_fault("paused-follower", async |cluster, _, _| {
                let follower = cluster.follower().await;
                cluster.pause(follower);
                hold_for(AWAY).await;
                cluster.resume(follower);
            })
            .await;
        assert_eq!(trial.cluster.leadership().await, before, "after a pause");
    }
}

/// A follower is repeatedly partitioned for about an election timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_follower_that_comes_and_goes_makes_no_election() {
    let mut trial = Trial::start(Plan::of(3).on_a_network().paced(100, ELECTION)).await;
    let before = trial.cluster.leadership().await;
    let election = u64::from(ELECTION);
    for _ in 0..rounds() {
        trial
            .run_fault("flapping-follower", async |cluster, _, random| {
                let follower = cluster.follower().await;
                for _ in 0..5 {
                    cluster.network().part(&[follower], &others(cluster, follower));
                    hold_for(election / 2 + random.u64(..election)).await;
                    cluster.network().heal();
                    hold_for(random.u64(..election / 4)).await;
                }
            })
            .await;
        assert_eq!(trial.cluster.leadership().await, before, "after the cuts");
    }
}

/// Either the follower does not hear the leader, or the leader does not hear the follower.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_follower_cut_off_one_way_makes_no_election() {
    let mut trial = Trial::start(Plan::of(3).on_a_network().paced(100, ELECTION)).await;
    let before = trial.cluster.leadership().await;
    let kinds = [("deaf-follower", false), ("mute-follower", true)];
    for (name, hears) in kinds.into_iter().cycle().take(2 * rounds()) {
        trial
            .run_fault(name, async |cluster, _, _| {
                let leader = cluster.leader().await;
                let follower = cluster.follower().await;
                let (from, to) = if hears { (follower, leader) } else { (leader, follower) };
                cluster.network().cut(from, to);
                hold_for(AWAY).await;
                cluster.network().heal();
            })
            .await;
        assert_eq!(trial.cluster.leadership().await, before, "after a {name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_follower_on_a_slow_disk_makes_no_election() {
    let Some(plan) = on_slow_disks(Plan::of(3).paced(100, ELECTION)) else { return };
    let mut trial = Trial::start(plan).await;
    let before = trial.cluster.leadership().await;
    for _ in 0..rounds() {
        trial
            .run_fault("slow-follower", async |cluster, workload, _| {
                let follower = cluster.follower().await;
                let rules = cluster.members[follower].home().join("rules");
                std::fs::write(&rules, format!("sync .wal slow {}", 2 * ELECTION)).unwrap();
                workload.progress(60).await;
                hold_for(AWAY).await;
                std::fs::remove_file(&rules).unwrap();
            })
            .await;
        assert_eq!(trial.cluster.leadership().await, before);
    }
}

async fn write_through(cluster: &Cluster, members: &[usize]) {
    for number in 0..40 {
        for member in members {
            put(&cluster.members[*member].client, "quick", &number.to_string()).await;
        }
    }
}

/// The simulation checks that the writes are not delayed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_member_that_is_dead_or_silent_fails_no_write() {
    let mut cluster =
        Cluster::start(Plan::of(3).on_a_network().paced(HEARTBEAT, LONG_ELECTION)).await;
    let silent = cluster.follower().await;
    let rest = others(&cluster, silent);
    cluster.pause(silent);
    write_through(&cluster, &rest).await;
    cluster.resume(silent);
    cluster.network().part(&[silent], &rest);
    write_through(&cluster, &rest).await;
    cluster.network().heal();
    cluster.kill(silent);
    write_through(&cluster, &rest).await;
    cluster.restart(silent).await;
    cluster.same_everywhere().await;
}
