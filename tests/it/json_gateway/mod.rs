//! Tests where the JSON gateway is served, and its limits.

mod websocket;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use serde_json::Value;

use crate::support::http::{HttpResponse, KeepAlive, Lines, post, request};
use crate::support::server::{Kind, Server};
use crate::support::wait::{LIMIT, eventually};

const KEY: &str = r#"{"key":"Zm9v"}"#;

fn error(response: &HttpResponse) -> (u16, String) {
    let body: Value = serde_json::from_str(&response.body).unwrap();
    assert_eq!(body["error"], body["message"], "{body}");
    (response.status, body["message"].as_str().unwrap().to_owned())
}

/// The value of the server's watcher gauge.
pub(crate) fn watchers(address: &str) -> String {
    let metrics = request(address, "GET", "/metrics").body;
    let line = metrics.lines().find(|line| line.starts_with("etcd_debugging_mvcc_watcher_total"));
    line.unwrap().rsplit(' ').next().unwrap().to_owned()
}

#[test]
fn the_setting_and_the_listeners_decide_where_it_is() {
    let off = Server::start_with(&Kind::Ours, "http", &["--enable-grpc-gateway=false"]);
    assert_eq!(post(off.address(), "/v3/kv/range", &[], KEY).body, "404 page not found\n");
    let mut split =
        Server::start_with(&Kind::Ours, "http", &["--listen-client-http-urls=http://localhost:0"]);
    let http = split.process.wait_line("the HTTP address", |line| {
        let line: Value = serde_json::from_str(line).ok()?;
        let is_http = line["traffic"] == "http";
        is_http.then(|| line["address"].as_str().map(str::to_owned)).flatten()
    });
    assert_eq!(post(&http, "/v3/kv/range", &[], KEY).status, 200);
    assert_eq!(post(split.address(), "/v3/kv/range", &[], KEY).status, 404);
}

#[test]
fn it_is_on_when_the_settings_come_from_a_file() {
    let home = tempfile::tempdir().unwrap();
    let settings = "listen-client-urls: http://127.0.0.1:0\nadvertise-client-urls: http://127.0.0.1:0\n\
                    listen-peer-urls: http://127.0.0.1:0\n";
    std::fs::write(home.path().join("etcd.yml"), settings).unwrap();
    let server = Server::start_on(&Kind::Ours, home, &["--config-file=etcd.yml"]);
    assert_eq!(post(server.address(), "/v3/kv/range", &[], KEY).status, 200);
}

#[test]
fn only_posts_are_served() {
    let server = Server::start(&Kind::Ours);
    let response = request(server.address(), "GET", "/v3/kv/range");
    assert_eq!(error(&response), (405, "Method Not Allowed".to_owned()));
    let preflight = request(server.address(), "OPTIONS", "/v3/kv/range");
    let allowed = preflight.headers.iter().any(|(name, _)| name == "access-control-allow-origin");
    assert!(preflight.status == 200 && allowed);
}

#[test]
fn requests_without_bounds_are_refused_with_the_reason() {
    let server = Server::start(&Kind::Ours);
    let address = server.address();
    let deep = format!("{{\"key\":\"Zm9v\",\"nonsense\":{}", "[".repeat(1000));
    let (status, message) = error(&post(address, "/v3/kv/range", &[], &deep));
    assert!(status == 400 && message.starts_with("invalid JSON: "), "{message}");
    let nested = "{\"success\":[{\"request_txn\":".repeat(1000);
    let (status, message) = error(&post(address, "/v3/kv/txn", &[], &nested));
    assert!(status == 400 && message.contains("recursion limit exceeded"), "{message}");
    // A request above `--max-request-bytes` gets the same error as over gRPC.
    let value = |bytes: usize| format!("{{\"key\":\"Zm9v\",\"value\":\"{}\"}}", "A".repeat(bytes));
    let (status, message) = error(&post(address, "/v3/kv/put", &[], &value(2_200_000)));
    assert_eq!((status, &*message), (400, "etcdserver: request is too large"));
    // A body that never ends.
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    let head = format!(
        "POST /v3/kv/put HTTP/1.1\r\nHost: {address}\r\nContent-Length: 99999999999\r\n\r\n{{\"key\":\""
    );
    stream.write_all(head.as_bytes()).unwrap();
    let sent = (0..10_000).take_while(|_| stream.write_all(&[b'A'; 64 << 10]).is_ok()).count();
    assert!(sent < 1000, "all of {sent} chunks were taken");
    assert_eq!(post(address, "/v3/kv/range", &[], KEY).status, 200);
}

#[test]
fn a_large_response_is_complete() {
    let server = Server::start(&Kind::Ours);
    let address = server.address();
    let value = "QUJD".repeat(300_000);
    for key in ["YQ==", "Yg==", "Yw=="] {
        let put = format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}");
        assert_eq!(post(address, "/v3/kv/put", &[], &put).status, 200);
    }
    let response = post(address, "/v3/kv/range", &[], r#"{"key":"AA==","range_end":"AA=="}"#);
    let response: Value = serde_json::from_str(&response.body).unwrap();
    let kvs = response["kvs"].as_array().unwrap();
    assert!(kvs.len() == 3 && kvs.iter().all(|kv| kv["value"] == value.as_str()));
    // Every line of a snapshot stream is complete JSON, too.
    let whole = |body: &str| body.lines().all(|line| serde_json::from_str::<Value>(line).is_ok());
    let snapshot = post(address, "/v3/maintenance/snapshot", &[], "{}");
    assert!(whole(&snapshot.body));
}

#[test]
fn a_watch_ends_when_its_client_disconnects() {
    let server = Server::start(&Kind::Ours);
    let address = server.address();
    let create = r#"{"create_request":{"key":"Zm9v"}}"#;
    let mut watches: Vec<_> = (0..3).map(|_| Lines::post(address, "/v3/watch", create)).collect();
    for watch in &mut watches {
        assert_eq!(watch.next()["result"]["created"], true);
    }
    assert_eq!(watchers(address), "3");
    watches.pop();
    eventually("the watch to end", || (watchers(address) == "2").then_some(()));
    // The other watches continue.
    assert_eq!(post(address, "/v3/kv/put", &[], KEY).status, 200);
    for watch in &mut watches {
        assert_eq!(watch.next()["result"]["events"][0]["kv"]["key"], "Zm9v");
    }
}

#[test]
fn watches_that_nobody_reads_cost_little_and_hold_up_no_other() {
    let server = Server::start(&Kind::Ours);
    let address = server.address();
    let create = r#"{"create_request":{"key":"Zm9v"}}"#;
    let before = server.process.memory("VmHWM");
    let mut watches: Vec<_> = (0..20).map(|_| Lines::post(address, "/v3/watch", create)).collect();
    for watch in &mut watches {
        assert_eq!(watch.next()["result"]["created"], true);
    }
    let mut attentive = KeepAlive::open(address);
    attentive.begin("/v3/watch", &[], create);
    assert_eq!(attentive.head(), None);
    let mut next = || -> Value {
        let mut line = String::new();
        while !line.ends_with('\n') {
            line.push_str(&attentive.next_chunk().unwrap());
        }
        serde_json::from_str(&line).unwrap()
    };
    assert_eq!(next()["result"]["created"], true);
    // Buffering all events for these watchers would take more than a GiB.
    let put = format!("{{\"key\":\"Zm9v\",\"value\":\"{}\"}}", "QUJD".repeat(340_000));
    for _ in 0..40 {
        assert_eq!(post(address, "/v3/kv/put", &[], &put).status, 200);
        assert_eq!(next()["result"]["events"].as_array().unwrap().len(), 1);
    }
    let taken = server.process.memory("VmHWM").saturating_sub(before) >> 20;
    assert!(taken < 400, "{taken} MiB");
}

#[test]
fn requests_over_json_share_the_limit_of_streams() {
    let server = Server::start_with(&Kind::Ours, "http", &["--max-concurrent-streams=2"]);
    let address = server.address();
    let create = r#"{"create_request":{"key":"Zm9v"}}"#;
    let mut watches: Vec<_> = (0..2).map(|_| Lines::post(address, "/v3/watch", create)).collect();
    for watch in &mut watches {
        assert_eq!(watch.next()["result"]["created"], true);
    }
    let waiting = std::thread::spawn({
        let address = address.to_owned();
        move || post(&address, "/v3/kv/range", &[], KEY).status
    });
    // The range waits while both watches are open, and is served once one ends.
    assert_eq!(watchers(address), "2");
    assert!(!waiting.is_finished());
    watches.pop();
    assert_eq!(waiting.join().unwrap(), 200);
}

#[test]
fn a_path_with_too_many_slashes_leads_to_the_right_one() {
    let server = Server::start(&Kind::Ours);
    for (path, location) in
        [("//v3/kv/range", "/v3/kv/range"), ("/v3/kv//range?a", "/v3/kv/range?a")]
    {
        let response = post(server.address(), path, &[], KEY);
        assert!(response.headers.contains(&("location".to_owned(), location.to_owned())), "{path}");
        assert_eq!(response.status, 307);
    }
}

#[test]
fn more_requests_of_a_stream_may_come_later() {
    let server = Server::start(&Kind::Ours);
    let address = server.address();
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    let head = "POST /v3/watch HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n";
    stream.write_all(head.as_bytes()).unwrap();
    let mut received = String::new();
    let mut until = |stream: &mut TcpStream, wanted: &str| {
        while !received.contains(wanted) {
            let mut bytes = [0; 4096];
            let count = stream.read(&mut bytes).unwrap();
            assert_ne!(count, 0, "ended before {wanted}: {received}");
            received.push_str(&String::from_utf8_lossy(&bytes[..count]));
        }
    };
    for (text, wanted) in [
        (r#"{"create_request":{"key":"Zm9v","watch_id":"5"}}"#, r#""watch_id":"5","created":true"#),
        (r#"{"create_request":{"key":"Zm9v","watch_id":"6"}}"#, r#""watch_id":"6","created":true"#),
        (r#"{"cancel_request":{"watch_id":"5"}}"#, r#""watch_id":"5","canceled":true"#),
        ("nonsense", r#"{"error":{"grpc_code":3,"http_code":400,"message":"invalid JSON: "#),
    ] {
        // Send each request in two chunks, as a network might split it.
        let (left, right) = text.split_at(text.len() / 2);
        for part in [left, right] {
            write!(stream, "{:x}\r\n{part}\r\n", part.len()).unwrap();
        }
        until(&mut stream, wanted);
    }
}

/// Each round lasts until a 5-second lease expires.
#[test]
fn a_watch_and_a_lease_last_on_one_connection_each() {
    let seconds = std::env::var("ETCD_GATEWAY_SECONDS").map_or(3, |text| text.parse().unwrap());
    let server = Server::start(&Kind::Ours);
    let mut watch =
        Lines::post(server.address(), "/v3/watch", r#"{"create_request":{"key":"Zm9v"}}"#);
    assert_eq!(watch.next()["result"]["created"], true);
    let mut connection = KeepAlive::open(server.address());
    assert_eq!(connection.post("/v3/lease/grant", &[], r#"{"ID":1,"TTL":60}"#).0, 200);
    let began = Instant::now();
    while began.elapsed().as_secs() < seconds {
        assert_eq!(connection.post("/v3/lease/grant", &[], r#"{"ID":2,"TTL":5}"#).0, 200);
        assert_eq!(connection.post("/v3/kv/put", &[], r#"{"key":"Zm9v","lease":2}"#).0, 200);
        assert_eq!(watch.next()["result"]["events"][0]["kv"]["lease"], "2");
        assert_eq!(watch.next()["result"]["events"][0]["type"], "DELETE");
        let (_, renewed) = connection.post("/v3/lease/keepalive", &[], r#"{"ID":1}"#);
        assert!(renewed.contains(r#""TTL":"60""#), "{renewed}");
    }
}
