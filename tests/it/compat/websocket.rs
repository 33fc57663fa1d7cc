//! Compares the JSON gateway's WebSockets with etcd's.

use std::process::Command;

use etcd::types::version::Level;
use serde_json::Value;

use super::gateway::{server, tidy};
use crate::compat::assert_same;
use crate::support::http::post;
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::Kind;
use crate::support::websocket::Socket;

const CREATE: &str = r#"{"create_request":{"key":"Zm9v"}}"#;
const PAST: &str = r#"{"create_request":{"key":"Zm9v","start_revision":"1"}}"#;
const TWO: &str = r#"{"create_request":{"key":"Zm9v"}} {"create_request":{"key":"YQ=="}}"#;
const CANCEL: &str = r#"{"cancel_request":{"watch_id":"0"}}"#;

/// A path, request headers, the messages to send, and the number of responses to wait for.
type Exchange<'a> = (&'a str, &'a [(&'a str, &'a str)], &'a [&'a str], usize);

const EXCHANGES: &[Exchange<'_>] = &[
    ("/v3/watch", &[], &[PAST], 2),
    ("/v3/watch", &[], &[CREATE, CANCEL], 2),
    ("/v3beta/watch", &[], &[TWO], 2),
    ("/v3/lease/keepalive", &[], &[r#"{"ID":7}"#, r#"{"ID":"8"}"#], 2),
    // `--cors` does not restrict WebSockets.
    ("/v3/watch", &[("Origin", "http://unknown:80")], &[CREATE], 1),
    ("/v3/watch", &[("Sec-WebSocket-Protocol", "chat")], &[CREATE], 1),
    ("/v3/watch", &[("Sec-WebSocket-Protocol", "Bearer, nobodys.1")], &[CREATE], 1),
];

fn play(address: &str, (path, headers, requests, responses): &Exchange<'_>) -> String {
    let mut socket = Socket::open(address, path, headers).unwrap();
    requests.iter().for_each(|text| socket.send(*text));
    let mut received: Vec<_> = (0..*responses).map(|_| socket.next()).collect();
    received.iter_mut().for_each(tidy);
    let received: Vec<_> = received.iter().map(Value::to_string).collect();
    format!("{path} {headers:?} => {:?} {}", socket.headers, received.join("\n"))
}

#[test]
#[ignore = "needs real etcd"]
fn streams_send_one_websocket_message_each() {
    let folder = reference::folder();
    let record = |kind: &Kind| -> Vec<String> {
        let server = server(kind, &["--cors=http://known:80"]);
        let address = server.address();
        post(address, "/v3/kv/put", &[], r#"{"key":"Zm9v","value":"YmFy"}"#);
        let mut record: Vec<_> = EXCHANGES.iter().map(|exchange| play(address, exchange)).collect();
        // A unary method responds after the first message. etcd 3.7 never responds here; ours
        // keeps serving the pages that rely on 3.5.
        if reference::level() == Level::V3_5 {
            record.push(play(address, &("/v3/kv/range", &[], &[r#"{"key":"Zm9v"}"#], 1)));
        }
        record
    };
    assert_same(&record(&Kind::Reference(folder)), &record(&Kind::Ours));
}

#[test]
#[ignore = "needs real etcd"]
fn a_page_shows_its_token_as_a_sub_protocol_or_a_cookie() {
    let folder = reference::patched();
    let record = |kind: &Kind| -> Vec<String> {
        let server = server(kind, &[]);
        let address = server.address();
        let login = r#"{"name":"root","password":"toor"}"#;
        for (path, body) in [
            ("user/add", login),
            ("role/add", r#"{"name":"root"}"#),
            ("user/grant", r#"{"user":"root","role":"root"}"#),
            ("enable", ""),
        ] {
            assert_eq!(post(address, &format!("/v3/auth/{path}"), &[], body).status, 200);
        }
        let response = post(address, "/v3/auth/authenticate", &[], login).body;
        let response: Value = serde_json::from_str(&response).unwrap();
        let token = response["token"].as_str().unwrap();
        let protocol = format!("Bearer, {token}");
        let cookie = format!("theme=dark; token={token}");
        let shown: [&[(&str, &str)]; 4] = [
            &[],
            &[("Sec-WebSocket-Protocol", &protocol)],
            &[("Cookie", &cookie)],
            &[("Sec-WebSocket-Protocol", "Bearer, nobodys.1")],
        ];
        let mut record: Vec<_> = shown
            .iter()
            .map(|headers| {
                play(address, &("/v3/watch", headers, &[CREATE], 1)).replace(token, "TOKEN")
            })
            .collect();
        let range = |shown: &str| {
            let headers = [("Authorization", shown)];
            post(address, "/v3/kv/range", &headers, r#"{"key":"Zm9v"}"#).status
        };
        record.push(format!("{} {}", range(token), range(&format!("Bearer {token}"))));
        record
    };
    assert_same(&record(&Kind::Reference(folder)), &record(&Kind::Ours));
}

#[test]
#[ignore = "needs real etcd and Chromium"]
fn a_browser_watches_and_keeps_a_lease_alive() {
    let folder = reference::folder();
    let browser = reference::client("browser");
    let record = |kind: &Kind| -> Vec<String> {
        let server = server(kind, &[]);
        let home = tempfile::tempdir().unwrap();
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/browser/page.html");
        let mut command = Command::new(&browser);
        command.env("HOME", home.path()).env("TMPDIR", home.path());
        let mut browser =
            Process::start(command.arg(format!("file://{page}#{}", server.address())));
        let mut responses: Vec<Value> = browser.wait_line("the page's answers", |line| {
            serde_json::from_str(line.split_once("<answers>")?.1.split_once("</answers>")?.0).ok()
        });
        assert_eq!(responses[6]["result"]["events"][0]["type"], "DELETE");
        responses.iter_mut().for_each(tidy);
        responses.iter().map(Value::to_string).collect()
    };
    assert_same(&record(&Kind::Reference(folder)), &record(&Kind::Ours));
}
