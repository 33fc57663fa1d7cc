//! Compares the HTTP endpoints of the client port with etcd's.

use etcd::types::version::Level;

use crate::compat::assert_same;
use crate::support::http::{HttpResponse, request, request_with};
use crate::support::reference;
use crate::support::server::{Kind, Server};

const PATHS: &[(&str, &str)] = &[
    ("GET", "/version"),
    ("POST", "/version"),
    ("GET", "/health"),
    ("GET", "/health?serializable=true"),
    ("GET", "/health?exclude=NOSPACE"),
    ("POST", "/health"),
    ("GET", "/livez"),
    ("GET", "/readyz"),
    ("GET", "/livez/serializable_read"),
    ("GET", "/readyz/linearizable_read"),
    ("GET", "/readyz/data_corruption"),
    ("GET", "/readyz/nonsense"),
    ("POST", "/readyz"),
    ("GET", "/"),
    ("GET", "/nonsense"),
    ("GET", "/config/local/log"),
    ("GET", "/debug/pprof/"),
    ("OPTIONS", "/version"),
];

/// Headers that clients and browsers act upon.
const HEADERS: &[&str] = &[
    "content-type",
    "allow",
    "x-content-type-options",
    "access-control-allow-origin",
    "access-control-allow-methods",
    "access-control-allow-headers",
];

fn describe(method: &str, path: &str, response: &HttpResponse) -> String {
    let kept: Vec<String> = response
        .headers
        .iter()
        .filter(|(name, _)| HEADERS.contains(&name.as_str()))
        .map(|(name, value)| format!("{name}: {value}"))
        .collect();
    let body = match reference::level() {
        // The reference is an older patch release, and `storage` is a field of later releases.
        Level::V3_5 => response
            .body
            .replace("3.5.16", Level::V3_5.release())
            .replace(r#","storage":"3.5.0""#, ""),
        Level::V3_7 => response.body.clone(),
    };
    format!("{method} {path} => {} {kept:?} {body:?}", response.status)
}

#[test]
#[ignore = "needs real etcd"]
fn http_endpoints_match_etcds() {
    let folder = reference::folder();
    let play = |kind: &Kind| -> Vec<String> {
        let server = Server::start(kind);
        PATHS
            .iter()
            .map(|(method, path)| describe(method, path, &request(server.address(), method, path)))
            .collect()
    };
    assert_same(&play(&Kind::Reference(folder)), &play(&Kind::Ours));
}

/// Method, path and headers, in which `{address}` stands for the server's.
type HttpRequest = (&'static str, &'static str, &'static [(&'static str, &'static str)]);

const BROWSERS: &[HttpRequest] = &[
    ("GET", "/version", &[("Host", "{address}"), ("Origin", "http://good.example:80")]),
    ("GET", "/version", &[("Host", "{address}"), ("Origin", "http://bad.example")]),
    ("OPTIONS", "/version", &[("Host", "{address}"), ("Origin", "http://good.example:80")]),
    ("OPTIONS", "/health", &[("Host", "{address}"), ("Origin", "http://bad.example")]),
    ("GET", "/health", &[("Host", "known.example"), ("Origin", "http://good.example:80")]),
    ("GET", "/version", &[("Host", "known.example")]),
    ("GET", "/version", &[("Host", "known.example:2379")]),
    ("GET", "/version", &[("Host", "rebound.example")]),
    ("GET", "/health", &[("Host", "rebound.example"), ("Origin", "http://good.example:80")]),
    ("GET", "/metrics", &[("Host", "rebound.example")]),
];

#[test]
#[ignore = "needs real etcd"]
fn cors_and_host_whitelist_match_etcds() {
    let folder = reference::folder();
    let play = |kind: &Kind| -> Vec<String> {
        let flags = ["--cors=http://good.example:80", "--host-whitelist=known.example,127.0.0.1"];
        let server = Server::start_with(kind, "http", &flags).with_versions();
        let send = |(method, path, headers): &HttpRequest| {
            let headers: Vec<_> = headers
                .iter()
                .map(|(name, value)| (*name, value.replace("{address}", server.address())))
                .collect();
            let headers: Vec<_> =
                headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
            let mut response = request_with(server.address(), method, path, &headers);
            if response.status == 421 {
                // Only the first line is etcd's; the advice after it is worded differently.
                let first = response.body.trim_start().lines().next().unwrap_or_default();
                response.body = first.to_owned();
            }
            let shown = describe(method, path, &response).replace(server.address(), "ADDRESS");
            format!("{:?} {shown}", headers.last().map(|(name, _)| name))
        };
        BROWSERS.iter().map(send).collect()
    };
    assert_same(&play(&Kind::Reference(folder)), &play(&Kind::Ours));
}

#[test]
#[ignore = "needs real etcd"]
fn metrics_are_compressed_for_those_who_take_it_and_variables_have_etcds_names() {
    let folder = reference::folder();
    let play = |kind: &Kind| -> Vec<String> {
        let server = Server::start(kind);
        let address = server.address();
        let encoding = |accepted: &str| {
            let headers = [("Host", address), ("Accept-Encoding", accepted)];
            let response = request_with(address, "GET", "/metrics", &headers);
            let encoding = response.headers.iter().find(|(name, _)| name == "content-encoding");
            format!("{accepted}: {} {encoding:?}", response.status)
        };
        let mut record: Vec<String> =
            ["gzip", "gzip;q=0.5, deflate", "deflate", "identity"].map(encoding).into();
        let vars = request(address, "GET", "/debug/vars");
        let vars: serde_json::Value = serde_json::from_str(&vars.body).unwrap();
        record.extend(vars.as_object().unwrap().keys().cloned());
        let raft = vars["raft.status"].as_object().unwrap();
        record.extend(raft.keys().map(|key| format!("raft.status: {key}")));
        record.push(format!("{} {}", raft["lead"], raft["raftState"]));
        record
    };
    assert_same(&play(&Kind::Reference(folder)), &play(&Kind::Ours));
}
