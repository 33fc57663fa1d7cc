//! The audit log records who did what, in a chain of hashes.

use std::fs;

use serde_json::{Value, json};

use crate::support::command::CommandOutput;
use crate::support::home::Home;

/// Runs a member for one put, and returns its audit log.
fn log_of_a_put(home: &Home) -> String {
    let member = home.start("--audit-log-output=audit/audit.log");
    member.etcdctl("put password hunter2");
    member.stop();
    fs::read_to_string(home.path("audit/audit.log")).unwrap()
}

#[test]
fn a_write_is_recorded_with_its_key_and_without_its_value() {
    let log = log_of_a_put(&Home::new());
    let mut lines = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let put = lines.find(|line| line["method"] == "Put").unwrap();
    assert_eq!(put["keys"], json!([{"op": "put", "key": "password"}]));
    assert_eq!(put["result"], "OK");
    assert!(!log.contains("hunter2"), "{log}");
}

#[test]
fn an_edited_log_fails_verification() {
    let home = Home::new();
    let log = log_of_a_put(&home);
    let verify = "etcdutl audit verify audit/audit.log";
    home.ok(verify);

    home.write("audit/audit.log", log.replace("password", "harmless"));
    let verdict = CommandOutput::run(&mut home.command(verify));
    assert_eq!(verdict.code, Some(1), "{verdict:?}");
}
