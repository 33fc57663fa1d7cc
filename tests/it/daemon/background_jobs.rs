//! Background work of the server: paced and automatic compaction, reclaiming space, log rotation.

use std::io::Read;
use std::time::Duration;

use etcd::proto::etcdserverpb::alarm_request::AlarmAction;
use etcd::proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, DeleteRangeRequest,
    RangeRequest, StatusRequest,
};
use tokio::task::JoinSet;

use crate::support::http::request;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::{eventually, within};

const REVISIONS: usize = 300;

/// The value of a metric without labels.
fn metric(server: &Server, name: &str) -> f64 {
    let text = request(server.address(), "GET", "/metrics").body;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {name} in\n{text}")).parse().unwrap()
}

fn removed(server: &Server) -> f64 {
    metric(server, "etcd_debugging_mvcc_db_compaction_keys_total")
}

/// Starts a server with `flags` and writes one key more than [`REVISIONS`] times.
async fn written(flags: &[&str]) -> (Server, Session) {
    let server = Server::start_with(&Kind::Ours, "http", flags);
    let mut session = Session::connect(&server.url()).await;
    for _ in 0..=REVISIONS {
        session.kv.put(put_request("k", "v")).await.unwrap();
    }
    (server, session)
}

fn compaction() -> CompactionRequest {
    CompactionRequest { revision: 2 + REVISIONS as i64, physical: true }
}

/// A NOSPACE alarm raised again would stay, although the compaction frees the space shortly
/// afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alarm_disarmed_during_a_compaction_is_not_raised_again() {
    let flags = [
        "--quota-backend-bytes=20000",
        "--compaction-batch-limit=1",
        "--compaction-sleep-interval=1h",
    ];
    let server = Server::start_with(&Kind::Ours, "http", &flags);
    let mut session = Session::connect(&server.url()).await;
    let large = "v".repeat(2000);
    while session.kv.put(put_request("k", &large)).await.is_ok() {}
    let alarm = |action: AlarmAction| AlarmRequest {
        action: action as i32,
        member_id: 0,
        alarm: AlarmType::Nospace as i32,
    };
    let raised = session.maintenance.alarm(alarm(AlarmAction::Get)).await.unwrap().into_inner();
    let [raised] = raised.alarms.try_into().unwrap();
    let newest = session.kv.range(RangeRequest { key: "k".into(), ..RangeRequest::default() });
    let revision = newest.await.unwrap().into_inner().header.unwrap().revision;
    session.kv.compact(CompactionRequest { revision, physical: false }).await.unwrap();
    let disarm = AlarmRequest { member_id: raised.member_id, ..alarm(AlarmAction::Deactivate) };
    session.maintenance.alarm(disarm).await.unwrap();
    session.kv.put(put_request("k", &large.repeat(3))).await.unwrap_err();
    let raised = session.maintenance.alarm(alarm(AlarmAction::Get)).await.unwrap().into_inner();
    assert_eq!(raised.alarms, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_pauses_after_each_batch_and_writes_do_not_wait_for_it() {
    let flags = ["--compaction-batch-limit=70", "--compaction-sleep-interval=1h"];
    let (mut server, mut session) = written(&flags).await;
    let mut client = session.kv.clone();
    let mut compacting = JoinSet::new();
    compacting.spawn(async move { client.compact(compaction()).await });
    eventually("the first batch", || (removed(&server) == 70.0).then_some(()));
    for round in 0..100 {
        session.kv.put(put_request("k", &round.to_string())).await.unwrap();
    }
    let all = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    let response = session.kv.range(all).await.unwrap().into_inner();
    assert_eq!(response.kvs[0].value, "99");
    assert_eq!(removed(&server), 70.0, "the pause is not over");
    assert!(compacting.try_join_next().is_none());
    server.process.signal("TERM");
    server
        .process
        .wait_line("an end in order", |line| line.contains("closed etcd server").then_some(()));
    let output = server.process.output().join("\n");
    assert!(!output.contains("did not stop in time"), "{output}");
    let ended = within("the end of the request", compacting.join_next()).await.unwrap();
    ended.unwrap().unwrap_err();
    // The compaction resumes after a restart.
    server.restart();
    eventually("the first batch of the rest", || (removed(&server) == 70.0).then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_compaction_resumes() {
    let flags = [
        "--experimental-compaction-batch-limit=10",
        "--experimental-compaction-sleep-interval=1ms",
    ];
    let (server, mut session) = written(&flags).await;
    within("the compaction", session.kv.compact(compaction())).await.unwrap();
    assert_eq!(removed(&server), REVISIONS as f64);
    let steps = "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds_count";
    assert!(metric(&server, steps) >= REVISIONS as f64 / 10.0);
}

const ALL_KEYS: &[u8] = b"\0";

/// The database size that `Status` reports.
async fn size(session: &mut Session) -> i64 {
    let status = within("a status", session.maintenance.status(StatusRequest {})).await;
    status.unwrap().into_inner().db_size
}

/// After 30 MB are written, deleted and compacted, the space is reclaimed on defragmentation or
/// automatically.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_space_of_compacted_keys_is_reclaimed() {
    for defragments in [true, false] {
        // Small memtables make 30 MB reach the disk.
        let scale = [("STORAGE_SCALE", "16")];
        let server = Server::start_in(&Kind::Ours, "http", &[], &scale);
        let mut session = Session::connect(&server.url()).await;
        let value = "v".repeat(300_000);
        for number in 0..100 {
            session.kv.put(put_request(&format!("key/{number}"), &value)).await.unwrap();
        }
        session.kv.put(put_request("kept", "v")).await.unwrap();
        let all = DeleteRangeRequest {
            key: "key/".into(),
            range_end: "key0".into(),
            ..DeleteRangeRequest::default()
        };
        let deleted = session.kv.delete_range(all).await.unwrap().into_inner();
        let revision = deleted.header.unwrap().revision;
        // Defragmentation must work even if the compaction has not finished deleting.
        let compaction = CompactionRequest { revision, physical: !defragments };
        within("the compaction", session.kv.compact(compaction)).await.unwrap();
        if defragments {
            assert!(size(&mut session).await > 20_000_000, "it came back without being asked");
            let defragmented = session.maintenance.defragment(DefragmentRequest {});
            within("the defragmentation", defragmented).await.unwrap();
        }
        within("the space to come back", async {
            while size(&mut session).await > 1_000_000 {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
        .await;
        let every =
            RangeRequest { key: ALL_KEYS.into(), range_end: ALL_KEYS.into(), ..Default::default() };
        let left = session.kv.range(every).await.unwrap().into_inner();
        assert_eq!(left.count, 1);
        assert_eq!(left.kvs[0].key, "kept");
    }
}

#[test]
fn a_full_log_file_is_rotated_and_compressed() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("etcd.log");
    let full = "an old line\n".repeat(100_000);
    std::fs::write(&log, &full).unwrap();
    let mut server = Kind::Ours.command("etcd");
    server.current_dir(dir.path()).args([
        "--listen-client-urls=http://127.0.0.1:0",
        "--advertise-client-urls=http://127.0.0.1:0",
        "--listen-peer-urls=http://127.0.0.1:0",
        "--log-outputs=etcd.log",
        "--enable-log-rotation",
        r#"--log-rotation-config-json={"maxsize": 1, "compress": true}"#,
    ]);
    let _process = crate::support::process::Process::start(&mut server);
    let compressed = eventually("a packed copy alone", || {
        let names = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
        let copies: Vec<_> = names
            .filter(|path| path.file_name().unwrap().to_string_lossy().starts_with("etcd-"))
            .collect();
        match copies.as_slice() {
            [only] if only.extension()? == "gz" => Some(only.clone()),
            _ => None,
        }
    });
    let mut unpacked = String::new();
    let file = std::fs::File::open(compressed).unwrap();
    flate2::read::GzDecoder::new(file).read_to_string(&mut unpacked).unwrap();
    assert!(unpacked == full, "{} bytes for {}", unpacked.len(), full.len());
    let now = eventually("the first line of the new file", || {
        std::fs::read_to_string(&log).ok().filter(|now| now.contains("starting an etcd server"))
    });
    assert!(!now.contains("an old line"), "{now}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_compaction_removes_history_older_than_the_retention() {
    let flags = ["--auto-compaction-mode=periodic", "--auto-compaction-retention=1s"];
    let (mut server, mut session) = written(&flags).await;
    eventually("old revisions to be removed", || (removed(&server) > 0.0).then_some(()));
    let old = RangeRequest { key: "k".into(), revision: 2, ..RangeRequest::default() };
    let refused = session.kv.range(old).await.unwrap_err();
    let words = "etcdserver: mvcc: required revision has been compacted";
    assert_eq!(refused.message(), words);
    let now = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    assert_eq!(session.kv.range(now).await.unwrap().into_inner().kvs[0].value, "v");
    server.process.wait_line("the line scripts look for", |line| {
        line.contains("completed auto periodic compaction").then_some(())
    });
}
