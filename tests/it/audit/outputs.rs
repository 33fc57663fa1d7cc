//! Files, syslog and the journal, and what each mode does while they fail.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use serde_json::{Value, json};

use super::{LOG, get_json, keys, line, matching, put_json, start, stop, verify};
use crate::support::http;
use crate::support::server::{Kind, Server};
use crate::support::shim;
use crate::support::wait::eventually;
use crate::support::websocket::Socket;

const FAILING: &str = "etcd_rs_audit_output_failing";
/// Beside the log, because the preloaded `shim.c` writes there and Landlock allows no other
/// directory.
const RULES: &str = "audit/rules";

/// Starts a server whose audit log is in `dir`, where [`RULES`] makes calls fail.
fn start_on_bad_disk(dir: &Path, mode: &str) -> Server {
    let path = |name: &str| dir.join(name).to_str().unwrap().to_owned();
    let root = path("audit");
    let rules = path(RULES);
    let library = shim::library();
    let flags = [format!("--audit-log-output={}", path(LOG)), format!("--audit-log-mode={mode}")];
    let environment =
        [("LD_PRELOAD", library.to_str().unwrap()), ("SHIM_ROOT", &root), ("SHIM_RULES", &rules)];
    Server::start_in(&Kind::Ours, "http", &[&flags[0], &flags[1], "--enable-v2"], &environment)
}

/// Repeats a put until it succeeds: on a busy machine a healthy disk may lag, too.
fn put_at_last(server: &Server, key: &str) {
    eventually("a put", || (put_json(server, key).status == 200).then_some(()));
}

#[test]
fn in_the_refusing_mode_nothing_happens_that_is_not_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join(LOG);
    let rules = dir.path().join(RULES);
    let mut server = start_on_bad_disk(dir.path(), "refuse");
    for fault in ["write audit.log 28\n", "sync audit.log 5\n"] {
        put_at_last(&server, "before");
        fs::write(&rules, fault).unwrap();
        let refused = put_json(&server, "refused");
        assert!(
            refused.status == 503 && refused.body.contains("was not executed"),
            "{}",
            refused.body
        );
        eventually("the metric", || (server.metric(FAILING) == 1.0).then_some(()));
        assert_eq!(get_json(&server, "before").status, 503);
        assert_eq!(http::request(server.address(), "PUT", "/v2/keys/refused").status, 503);
        let mut watch = Socket::open(server.address(), "/v3/watch", &[]).unwrap();
        watch.send(json!({"create_request": {"key": "eA=="}}).to_string());
        let response = watch.next().to_string();
        assert!(response.contains("audit log cannot be written"), "{response}");
        assert!(server.metric("etcd_rs_audit_refused_requests_total") >= 4.0);
        for path in ["/health", "/readyz", "/livez"] {
            eventually(path, || {
                (http::request(server.address(), "GET", path).status == 200).then_some(())
            });
        }
        fs::remove_file(&rules).unwrap();
        for key in ["refused", "/_etcd/v2/refused"] {
            let read =
                eventually("a read", || Some(get_json(&server, key)).filter(|it| it.status == 200));
            assert!(!read.body.contains("kvs"), "{}", read.body);
        }
    }
    put_at_last(&server, "last");
    server.process.kill();
    let [.., started, ended] = &matching(&log, &json!({"keys": keys("put", "last")}))[..] else {
        panic!("an acknowledged put lacks its lines");
    };
    assert_eq!((&started["result"], &ended["result"]), (&json!("Started"), &json!("OK")));
    assert!(started["request"].is_u64() && started["request"] == ended["request"]);
    let refused = json!({"keys": keys("put", "refused"), "result": "Unavailable"});
    assert_eq!(matching(&log, &refused).len(), 2);
    assert_eq!(verify(&log)["dropped_lines"], 0);
}

#[test]
fn endpoint_health_passes_on_a_full_audit_disk_but_reads_no_value() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join(LOG);
    let rules = dir.path().join(RULES);
    let server = start_on_bad_disk(dir.path(), "refuse");
    line(&log, &json!({"method": "Start"}));
    fs::write(&rules, "write audit.log 28\n").unwrap();
    let health = server.etcdctl("endpoint health").output().unwrap();
    assert!(health.status.success(), "{health:?}");
    assert!(server.etcdctl("member list").output().unwrap().status.success());
    assert_eq!(get_json(&server, "other").status, 503);
    let range = json!({"key": "aGVhbHRo", "range_end": "AA=="});
    assert_eq!(super::post(&server, "/v3/kv/range", &range).status, 503);
    fs::remove_file(&rules).unwrap();
    line(&log, &json!({"keys": keys("get", "health"), "result": "OK"}));
    put_at_last(&server, "health");
    fs::write(&rules, "write audit.log 28\n").unwrap();
    assert_eq!(get_json(&server, "health").status, 503);
}

#[test]
fn in_the_dropping_mode_requests_go_on_and_lines_wait_for_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join(LOG);
    let rules = dir.path().join(RULES);
    let mut server = start_on_bad_disk(dir.path(), "drop");
    fs::write(&rules, "write audit.log 28\n").unwrap();
    assert_eq!(put_json(&server, "a").status, 200);
    eventually("the metric", || (server.metric(FAILING) == 1.0).then_some(()));
    assert_eq!(put_json(&server, "b").status, 200);
    fs::remove_file(&rules).unwrap();
    line(&log, &json!({"keys": keys("put", "b")}));
    eventually("the recovery", || (server.metric(FAILING) == 0.0).then_some(()));
    assert_eq!(verify(&log)["lines"], 3);
    fs::write(&rules, "write audit.log 28\n").unwrap();
    stop(&mut server);
    server.process.wait_line("the loss", |it| it.contains("were still failing").then_some(()));
}

#[test]
fn a_receiver_that_lags_or_restarts_refuses_requests_until_it_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("socket");
    let stalled = UnixDatagram::bind(&path).unwrap();
    let output = format!("--audit-log-output=syslog:{}", path.display());
    let server = Server::start_with(&Kind::Ours, "http", &[&output, "--audit-log-mode=refuse"]);
    eventually("a refusal", || (get_json(&server, "a").status == 503).then_some(()));
    drop(stalled);
    fs::remove_file(&path).unwrap();
    let restarted = UnixDatagram::bind(&path).unwrap();
    // It must read while a request waits: the socket holds fewer lines than the refusals have left.
    let receiver = restarted.try_clone().unwrap();
    let reading = std::thread::spawn(move || while receiver.recv(&mut [0; 1024]).unwrap() > 0 {});
    eventually("a response", || (get_json(&server, "a").status == 200).then_some(()));
    restarted.shutdown(std::net::Shutdown::Read).unwrap();
    reading.join().unwrap();
}

#[test]
fn the_chain_goes_on_across_rotation_compression_a_kill_and_logrotate() {
    let mut server =
        start(&[r#"--audit-log-rotation-config-json={"maxsize": 1, "compress": true}"#]);
    let log = server.home().join(LOG);
    let get = json!({"request_range": {"key": "YWFh".repeat(300)}});
    for _ in 0..12 {
        let txn = json!({"success": vec![&get; 128]});
        assert_eq!(super::post(&server, "/v3/kv/txn", &txn).status, 200);
    }
    assert_eq!(put_json(&server, "marker").status, 200);
    line(&log, &json!({"keys": keys("put", "marker")}));
    eventually("one compressed file beside the log", || {
        let entries = fs::read_dir(log.parent().unwrap()).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        names.retain(|name| *name != log);
        matches!(&names[..], [only] if only.extension().unwrap() == "gz").then_some(())
    });
    server.restart();
    line(&log, &json!({"method": "Start"}));
    fs::rename(&log, log.with_file_name("audit-9999-01-01T00-00-00.000.log")).unwrap();
    server.process.signal("HUP");
    line(&log, &json!({"method": "Reload"}));
    let report: Value = verify(&log);
    for (field, count) in [("first_seq", 1), ("crashes", 1), ("new_chains", 0)] {
        assert_eq!(report[field], count, "{report}");
    }
}
