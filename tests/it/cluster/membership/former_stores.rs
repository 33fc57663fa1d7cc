//! An emptied member begins a new store under its ID once nothing depends on the former one.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::{NO_RECONFIG_CHECK, exits_with, has_not_logged, logs, write};
use crate::support::cluster::requests::try_put;
use crate::support::cluster::{Cluster, Plan};
use crate::support::session::put_request;
use crate::support::wait::comes_true;

const RAFT_RUNS: &str = "now serving peer/client/metrics";

/// Runs the command that the member has logged with its fatal error.
fn follow_hint(cluster: &Cluster, member: usize) {
    let output = cluster.members[member].output();
    let mut lines = output.iter().rev().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let hint = lines.find_map(|line| Some(line["hint"].as_str()?.to_owned())).unwrap();
    let programs = Path::new(env!("CARGO_BIN_EXE_etcd")).parent().unwrap();
    let mut shell = Command::new("/bin/bash");
    shell.env_clear().env("PATH", programs).args(["-c", hint.split('`').nth(1).unwrap()]);
    let result = shell.output().unwrap();
    assert!(result.status.success(), "{hint}: {result:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_lasts_while_an_added_member_that_the_flags_do_not_name_is_silent() {
    let mut cluster = Cluster::start(Plan::of(2).steady().flags(&[NO_RECONFIG_CHECK])).await;
    let added = cluster.grow(0).await;
    write(&cluster, 1, "kept").await;
    cluster.kill(0);
    cluster.members[0].wipe();
    exits_with(&mut cluster, 0, &[], "has already been bootstrapped");
    cluster.kill(added);
    cluster.kill(1);
    cluster.members[1].wipe();
    cluster.launch(1);
    logs(&cluster, 1, RAFT_RUNS);
    cluster.launch(0);
    logs(&cluster, 0, &format!("waits for the members at {}.", cluster.members[added].peer_url()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_that_was_refused_under_a_later_id_does_not_bootstrap_under_its_first() {
    let mut cluster = Cluster::start(Plan::of(3).steady().flags(&[NO_RECONFIG_CHECK])).await;
    write(&cluster, 2, "kept").await;
    cluster.stop(0);
    cluster.members[0].wipe();
    write(&cluster, 1, "kept").await;
    exits_with(&mut cluster, 0, &[], "has already been bootstrapped");
    follow_hint(&cluster, 0);
    cluster.restart(0).await;
    comes_true("the promotion", async || (!cluster.status(0).await.is_learner).then_some(())).await;
    write(&cluster, 0, "rejoined").await;
    cluster.same_everywhere().await;
    cluster.kill(0);
    cluster.members[0].wipe();
    exits_with(&mut cluster, 0, &[], "has lost data");
    (1..3).for_each(|member| cluster.kill(member));
    cluster.members[1].wipe();
    cluster.launch(1);
    logs(&cluster, 1, RAFT_RUNS);
    cluster.launch(0);
    logs(&cluster, 0, &format!("waits for the members at {}.", cluster.members[2].peer_url()));
}

/// The joining member dies twice after it has acknowledged a part of the log.
async fn joins_after_it_was_killed_and_emptied(plan: Plan) {
    let mut cluster = Cluster::start(plan.steady().flags(&[NO_RECONFIG_CHECK])).await;
    let leader = cluster.leader().await;
    for key in 0..12 {
        let request = put_request(&key.to_string(), &"x".repeat(500_000));
        let attempt = async || try_put(&cluster.client(leader), request.clone()).await.ok();
        comes_true("a large put", attempt).await;
    }
    let added = cluster.add(leader, false).await;
    let new = added.node;
    cluster.members[new].by = vec!["env".into(), "FAIL_POINT=wal-synced:3".into()];
    for _ in 0..2 {
        cluster.launch(new);
        assert_eq!(cluster.members[new].wait_end().code(), None);
        cluster.members[new].wipe();
    }
    cluster.members[new].by.clear();
    cluster.restart(new).await;
    assert_eq!(cluster.id(new).await, added.id);
    assert_eq!(cluster.list(new).await.len(), cluster.members.len());
    for key in 0..12 {
        assert!(cluster.has_key(new, &key.to_string()).await);
    }
    write(&cluster, new, "joined").await;
    cluster.same_everywhere().await;
    has_not_logged(&cluster, leader, "has lost data");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_member_that_is_killed_and_emptied_while_it_joins_restores_the_quorum() {
    joins_after_it_was_killed_and_emptied(Plan::of(1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_killed_and_emptied_while_it_joins_is_admitted_in_production() {
    joins_after_it_was_killed_and_emptied(Plan::production()).await;
}
