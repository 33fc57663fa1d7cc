//! A cluster of an earlier release is upgraded one member at a time under load, and taken back.

use super::linearizability::Workload;
use crate::support::cluster::requests::move_leader;
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::comes_true;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the programs of an earlier release in ETCD_EARLIER_DIR"]
async fn a_cluster_of_an_earlier_release_is_upgraded_and_downgraded_under_load() {
    let earlier = std::env::var("ETCD_EARLIER_DIR").unwrap() + "/etcd";
    // The shell gets the path of this build's daemon as `$1`, and drops it.
    let earlier = ["sh", "-c", "shift; exec \"$0\" \"$@\"", &earlier].map(String::from).to_vec();
    let mut cluster = Cluster::found(Plan::production());
    for member in 0..3 {
        cluster.members[member].by = earlier.clone();
        cluster.launch(member);
    }
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    cluster.enable_auth().await;
    let workload = Workload::start(&cluster, "upgrade", 1).await;
    for program in [Vec::new(), earlier] {
        for member in 0..3 {
            cluster.stop(member);
            cluster.members[member].by = program.clone();
            cluster.restart(member).await;
            // Each release leads the other.
            for next in 0..3 {
                let target = cluster.id(next).await;
                comes_true("leadership to move", async || {
                    move_leader(&cluster.client(cluster.leader().await), target).await.ok()
                })
                .await;
                workload.progress(30).await;
            }
        }
    }
    workload.finish(&cluster).await;
}
