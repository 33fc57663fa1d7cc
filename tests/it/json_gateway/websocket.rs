//! Tests how the gateway's WebSockets close, and their limits.

use std::io::Write;
use std::net::Shutdown;

use serde_json::Value;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use crate::json_gateway::watchers;
use crate::support::http::post;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;
use crate::support::websocket::Socket;

const CREATE: &str = r#"{"create_request":{"key":"Zm9v"}}"#;
const MIB: usize = 1 << 20;

fn open(server: &Server, path: &str) -> Socket {
    Socket::open(server.address(), path, &[]).unwrap()
}

/// Opens a WebSocket with one watcher.
fn watch(server: &Server) -> Socket {
    let mut socket = open(server, "/v3/watch");
    socket.send(CREATE);
    assert_eq!(socket.next()["result"]["created"], true);
    socket
}

/// Puts a value of `bytes` bytes to the watched key.
fn put_watched(server: &Server, bytes: usize) {
    let value = "QUJD".repeat(bytes / 3);
    let response = post(
        server.address(),
        "/v3/kv/put",
        &[],
        &format!("{{\"key\":\"Zm9v\",\"value\":\"{value}\"}}"),
    );
    assert_eq!(response.status, 200, "{}", response.body);
}

#[test]
fn the_close_frame_gives_the_reason() {
    let server = Server::start(&Kind::Ours);
    let exchange = |path: &str, request: &str| {
        let mut socket = open(&server, path);
        socket.send(request);
        let response = socket.next();
        (response, socket.end().map(|end| end.code))
    };
    let (response, code) = exchange("/v3/kv/range", r#"{"key":"Zm9v"}"#);
    assert!(
        response["header"].is_object() && code == Some(CloseCode::Normal),
        "{response} {code:?}"
    );
    let (response, code) = exchange("/v3/watch", "bad");
    let message = response["message"].as_str().unwrap();
    assert!(message.starts_with("invalid JSON: ") && code == Some(CloseCode::Normal), "{response}");
    // One byte more than the message limit.
    let mut socket = open(&server, "/v3/kv/put");
    socket.send("A".repeat(8 * MIB + 1));
    let end = socket.end().unwrap();
    assert_eq!(
        (end.code, &*end.reason),
        (CloseCode::Size, "a message must be at most 8388608 bytes")
    );
    // A frame that is not masked, which browsers never send.
    let mut socket = open(&server, "/v3/watch");
    socket.stream().write_all(b"\x81\x02{}").unwrap();
    assert_eq!(socket.end().unwrap().code, CloseCode::Protocol);
}

#[test]
fn a_websocket_is_refused_before_it_begins() {
    let server = Server::start(&Kind::Ours);
    let refused = |path: &str, headers: &[(&str, &str)]| {
        let response = Socket::open(server.address(), path, headers).err().unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let body: Value = serde_json::from_str(body).unwrap();
        let status = head.split(' ').nth(1).unwrap().to_owned();
        (status, body["message"].as_str().unwrap().to_owned())
    };
    assert_eq!(refused("/v3/nonsense", &[]), ("404".to_owned(), "Not Found".to_owned()));
}

#[test]
fn an_event_of_any_size_is_one_message() {
    let server = Server::start(&Kind::Ours);
    let mut socket = watch(&server);
    for bytes in [3, MIB] {
        put_watched(&server, bytes);
        let event = &socket.next()["result"]["events"][0]["kv"];
        assert_eq!(event["value"].as_str().unwrap().len(), bytes / 3 * 4);
    }
}

#[test]
fn a_watch_ends_with_its_page_and_with_the_server() {
    let mut server = Server::start(&Kind::Ours);
    let closed = watch(&server);
    let mut stays = watch(&server);
    let mut lost = watch(&server);
    assert_eq!(watchers(server.address()), "3");
    drop(closed);
    lost.stream().shutdown(Shutdown::Both).unwrap();
    eventually("two watches to end", || (watchers(server.address()) == "1").then_some(()));
    server.process.signal("TERM");
    assert_eq!(stays.end().unwrap().code, CloseCode::Away);
    server.process.wait_end();
}

#[test]
fn pages_that_say_nothing_or_never_read_cost_little() {
    let server = Server::start(&Kind::Ours);
    let idle: Vec<_> = (0..200).map(|_| open(&server, "/v3/watch")).collect();
    let before = server.process.memory("VmHWM");
    let deaf: Vec<_> = (0..20).map(|_| watch(&server)).collect();
    let mut attentive = watch(&server);
    for _ in 0..40 {
        put_watched(&server, MIB);
        assert_eq!(attentive.next()["result"]["events"].as_array().unwrap().len(), 1);
    }
    // Buffering all events for these watchers would take more than a GiB.
    let taken = server.process.memory("VmHWM").saturating_sub(before);
    assert!(taken < 400 * MIB, "{} MiB", taken / MIB);
    drop((idle, deaf));
}
