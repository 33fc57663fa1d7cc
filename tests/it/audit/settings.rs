//! The policy, its reload, and settings that are refused.

use std::fs;

use serde_json::json;

use super::{LOG, TO_FILE, get_json, keys, line, matching, post, put_json, start, stop};
use crate::support::http;
use crate::support::process::Process;
use crate::support::server::{ALONE, Kind};
use crate::support::websocket::Socket;

#[test]
fn sighup_reloads_the_policy_and_a_bad_one_leaves_the_old() {
    let dir = tempfile::tempdir().unwrap();
    let policy = dir.path().join("policy.yml");
    fs::write(&policy, "rules: [{record: true, kinds: [write], prefixes: [/a/]}]").unwrap();
    let mut server = start(&[&format!("--audit-log-policy-file={}", policy.display())]);
    let log = server.home().join(LOG);
    let mut stream = Socket::open(server.address(), "/v3/watch", &[]).unwrap();
    let mut round = |number: u8| {
        for key in [format!("/a/{number}"), format!("/b/{number}")] {
            assert_eq!(
                (put_json(&server, &key).status, get_json(&server, &key).status),
                (200, 200)
            );
        }
        stream.send(json!({"create_request": {"key": "eA=="}}).to_string());
        assert_eq!(stream.next()["result"]["created"], true);
    };
    round(1);
    fs::write(
        &policy,
        "rules:\n- {record: false, prefixes: [/a/]}\n- {record: true, kinds: [read]}",
    )
    .unwrap();
    server.process.signal("HUP");
    let loaded = line(&log, &json!({"method": "Reload", "result": "OK"}));
    round(2);
    fs::write(&policy, "rules:\n- {record: true, kinds: [reed]}").unwrap();
    server.process.signal("HUP");
    let kept = line(&log, &json!({"method": "Reload", "result": "Refused"}));
    assert!(kept["error"].as_str().unwrap().contains("line 2: unknown kind"), "{kept}");
    assert_eq!(kept["policy_sha256"], loaded["policy_sha256"]);
    round(3);
    stop(&mut server);
    let recorded = matching(&log, &json!({"result": "OK"}));
    let recorded: Vec<_> = recorded.iter().filter_map(|line| line.get("keys").cloned()).collect();
    let wanted =
        [("put", "/a/1"), ("get", "/b/2"), ("watch", "x"), ("get", "/b/3"), ("watch", "x")];
    assert_eq!(recorded, wanted.map(|(op, key)| keys(op, key)));
}

#[test]
fn a_prefix_selects_previous_values_and_discovery_and_an_invalid_txn_has_one_line() {
    let dir = tempfile::tempdir().unwrap();
    let policy = dir.path().join("policy.yml");
    let rules = "rules:\n- {record: true, kinds: [read], prefixes: [a]}\n\
                 - {record: true, prefixes: [/_etcd/v2/discovery/]}";
    fs::write(&policy, rules).unwrap();
    let flag = format!("--audit-log-policy-file={}", policy.display());
    let mut server = start(&[&flag, "--enable-v2"]);
    let log = server.home().join(LOG);
    let request = json!({"key": "YQ==", "prev_kv": true});
    assert_eq!(put_json(&server, "a").status, 200);
    assert_eq!(post(&server, "/v3/kv/put", &request).status, 200);
    let txn = json!({"success": [{"request_delete_range": request}]});
    assert_eq!(post(&server, "/v3/kv/txn", &txn).status, 200);
    let nested = json!({"compare": vec![json!({"key": "YQ=="}); 5000]});
    let invalid = json!({"success": [{"request_txn": nested}]});
    assert_ne!(post(&server, "/v3/kv/txn", &invalid).status, 200);
    assert_eq!(http::request(server.address(), "GET", "/new").status, 200);
    stop(&mut server);
    let recorded = matching(&log, &json!({"kind": "write"}));
    let methods: Vec<_> = recorded.iter().map(|line| line["method"].as_str().unwrap()).collect();
    assert_eq!(methods, ["Put", "Txn", "Txn", "GET"]);
    assert_eq!(recorded[0]["keys"][1], json!({"op": "get", "key": "a"}));
    assert!(recorded[2]["keys"].is_null());
}

#[test]
fn a_policy_does_what_was_meant_or_names_the_rule_that_cannot() {
    let dir = tempfile::tempdir().unwrap();
    let policy = dir.path().join("policy.yml");
    let rules = "rules:\n- {record: FALSE, prefixes: [\"/secrets/tmp/*\"]}\n\
                 - {record: True, users: [\"*\"], prefixes: [\"/secrets/*\"]}\n\
                 - {record: false, users: [prometheus]}";
    fs::write(&policy, rules).unwrap();
    let mut server = start(&[&format!("--audit-log-policy-file={}", policy.display())]);
    let log = server.home().join(LOG);
    let is_warning = |line: &str| line.contains("has no effect") && line.contains("\"line\":4");
    server.process.wait_line("the warning", |line| is_warning(line).then_some(()));
    for key in ["/other", "/secrets/tmp/a", "/secrets/a"] {
        assert_eq!(put_json(&server, key).status, 200);
    }
    line(&log, &json!({"keys": keys("put", "/secrets/a")}));
    assert_eq!(matching(&log, &json!({"method": "Put"})).len(), 1);
    let rules = "rules:\n- {record: false, prefixes: [/a]}\n- {record: true, prefixes: [/a/b]}";
    fs::write(&policy, rules).unwrap();
    server.process.signal("HUP");
    let kept = line(&log, &json!({"method": "Reload", "result": "Refused"}));
    assert!(
        kept["error"].as_str().unwrap().contains("line 3: all or part of this audit rule"),
        "{kept}"
    );
}

#[test]
fn a_server_does_not_start_without_the_audit_log_that_it_was_given() {
    for (flags, said) in [
        (&["--audit-log-mode=refuse"][..], "need --audit-log-output"),
        (&[TO_FILE, "--audit-log-mode=block"], "use drop or refuse"),
        (&["--audit-log-policy-file=none.yml"], "need --audit-log-output"),
        (&["--audit-log-output=stderr"], "is not supported"),
        (&["--audit-log-output=journald"], "write one of stdout, systemd/journal"),
        (&["--audit-log-output=Syslog"], "is not supported"),
        (&["--audit-log-output=udp:localhost:514"], "is not supported"),
        (&["--audit-log-output=x.log,syslog"], "has one output"),
        (&["--audit-log-output=stdout", "--log-outputs=stdout"], "log to stderr"),
        (&["--audit-log-output=syslog:none.sock"], "cannot open the audit log"),
        (&["--audit-log-output=data"], "not a regular file"),
        (&[TO_FILE, "--log-outputs=audit/audit.log,stderr"], "its own file"),
        (&[TO_FILE, "--audit-log-rotation-config-json={\"size\":1}"], "unknown field"),
        (&[TO_FILE, "--audit-log-policy-file=none.yml"], "cannot use the audit policy"),
        (&[TO_FILE, "--proxy=on"], "a proxy writes no audit log"),
    ] {
        let home = tempfile::tempdir().unwrap();
        let mut process = Process::start(Kind::Ours.daemon(home.path(), "http", ALONE).args(flags));
        assert!(!process.wait_end().success());
        process.wait_line(said, |line| line.contains(said).then_some(()));
    }
}
