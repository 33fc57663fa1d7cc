//! Quotas of prefixes, and the durability of limits.

use std::path::Path;

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{AlarmRequest, HashKvRequest, LeaseLeasesRequest, TxnRequest};
use etcd::proto::load::subject::Kind as SubjectKind;
use etcd::proto::load::{Limit, LimitDeleteRequest, LimitListRequest, LimitSetRequest, Subject};
use etcd::proto::v3lockpb::LockRequest;
use tempfile::TempDir;
use tonic::{Code, Status};

use crate::support::cluster::requests::{delete, get, grant, put, put_op, refusal, rpc, try_put};
use crate::support::cluster::retrying::{RetryingClient, is_transient};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::{CommandOutput, succeeds};
use crate::support::server::{ALONE, Kind, Server};
use crate::support::wait::{LIMIT, comes_true};
use crate::support::{http, reference, session};

const EXCEEDED: &str = "etcdserver: prefix quota exceeded";

fn quota(prefix: &str, quota_bytes: u64) -> Limit {
    let kind = Some(SubjectKind::Prefix(prefix.to_owned().into()));
    Limit { subject: Some(Subject { kind }), quota_bytes, ..Limit::default() }
}

fn rate(user: &str) -> Limit {
    let kind = Some(SubjectKind::User(user.to_owned()));
    Limit { subject: Some(Subject { kind }), requests_per_second: 1000, ..Limit::default() }
}

/// Retries transient errors: a busy machine may cause an election at any time.
async fn persistently<T>(call: impl AsyncFn() -> Result<T, Status>) -> Result<T, Status> {
    let is_final = |result: &Result<T, Status>| !result.as_ref().is_err_and(is_transient);
    comes_true("a response", async || Some(call().await).filter(is_final)).await
}

async fn set(client: &Client, limit: Limit) -> Result<(), Status> {
    let request = LimitSetRequest { limit: Some(limit) };
    persistently(async || rpc(client.load().limit_set(request.clone())).await).await.map(drop)
}

/// Each limit with its used bytes.
async fn listed(client: &Client) -> Vec<(Limit, u64)> {
    let listed = persistently(async || rpc(client.load().limit_list(LimitListRequest {})).await);
    let statuses = listed.await.unwrap().limits.into_iter();
    statuses.map(|status| (status.limit.unwrap(), status.used_bytes)).collect()
}

async fn assert_no_alarm(client: &Client) {
    let alarms = async || rpc(client.maintenance().alarm(AlarmRequest::default())).await;
    assert_eq!(persistently(alarms).await.unwrap().alarms, []);
}

fn assert_exceeds<T: std::fmt::Debug>(response: Result<T, Status>, prefix: &str) {
    let (code, text) = refusal(response);
    assert_eq!(code, Code::ResourceExhausted, "{text}");
    assert!(text.starts_with(EXCEEDED) && text.contains(&format!("\"{prefix}\"")), "{text}");
}

async fn connect(server: &Server) -> Client {
    let options =
        Options { endpoints: vec![server.url()], dial_timeout: LIMIT, ..Options::default() };
    let client = Client::lazy(&options).unwrap();
    comes_true("the server to serve", async || {
        rpc(client.kv().txn(TxnRequest::default())).await.ok()
    })
    .await;
    client
}

fn run(kind: &Kind, program: &str, dir: &Path, words: &[&str]) {
    succeeds(kind.command(program).current_dir(dir).args(words));
}

/// A folder with the data directory `data` of a single member, which `etcdutl` has made.
fn restored(kind: &Kind, source: &Path) -> TempDir {
    let home = tempfile::tempdir().unwrap();
    let cluster = format!("--initial-cluster=default={ALONE}");
    let peer = format!("--initial-advertise-peer-urls={ALONE}");
    let source = source.to_str().unwrap();
    let words = ["snapshot", "restore", source, "--data-dir=data", &cluster, &peer];
    run(kind, "etcdutl", home.path(), &words);
    home
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_prefix_refuses_its_own_growth_by_every_way_in() {
    let server = Server::start_with(&Kind::Ours, "http", &["--enable-v2"]);
    let client = connect(&server).await;
    set(&client, quota("/a/", 10)).await.unwrap();
    set(&client, quota("/_etcd/v2/", 10)).await.unwrap();
    put(&client, "/a/1", "123456").await;
    assert_exceeds(try_put(&client, session::put_request("/a/2", "")).await, "/a/");
    let success = vec![put_op("/b/1", ""), put_op("/a/1", "1234567")];
    assert_exceeds(rpc(client.kv().txn(TxnRequest { success, ..Default::default() })).await, "/a/");
    assert_eq!(get(&client, "/b/1").await, None);

    let lock = LockRequest { name: "/a/lock".into(), lease: grant(&client, 600).await };
    assert!(refusal(rpc(client.lock().lock(lock)).await).1.starts_with(EXCEEDED));
    let json = http::post(server.address(), "/v3/kv/put", &[], r#"{"key":"L2EvMg=="}"#);
    assert!(json.status == 429 && json.body.contains(EXCEEDED), "{}", json.body);
    let v2 = http::send_form(server.address(), "PUT", "/v2/keys/k", "value=v&ttl=600");
    assert!(v2.status == 500 && v2.body.contains(EXCEEDED), "{}", v2.body);
    let leases = rpc(client.lease().lease_leases(LeaseLeasesRequest {})).await.unwrap().leases;
    assert_eq!(leases.len(), 1, "only that of the lock");

    assert_no_alarm(&client).await;
    put(&client, "/b/1", "another prefix").await;
    put(&client, "/a/1", "654321").await;
    assert_eq!(server.metric("etcd_rs_limit_quota_bytes{prefix=\"/a/\"}"), 10.0);
    assert_eq!(server.metric("etcd_rs_limit_quota_used_bytes{prefix=\"/a/\"}"), 10.0);
    let refused = "etcd_rs_limit_quota_exceeded_total{action=\"refused\",prefix=\"/a/\"}";
    assert_eq!(server.metric(refused), 4.0);
    assert!(delete(&client, "/a/1").await);
    put(&client, "/a/2", "").await;

    let request = LimitDeleteRequest { subject: quota("/a/", 10).subject };
    for deleted in [true, false] {
        assert_eq!(
            rpc(client.load().limit_delete(request.clone())).await.unwrap().deleted,
            deleted
        );
    }
    put(&client, "/a/3", "without a quota").await;
    assert!(!http::request(server.address(), "GET", "/metrics").body.contains("\"/a/\""));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_only_lets_writes_through_and_a_restart_does_not_count_them_again() {
    const LOGGED: &str = "etcd_rs_limit_quota_exceeded_total{action=\"logged\"";
    let mut server = Server::start(&Kind::Ours);
    let client = connect(&server).await;
    set(&client, Limit { log_only: true, ..quota("\x1b[2J", 5) }).await.unwrap();
    put(&client, "\x1b[2J", "1").await;
    put(&client, "\x1b[2J", "12").await;
    assert_eq!(server.metric(LOGGED), 1.0);
    let prefix = server.process.wait_line("the warning", |line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        (line["action"] == "logged").then(|| line["prefix"].as_str().unwrap().to_owned())
    });
    assert!(prefix.ends_with("[2J") && !prefix.contains(char::is_control), "{prefix:?}");

    server.restart();
    assert_eq!(listed(&connect(&server).await).await[0].1, 6);
    assert_eq!(server.metric(LOGGED), 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limit_that_cannot_be_set_gets_the_reason() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let client = cluster.client(0);
    for (limit, reason) in [
        (Limit::default(), "a limit needs a user"),
        (quota("/a/", 0), "to lift a limit, delete it"),
        (rate("root"), "root is never limited"),
    ] {
        let (code, text) = refusal(set(&client, limit).await);
        assert!(code == Code::InvalidArgument && text.contains(reason), "{code:?}: {text}");
    }
    assert_eq!(listed(&client).await, []);

    // Every member that may join can apply a limit, so one that has not started is no reason.
    cluster.add(0, true).await;
    set(&client, quota("/a/", 1)).await.unwrap();
    assert_eq!(listed(&client).await, [(quota("/a/", 1), 0)]);
}

/// Sets two limits, and fills the quota.
async fn exhaust_quota(client: &Client) {
    set(client, rate("someone")).await.unwrap();
    set(client, quota("/a/", 10)).await.unwrap();
    put(client, "/a/1", "123456").await;
}

async fn assert_is_filled(client: &Client, after: &str) {
    assert_eq!(listed(client).await, [(rate("someone"), 0), (quota("/a/", 10), 10)], "{after}");
    assert_exceeds(
        persistently(async || try_put(client, session::put_request("/a/2", "")).await).await,
        "/a/",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_survive_restores_and_what_rewrites_a_store() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let dir = tempfile::tempdir().unwrap();
    exhaust_quota(&cluster.client(0)).await;
    let snapshot = dir.path().join("s.db");
    let key = dir.path().join("a.key");
    cluster.etcdctl(0, &["snapshot", "save", snapshot.to_str().unwrap()]);
    cluster.kill(0);
    for source in [snapshot, cluster.members[0].data()] {
        let server = Server::start_on(&Kind::Ours, restored(&Kind::Ours, &source), &[]);
        assert_is_filled(&connect(&server).await, source.to_str().unwrap()).await;
    }

    let data = format!("--data-dir={}", cluster.members[0].data().display());
    run(&Kind::Ours, "etcdutl", dir.path(), &["defrag", &data]);
    run(&Kind::Ours, "etcdutl", dir.path(), &["encryption", "keygen", "a.key"]);
    let [encrypt, decrypt] =
        ["key", "old-keys"].map(|flag| format!("--encryption-{flag}={}", key.display()));
    for flag in ["--force-new-cluster", &encrypt, &decrypt] {
        cluster.launch_with(0, &[flag]);
        cluster.wait_ready(0).await;
        assert_is_filled(&cluster.client(0), flag).await;
        cluster.stop(0);
    }
}

async fn retrying_put(client: &mut RetryingClient, key: &str, value: &str) -> Result<(), Status> {
    let request = &session::put_request(key, value);
    client.call(|client| async move { client.kv().put(request.clone()).await }).await.map(drop)
}

/// The standard output and the standard error of `etcdctl`, which must succeed.
fn outputs(server: &Server, line: &str) -> [String; 2] {
    let output = CommandOutput::run(&mut server.etcdctl(line)).good();
    [output.stdout, output.stderr]
}

#[test]
fn history_that_a_quota_does_not_bound_gets_a_warning_and_is_listed() {
    let set = "limit set prefix /a/ --quota 200kB";
    let compacting = Server::start_with(&Kind::Ours, "http", &["--auto-compaction-retention=1h"]);
    assert_eq!(outputs(&compacting, set)[1], "");
    let server = Server::start(&Kind::Ours);
    let [out, warning] = outputs(&server, set);
    assert_eq!(out, "Limit set for prefix /a/: quota 200 kB\n");
    assert!(warning.contains("NOSPACE") && warning.contains("--auto-compaction-retention"));
    for key in ["/a/k", "/a/k", "/a/k", "/a/k", "/b/k", "/b/k"] {
        outputs(&server, &format!("put {key} {}", "v".repeat(100_000)));
    }
    let listed = || outputs(&server, "limit list")[0].clone();
    assert_eq!(listed(), "prefix /a/: quota 200 kB, used 100 kB (50%), history 300 kB\n");
    outputs(&server, "compact 7 --physical");
    assert!(listed().ends_with("history 0 B\n"), "{}", listed());
}

#[test]
fn a_rate_that_applies_to_nobody_gets_a_warning() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    let warning = |subject: &str| {
        outputs(&server, &format!("--user=root:p limit set {subject} --requests=9"))[1].clone()
    };
    assert!(warning("user alice").contains("until `etcdctl auth enable`"));
    assert!(warning("certificate alice").contains("does not require client certificates"));
    for line in ["user add root:p", "user add alice:p", "auth enable"] {
        outputs(&server, line);
    }
    assert!(warning("user alcie").contains("there is no such user"));
    assert_eq!(warning("user alice"), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_production_cluster_holds_its_application_but_not_root_to_a_quota() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let away = cluster.follower().await;
    let staying = (away + 1) % 3;
    // A put that outlives its deadline could be applied after a later one.
    let mut app = cluster.retrying_client(staying).with_timeout(LIMIT);
    let request = &LimitSetRequest { limit: Some(quota("/a/", 10)) };
    let by_app = app.call(|client| async move { client.load().limit_set(request.clone()).await });
    assert_eq!(refusal(by_app.await).0, Code::PermissionDenied);

    cluster.kill(away);
    let root = cluster.client(staying);
    set(&root, quota("/a/", 10)).await.unwrap();
    retrying_put(&mut app, "/a/1", "123456").await.unwrap();
    assert_exceeds(retrying_put(&mut app, "/a/2", "").await, "/a/");
    persistently(async || try_put(&root, session::put_request("/a/3", "root")).await)
        .await
        .unwrap();
    retrying_put(&mut app, "/a/1", "12345").await.unwrap();
    retrying_put(&mut app, "/b/1", "another prefix").await.unwrap();
    app.grant(600).await;

    cluster.restart(away).await;
    app.switch_to(away);
    assert_exceeds(retrying_put(&mut app, "/a/2", "").await, "/a/");
    for member in 0..3 {
        assert_eq!(listed(&cluster.client(member)).await, [(quota("/a/", 10), 17)]);
    }
    let list = cluster.etcdctl(away, &["limit", "list"]);
    assert!(list.contains(", history ") && !list.contains("unknown"), "{list}");
    cluster.same_everywhere().await;
    assert_no_alarm(&root).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn the_go_etcd_serves_a_snapshot_with_limits_and_an_import_brings_them_back() {
    let server = Server::start(&Kind::Ours);
    let client = connect(&server).await;
    exhaust_quota(&client).await;
    let endpoints = format!("--endpoints={}", server.url());
    run(&Kind::Ours, "etcdctl", server.home(), &[&endpoints, "snapshot", "save", "s.db"]);
    let hash = async |client: &Client| {
        rpc(client.maintenance().hash_kv(HashKvRequest { revision: 0 })).await.unwrap().hash
    };
    for real in [reference::folder(), reference::patched()].map(Kind::Reference) {
        let home = restored(&real, &server.home().join("s.db"));
        let mut go = Server::start_on(&real, home, &[]);
        let go_client = connect(&go).await;
        assert_eq!(hash(&go_client).await, hash(&client).await);
        put(&go_client, "/a/2", "").await;
        go.process.kill();

        let home = tempfile::tempdir().unwrap();
        let old = go.home().join("data");
        let words = ["import", "--from", old.to_str().unwrap(), "--data-dir=data"];
        run(&Kind::Ours, "etcdutl", home.path(), &words);
        let imported = Server::start_on(&Kind::Ours, home, &[]);
        let expected = [(rate("someone"), 0), (quota("/a/", 10), 14)];
        assert_eq!(listed(&connect(&imported).await).await, expected);
    }
}
