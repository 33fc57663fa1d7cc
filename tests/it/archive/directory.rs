//! Faults of the disk below an archive in a directory.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use fastrand::Rng;

use super::agents::assert_unbroken;
use super::harness::state::{History, compact};
use super::harness::{Archive, assert_mentions, endpoints, single, write};
use crate::durability::power::{Disk, walk};
use crate::support::cluster::requests::put;
use crate::support::command::succeeds;
use crate::support::wait::eventually;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_failing_slow_or_unmounted_disk_costs_no_revision_while_compactions_go_on() {
    let cluster = single().await;
    let archive = Archive::on_faulty_disk();
    let client = cluster.client(0);
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    let mut during = Vec::new();
    for rules in ["write / 28", "sync / 5", "rename / 5"] {
        archive.set_rules(rules);
        let last = write(&client, rules, 10).await;
        agent.wait_received(last);
        during.push(History::of(&client).await);
        agent.wait_store_failure();
        // The first fault is logged at once; later ones may fall under the limit of the log's rate.
        let is_logged = |line: &str| line.contains("No space left on device").then_some(());
        agent.process.wait_line("the disk's error", is_logged);
        assert!(agent.metric("revision") < last as f64);
        compact(&client, last).await;
        archive.set_rules("");
        agent.wait_revision(last);
    }

    archive.set_rules("sync / slow 300");
    agent.wait_revision(write(&client, "slow", 10).await);
    archive.set_rules("");

    // Without this file the directory is a mount point whose disk is gone.
    let format = archive.root.join("format");
    let elsewhere = archive.file("elsewhere");
    fs::rename(&format, &elsewhere).unwrap();
    let last = write(&client, "unmounted", 10).await;
    agent.wait_store_failure();
    assert!(agent.metric("revision") < last as f64);
    fs::rename(elsewhere, format).unwrap();
    agent.catch_up();
    archive.wait_polled(&client).await;
    agent.stop();

    assert_unbroken(&archive, &cluster, 1).await;
    let revision = format!("--to-revision={}", during[1].revision);
    assert_eq!(archive.restored_state(&[&revision]).await.history.keys, during[1].keys);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_signal_of_an_upgrade_ends_the_agent_only_after_an_outage() {
    let cluster = single().await;
    let archive = Archive::on_faulty_disk();
    let client = cluster.client(0);
    let mut agent = archive.agent(&endpoints(&cluster), &["--service"]);
    archive.set_rules("write / 28");
    agent.wait_received(write(&client, "before the signal", 3).await);
    agent.wait_store_failure();
    agent.process.signal("HUP");
    agent.wait_line("received SIGHUP");
    agent.wait_store_failure();
    let last = write(&client, "after the signal", 3).await;
    agent.wait_received(last);
    compact(&client, last).await;
    archive.set_rules("");
    assert!(agent.process.wait_end().success());
    assert_eq!(archive.spans(), [(1, last)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_spool_holds_up_no_write_and_hides_no_gap() {
    let cluster = single().await;
    let archive = Archive::on_faulty_disk();
    let client = cluster.client(0);
    let mut agent = archive.agent(&endpoints(&cluster), &["--max-spool-bytes=1048576"]);
    agent.wait_revision(write(&client, "before", 3).await);
    let before = History::of(&client).await;
    archive.set_rules("write / 28");
    // More than one segment takes, so that the agent has to queue them.
    let value = "v".repeat(1 << 20);
    for _ in 0..5 {
        put(&client, "large", &value).await;
    }
    agent
        .process
        .wait_line("a full spool", |line| line.contains("for upload is full").then_some(()));
    let missed = write(&client, "missed", 3).await;
    compact(&client, missed).await;
    let began = write(&client, "first of the next timeline", 1).await;
    archive.set_rules("");
    agent.wait_timelines(2);
    let last = write(&client, "after", 3).await;
    agent.stop();

    archive.assert_restores(&before, &[]).await;
    let [(1, end), second] = archive.spans()[..] else { panic!("{}", archive.list()) };
    assert!(end > before.revision && end <= missed - 3, "{end}");
    assert_eq!(second, (began, last));
    assert_mentions(&archive.succeeds(&["list"]), &["gap"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_the_agent_reports_as_stored_survives_a_power_cut() {
    let cluster = single().await;
    let mut archive = Archive::on_faulty_disk();
    fs::create_dir(&archive.root).unwrap();
    let mut disk = Disk::settled(&archive.root);
    let trace = archive.file("trace");
    archive.set("SHIM_TRACE", trace.to_str().unwrap());
    let client = cluster.client(0);
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    agent.wait_revision(write(&client, "stored", 10).await);
    let stored = History::of(&client).await;
    write(&client, "under way", 10).await;
    agent.process.kill();
    disk.replay(&trace);
    disk.cut_power(&mut Rng::with_seed(1));

    archive.assert_restores(&stored, &[]).await;
    archive.agent(&endpoints(&cluster), &[]).stop();
    assert_unbroken(&archive, &cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_its_owner_can_read_an_archive() {
    let cluster = single().await;
    let archive = Archive::new();
    archive.agent(&endpoints(&cluster), &[]).stop();
    for (path, _) in walk(&archive.root) {
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0, "{path:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_cannot_be_deleted_brings_one_snapshot() {
    const FAILURES: &str = "failures_total{operation=\"snapshot\"}";
    let cluster = single().await;
    let archive = Archive::on_faulty_disk();
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    archive.set_rules("unlink snapshot-request 5");
    for expected in [2, 3] {
        write(&cluster.client(0), "value", 1).await;
        succeeds(archive.command(&["snapshot"]).env_remove("LD_PRELOAD"));
        let before = agent.metric(FAILURES);
        agent.wait_metric(FAILURES, |failures| failures > before + 2.0);
        assert_eq!(archive.objects("/snapshots/").len(), expected);
    }
    agent.wait_line("does not delete the request");
    archive.set_rules("");
    let request = archive.root.join("snapshot-request");
    eventually("the deletion", || (!request.exists()).then_some(()));
    assert_eq!(archive.objects("/snapshots/").len(), 3);
}
