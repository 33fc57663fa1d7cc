//! Archives in a real S3 server, and faults on the way to it.

use std::time::Duration;

use fastrand::Rng;

use super::agents::assert_unbroken;
use super::harness::relay::Fault;
use super::harness::s3::{S3, SECRET_KEY};
use super::harness::state::{History, compact};
use super::harness::{assert_mentions, endpoints, single, write, write_watched};
use super::restore::{assert_restores_all, change_everything};
use crate::support::cluster::requests::put;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone"]
async fn an_encrypted_archive_in_a_bucket_restores_everything() {
    let (cluster, s3) = (single().await, S3::start().await);
    let archive = s3.archive("backups/etcd");
    // Enough for a snapshot of several parts.
    let mut random = Rng::with_seed(1);
    for number in 0..8 {
        let value: String =
            std::iter::repeat_with(|| random.alphanumeric()).take(1 << 20).collect();
        put(&cluster.client(0), &format!("large/{number}"), &value).await;
    }
    let key = archive.keygen("archive.key");
    let flags = ["--encrypt-to", &key, "--user=root:root-password"];
    let mut agent = archive.agent(&endpoints(&cluster), &flags);
    let states = change_everything(&cluster.members[0].client_url(), &archive, &mut agent).await;
    agent.stop();
    assert!(archive.objects("/snapshots/")[0].metadata().unwrap().len() > 5 << 20);
    assert_restores_all(&archive, &states[1..], &["--identity=archive.key"]).await;
    archive.succeeds(&["verify", "--identity=archive.key"]);
    assert_mentions(&s3.archive("backups/etc").fails(&["list"]), &["is not an archive"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone"]
async fn a_failing_bucket_costs_no_revision_while_compactions_go_on() {
    let (cluster, s3) = (single().await, S3::start().await);
    let (client, archive) = (cluster.client(0), s3.archive("etcd"));
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    let mut during = Vec::new();
    for fault in [
        Fault::Unreachable,
        Fault::Silent,
        Fault::Slow(Duration::from_millis(300)),
        Fault::LostResponse,
        Fault::Error(503, "SlowDown"),
        Fault::Error(403, "QuotaExceeded"),
    ] {
        s3.relay.set(fault);
        let last = write_watched(&cluster, &format!("{fault:?}"), 10).await;
        during.push(History::of(&client).await);
        s3.relay.wait_hits(if fault == Fault::Silent { 1 } else { 3 }).await;
        compact(&client, last).await;
        s3.relay.set(Fault::None);
        agent.wait_revision(last);
    }
    let log = agent.process.output().join("\n");
    assert!(log.contains("QuotaExceeded") && !log.contains(SECRET_KEY), "{log}");
    archive.wait_polled(&client).await;
    agent.stop();
    assert_unbroken(&archive, &cluster, 1).await;
    for history in [&during[0], &during[3]] {
        let revision = format!("--to-revision={}", history.revision);
        assert_eq!(archive.restored_state(&[&revision]).await.history.keys, history.keys);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone"]
async fn agents_share_a_bucket_that_is_unreachable_at_first() {
    let (cluster, s3) = (single().await, S3::start().await);
    let (client, archive) = (cluster.client(0), s3.archive("etcd"));
    s3.relay.set(Fault::Error(403, "AccessDenied"));
    let mut first = archive.launch(&endpoints(&cluster), &[]);
    first.wait_metric("failures_total{operation=\"store\"}", |failures| failures > 0.0);
    s3.relay.set(Fault::None);
    first.wait_timelines(1);
    write(&client, "first", 5).await;
    let second = archive.launch(&endpoints(&cluster), &[]);
    first.process.kill();
    write(&client, "second", 5).await;
    second.stop();
    assert_unbroken(&archive, &cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone"]
async fn errors_of_a_bucket_are_never_taken_for_damage_or_an_empty_archive() {
    let (cluster, s3) = (single().await, S3::start().await);
    let archive = s3.archive("etcd");
    archive.agent(&endpoints(&cluster), &[]).stop();
    let objects = archive.objects("");
    let mut stranger = s3.archive("etcd");
    stranger.set("AWS_SECRET_ACCESS_KEY", "a-wrong-secret");
    for refusal in [
        stranger.fails(&["list"]),
        stranger.fails(&["verify"]),
        stranger.fails(&["prune"]),
        stranger.refuses_restore(&[]),
    ] {
        assert_mentions(&refusal, &["s3://bucket/etcd", "403"]);
        assert!(!refusal.contains("a-wrong-secret") && !refusal.contains("damaged"), "{refusal}");
    }
    assert_eq!(archive.objects(""), objects);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone"]
async fn old_snapshots_are_pruned_from_a_bucket() {
    let s3 = S3::start().await;
    super::retention::prunes_by_count(&s3.archive("etcd")).await;
}
