//! Runs concurrent clients on all members and checks that their history is linearizable.

mod client;
mod report;
mod watcher;
mod workload;

pub(super) use workload::{PACE, Workload};

use etcd_test_support::linearizability::{checker, operation, recording};

use crate::support::cluster::{Cluster, Plan};

/// Enough writes that every kind of operation overlaps with every other.
const OPERATIONS: usize = 400;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operations_through_all_members_are_linearizable() {
    for plan in [Plan::of(1), Plan::of(3), Plan::of(3).with_mutual_tls()] {
        let cluster = Cluster::start(plan).await;
        let workload = Workload::start(&cluster, "calm", 1).await;
        workload.progress(OPERATIONS).await;
        workload.finish(&cluster).await;
    }
}
