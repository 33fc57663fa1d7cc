//! Members that apply the same entries and hold different data, without any corruption check.

use std::path::PathBuf;

use etcd::proto::etcdserverpb::{CompactionRequest, DefragmentRequest, RangeRequest};
use tonic::Code;

use super::{
    NO_RECONFIG_CHECK, OTHER_HISTORY, has_not_logged, is_outvoted, logs, restore, save_snapshot,
    write,
};
use crate::cluster::corruption::{alarmed, corrupt};
use crate::support::cluster::requests::{get, grant, one, put, put_held, rpc, try_get, try_put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::{comes_true, eventually};
use crate::support::{http, session};

const OTHER_CONTENT: &str = "have different keys, leases or users";
const RARE_CHECK: &str = "--corrupt-check-time=1h";
const BASELINE: &str = "hashed the store to compare it";

/// A snapshot after these `etcdctl` commands, and the cluster in whose folder it lies.
async fn snapshot(plan: &Plan, commands: &[&str]) -> (PathBuf, Cluster) {
    let mut source = Cluster::start(plan.clone().members(1)).await;
    for command in commands {
        source.etcdctl(0, &command.split(' ').collect::<Vec<_>>());
    }
    let file = save_snapshot(&source, 0);
    source.kill(0);
    (file, source)
}

/// Waits until each running member has found all others to be the same.
fn all_are_compared(cluster: &Cluster) {
    let running = cluster.running();
    let others = running.len() as f64 - 1.0;
    for member in running {
        let same = || cluster.metric(member, "etcd_rs_peers_with_same_data");
        eventually(&format!("m{member} to compare"), || same().filter(|it| *it == others));
        has_not_logged(cluster, member, "hold different data");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_restored_from_an_older_snapshot_is_refused_when_they_first_meet() {
    let plan = Plan::production();
    let mut source = Cluster::start(plan.clone().members(1)).await;
    let older = source.members[0].home().join("older");
    std::fs::rename(save_snapshot(&source, 0), &older).unwrap();
    write(&source, 0, "newer").await;
    let newer = save_snapshot(&source, 0);
    source.kill(0);

    let mut cluster = Cluster::found(plan);
    for (member, file) in [&older, &newer, &newer].into_iter().enumerate() {
        restore(&cluster, member, file);
    }
    (0..2).for_each(|member| cluster.launch(member));
    (0..2).for_each(|member| logs(&cluster, member, OTHER_HISTORY));
    cluster.restart(2).await;
    assert!(cluster.has_key(1, "newer").await);
    has_not_logged(&cluster, 0, "elected leader");
    assert!(try_get(&cluster.client(0), "newer").await.is_err());
}

/// The first member is restored from the `wrong` snapshot, and meets the second one alone.
async fn restored_at_one_revision(plan: Plan, right: &[&str], wrong: &[&str]) {
    let (right, wrong) = tokio::join!(snapshot(&plan, right), snapshot(&plan, wrong));
    let mut cluster = Cluster::found(plan);
    for (member, file) in [&wrong.0, &right.0, &right.0].into_iter().enumerate() {
        restore(&cluster, member, file);
    }
    (0..2).for_each(|member| cluster.launch(member));
    for member in 0..2 {
        logs(&cluster, member, "this member and a peer hold different data");
        has_not_logged(&cluster, member, "ready to serve client requests");
    }
    cluster.restart(2).await;
    is_outvoted(&mut cluster, 0, OTHER_CONTENT);
    cluster.wait_ready(1).await;
    logs(&cluster, 1, "ready to serve client requests");
    write(&cluster, 1, "after").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_restored_with_another_value_stops_before_it_serves() {
    restored_at_one_revision(Plan::of(3).with_mutual_tls(), &["put a 1"], &["put a 2"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_restored_with_another_lease_user_or_password_stops_before_it_serves() {
    let plan = || Plan::of(3).flags(&["--bcrypt-cost=4"]);
    restored_at_one_revision(plan(), &[], &["lease grant 600"]).await;
    restored_at_one_revision(plan(), &[], &["user add someone --no-password"]).await;
    let changed = ["user add someone:1", "user delete someone", "user add someone:2"];
    restored_at_one_revision(plan(), &changed, &changed[..1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_salts_and_other_compactions_of_restored_members_raise_no_alarm() {
    let plan = Plan::of(3).flags(&["--bcrypt-cost=4"]);
    let commands = ["user add someone:1", "put a 1", "put a 2", "put a 3", "compaction 3"];
    let (one, other) = tokio::join!(snapshot(&plan, &commands), snapshot(&plan, &commands[..4]));
    let mut cluster = Cluster::found(plan);
    for (member, file) in [&one.0, &other.0, &other.0].into_iter().enumerate() {
        restore(&cluster, member, file);
        cluster.launch(member);
    }
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    cluster.etcdctl(1, &["compaction", "3"]);
    cluster.stop(0);
    cluster.restart(0).await;
    all_are_compared(&cluster);
}

/// Starts a cluster whose first member stores a wrong value for `good`.
async fn with_a_faulty_member(plan: Plan) -> Cluster {
    let mut cluster = Cluster::found(plan);
    cluster.members[0].by = ["/usr/bin/env", "FAIL_ALTER=good"].map(String::from).into();
    let size = cluster.members.len();
    (0..size).for_each(|member| cluster.launch(member));
    for member in 0..size {
        cluster.wait_ready(member).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_applies_an_entry_differently_stops_and_the_others_go_on() {
    let mut cluster = with_a_faulty_member(Plan::of(3)).await;
    let id = format!("{:x}", cluster.id(0).await);
    cluster.etcdctl(cluster.leader().await, &["move-leader", &id]);
    all_are_compared(&cluster);
    put(&cluster.client(1), "k", "good").await;
    let status = cluster.members[0].wait_end();
    let output = cluster.members[0].output().join("\n");
    assert!(status.code() == Some(1) && output.contains(OTHER_CONTENT), "{output}");
    for member in [1, 2] {
        write(&cluster, member, "after").await;
        assert_eq!(get(&cluster.client(member), "k").await.as_deref(), Some("good"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_members_that_differ_neither_is_healthy_and_neither_is_marked() {
    let mut cluster = with_a_faulty_member(Plan::of(2)).await;
    put(&cluster.client(1), "k", "good").await;
    for member in 0..2 {
        logs(&cluster, member, "this member and a peer hold different data");
    }
    for member in 0..2 {
        assert!(try_get(&cluster.client(member), "k").await.is_err());
        let health = http::request(&cluster.members[member].http_address(), "GET", "/health");
        assert_eq!(health.status, 503);
        assert!(!cluster.members[member].has_ended());
    }
    (0..2).for_each(|member| cluster.kill(member));
    cluster.launch_with(1, &["--force-new-cluster"]);
    cluster.wait_ready(1).await;
    assert_eq!(get(&cluster.client(1), "k").await.as_deref(), Some("good"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_rare_check_two_members_that_differ_raise_the_alarm_and_start_again() {
    let mut cluster = with_a_faulty_member(Plan::of(2).flags(&[RARE_CHECK])).await;
    put(&cluster.client(1), "k", "good").await;
    cluster.stop(1);
    cluster.restart(1).await;
    alarmed(&cluster.client(1), &[corrupt(0)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_differs_serves_nothing_if_it_alone_has_a_check() {
    let mut cluster = with_a_faulty_member(Plan::of(3)).await;
    cluster.stop(0);
    write(&cluster, 1, "elected").await;
    cluster.launch_with(0, &[RARE_CHECK]);
    cluster.wait_ready(0).await;
    put(&cluster.client(1), "k", "good").await;
    // Its alarm may be committed before the others refuse it.
    let client = cluster.client(0);
    comes_true("m0 to stop, or to refuse reads", async || {
        let read = rpc(client.kv().range(RangeRequest { serializable: true, ..one("k") })).await;
        let status = read.err()?;
        let has_stopped = cluster.members[0].output().iter().any(|it| it.contains(OTHER_CONTENT));
        (has_stopped || status.code() == Code::DataLoss).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restores_compactions_defragmentations_snapshots_and_restarts_raise_no_alarm() {
    let (file, _source) = snapshot(&Plan::production(), &["put a 1", "lease grant 600"]).await;
    let flags = ["--snapshot-count=10", "--snapshot-catchup-entries=5", NO_RECONFIG_CHECK];
    let mut cluster = Cluster::found(Plan::production().flags(&flags));
    (0..3).for_each(|member| restore(&cluster, member, &file));
    (0..3).for_each(|member| cluster.launch(member));
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    all_are_compared(&cluster);
    logs(&cluster, 0, BASELINE);
    for absent in 0..3 {
        write(&cluster, absent, "baseline is stored").await;
        cluster.stop(absent);
        let present = (absent + 1) % 3;
        write(&cluster, present, "elected").await;
        let client = cluster.client(present);
        let mut revision = put_held(&client, "held", grant(&client, 2).await).await;
        for number in 0..30 {
            let request = || session::put_request(&format!("k{}", number % 7), "v");
            revision = comes_true("a put", async || try_put(&client, request()).await.ok()).await;
        }
        rpc(client.kv().compact(CompactionRequest { revision, physical: true })).await.unwrap();
        rpc(client.maintenance().defragment(DefragmentRequest {})).await.unwrap();
        cluster.restart(absent).await;
        all_are_compared(&cluster);
        has_not_logged(&cluster, absent, BASELINE);
    }
    cluster.same_everywhere().await;
}
