//! A disk that runs full between the check for space and the write: every writer waits, and goes on
//! afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use etcd::proto::etcdserverpb::{CompactionRequest, DefragmentRequest};
use tokio::task::JoinSet;
use tonic::Code;

use super::faults::count;
use super::full::SmallDisk;
use super::subject::Subject;
use crate::support::http;
use crate::support::process::Process;
use crate::support::session::{Session, put_request};
use crate::support::wait::{comes_true, within};

/// Shim rules that fail writes with ENOSPC (28) or EDQUOT (122) although space is reported, each
/// with a scale at which the file is written soon.
const REFUSALS: [(&str, &str); 5] = [
    ("write .wal 28", "64"),
    ("write .jnl 28", "64"),
    ("write /tables/ 28", "1024"),
    ("open /tables/ 122", "1024"),
    // `/v` matches fjall's manifests.
    ("open /v 28", "1024"),
];

/// Text that does not compress, so that it takes its size in journals and tables.
fn noise(bytes: usize) -> String {
    let mut rng = fastrand::Rng::with_seed(1);
    (0..bytes).map(|_| rng.digit(16)).collect()
}

/// Writes keys until `stop`, retrying each until it is acknowledged. Only "no space" and timeouts
/// are allowed as errors.
async fn write(url: &str, acknowledged: &AtomicUsize, stop: &AtomicBool) {
    let mut session = Session::connect(url).await;
    let value = noise(20_000);
    while !stop.load(Ordering::Relaxed) {
        let key = format!("key/{:08}", acknowledged.load(Ordering::Relaxed));
        match within("a put", session.kv.put(put_request(&key, &value))).await {
            Ok(_) => drop(acknowledged.fetch_add(1, Ordering::Relaxed)),
            Err(status) => {
                let is_timeout = status.message().contains("timed out");
                assert!(status.code() == Code::ResourceExhausted || is_timeout, "{status}");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }
}

async fn health_becomes(url: &str, status: u16) {
    let address = url.strip_prefix("http://").unwrap();
    comes_true(&format!("health {status}"), async || {
        (http::request(address, "GET", "/health?serializable=true").status == status).then_some(())
    })
    .await;
}

async fn more_are_written(acknowledged: &AtomicUsize, more: usize) {
    let goal = acknowledged.load(Ordering::Relaxed) + more;
    let reached = async || (acknowledged.load(Ordering::Relaxed) >= goal).then_some(());
    comes_true("writes to go on", reached).await;
}

/// Asserts that the member holds every acknowledged key, before and after a crash.
async fn nothing_is_lost(
    mut process: Process,
    url: String,
    acknowledged: usize,
    restart: impl FnOnce() -> (Process, String),
) {
    assert!(count(&mut Session::connect(&url).await).await >= acknowledged);
    process.kill();
    let (_process, url) = restart();
    assert!(count(&mut Session::connect(&url).await).await >= acknowledged);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_finds_no_space_is_repeated_when_there_is_some() {
    for (rule, scale) in REFUSALS {
        let subject = Subject::new(&[]);
        let scale = [("STORAGE_SCALE", scale)];
        let (process, url) = subject.start_on_shim(&scale).serving(rule);
        let acknowledged = AtomicUsize::new(0);
        let stop = AtomicBool::new(false);
        let disk = async {
            more_are_written(&acknowledged, 3).await;
            subject.set_rules(rule);
            comes_true(rule, async || {
                let output = process.output();
                assert!(!output.iter().any(|line| line.contains(r#""fatal""#)), "{output:#?}");
                output.iter().any(|line| line.contains("is waiting for space")).then_some(())
            })
            .await;
            health_becomes(&url, 503).await;
            subject.clear_rules();
            health_becomes(&url, 200).await;
            more_are_written(&acknowledged, 10).await;
            stop.store(true, Ordering::Relaxed);
        };
        tokio::join!(write(&url, &acknowledged, &stop), disk);
        let restart = || subject.start(&scale).serving(rule);
        nothing_is_lost(process, url, acknowledged.into_inner(), restart).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_is_filled_again_and_again_under_load_loses_nothing() {
    let subject = Subject::new(&[]);
    let Some(disk) = SmallDisk::mount(subject.home()) else { return };
    // Slow writes widen the gap between the check for space and the write, which the disk then cuts
    // short.
    subject.set_rules("write .jnl slow 30\nwrite /tables/ slow 5");
    let enter = disk.enter(subject.home());
    let enter: Vec<&str> = enter.iter().map(String::as_str).collect();
    let start = || subject.start_on_shim_by(&enter, &[("STORAGE_SCALE", "64")]).serving("a start");
    let (process, url) = start();
    let shared = Arc::new((url.clone(), AtomicUsize::new(0), AtomicBool::new(false)));
    // The writer needs its own task, since filling the disk blocks this thread.
    let mut writer = JoinSet::new();
    let own = Arc::clone(&shared);
    writer.spawn(async move { write(&own.0, &own.1, &own.2).await });
    let (_, acknowledged, stop) = &*shared;
    let mut round = 0;
    let rounds = super::number("ETCD_FULL_DISK_ROUNDS", 2);
    let was_hit = || process.output().iter().any(|line| line.contains("reopened the state"));
    while round < rounds || !was_hit() {
        round += 1;
        assert!(round < rounds + 30, "no write of the state has met the full disk");
        more_are_written(acknowledged, 15 + round % 7 * 3).await;
        let ballast = disk.fill_at_once();
        health_becomes(&url, 503).await;
        std::fs::remove_file(ballast).unwrap();
    }
    more_are_written(acknowledged, 10).await;
    stop.store(true, Ordering::Relaxed);
    within("the writer", writer.join_next()).await.unwrap().unwrap();
    let acknowledged = acknowledged.load(Ordering::Relaxed);
    nothing_is_lost(process, url, acknowledged, start).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_defragmentation_that_finds_no_space_fails_and_the_member_goes_on() {
    let subject = Subject::new(&[]);
    let (mut process, url) = subject.start_on_shim(&[]).serving("a start");
    let mut session = Session::connect(&url).await;
    let value = noise(500_000);
    for _ in 0..12 {
        within("a put", session.kv.put(put_request("key/0", &value))).await.unwrap();
    }
    let compaction = CompactionRequest { revision: 13, physical: true };
    within("a compaction", session.kv.compact(compaction)).await.unwrap();
    // A stop flushes the memtables, so that only the merge writes a table of records.
    drop(session);
    process.signal("TERM");
    process.wait_end();
    let (process, url) = subject.start_on_shim(&[]).serving("a second start");
    let mut session = Session::connect(&url).await;
    subject.set_rules("write /keyspaces/1/tables/ 28");
    let refusal = within("a defragmentation", session.maintenance.defragment(DefragmentRequest {}));
    let refusal = refusal.await.unwrap_err();
    assert!(refusal.message().contains("too few would stay free"), "{refusal}");
    subject.clear_rules();
    within("a put", session.kv.put(put_request("key/1", "v"))).await.unwrap();
    nothing_is_lost(process, url, 2, || subject.start(&[]).serving("a start")).await;
}
