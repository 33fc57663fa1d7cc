//! A follower that is started again without its data, or with an older copy of it.

use etcd::proto::etcdserverpb::StatusRequest;

use super::replacement::replace_in_place;
use super::{Trial, hold_for, others, rounds};
use crate::cluster::linearizability::Workload;
use crate::support::cluster::requests::rpc_briefly;
use crate::support::cluster::{Cluster, Plan};
use crate::support::files::copy_dir;
use crate::support::wait::comes_true;

/// Milliseconds without a quorum; more than twice the health checker's grace period.
const OUTAGE: u64 = 7_500;
const WRITES: usize = 40;

/// Kills a follower and deletes its data, or restores an older copy of it.
pub(super) async fn lose_data(
    cluster: &mut Cluster,
    workload: &Workload,
    keeps_copy: bool,
) -> usize {
    let victim = cluster.follower().await;
    let data = cluster.members[victim].data();
    let copy = cluster.members[victim].home().join("copy");
    if keeps_copy {
        cluster.kill(victim);
        copy_dir(&data, &copy);
        cluster.restart(victim).await;
        workload.progress(WRITES).await;
    }
    let listed = cluster.list(victim).await;
    cluster.kill(victim);
    std::fs::remove_dir_all(&data).unwrap();
    if keeps_copy {
        std::fs::rename(copy, data).unwrap();
    }
    cluster.joins(victim, &listed);
    victim
}

/// Waits until the member has exited, or wrongly follows the leader.
async fn meets_leader(cluster: &mut Cluster, member: usize) {
    let member = &mut cluster.members[member];
    comes_true("the member to hear from the leader", async || {
        let status = rpc_briefly(member.client.maintenance().status(StatusRequest {})).await;
        let has_ended = member.process.as_mut().unwrap().has_ended();
        (has_ended || status.is_ok_and(|status| status.leader != 0)).then_some(())
    })
    .await;
}

async fn endure_lost_data(keeps_copy: bool) {
    // Only the leader that got the lost acknowledgements knows of them, so a busy machine must not cause an election.
    let plan = if keeps_copy { Plan::production().paced(100, 3_000) } else { Plan::production() };
    let mut trial = Trial::checked(plan).await;
    for _ in 0..rounds() {
        trial
            .run_fault("lost-data", async |cluster, workload, _| {
                let ids = futures::future::join_all((0..3).map(|member| cluster.id(member))).await;
                let victim = lose_data(cluster, workload, keeps_copy).await;
                let leader = cluster.leader().await;
                cluster.launch(victim);
                meets_leader(cluster, victim).await;
                // Now nothing can commit, and the leader must not count the victim towards its health.
                let third = others(cluster, victim).into_iter().find(|m| *m != leader).unwrap();
                cluster.kill(third);
                hold_for(OUTAGE).await;
                cluster.restart(third).await;
                let status = cluster.members[victim].wait_end();
                let output = cluster.members[victim].output().join("\n");
                assert!(
                    !status.success() && output.contains("`etcd rejoin` on its machine to replace"),
                    "{status}: {output}"
                );
                replace_in_place(cluster, victim, ids[victim]).await;
            })
            .await;
    }
    trial.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_follower_without_its_data_exits_keeps_nobody_healthy_and_is_replaced() {
    endure_lost_data(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_follower_with_an_older_copy_exits_keeps_nobody_healthy_and_is_replaced() {
    endure_lost_data(true).await;
}
