//! The v2 keys API, compared with real etcd.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use crate::json_gateway::watchers;
use crate::support::http::{HttpResponse, send_form};
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::wait::{LIMIT, eventually};

/// The requests to compare: method, path with query, and form body.
const REQUESTS: [(&str, &str, &str); 50] = [
    ("GET", "/v2/keys", ""),
    ("GET", "/v2/keys/none/at/all", ""),
    ("PUT", "/v2/keys/discovery/t/_config/size", "value=3"),
    ("GET", "/v2/keys/discovery/t/_config/size?quorum=false&recursive=false&sorted=false", ""),
    ("GET", "/v2/keys/discovery/t?quorum=false&recursive=false&sorted=false", ""),
    ("PUT", "/v2/keys/discovery/t/a?prevExist=false", "value=s1%3Dhttp%3A%2F%2F127.0.0.1%3A31380"),
    ("PUT", "/v2/keys/discovery/t/a?prevExist=false", "value=again"),
    ("GET", "/v2/keys/discovery?recursive=true&sorted=true", ""),
    ("PUT", "/v2/keys/file", "value=one"),
    ("PUT", "/v2/keys/file", "value=two"),
    ("PUT", "/v2/keys/file?prevExist=true", "value=three"),
    ("PUT", "/v2/keys/none?prevExist=true", "value=x"),
    ("PUT", "/v2/keys/file?prevValue=zz", "value=x"),
    ("PUT", "/v2/keys/file?prevValue=three", "value=four"),
    ("PUT", "/v2/keys/file?prevIndex=1&prevValue=four", "value=x"),
    ("PUT", "/v2/keys/none?prevValue=x", "value=x"),
    ("PUT", "/v2/keys/file?prevValue=", "value=x"),
    ("PUT", "/v2/keys/file/below", "value=x"),
    ("GET", "/v2/keys/file/below", ""),
    ("PUT", "/v2/keys/file", "value=empty&value="),
    ("PUT", "/v2/keys/empty", "value="),
    ("GET", "/v2/keys/empty", ""),
    ("PUT", "/v2/keys/dir", "dir=true"),
    ("PUT", "/v2/keys/dir", "value=x"),
    ("PUT", "/v2/keys/dir", "dir=true"),
    ("GET", "/v2/keys/dir", ""),
    ("PUT", "/v2/keys/dir/a", "value=1"),
    ("PUT", "/v2/keys/dir/_hidden", "value=1"),
    ("GET", "/v2/keys/dir", ""),
    ("GET", "/v2/keys/dir/_hidden", ""),
    ("DELETE", "/v2/keys/dir", ""),
    ("DELETE", "/v2/keys/dir?dir=true", ""),
    ("DELETE", "/v2/keys/dir?recursive=true", ""),
    ("GET", "/v2/keys/dir/a", ""),
    ("DELETE", "/v2/keys/none", ""),
    ("DELETE", "/v2/keys/file?prevValue=zz", ""),
    ("DELETE", "/v2/keys/file", ""),
    ("DELETE", "/v2/keys", ""),
    ("PUT", "/v2/keys", "value=x"),
    ("PUT", "/v2/keys/ttl", "value=x&ttl=100"),
    ("PUT", "/v2/keys/ttl?prevExist=true", "refresh=true&ttl=200"),
    ("PUT", "/v2/keys/ttl", "value=x&ttl=abc"),
    ("PUT", "/v2/keys/ttl?prevExist=true", "refresh=true&ttl=200&value=x"),
    ("PUT", "/v2/keys/ttl?prevExist=true", "refresh=true"),
    ("PUT", "/v2/keys/x?prevExist=maybe", "value=x"),
    ("PUT", "/v2/keys/x?prevIndex=abc", "value=x"),
    ("PUT", "/v2/keys/x?noValueOnSuccess=true", "value=x"),
    ("POST", "/v2/keys/queue", "value=first"),
    ("GET", "/v2/keys/x?quorum=true", ""),
    ("PATCH", "/v2/keys/x", ""),
];

fn index(response: &HttpResponse) -> i64 {
    let index = response.headers.iter().find(|(name, _)| name == "x-etcd-index");
    index.map_or(0, |(_, index)| index.parse().unwrap())
}

/// Normalizes a v2 response: makes indexes relative to `first` and masks expiration times.
fn relative(text: &str, first: i64) -> String {
    let mut reported = String::new();
    let mut rest = text;
    while let Some(start) = rest.find(|letter: char| letter.is_ascii_digit()) {
        let digits = rest[start..].len()
            - rest[start..].trim_start_matches(|letter: char| letter.is_ascii_digit()).len();
        let before = &rest[..start];
        let number = &rest[start..start + digits];
        reported.push_str(before);
        let is_index = before.ends_with("ndex\":") || before == " != " || digits == 20;
        match number.parse::<i64>() {
            Ok(number) if is_index && number >= first => {
                reported.push_str(&format!("<{}>", number - first))
            }
            _ => reported.push_str(number),
        }
        rest = &rest[start + digits..];
    }
    reported.push_str(rest);
    let mut parts = reported.split("\"expiration\":\"");
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |reported, part| reported + "<time>" + part.split_once('"').unwrap().1)
}

fn play(kind: &Kind) -> Vec<String> {
    // etcd uses up an index when it sets its cluster version.
    let server = Server::start_with(kind, "http", &["--enable-v2"]).with_versions();
    let first = index(&send_form(server.address(), "GET", "/v2/keys", ""));
    let responses = REQUESTS.iter().map(|(method, path, form)| {
        let response = send_form(server.address(), method, path, form);
        let reported =
            if response.status == 405 { String::new() } else { relative(&response.body, first) };
        // Ignore the index header of a refused request, which may be missing or current.
        let index = if response.status < 300 { index(&response) - first } else { 0 };
        format!("{method} {path} {form}\n      => {} <{index}> {reported}", response.status)
    });
    responses.collect()
}

#[test]
#[ignore = "needs real etcd"]
fn keys_are_changed_as_in_etcd() {
    let dir = reference::folder();
    crate::compat::assert_same(&play(&Kind::Reference(dir)), &play(&Kind::Ours));
}

fn event(lines: &mut impl Iterator<Item = String>) -> String {
    lines.find(|line| line.starts_with('{')).unwrap()
}

#[test]
fn a_v2_watch_returns_past_and_future_changes() {
    let server = Server::start_with(&Kind::Ours, "http", &["--enable-v2"]);
    let put = |path: &str, form| index(&send_form(server.address(), "PUT", path, form));
    let first = put("/v2/keys/t/a", "value=1");
    let poll = |path: &str| {
        let mut stream = TcpStream::connect(server.address()).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        assert_eq!(
            lines.by_ref().take_while(|line| !line.is_empty()).next().unwrap(),
            "HTTP/1.1 200 OK"
        );
        lines
    };
    let mut past = poll(&format!("/v2/keys/t?wait=true&recursive=true&waitIndex={first}"));
    assert!(event(&mut past).contains("\"action\":\"set\",\"node\":{\"key\":\"/t/a\""));
    let mut next = poll("/v2/keys/t?wait=true&recursive=true&stream=true");
    put("/v2/keys/t/_hidden", "value=1");
    put("/v2/keys/t-other", "value=1");
    put("/v2/keys/t/b", "value=1&ttl=1");
    assert!(event(&mut next).contains("/t/b"));
    // The key expires, which the watch reports too.
    let ended = event(&mut next);
    assert!(ended.contains("\"action\":\"expire\",\"node\":{\"key\":\"/t/b\""), "{ended}");
}

#[test]
fn a_poll_ends_when_its_client_leaves() {
    let server = Server::start_with(&Kind::Ours, "http", &["--enable-v2"]);
    let address = server.address();
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET /v2/keys/t?wait=true HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    eventually("the poll to watch", || (watchers(address) == "1").then_some(()));
    drop(stream);
    eventually("the poll to end", || (watchers(address) == "0").then_some(()));
}

#[test]
fn without_enable_v2_the_response_names_the_flag() {
    let server = Server::start(&Kind::Ours);
    for path in ["/v2/keys/a", "/v2/keys", "/v2/members", "/v2/machines", "/v2/stats/self"] {
        let response = send_form(server.address(), "GET", path, "");
        assert_eq!(response.status, 404);
        assert!(response.body.contains("--enable-v2"), "{path}: {}", response.body);
    }
}
