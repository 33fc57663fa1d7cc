//! Archives in a real S3 server, and faults on the way to it.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::time::Duration;

use etcd::proto::etcdserverpb::PutRequest;
use fastrand::Rng;

use super::agents::assert_unbroken;
use super::harness::relay::Fault;
use super::harness::s3::{S3, SECRET_KEY, served_at};
use super::harness::state::{History, compact};
use super::harness::{assert_mentions, endpoints, single, write};
use super::merging::{OFTEN, assert_whole, write_singly};
use super::restore::{assert_restores_all, change_everything};
use crate::support::cluster::requests::try_put;
use crate::support::cluster::{Cluster, Plan};
use crate::support::session::put_request;
use crate::support::wait::eventually;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone"]
async fn an_encrypted_archive_in_a_bucket_restores_everything() {
    let cluster = single().await;
    let s3 = S3::start().await;
    let archive = s3.archive("backups/etcd");
    let key = archive.keygen("archive.key");
    let flags = ["--encrypt-to", &key, "--user=root:root-password"];
    let mut agent = archive.agent(&endpoints(&cluster), &flags);
    let states = change_everything(&cluster.members[0].client_url(), &archive, &mut agent).await;
    agent.stop();
    assert_restores_all(&archive, &states[2..], &["--identity=archive.key"]).await;
    archive.succeeds(&["verify", "--identity=archive.key"]);
    assert_mentions(&s3.archive("backups/etc").fails(&["list"]), &["is not an archive"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone"]
async fn a_snapshot_of_several_parts_comes_back_from_a_bucket() {
    let cluster = single().await;
    let s3 = S3::start().await;
    s3.relay.set(Fault::ObjectLock);
    let client = cluster.client(0);
    let archive = s3.archive("etcd");
    let mut random = Rng::with_seed(1);
    for number in 0..6 {
        let mut value = vec![0; 1 << 20];
        random.fill(&mut value);
        let request =
            PutRequest { value: value.into(), ..put_request(&format!("large/{number}"), "") };
        try_put(&client, request).await.unwrap();
    }
    archive.agent(&endpoints(&cluster), &[]).stop();
    assert!(archive.objects("/snapshots/")[0].metadata().unwrap().len() > 5 << 20);
    let is_equal = archive.restored_state(&[]).await.history == History::of(&client).await;
    assert!(is_equal);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone"]
async fn a_failing_bucket_costs_no_revision_while_compactions_go_on() {
    let cluster = single().await;
    let s3 = S3::start().await;
    let client = cluster.client(0);
    let archive = s3.archive("etcd");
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
        let last = write(&client, &format!("{fault:?}"), 10).await;
        agent.wait_received(last);
        during.push(History::of(&client).await);
        s3.relay.wait_hits(if fault == Fault::Silent { 1 } else { 3 }).await;
        if let Fault::Error(403, code) = fault {
            agent.process.wait_line("the store's error", |line| line.contains(code).then_some(()));
        }
        compact(&client, last).await;
        s3.relay.set(Fault::None);
        agent.wait_revision(last);
    }
    let log = agent.process.output().join("\n");
    assert!(!log.contains(SECRET_KEY), "{log}");
    // At the compacted revision itself, HashKV reports the compaction before.
    write(&client, "last", 1).await;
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
async fn agents_share_a_bucket_and_one_takes_over() {
    let cluster = single().await;
    let s3 = S3::start().await;
    let client = cluster.client(0);
    let archive = s3.archive("etcd");
    let mut first = archive.agent(&endpoints(&cluster), &[]);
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
    let cluster = single().await;
    let s3 = S3::start().await;
    let archive = s3.archive("etcd");
    archive.agent(&endpoints(&cluster), &[]).stop();
    let objects = archive.objects("");
    let mut stranger = s3.archive("etcd");
    stranger.set("AWS_SECRET_ACCESS_KEY", "a-wrong-secret");
    for refusal in [
        stranger.fails(&["run", &endpoints(&cluster)[0]]),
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone"]
async fn a_bucket_with_object_lock_takes_the_archive_of_a_production_cluster() {
    // A long election timeout: the test's own writes are not retried.
    let cluster = Cluster::start(Plan::production().paced(100, 5_000)).await;
    let s3 = S3::start().await;
    s3.relay.set(Fault::ObjectLock);
    let mut without = s3.archive("etcd");
    without.set("AWS_REQUEST_CHECKSUM_CALCULATION", "WHEN_REQUIRED");
    let flags = endpoints(&cluster);
    let words: Vec<&str> = ["run"].into_iter().chain(flags.iter().map(String::as_str)).collect();
    assert_mentions(&without.fails(&words), &["400", "Object Lock needs checksums"]);

    let archive = s3.archive("etcd");
    let mut agent = archive.agent(&flags, &[]);
    let last = write(&cluster.client(0), "locked", 3).await;
    agent.wait_revision(last);
    agent.stop();
    archive.succeeds(&["verify"]);
    assert_eq!(archive.spans().last().unwrap().1, last);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone"]
async fn a_missing_bucket_is_named() {
    let cluster = single().await;
    let s3 = S3::start().await;
    let mut archive = s3.archive("etcd");
    archive.location = "s3://other/etcd".to_owned();
    for refusal in [
        archive.fails(&["run", &endpoints(&cluster)[0]]),
        archive.fails(&["list"]),
        archive.fails(&["verify"]),
        archive.fails(&["prune"]),
        archive.refuses_restore(&[]),
    ] {
        assert_mentions(&refusal, &["the bucket \"other\" does not exist"]);
    }
}

#[test]
fn incomplete_credentials_are_refused_before_any_request() {
    let mock = TcpListener::bind("127.0.0.1:0").unwrap();
    mock.set_nonblocking(true).unwrap();
    let address = mock.local_addr().unwrap();
    let url = format!("http://{address}");
    let halves = [
        ("AWS_ACCESS_KEY_ID", "a", "without AWS_SECRET_ACCESS_KEY"),
        ("AWS_SECRET_ACCESS_KEY", SECRET_KEY, "without AWS_ACCESS_KEY_ID"),
        ("AWS_SESSION_TOKEN", SECRET_KEY, "without its keys"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "token", "without AWS_ROLE_ARN"),
        ("AWS_ROLE_ARN", "role", "without AWS_WEB_IDENTITY_TOKEN_FILE"),
        (
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            &url,
            "without AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        ),
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            "token",
            "without AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ),
    ];
    let cases = halves.into_iter().flat_map(|half| [(half, "true"), (half, "")]);
    let signed = (("AWS_SKIP_SIGNATURE", "false", "there are no credentials"), "TRUE");
    for ((name, value, expected), is_disabled) in cases.chain([signed]) {
        let mut archive = served_at(address, "etcd");
        archive.set(name, value);
        archive.set("AWS_EC2_METADATA_DISABLED", is_disabled);
        let refusal = archive.fails(&["list"]);
        assert!(refusal.contains(expected) && !refusal.contains(SECRET_KEY), "{name}: {refusal}");
        assert_eq!(mock.accept().unwrap_err().kind(), ErrorKind::WouldBlock, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone"]
async fn segments_in_a_bucket_are_merged() {
    let cluster = single().await;
    let s3 = S3::start().await;
    let client = cluster.client(0);
    let archive = s3.archive("etcd");
    let recipient = format!("--encrypt-to={}", archive.keygen("archive.key"));
    let mut agent = archive.agent(&endpoints(&cluster), &[&recipient, OFTEN]);
    write_singly(&client, &mut agent, 70).await;
    agent.stop();
    let singles = archive.objects("/changes/");
    let agent = archive.agent(&endpoints(&cluster), &[&recipient]);
    eventually("a merge", || singles.iter().all(|object| !object.exists()).then_some(()));
    archive.succeeds(&["snapshot"]);
    agent.stop();
    assert_whole(&archive, &client).await;
}
