//! Failing, slow and full disks: an I/O error ends the process without a retry, slowness is
//! reported, and a full disk is survived.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use etcd::proto::etcdserverpb::RangeRequest;
use tonic::Code;

use super::subject::Subject;
use crate::support::http;
use crate::support::manager::Manager;
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::session::{Session, put_request};
use crate::support::wait::{comes_true, eventually, within};

/// A shim rule, a `STORAGE_SCALE`, and words that the fatal log line must contain.
const FAILURES: [(&str, &str, [&str; 2]); 12] = [
    ("sync .wal 5", SMALL, ["fsync", ".wal"]),
    ("write .wal 5", SMALL, ["write", ".wal"]),
    ("write .jnl 5", SMALL, ["state database", "commit"]),
    // A failed sync is final also when its cause is a full disk.
    ("sync .wal 28", SMALL, ["fsync", "No space left"]),
    ("sync .jnl 28", SMALL, ["state database", "No space left"]),
    ("sync .jnl 5", SMALL, ["state database", "fsync"]),
    ("sync spare.tmp 5", SMALL, ["fsync", "spare.tmp"]),
    ("rename spare.tmp 5", SMALL, ["rename", "spare.tmp"]),
    ("sync /tables/ 5", SMALLEST, ["state database", "the preceding log lines say"]),
    ("write /tables/ 5", SMALLEST, ["state database", "the preceding log lines say"]),
    ("write checkpoint-1 5", SMALLEST, ["write the index checkpoint", "checkpoint-1.tmp"]),
    ("sync checkpoint-1 5", SMALLEST, ["write the index checkpoint", "checkpoint-1.tmp"]),
];

/// A scale at which the WAL rotates and the state is synced within seconds.
const SMALL: &str = "64";
/// A scale at which tables and index checkpoints are written within seconds too.
const SMALLEST: &str = "1024";

fn address(url: &str) -> &str {
    url.strip_prefix("http://").unwrap()
}

/// Writes until a put fails. Returns the number of acknowledged keys and the error.
async fn write_until_refused(session: &mut Session, from: usize) -> (usize, tonic::Status) {
    fill_until_refused(session, from, 20_000).await
}

async fn fill_until_refused(
    session: &mut Session,
    from: usize,
    bytes: usize,
) -> (usize, tonic::Status) {
    let value = "v".repeat(bytes);
    for number in from.. {
        let request = put_request(&format!("key/{number:08}"), &value);
        if let Err(status) = within("a put", session.kv.put(request)).await {
            return (number, status);
        }
    }
    panic!("the member takes everything");
}

pub(super) async fn count(session: &mut Session) -> usize {
    let request = RangeRequest {
        key: "key/".into(),
        range_end: "key0".into(),
        count_only: true,
        ..RangeRequest::default()
    };
    let response = within("a count", session.kv.range(request)).await.unwrap().into_inner();
    usize::try_from(response.count).unwrap()
}

fn fatal_line(process: &Process) -> String {
    let fatal = |line: &String| line.contains("\"level\":\"fatal\"");
    process.output().into_iter().find(fatal).unwrap_or_else(|| {
        panic!("no fatal line in\n{}", process.output().join("\n"));
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_failing_disk_ends_the_process_and_loses_nothing() {
    for (rule, scale, words) in FAILURES {
        let scale = [("STORAGE_SCALE", scale)];
        let subject = Subject::new(&["--snapshot-count=20"]);
        let (mut process, url) = subject.start_on_shim(&scale).serving(rule);
        let mut session = Session::connect(&url).await;
        within("a put", session.kv.put(put_request("key/0", "v"))).await.unwrap();
        subject.set_rules(rule);
        let (acknowledged, _) = write_until_refused(&mut session, 1).await;
        let status = process.wait_end();
        assert_eq!(status.code(), Some(1), "{rule}: {status}");
        let line = fatal_line(&process);
        assert!(words.iter().all(|word| line.contains(word)), "{rule}: {line}");
        // Tables may show several failures: fjall flushes a failed table's buffer on drop, and
        // another thread may have started the next table. The failed table is never read.
        let failed = std::fs::read_to_string(subject.home().join("rules.log")).unwrap();
        let failed: BTreeSet<&str> = failed.lines().collect();
        let is_table = rule.contains("/tables/");
        assert!(failed.len() == 1 || is_table, "{rule}: tried again: {failed:?}");
        subject.clear_rules();
        let (_process, url) = subject.start(&scale).serving(rule);
        let mut session = Session::connect(&url).await;
        let held = count(&mut session).await;
        assert!(held >= acknowledged, "{rule}: {held} of {acknowledged} acknowledged keys");
    }
}

/// A small entry is written and synced by the appending thread, not by the WAL's sync thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_small_write_that_fails_ends_the_process_too() {
    for (rule, word) in [("sync .wal 5", "fsync"), ("write .wal 5", "write")] {
        let subject = Subject::new(&[]);
        let (mut process, url) = subject.start_on_shim(&[]).serving(rule);
        let mut session = Session::connect(&url).await;
        for number in 0..20 {
            within("a put", session.kv.put(put_request(&format!("key/{number}"), "v")))
                .await
                .unwrap();
        }
        subject.set_rules(rule);
        let (acknowledged, _) = fill_until_refused(&mut session, 20, 1).await;
        assert_eq!((acknowledged, process.wait_end().code()), (20, Some(1)), "{rule}");
        let line = fatal_line(&process);
        assert!(line.contains(word) && line.contains(".wal"), "{rule}: {line}");
        subject.clear_rules();
        let (_process, url) = subject.start(&[]).serving(rule);
        let mut session = Session::connect(&url).await;
        assert!(count(&mut session).await >= 20, "{rule}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_slower_than_the_election_timeout_is_reported() {
    // A busy disk must not reach the timeout on its own.
    let subject = Subject::new(&["--election-timeout=1500"]);
    let (process, url) = subject.start_on_shim(&[]).serving("a start");
    subject.set_rules("sync .wal slow 3000");
    let mut session = Session::connect(&url).await;
    within("a slow put", session.kv.put(put_request("key/0", "v"))).await.unwrap();
    let health = http::request(address(&url), "GET", "/health");
    assert_eq!(health.status, 200, "the member serves, although slowly");
    let metrics = http::request(address(&url), "GET", "/metrics").body;
    assert!(metrics.contains("\netcd_rs_disk_slow 1\n"), "{metrics}");
    assert!(metrics.contains("\netcd_rs_disk_slow_total 1\n"), "{metrics}");
    let warning = "the disk is slower than the election timeout";
    eventually(warning, || process.output().into_iter().find(|line| line.contains(warning)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_room_for_its_next_segment_the_log_stops_writes_until_there_is() {
    let subject = Subject::new(&[]);
    let (_process, url) = subject.start_on_shim(&[("STORAGE_SCALE", "16")]).serving("a start");
    let mut session = Session::connect(&url).await;
    subject.set_rules("write spare.tmp 28\nopen new.tmp 28");
    let (acknowledged, refusal) = write_until_refused(&mut session, 0).await;
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    assert_eq!(refusal.message(), "etcdserver: mvcc: database space exceeded");
    assert_eq!(count(&mut session).await, acknowledged);
    let health = http::request(address(&url), "GET", "/health");
    assert_eq!(
        (health.status, health.body.contains("ALARM NOSPACE")),
        (503, true),
        "{}",
        health.body
    );
    subject.clear_rules();
    within("space to be found", async {
        while session.kv.put(put_request("key/last", "v")).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    assert_eq!(count(&mut session).await, acknowledged + 1);
}

/// The index checkpoint is optional: it only speeds up the next start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn without_room_for_its_index_checkpoint_a_member_goes_on_and_starts_from_its_records() {
    let scale = [("STORAGE_SCALE", SMALLEST)];
    let subject = Subject::new(&["--snapshot-count=20"]);
    let (mut process, url) = subject.start_on_shim(&scale).serving("a start");
    let mut session = Session::connect(&url).await;
    subject.set_rules("write checkpoint-1 28");
    let warned = |process: &Process| {
        process.output().iter().any(|line| line.contains("skipped saving the key index"))
    };
    let value = "v".repeat(20_000);
    let mut written = 0;
    within("the warning", async {
        while !warned(&process) {
            session.kv.put(put_request(&format!("key/{written:08}"), &value)).await.unwrap();
            written += 1;
        }
    })
    .await;
    within("a put", session.kv.put(put_request("key/last", "v"))).await.unwrap();
    process.signal("TERM");
    process.wait_end();
    subject.clear_rules();
    let (_process, url) = subject.start(&scale).serving("a start without a checkpoint");
    let mut session = Session::connect(&url).await;
    assert_eq!(count(&mut session).await, written + 1);
}

/// A restart does not cure a disk, and the disks of all members may hang at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stuck_disk_fails_the_health_check_but_not_the_watchdog() {
    let manager = Manager::new();
    let subject = Subject::new(&["--election-timeout=500"]);
    let path = manager.path();
    let environment = [("NOTIFY_SOCKET", path.to_str().unwrap()), ("WATCHDOG_USEC", "1000000")];
    let (mut process, url) = subject.start_on_shim(&environment).serving("a start");
    manager.wait_for("WATCHDOG=1");
    let mut session = Session::connect(&url).await;
    subject.set_rules("sync .wal slow 3600000");
    within("the write", session.kv.put(put_request("key/0", "v"))).await.unwrap_err();
    let health = http::request(address(&url), "GET", "/health");
    assert_eq!(health.status, 503);
    assert!(
        health.body.contains("\"reason\":\"DISK SLOW: a sync of the log took"),
        "{}",
        health.body
    );
    assert!(http::request(address(&url), "GET", "/metrics").body.contains("\netcd_rs_disk_hung 1"));
    let doctor =
        Command::new(Kind::Ours.program("etcdctl")).args(["--endpoints", &url, "doctor"]).output();
    let report = String::from_utf8(doctor.unwrap().stdout).unwrap();
    assert!(report.contains("work: 0 of 1") && report.contains("hangs."), "{report}");
    let alive = http::request(address(&url), "GET", "/health?serializable=true");
    assert_eq!(alive.status, 200, "a hung disk is no reason to kill");
    assert!(manager.receives_within(Duration::from_secs(30), "WATCHDOG=1"));
    process.kill();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_database_that_is_stuck_beside_a_working_wal_stops_watchdog_notifications() {
    let manager = Manager::new();
    let subject = Subject::new(&[]);
    let path = manager.path();
    let environment = [("NOTIFY_SOCKET", path.to_str().unwrap()), ("WATCHDOG_USEC", "1000000")];
    let (_process, url) = subject.start_on_shim(&environment).serving("a start");
    manager.wait_for("WATCHDOG=1");
    let mut session = Session::connect(&url).await;
    subject.set_rules("write .jnl slow 8000");
    // A healthy member notifies the watchdog twice a second.
    let period = Duration::from_secs(3);
    within("the write", session.kv.put(put_request("key/0", "v"))).await.unwrap();
    eventually("silence", || (!manager.receives_within(period, "WATCHDOG=1")).then_some(()));
    subject.clear_rules();
    manager.wait_for("WATCHDOG=1");
    comes_true("the key", async || (count(&mut session).await == 1).then_some(())).await;
}
