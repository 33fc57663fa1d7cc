//! A restored store and members that begin empty: the data never yields to an empty cluster.

use std::path::PathBuf;

use super::{OTHER_HISTORY, has_not_logged, logs, restore, save_snapshot, write};
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::eventually;

/// A snapshot with the key `saved`, and the stopped cluster in whose folder it lies.
async fn snapshot(plan: Plan) -> (PathBuf, Cluster) {
    let mut source = Cluster::start(plan.members(1)).await;
    write(&source, 0, "saved").await;
    let file = save_snapshot(&source, 0);
    source.kill(0);
    (file, source)
}

async fn third_is_restored_after_two_began_empty(plan: Plan) {
    let (file, _source) = snapshot(plan.clone()).await;
    let mut cluster = Cluster::found(plan.flags(&["--auto-rejoin"]));
    (0..2).for_each(|member| cluster.launch(member));
    for member in 0..2 {
        cluster.wait_ready(member).await;
    }
    write(&cluster, 0, "before").await;

    restore(&cluster, 2, &file);
    cluster.launch(2);
    logs(&cluster, 2, OTHER_HISTORY);
    eventually("one of the two to meet the third", || {
        let mut lines = (0..2).flat_map(|member| cluster.members[member].output());
        lines.find(|line| line.contains(OTHER_HISTORY))
    });
    write(&cluster, 1, "after").await;
    for member in 0..2 {
        for (key, is_there) in [("before", true), ("after", true), ("saved", false)] {
            assert_eq!(cluster.has_key(member, key).await, is_there, "{key} in m{member}");
        }
    }
    assert!(!cluster.members[2].process.as_mut().unwrap().has_ended());
    has_not_logged(&cluster, 2, "elected leader");
    (0..3).for_each(|member| has_not_logged(&cluster, member, "has lost data"));
    assert!(!cluster.members[2].data().join("set-aside").exists());

    cluster.kill(2);
    cluster.launch_with(2, &["--force-new-cluster"]);
    cluster.wait_ready(2).await;
    assert!(cluster.has_key(2, "saved").await);
    assert!(!cluster.has_key(2, "before").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_member_stays_apart_from_two_that_began_empty() {
    third_is_restored_after_two_began_empty(Plan::of(3)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_member_stays_apart_from_two_that_began_empty_in_production() {
    third_is_restored_after_two_began_empty(Plan::production()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_founders_take_the_data_of_a_restored_member_that_runs() {
    let (file, _source) = snapshot(Plan::of(1)).await;
    let mut cluster = Cluster::found(Plan::of(3));
    restore(&cluster, 0, &file);
    cluster.launch(0);
    logs(&cluster, 0, "now serving peer/client/metrics");
    (1..3).for_each(|member| cluster.launch(member));
    for member in [1, 2, 0] {
        cluster.wait_ready(member).await;
        assert!(cluster.has_key(member, "saved").await, "m{member} serves an empty store");
    }
    cluster.same_everywhere().await;
}
