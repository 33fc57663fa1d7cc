//! Old values of version 2 keys are trimmed, and the history of other keys is not.

use std::path::Path;
use std::process::Command;

use etcd::proto::etcdserverpb::{RangeRequest, WatchCreateRequest};

use super::run_at;
use crate::support::cluster::requests::{local, one, try_put, value};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::{stdout_of, text};
use crate::support::http::{request, send_form};
use crate::support::server::{Kind, Server};
use crate::support::wait::{comes_true, eventually};
use crate::support::{reference, session};

const FLAGS: [&str; 2] = ["--enable-v2", "--quota-backend-bytes=8000000"];

fn set(server: &Server, key: &str, value: &str) -> i64 {
    let response =
        send_form(server.address(), "PUT", &format!("/v2/keys/{key}"), &format!("value={value}"));
    assert!(response.status < 300, "{}", response.body);
    let event: serde_json::Value = serde_json::from_str(&response.body).unwrap();
    event["node"]["modifiedIndex"].as_i64().unwrap()
}

fn run(program: &str, home: &Path, words: &[&str]) -> String {
    stdout_of(Kind::Ours.command(program).current_dir(home).args(words))
}

fn v3(server: &Server, words: &[&str]) -> String {
    let flags = ["--endpoints", server.address(), "--command-timeout=60s", "--dial-timeout=60s"];
    run("etcdctl", server.home(), &[&flags, words].concat())
}

/// A server on which API version 3 has overwritten `k`, and version 2 has written 1.5 times the
/// quota. Also returns the last v2 index.
fn flooded() -> (Server, i64) {
    let server = Server::start_with(&Kind::Ours, "http", &FLAGS);
    v3(&server, &["put", "k", "first"]);
    set(&server, "idle", "kept");
    set(&server, "gone", "x");
    assert_eq!(request(server.address(), "DELETE", "/v2/keys/gone").status, 200);
    v3(&server, &["put", "k", "second"]);
    let last = (0..400).map(|_| set(&server, "busy", &"x".repeat(30_000))).max().unwrap();
    (server, last)
}

fn assert_has_v3_history(server: &Server) {
    assert_eq!(v3(server, &["get", "k", "--rev=2"]), "k\nfirst\n");
    assert_eq!(v3(server, &["get", "k"]), "k\nsecond\n");
    assert_eq!(v3(server, &["alarm", "list"]), "");
}

fn assert_has_v2_keys(server: &Server, last: i64) {
    let get = |path: &str| request(server.address(), "GET", &format!("/v2/keys/{path}"));
    assert!(get("idle").body.contains(r#""value":"kept","modifiedIndex":3"#));
    assert_eq!(get("gone").status, 404);
    let recent = get(&format!("busy?wait=true&waitIndex={last}")).body;
    assert!(recent.contains(&format!(r#""modifiedIndex":{last}"#)) && recent.contains("prevNode"));
    assert!(get("busy?wait=true&waitIndex=10").body.contains(r#""errorCode":401"#));
}

/// Restores a snapshot of `server` with the `etcdutl` of `kind` into a new temporary directory.
fn restored(server: &Server, kind: &Kind) -> tempfile::TempDir {
    v3(server, &["snapshot", "save", "saved.db"]);
    let home = tempfile::tempdir().unwrap();
    let mut restore = Command::new(kind.program("etcdutl"));
    restore.current_dir(home.path()).args(["snapshot", "restore", "--data-dir=data"]);
    let ended = restore.arg(server.home().join("saved.db")).output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    home
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn v2_writes_never_fill_the_quota_and_leave_the_history_of_v3() {
    let (mut server, last) = flooded();
    let mut watch = session::Session::connect(&server.url()).await.watch();
    let from_start =
        WatchCreateRequest { key: "k".into(), start_revision: 1, ..Default::default() };
    watch.send(session::opening(from_start)).await;
    assert!(watch.next().await.created);
    assert_eq!(watch.next().await.events[0].kv.as_ref().unwrap().value, "first");
    let copy = Server::start_on(&Kind::Ours, restored(&server, &Kind::Ours), &FLAGS);
    server.restart();
    for server in [&server, &copy] {
        assert_has_v3_history(server);
        assert_has_v2_keys(server, last);
    }
}

#[test]
#[ignore = "needs real etcd"]
fn real_etcd_serves_a_snapshot_with_trimmed_v2_history_and_gives_it_back() {
    let (server, last) = flooded();
    let real = Kind::Reference(reference::folder());
    let real = Server::start_on(&real, restored(&server, &real), &[]);
    assert_has_v3_history(&real);
    assert_has_v2_keys(&Server::start_on(&Kind::Ours, restored(&real, &Kind::Ours), &FLAGS), last);
}

/// Writes `writes` values of 100 kB through the members in turn.
fn flood(cluster: &Cluster, members: &[usize], writes: usize) {
    for member in members.iter().cycle().take(writes) {
        eventually("a write of version 2", || {
            let ended =
                run_at(cluster, *member, &["--no-sync", "set", "/busy", &"x".repeat(100_000)]);
            assert!(!text(&ended.stderr).contains("space exceeded"), "{}", text(&ended.stderr));
            ended.status.success().then_some(())
        });
    }
}

async fn put_across_elections(cluster: &Cluster, value: &str) -> i64 {
    comes_true("a put", async || {
        try_put(&cluster.client(0), session::put_request("k", value)).await.ok()
    })
    .await
}

/// With `ETCD_EARLIER_DIR`, the last member runs the programs there at first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_trim_v2_history_alike_even_after_one_was_away() {
    let mut cluster =
        Cluster::found(Plan::production().flags(&["--enable-v2", "--quota-backend-bytes=2000000"]));
    if let Ok(earlier) = std::env::var("ETCD_EARLIER_DIR") {
        let run = "shift && exec \"$0/etcd\" \"$@\"";
        cluster.members[2].by = ["sh", "-c", run, &earlier].map(str::to_owned).into();
    }
    (0..3).for_each(|member| cluster.launch(member));
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    cluster.enable_auth().await;
    let revision = put_across_elections(&cluster, "first").await;
    flood(&cluster, &[0, 1, 2], 9);
    // This put follows the last trim in the log, so a member that has applied it has trimmed too.
    put_across_elections(&cluster, "second").await;
    cluster.same_everywhere().await;
    cluster.stop(2);
    cluster.members[2].by.clear();
    cluster.restart(2).await;
    eventually("the member to serve", || {
        run_at(&cluster, 2, &["--no-sync", "set", "/up", "1"]).status.success().then_some(())
    });
    cluster.kill(2);
    flood(&cluster, &[0, 1], 22);
    cluster.restart(2).await;
    put_across_elections(&cluster, "third").await;
    cluster.same_everywhere().await;
    let old = local(&cluster.client(2), RangeRequest { revision, ..one("k") }).await;
    assert_eq!(value(&old).as_deref(), Some("first"));
}
