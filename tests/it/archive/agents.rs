//! Agents that are killed, stopped and replaced, and a cluster that is lost.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use fastrand::Rng;

use super::harness::load::Load;
use super::harness::state::{History, revision};
use super::harness::{Archive, endpoints, single, write};
use crate::durability::power::walk;
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::eventually;

/// Asserts that the archive has every revision of the cluster since `first`, in one timeline.
pub(super) async fn assert_unbroken(archive: &Archive, cluster: &Cluster, first: i64) {
    let newest = History::of(&cluster.client(0)).await;
    assert_eq!(archive.spans(), [(first, newest.revision)], "{}", archive.list());
    archive.assert_restores(&newest, &[]).await;
    archive.succeeds(&["verify"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_agent_takes_over_from_one_that_is_killed_or_paused() {
    let cluster = single().await;
    let archive = Archive::new();
    let client = cluster.client(0);
    let endpoints = endpoints(&cluster);
    let mut first = archive.agent(&endpoints, &["--agent-name=first"]);
    write(&client, "first", 5).await;
    let mut second = archive.launch(&endpoints, &["--agent-name=second"]);
    first.process.kill();
    second.wait_revision(write(&client, "second", 5).await);
    second.catch_up();
    assert_eq!(archive.list()["agent"]["name"], "second");

    second.process.signal("STOP");
    let mut third = archive.launch(&endpoints, &["--agent-name=third"]);
    third.wait_revision(write(&client, "third", 5).await);
    second.process.signal("CONT");
    write(&client, "both", 5).await;
    let mut both = [second, third];
    eventually("one of two agents to stand by", || {
        (both.iter_mut().map(|agent| agent.metric("active")).sum::<f64>() == 1.0).then_some(())
    });

    both[0].catch_up();
    drop(both);
    assert_unbroken(&archive, &cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_stops_hands_over_at_once() {
    let cluster = single().await;
    let archive = Archive::new();
    let first = archive.agent(&endpoints(&cluster), &[]);
    let mut second = archive.launch(&endpoints(&cluster), &["--takeover-timeout=10m"]);
    second.process.wait_line("a standby", |line| line.contains("stands by").then_some(()));
    assert_eq!(second.metric("active"), 0.0);
    first.stop();
    second.wait_revision(write(&cluster.client(0), "second", 5).await);
    second.terminate();
    assert_unbroken(&archive, &cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_does_not_wait_for_its_killed_predecessor_on_the_same_machine() {
    let cluster = single().await;
    let archive = Archive::new();
    let mut killed = archive.agent(&endpoints(&cluster), &[]);
    killed.process.kill();
    drop(killed);
    write(&cluster.client(0), "meanwhile", 5).await;
    archive.agent(&endpoints(&cluster), &["--takeover-timeout=10m"]).terminate();
    assert_unbroken(&archive, &cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_is_killed_at_any_point_leaves_no_gap() {
    let cluster = single().await;
    let archive = Archive::on_faulty_disk();
    let endpoints = endpoints(&cluster);
    let mut random = Rng::with_seed(49);
    // The agents spend their time within writes, and so die there.
    archive.set_rules("sync / slow 20\nrename / slow 20\n");
    drop(archive.agent(&endpoints, &[]));
    let load = Load::start(&cluster, random.u64(..));
    for round in 0..5 {
        let takes_snapshots = round == 2;
        let flags = takes_snapshots.then_some("--snapshot-interval=1s");
        let mut agent = archive.launch(&endpoints, flags.as_slice());
        if takes_snapshots {
            let before = unfinished_snapshots(&archive);
            eventually("an upload", || (unfinished_snapshots(&archive) > before).then_some(()));
        } else {
            agent.wait_metric("active", |active| active == 1.0);
            load.progress(random.usize(1..60)).await;
        }
        agent.process.kill();
    }
    load.end().await;
    archive.set_rules("");
    write(&cluster.client(0), "last", 1).await;
    archive.agent(&endpoints, &[]).stop();
    assert_unbroken(&archive, &cluster, 1).await;
    let middle = revision(&cluster.client(0)).await / 2;
    archive.assert_restores(&History::at(&cluster.client(0), middle).await, &[]).await;
}

fn unfinished_snapshots(archive: &Archive) -> usize {
    let is_unfinished = |path: &PathBuf| path.to_str().unwrap().contains(".db.zst#");
    walk(&archive.root).into_iter().filter(|(path, _)| is_unfinished(path)).count()
}

/// `ETCD_ARCHIVE_LOSS_LIMIT` is in milliseconds; on an idle machine the product keeps 1000.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_last_moment_is_lost_with_all_machines() {
    let limit =
        std::env::var("ETCD_ARCHIVE_LOSS_LIMIT").map_or(30_000, |text| text.parse().unwrap());
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let archive = Archive::new();
    let mut agent = archive.agent(&endpoints(&cluster), &["--flush-interval=500ms"]);
    let load = Load::start(&cluster, 1);
    let mut stored = 0;
    for _ in 0..3 {
        stored = load.progress(50).await;
        agent.wait_revision(stored);
    }
    load.progress(100).await;
    let killed = Instant::now();
    agent.process.kill();
    (0..3).for_each(|member| cluster.kill(member));
    let acknowledged = load.end().await;

    let restored = archive.restored_state(&[]).await.history;
    assert!(restored.revision >= stored);
    let lost = acknowledged.iter().filter(|(revision, _)| *revision > restored.revision);
    let loss =
        lost.map(|(_, time)| killed.saturating_duration_since(*time)).max().unwrap_or_default();
    eprintln!("the writes of the last {loss:?} are lost");
    assert!(loss <= Duration::from_millis(limit), "{loss:?}");
    (0..3).for_each(|member| cluster.launch(member));
    cluster.wait_ready(0).await;
    assert_eq!(restored, History::at(&cluster.client(0), restored.revision).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_outlasts_its_cluster_and_its_lag_shows_the_outage() {
    let mut cluster = single().await;
    let archive = Archive::new();
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    agent.wait_revision(write(&cluster.client(0), "before", 5).await);
    cluster.kill(0);
    agent.wait_metric("failures_total{operation=\"cluster\"}", |failures| failures > 0.0);
    let lag = agent.metric("lag_seconds");
    agent.wait_metric("lag_seconds", |later| later > lag + 1.0);
    cluster.restart(0).await;
    write(&cluster.another_client(0), "after", 5).await;
    agent.stop();
    assert_unbroken(&archive, &cluster, 1).await;
}
