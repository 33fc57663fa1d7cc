//! Archives in a bucket with versioning and Object Lock.

use std::time::Duration;

use serde_json::{Value, json};

use super::agents::assert_unbroken;
use super::harness::minio::Minio;
use super::harness::relay::{Fault, Relay};
use super::harness::{Archive, assert_mentions, endpoints, single, write};
use crate::support::clock::ClockOffset;
use crate::support::cluster::Cluster;
use crate::support::command::{CommandOutput, etcdctl};
use crate::support::wait::{comes_true, eventually};

const PRUNE: [&str; 3] = ["prune", "--keep-for=1s", "--keep-snapshots=1"];

/// The finding `backup` of `etcdctl doctor`, as JSON.
fn backup_finding(archive: &Archive, cluster: &Cluster) -> Option<String> {
    let line = format!("doctor -w json --archive={}", archive.location);
    let mut doctor = etcdctl(&cluster.members[0].client_url(), &line);
    let report = CommandOutput::run(doctor.envs(archive.environment.iter().cloned())).json();
    let findings = report["findings"].as_array().unwrap();
    findings.iter().find(|finding| finding["id"] == "backup").map(Value::to_string)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn a_locked_bucket_whose_names_are_at_their_limit_keeps_an_archive() {
    const MAX_VERSIONS: usize = 3;
    let cluster = single().await;
    let client = cluster.client(0);
    let minio = Minio::start(MAX_VERSIONS);
    let archive = minio.archive();
    for count in 0..MAX_VERSIONS {
        let heartbeat = json!({"agent": "killed", "process": 1, "count": count, "seen": 1});
        minio.put("/etcd/active.json", &heartbeat.to_string());
    }
    let mut first = archive.agent(&endpoints(&cluster), &[]);
    let mut second = archive.launch(&endpoints(&cluster), &["--takeover-timeout=10m"]);
    second.wait_line("stands by");
    let mut snapshot = 0;
    // Each request is written and withdrawn, so two of them pass the limit.
    for _ in 0..2 {
        snapshot = write(&client, "first", 3).await;
        archive.succeeds(&["snapshot"]);
    }
    first.wait_health(200);
    first.terminate();
    second.wait_revision(write(&client, "second", 3).await);
    second.terminate();
    assert_eq!(minio.delete_markers(), [""; 0]);

    eventually("pruning", || {
        archive.succeeds(&PRUNE);
        (archive.spans()[0].0 == snapshot).then_some(())
    });
    let markers = minio.delete_markers();
    assert_eq!(markers.iter().filter(|name| name.contains("/snapshots/")).count(), 2);
    assert_unbroken(&archive, &cluster, snapshot).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn refused_writes_make_an_agent_unhealthy_and_refused_deletions_do_not() {
    let cluster = single().await;
    let client = cluster.client(0);
    let minio = Minio::start(10_000);
    let relay = Relay::start(minio.address).await;
    // Unlike Amazon's S3, MinIO takes a locked object without a checksum.
    relay.set(Fault::ObjectLock);
    let mut archive = minio.archive();
    archive.set("AWS_ENDPOINT_URL", &format!("http://{}", relay.address));
    archive.set("AWS_SKIP_SIGNATURE", "true");
    minio.deny("s3:DeleteObject", "*");
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    archive.succeeds(&["snapshot"]);

    minio.deny("s3:PutObject", "*/changes/*");
    write(&client, "waits", 3).await;
    eventually("the reason", || agent.wait_health(503).contains("AccessDenied").then_some(()));
    let finding = eventually("doctor's finding", || backup_finding(&archive, &cluster));
    assert_mentions(&finding, &["are not being archived", "AccessDenied"]);
    agent.process.kill();

    minio.deny("s3:PutObject", "*");
    let mut agent = archive.launch(&endpoints(&cluster), &[]);
    agent.wait_line("AccessDenied");
    for _ in 0..2 {
        assert_eq!(agent.metric("healthy"), 0.0);
        agent.wait_store_failure();
    }
    assert_mentions(&agent.wait_health(503), &["/heartbeats/", "AccessDenied"]);
    let mut later = minio.archive();
    let clock = ClockOffset::new();
    clock.set(Duration::from_secs(120));
    later.environment.extend(clock.environment());
    let finding = eventually("doctor's finding", || backup_finding(&later, &cluster));
    assert_mentions(&finding, &["are not being archived", "no agent has written"]);

    minio.deny("s3:DeleteObject", "*");
    agent.wait_timelines(1);
    relay.set(Fault::LostSegmentResponse);
    agent.wait_revision(write(&client, "once", 1).await);
    relay.set(Fault::None);
    assert_mentions(&archive.fails(&PRUNE), &["cannot delete", "AccessDenied"]);
    archive.succeeds(&["configure", PRUNE[1], PRUNE[2]]);
    archive.succeeds(&["snapshot"]);
    agent.wait_metric("failures_total{operation=\"prune\"}", |failures| failures > 0.0);
    agent.wait_metric("healthy", |healthy| healthy == 1.0);
    agent.terminate();
    assert!(minio.versions().iter().all(|name| name != "active.json"));
    assert_unbroken(&archive, &cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO, and the programs of the previous release in ETCD_EARLIER_DIR"]
async fn agents_of_two_releases_share_a_bucket() {
    let cluster = single().await;
    let client = cluster.client(0);
    let endpoints = endpoints(&cluster);
    let minio = Minio::start(10_000);
    let archive = minio.archive();
    let mut earlier = minio.archive();
    earlier.etcdctl = (std::env::var("ETCD_EARLIER_DIR").unwrap() + "/etcdctl").into();

    let mut old = earlier.agent(&endpoints, &["--agent-name=old"]);
    old.wait_revision(write(&client, "old", 3).await);
    archive.succeeds(&["snapshot"]);
    let mut new = archive.launch(&endpoints, &["--agent-name=new"]);
    new.wait_line("stands by");
    old.terminate();
    new.wait_revision(write(&client, "new", 3).await);
    earlier.succeeds(&["snapshot", "--agent-timeout=10m"]);

    let mut old = earlier.launch(&endpoints, &["--agent-name=old"]);
    comes_true("both agents to report a new revision, and one to stand by", async || {
        let last = write(&client, "both", 3).await;
        old.wait_revision(last);
        new.wait_revision(last);
        (old.metric("active") + new.metric("active") == 1.0).then_some(())
    })
    .await;
    old.process.kill();
    new.wait_revision(write(&client, "last", 3).await);
    new.terminate();
    assert_unbroken(&archive, &cluster, 1).await;
    assert_eq!(earlier.spans(), archive.spans());
    earlier.succeeds(&["verify"]);
}
