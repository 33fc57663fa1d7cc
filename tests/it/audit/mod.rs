//! The audit log: what it records, its outputs and their failures, and `etcdutl audit verify`.

mod outputs;
mod production;
mod released;
mod requests;
mod rotation;
mod settings;
mod streams;
mod torn;

use std::fs;
use std::path::Path;
use std::process::Output;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::support::http::{self, HttpResponse};
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

/// The log's path in a server's directory. Its parent does not exist, and Landlock must allow it.
const LOG: &str = "audit/audit.log";
const TO_FILE: &str = "--audit-log-output=audit/audit.log";

fn start(more: &[&str]) -> Server {
    Server::start_with(&Kind::Ours, "http", &[&[TO_FILE], more].concat())
}

/// The complete lines of a log.
fn lines(log: &Path) -> Vec<Value> {
    let text = fs::read_to_string(log).unwrap_or_default();
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Those lines of a log that have all fields of `wanted`.
fn matching(log: &Path, wanted: &Value) -> Vec<Value> {
    let fields = wanted.as_object().unwrap();
    let mut found = lines(log);
    found.retain(|line| fields.iter().all(|(name, value)| line[name] == *value));
    found
}

/// Waits for a line that has all fields of `wanted`.
pub(crate) fn line(log: &Path, wanted: &Value) -> Value {
    eventually(&format!("a line with {wanted}"), || matching(log, wanted).pop())
}

fn run(program: &str, words: &[&str]) -> Output {
    Kind::Ours.command(program).args(words).output().unwrap()
}

/// The report of `etcdutl audit verify` on an intact log.
fn verify(log: &Path) -> Value {
    let output = run("etcdutl", &["audit", "verify", log.to_str().unwrap(), "-w", "json"]);
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The exit code of `etcdutl audit verify`, and all that it prints.
fn verdict(log: &Path, more: &[&str]) -> (i32, String) {
    let output = run("etcdutl", &[&["audit", "verify", log.to_str().unwrap()], more].concat());
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

/// The flag that demands the last line of a report.
fn anchor(report: &Value) -> String {
    format!("--anchor={}", report["last_hash"].as_str().unwrap())
}

fn start_and_stop(log: &Path) {
    let flag = format!("--audit-log-output={}", log.display());
    stop(&mut Server::start_with(&Kind::Ours, "http", &[&flag]));
}

fn stop(server: &mut Server) {
    server.process.signal("TERM");
    server.process.wait_end();
}

fn post(server: &Server, path: &str, body: &Value) -> HttpResponse {
    http::post(server.address(), path, &[], &body.to_string())
}

fn put_json(server: &Server, key: &str) -> HttpResponse {
    post(server, "/v3/kv/put", &json!({"key": STANDARD.encode(key), "value": "dg=="}))
}

fn get_json(server: &Server, key: &str) -> HttpResponse {
    post(server, "/v3/kv/range", &json!({"key": STANDARD.encode(key)}))
}

/// The list of keys of a request that names one.
fn keys(op: &str, key: &str) -> Value {
    json!([{"op": op, "key": key}])
}
