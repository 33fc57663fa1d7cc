//! Servers beyond the discovered cluster size become proxies for v3 clients, also after a restart.

use serde_json::json;

use super::members::{Starting, members, serving};
use crate::support::cluster::address;
use crate::support::http::{Lines, post, request, send_form};
use crate::support::manager::Manager;
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::{eventually, within};

/// Reads a key through the server at `url`.
async fn value(url: &str, key: &str) -> String {
    Session::connect(url).await.value(key).await
}

/// The host and port of a server.
fn host_of(server: &Starting) -> &str {
    server.client.strip_prefix("http://").unwrap()
}

/// Forms a cluster of two by discovery, and checks that a third server becomes its proxy.
async fn beyond(kind: &Kind) {
    let service = Server::start_with(&Kind::Ours, "http", &["--enable-v2"]);
    let url = send_form(service.address(), "GET", "/new?size=2", "").body;
    let flags = [format!("--discovery={url}")];
    let mut all = ["a", "b"].map(|name| Starting::new(kind, name, &flags));
    let mut running = all.each_mut().map(Starting::start);
    running.iter_mut().for_each(serving);
    let mut late = Starting::new(&Kind::Ours, "c", &flags);
    let manager = Manager::new();
    late.command.env("NOTIFY_SOCKET", manager.path()).env("WATCHDOG_USEC", "400000");
    let mut proxy = late.start();
    serving(&mut proxy);
    manager.wait_for_pings();
    assert!(proxy.output().join("\n").contains("falling back to proxy"));
    // The proxy restarts without the discovery service.
    drop(service);
    for round in ["first", "second"] {
        let mut session = Session::connect(&late.client).await;
        within("a put", session.kv.put(put_request("round", round))).await.unwrap();
        assert_eq!(value(&all[1].client, "round").await, round);
        proxy.kill();
        proxy = late.start();
        serving(&mut proxy);
    }
    assert_eq!(members(&late.client).await.len(), 2);
    let query = json!({ "key": "cm91bmQ=" }).to_string();
    let found = post(host_of(&late), "/v3/kv/range", &[], &query);
    assert!(found.status == 200 && found.body.contains("c2Vjb25k"), "{}", found.body);
    let version = |server: &Starting| request(host_of(server), "GET", "/version").body;
    // Real etcd may still be deciding its cluster version.
    eventually("the members' version", || (version(&late) == version(&all[0])).then_some(()));
    let known = request(host_of(&late), "GET", "/v2/config/local/proxy").body;
    assert!(all.iter().all(|member| known.contains(&member.client)), "{known}");
    // With one member killed, the proxy uses the other.
    running[0].kill();
    assert_eq!(request(host_of(&late), "GET", "/version").status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_beyond_the_size_serves_clients_as_a_proxy() {
    beyond(&Kind::Ours).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn one_beyond_the_size_of_a_real_cluster_serves_clients_as_a_proxy() {
    let dir = reference::folder();
    beyond(&Kind::Reference(dir)).await;
}

/// Starts a proxy for the member at a peer URL.
fn start(mode: &str, peer: &str) -> (Starting, Process) {
    let flags = [
        format!("--proxy={mode}"),
        format!("--initial-cluster=a={peer}"),
        "--proxy-refresh-interval=1000".to_owned(),
    ];
    let mut starting = Starting::new(&Kind::Ours, "proxy", &flags);
    let mut proxy = starting.start();
    serving(&mut proxy);
    (starting, proxy)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_proxy_flag_starts_a_read_write_or_read_only_proxy() {
    let mut member = Starting::new(&Kind::Ours, "a", &["--enable-v2".to_owned()]);
    let mut running = member.start();
    serving(&mut running);
    for mode in ["on", "readonly"] {
        let (proxy, _running) = start(mode, &member.peer);
        let mut session = Session::connect(&proxy.client).await;
        let written = within("a put", session.kv.put(put_request("a", mode))).await;
        assert_eq!(written.is_ok(), mode == "on", "{written:?}");
        assert_eq!(value(&proxy.client, "a").await, "on");
        let form = format!("value={mode}");
        let status = send_form(host_of(&proxy), "PUT", "/v2/keys/a", &form).status;
        assert_eq!(status, if mode == "on" { 201 } else { 501 });
        let found = request(host_of(&proxy), "GET", "/v2/keys/a").body;
        assert!(found.contains(r#""value":"on""#), "{found}");
    }
}

#[test]
fn what_only_reads_passes_a_proxy_for_reading_as_json_too() {
    let mut member = Starting::new(&Kind::Ours, "a", &[]);
    let mut running = member.start();
    serving(&mut running);
    let (proxy, _running) = start("readonly", &member.peer);
    let put = json!({ "key": "YQ==", "value": "Yg==" });
    assert_eq!(post(host_of(&member), "/v3/kv/put", &[], &put.to_string()).status, 200);
    let get = json!({ "key": "YQ==" });
    let txn = |operation| json!({ "success": [operation] });
    for (path, query, status, reported) in [
        ("kv/range", get.clone(), 200, "Yg=="),
        ("kv/txn", txn(json!({ "request_range": get })), 200, "Yg=="),
        ("kv/txn", txn(json!({ "request_put": put })), 403, "--proxy=readonly"),
        ("kv/txn", json!({ "success": 7 }), 400, "success"),
        ("maintenance/alarm", json!({}), 200, "header"),
        ("maintenance/alarm", json!({ "action": "ACTIVATE" }), 403, "--proxy=readonly"),
        ("kv/put", put, 403, "--proxy=readonly"),
        ("lease/keepalive", json!({ "ID": 1 }), 403, "--proxy=readonly"),
    ] {
        let response = post(host_of(&proxy), &format!("/v3/{path}"), &[], &query.to_string());
        let as_expected = response.status == status && response.body.contains(reported);
        assert!(as_expected, "{path} {query}: {} {}", response.status, response.body);
    }
    let watch = json!({ "create_request": { "key": "YQ==", "start_revision": 1 } });
    let mut lines = Lines::post(host_of(&proxy), "/v3/watch", &watch.to_string());
    assert_eq!(lines.next()["result"]["created"], true);
    assert_eq!(lines.next()["result"]["events"][0]["kv"]["value"], "Yg==");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_goes_where_the_members_go() {
    let mut member = Starting::new(&Kind::Ours, "a", &[]);
    let mut running = member.start();
    serving(&mut running);
    let (proxy, mut process) = start("on", &member.peer);
    running.kill();
    let moved = format!("http://{}", address::reserve());
    member.command.args(["--listen-client-urls", &moved, "--advertise-client-urls", &moved]);
    let mut running = member.start();
    serving(&mut running);
    process.wait_line("the proxy to follow", |line| {
        line.contains("the members of the cluster have changed").then_some(())
    });
    let mut session = Session::connect(&proxy.client).await;
    within("a put", session.kv.put(put_request("a", "b"))).await.unwrap();
    assert_eq!(value(&moved, "a").await, "b");
}

#[test]
fn the_metrics_port_of_a_proxy_does_not_lead_to_the_keys() {
    let mut member = Starting::new(&Kind::Ours, "a", &["--enable-v2".to_owned()]);
    let mut running = member.start();
    serving(&mut running);
    let metrics = address::reserve().to_string();
    let flags = [
        "--proxy=on".to_owned(),
        format!("--initial-cluster=a={}", member.peer),
        format!("--listen-metrics-urls=http://{metrics}"),
    ];
    let mut starting = Starting::new(&Kind::Ours, "proxy", &flags);
    let mut proxy = starting.start();
    serving(&mut proxy);
    let reads = |address: &str| {
        let v3 = post(address, "/v3/kv/range", &[], r#"{"key":"aw=="}"#);
        [v3.status, request(address, "GET", "/v2/keys").status]
    };
    assert_eq!([reads(host_of(&starting)), reads(&metrics)], [[200; 2], [404; 2]]);
    assert_eq!(["/health", "/metrics"].map(|path| request(&metrics, "GET", path).status), [200; 2]);
}
