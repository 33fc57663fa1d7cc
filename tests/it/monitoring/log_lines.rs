//! Tests the log lines that operators search for, which have etcd's texts.

use etcd::proto::etcdserverpb::{
    CompactionRequest, Compare, DefragmentRequest, RequestOp, TxnRequest, WatchCreateRequest,
    WatchRequest, request_op, watch_request,
};
use serde_json::Value;

use crate::support::cluster::requests::one;
use crate::support::cluster::{Cluster, Plan};
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::eventually;

/// The lines with this message.
fn logged(output: &[String], message: &str) -> Vec<Value> {
    let lines = output.iter().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["msg"] == message).collect()
}

fn has_fields(line: &Value, fields: &[(&str, Value)]) -> bool {
    fields.iter().all(|(name, value)| line[name] == *value)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_requests_are_logged_with_keys_and_without_values() {
    let flags = ["--warning-apply-duration=1ns", "--warning-unary-request-duration=1ns"];
    let server = Server::start_with(&Kind::Ours, "http", &flags);
    let mut session = Session::connect(&server.url()).await;
    session.kv.put(put_request("written", "a secret")).await.unwrap();
    session.kv.range(one("read")).await.unwrap();
    let op = |key| RequestOp { request: Some(request_op::Request::RequestRange(one(key))) };
    let compare = vec![Compare { key: "compared".into(), ..Compare::default() }];
    let reads = TxnRequest { compare, success: vec![op("then")], failure: vec![op("else")] };
    session.kv.txn(reads).await.unwrap();
    let slow = |prefix: &str, request: &str| {
        eventually(request, || {
            let lines = logged(&server.process.output(), "apply request took too long");
            let found = |line: &&Value| {
                let is_whole = line["took"].is_string() && line["expected-duration"] == "1ns";
                let text = line["request"].as_str().unwrap_or_default();
                is_whole && line["prefix"] == prefix && text.contains(request)
            };
            lines.iter().find(found).map(drop)
        });
    };
    slow("", "put:<key:\"written\" value_size:8 > ");
    slow("read-only range ", "key:\"read\" ");
    slow("read-only txn ", "success:<request_range:<key:\"then\" > > ");
    eventually("the request as a whole", || {
        let lines = logged(&server.process.output(), "request stats");
        let whole = [
            ("response type", "/etcdserverpb.KV/Put".into()),
            ("request content", "put:<key:\"written\" value_size:8 > ".into()),
        ];
        lines.iter().find(|line| has_fields(line, &whole)).map(drop)
    });
    let output = server.process.output().join("\n");
    assert!(!output.contains("a secret"), "{output}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_compactions_and_shutdown_are_logged() {
    let flags = ["--quota-backend-bytes=123456789", "--auto-compaction-retention=5h"];
    let mut server = Server::start_with(&Kind::Ours, "http", &flags);
    let start = logged(&server.process.output(), "starting an etcd server");
    let settings = [
        ("quota-backend-bytes", 123_456_789.into()),
        ("auto-compaction-mode", "periodic".into()),
        ("auto-compaction-retention", "5h0m0s".into()),
        ("election-timeout", "1s".into()),
        ("listen-client-urls", vec!["http://127.0.0.1:0"].into()),
    ];
    assert!(start.iter().any(|line| has_fields(line, &settings)), "{start:?}");
    let mut session = Session::connect(&server.url()).await;
    for value in ["1", "2", "3"] {
        session.kv.put(put_request("k", value)).await.unwrap();
    }
    session.kv.compact(CompactionRequest { revision: 3, physical: true }).await.unwrap();
    session.maintenance.defragment(DefragmentRequest {}).await.unwrap();
    server.process.signal("TERM");
    server.process.wait_end();
    let output = server.process.output();
    let compacted = logged(&output, "finished scheduled compaction");
    assert!(compacted.iter().any(|line| line["compact-revision"] == 3), "{compacted:?}");
    for line in [
        "finished defragmenting directory",
        "skipped leadership transfer for single voting member cluster",
        "closed etcd server",
    ] {
        assert!(output.iter().any(|said| said.contains(line)), "{line}: {output:?}");
    }
}

#[test]
fn a_restart_logs_no_advice_about_a_cache_that_no_setting_sizes() {
    let mut server = Server::start(&Kind::Ours);
    server.restart();
    let output = server.process.output();
    assert!(!logged(&output, "starting an etcd server").is_empty(), "{output:?}");
    assert!(!output.iter().any(|line| line.contains("cache size")), "{output:?}");
}

/// Each member has a client with an open watch when it stops.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_stop_in_order_log_no_error() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    cluster.leader().await;
    let mut sessions = Vec::new();
    for member in &cluster.members {
        let mut session = Session::connect(&member.client_url()).await;
        let mut watch = session.watch();
        let create = WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() };
        let create = watch_request::RequestUnion::CreateRequest(create);
        watch.send(WatchRequest { request_union: Some(create) }).await;
        assert!(watch.next().await.created);
        sessions.push((session, watch));
    }
    for (index, member) in cluster.members.iter_mut().enumerate() {
        member.signal("TERM");
        member.wait_end();
        let output = member.output();
        let errors = output.iter().filter(|line| {
            ["error", "fatal", "panic"]
                .iter()
                .any(|level| line.starts_with(&format!("{{\"level\":\"{level}\"")))
        });
        assert_eq!(errors.collect::<Vec<_>>(), Vec::<&String>::new(), "member {index}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_refused_before_it_was_decoded_is_not_decoded_for_the_log() {
    let always = "--warning-unary-request-duration=1ns";
    let mut server = Server::start_with(&Kind::Ours, "http", &[always]);
    let txn = TxnRequest { success: vec![RequestOp::default(); 1000], ..TxnRequest::default() };
    Session::connect(&server.url()).await.kv.txn(txn).await.unwrap_err();
    let line = server.process.wait_line("a line about it", |line| {
        let line: Value = serde_json::from_str(line).ok()?;
        (line["response type"] == "/etcdserverpb.KV/Txn").then_some(line)
    });
    assert!(line["request size"] == 2000 && line["request content"] == "", "{line}");
}
