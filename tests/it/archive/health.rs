//! The agent's health, its lag and its exit code say what can be restored.

use std::fs;
use std::time::Duration;

use etcd::types::clock::unix_time;

use super::harness::state::{History, connect};
use super::harness::{Archive, assert_mentions, endpoint, endpoints, single, write};
use super::restore::as_root;
use crate::support::clock::ClockOffset;
use crate::support::cluster::requests::put;
use crate::support::server::{Kind, Server};

const ROOT: &str = "--user=root:root-password";

fn add_root(url: &str) {
    as_root(url, "user add root:root-password");
    as_root(url, "user grant-role root root");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_auth_enable_locks_out_ends_and_a_standby_takes_over() {
    let cluster = single().await;
    let archive = Archive::new();
    let url = cluster.members[0].client_url();
    let mut anonymous = archive.agent(&endpoints(&cluster), &[]);
    let mut standby = archive.launch(&endpoints(&cluster), &[ROOT]);
    anonymous.wait_health(200);
    standby.wait_health(200);
    add_root(&url);
    as_root(&url, "auth enable");
    assert_mentions(&anonymous.refusal(), &["gives up", "needs the role root"]);

    let client = connect(&url).await;
    standby.wait_revision(write(&client, "after", 3).await);
    archive.wait_polled(&client).await;
    standby.stop();
    let restored = archive.restored_state(&[]).await;
    assert!(restored.is_auth_enabled && restored.history == History::of(&client).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_may_read_the_keys_but_no_longer_the_users_is_not_healthy() {
    let cluster = single().await;
    let archive = Archive::new();
    let url = cluster.members[0].client_url();
    add_root(&url);
    for line in [
        "user add agent:secret",
        "role add reader",
        "role grant-permission --prefix=true reader read ",
        "user grant-role agent reader",
        "user grant-role agent root",
        "auth enable",
    ] {
        as_root(&url, line);
    }
    let mut agent = archive.agent(&endpoints(&cluster), &["--user=agent:secret"]);
    agent.wait_health(200);
    as_root(&url, "user revoke-role agent root");
    assert_mentions(&agent.wait_health(503), &["needs the role root"]);
    assert_eq!(agent.metric("restorable"), 0.0);
    assert_mentions(&agent.refusal(), &["gives up"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_segment_or_snapshot_brings_a_new_snapshot() {
    let cluster = single().await;
    let archive = Archive::new();
    let client = cluster.client(0);
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    let lost = write(&client, "lost", 1).await;
    agent.wait_revision(lost);
    agent.wait_revision(write(&client, "later", 2).await);
    fs::remove_file(archive.segment_of(lost)).unwrap();
    agent.wait_line(&format!("revision {lost} is missing"));
    archive.wait_snapshots(2);
    agent.wait_health(200);
    assert_eq!(archive.restored_state(&[]).await.history, History::of(&client).await);
    assert_mentions(&archive.fails(&["verify"]), &["is missing"]);
    assert_mentions(&archive.succeeds(&["verify", "--since=0s ago"]), &["was skipped"]);

    archive.objects("/snapshots/").iter().for_each(|object| fs::remove_file(object).unwrap());
    agent.wait_line("); taking a new snapshot");
    archive.wait_snapshots(1);
    agent.stop();
    assert_eq!(archive.restored_state(&[]).await.history, History::of(&client).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_is_found_while_a_snapshot_keeps_failing() {
    let cluster = single().await;
    let archive = Archive::on_faulty_disk();
    let client = cluster.client(0);
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    archive.set_rules("open /snapshots/ 5");
    fs::write(archive.root.join("snapshot-request"), "1\n").unwrap();
    agent.wait_metric("failures_total{operation=\"snapshot\"}", |failures| failures > 0.0);
    let lost = write(&client, "lost", 1).await;
    agent.wait_revision(lost);
    agent.wait_revision(write(&client, "later", 2).await);
    fs::remove_file(archive.segment_of(lost)).unwrap();
    agent.wait_metric("restorable", |restorable| restorable == 0.0);
    assert_mentions(&agent.wait_health(503), &[&format!("revision {lost} is missing")]);

    archive.set_rules("");
    agent.wait_health(200);
    agent.stop();
    assert_eq!(archive.restored_state(&[]).await.history, History::of(&client).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_of_another_cluster_with_the_same_id_ends() {
    let archive = Archive::new();
    let servers = [(); 4].map(|()| Server::start_with(&Kind::Ours, "http", &[]));
    let [ours, same_revision, behind, ahead] = &servers;
    for (server, label, count) in
        [(ours, "ours", 3), (same_revision, "other", 3), (behind, "ours", 2), (ahead, "ours", 4)]
    {
        write(&connect(&server.url()).await, label, count).await;
    }
    let mut active = archive.agent(&endpoint(ours), &["--takeover-timeout=4s"]);
    let standbys =
        servers.each_ref().map(|it| archive.launch(&endpoint(it), &["--takeover-timeout=1m"]));
    let [mut of_ours, others @ ..] = standbys;
    for other in others {
        assert_mentions(&other.refusal(), &["for another cluster", "is not backed up"]);
    }
    active.wait_health(200);
    of_ours.wait_health(200);
    assert_eq!(archive.timelines().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archive_that_stopped_ten_days_ago_says_so() {
    let mut cluster = single().await;
    let mut archive = Archive::new();
    let clock = ClockOffset::new();
    archive.environment.extend(clock.environment());
    let last = write(&cluster.client(0), "value", 2).await;
    let endpoints = endpoints(&cluster);
    archive.agent(&endpoints, &[]).stop();
    let ends = format!("ends at revision {last}, 20");
    assert_mentions(&archive.succeeds(&["verify", "--max-age=1h"]), &[&ends]);

    clock.set(Duration::from_secs(10 * 86_400));
    assert_mentions(&archive.succeeds(&["verify"]), &[&ends, "(10d ago)"]);
    assert_mentions(&archive.fails(&["verify", "--max-age=1d"]), &["--max-age", "(10d ago)"]);
    assert_mentions(&archive.succeeds(&["list"]), &["(10d ago)"]);
    cluster.kill(0);
    let mut agent = archive.launch(&endpoints, &[]);
    agent.wait_metric("lag_seconds", |lag| lag >= 864_000.0);
    agent.wait_health(503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_agents_add_no_lines_to_the_audit_log() {
    let server = Server::start_with(&Kind::Ours, "http", &["--audit-log-output=audit/audit.log"]);
    let archive = Archive::new();
    let log = server.home().join("audit/audit.log");
    let mut active = archive.agent(&endpoint(&server), &["--takeover-timeout=4s"]);
    let mut standby = archive.launch(&endpoint(&server), &["--takeover-timeout=1m"]);
    standby.wait_health(200);
    let lines = || fs::read_to_string(&log).unwrap().lines().count();
    // The agent keeps confirming that nothing has changed.
    let is_quiet = (0..10).any(|_| {
        let before = lines();
        let until = unix_time().as_secs_f64() + 3.0;
        active.wait_metric("last_success_timestamp_seconds", |time| time >= until);
        lines() == before
    });
    assert!(is_quiet, "{}", fs::read_to_string(&log).unwrap());
    assert_mentions(&fs::read_to_string(&log).unwrap(), &["\"method\":\"Progress\""]);

    as_root(&server.url(), "user add someone:secret");
    let client = connect(&server.url()).await;
    archive.wait_polled(&client).await;
    active.wait_revision(put(&client, "key", "value").await);
}
