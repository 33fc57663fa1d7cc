//! Sends the same JSON requests to etcd's gateway and to ours. The gateway of etcd 3.5.33 and that
//! of 3.6 (which Debian's 3.5.16 has too) differ in their error format and in what they accept;
//! ours serves clients of both.

use std::path::Path;

use serde_json::{Value, json};

use crate::compat::assert_same;
use crate::compat::differences::assert_same_as;
use crate::support::cluster::address;
use crate::support::http::{HttpResponse, Lines, post};
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

/// Paths below `/v3/` and bodies.
const REQUESTS: &[(&str, &str)] = &[
    ("kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#),
    ("kv/put", r#"{"key":"Zm9v","value":"YmF6","prev_kv":true}"#),
    ("kv/range", r#"{"key":"Zm9v"}"#),
    (
        "kv/range",
        r#"{"key":"AA==","rangeEnd":"AA==","limit":"5","sortOrder":"DESCEND","sort_target":1}"#,
    ),
    ("kv/range", r#"{"key":"Zm9v","limit":5,"keys_only":true,"nonsense":{"a":[1]}}"#),
    ("kv/range", r#"{"key":"Zm9v","revision":null} trailing"#),
    ("kv/range", r#"{"key":"Zm9v","revision":"77"}"#),
    ("kv/range", ""),
    ("kv/range", "{}"),
    ("kv/range", "bad"),
    ("kv/range", "[1]"),
    ("kv/range", r#"{"key":"#),
    ("kv/range", r#"{"key":"%%"}"#),
    ("kv/range", r#"{"key":1}"#),
    ("kv/range", r#"{"key":"Zm9v","limit":"x"}"#),
    ("kv/range", r#"{"key":"Zm9v","limit":1.5}"#),
    ("kv/range", r#"{"key":"Zm9v","serializable":"true"}"#),
    ("kv/nonsense", "{}"),
    ("kv/range/", r#"{"key":"Zm9v"}"#),
    // What Patroni sends to take and to give up its leader key.
    ("lease/grant", r#"{"TTL":"60","ID":"901"}"#),
    (
        "kv/txn",
        r#"{"compare":[{"target":"CREATE","create_revision":"0","key":"bGVhZGVy"}],"success":[{"request_put":{"key":"bGVhZGVy","value":"YQ==","lease":901}}],"failure":[{"request_range":{"key":"bGVhZGVy"}}]}"#,
    ),
    (
        "kv/txn",
        r#"{"compare":[{"target":"CREATE","create_revision":"0","key":"bGVhZGVy"}],"success":[],"failure":[{"request_range":{"key":"bGVhZGVy"}}]}"#,
    ),
    (
        "kv/txn",
        r#"{"compare":[{"target":"VALUE","value":"YQ==","key":"bGVhZGVy"}],"success":[{"request_delete_range":{"key":"bGVhZGVy","prev_kv":true}}]}"#,
    ),
    ("kv/txn", r#"{"success":[{"requestTxn":{"success":[{"requestRange":{"key":"Zm9v"}}]}}]}"#),
    ("kv/txn", r#"{"success":[{"Request":{"RequestPut":{"key":"Zm9v"}}}]}"#),
    ("kv/txn", r#"{"success":{}}"#),
    ("kv/txn", "{}"),
    ("lease/grant", r#"{"TTL":60,"ID":901}"#),
    ("lease/timetolive", r#"{"ID":901,"keys":true}"#),
    ("kv/lease/timetolive", r#"{"ID":"902"}"#),
    ("lease/keepalive", r#"{"ID":901}"#),
    ("lease/keepalive", r#"{"ID":901} {"ID":"77"}"#),
    ("lease/leases", ""),
    ("kv/lease/leases", "{}"),
    ("kv/lease/revoke", r#"{"ID":"901"}"#),
    ("lease/revoke", r#"{"ID":"901"}"#),
    ("kv/deleterange", r#"{"key":"Zm9v","prev_kv":true}"#),
    // Without live keys, etcd's hash covers whatever a compaction has not removed yet.
    ("kv/compaction", r#"{"revision":"3","physical":true}"#),
    ("kv/compaction", r#"{"revision":"100"}"#),
    ("kv/range", r#"{"key":"Zm9v","revision":"2"}"#),
    ("cluster/member/list", ""),
    ("cluster/member/remove", r#"{"ID":"7"}"#),
    ("maintenance/alarm", r#"{"action":"GET"}"#),
    ("maintenance/alarm", r#"{"action":"ACTIVATE","alarm":"CORRUPT"}"#),
    ("maintenance/alarm", r#"{"action":"DEACTIVATE","alarm":"CORRUPT"}"#),
    ("maintenance/hashkv", "{}"),
    ("maintenance/transfer-leadership", r#"{"targetID":"1"}"#),
    ("maintenance/defragment", "{}"),
    ("auth/status", "{}"),
    ("auth/enable", "{}"),
    ("auth/role/add", r#"{"name":"root"}"#),
    (
        "auth/role/grant",
        r#"{"name":"root","perm":{"permType":"READWRITE","key":"YQ==","range_end":"Yg=="}}"#,
    ),
    ("auth/role/get", r#"{"role":"root"}"#),
    ("auth/role/revoke", r#"{"role":"root","key":"YQ==","range_end":"Yg=="}"#),
    ("auth/role/list", ""),
    ("auth/user/add", r#"{"name":"root","password":"toor"}"#),
    ("auth/user/grant", r#"{"user":"root","role":"root"}"#),
    ("auth/user/get", r#"{"name":"root"}"#),
    ("auth/user/list", "{}"),
    ("auth/enable", "{}"),
    ("kv/put", r#"{"key":"Zm9v"}"#),
    ("auth/authenticate", r#"{"name":"root","password":"wrong"}"#),
];

/// Fields whose values differ on every server.
const OWN: &[&str] = &["cluster_id", "member_id", "raft_term", "clientURLs", "peerURLs"];

/// Masks what differs between two servers, or between etcd's two gateways.
pub(super) fn tidy(value: &mut Value) {
    match value {
        Value::Array(list) => list.iter_mut().for_each(tidy),
        Value::Object(fields) => {
            for (name, field) in fields.iter_mut() {
                let is_id = name == "ID" && field.as_str().is_some_and(|id| id.len() > 12);
                if is_id || OWN.contains(&name.as_str()) {
                    *field = json!("OWN");
                }
                tidy(field);
            }
            // A lease reports one second less than it was granted, and fewer on a busy machine.
            let seconds = |name: &str| fields.get(name)?.as_str()?.parse::<i64>().ok();
            if let (Some(left), Some(granted)) = (seconds("TTL"), seconds("grantedTTL"))
                && (granted - 20..granted).contains(&left)
            {
                fields.insert("TTL".to_owned(), json!((granted - 1).to_string()));
            }
            if fields.contains_key("code") {
                fields.remove("error");
                let message = fields["message"].as_str().unwrap_or_default();
                if !message.starts_with("etcdserver: ") && message != "Not Found" {
                    fields.insert("message".to_owned(), json!("of the reader of JSON"));
                }
            }
        }
        _ => {}
    }
}

fn describe(path: &str, body: &str, response: &HttpResponse) -> String {
    let values = serde_json::Deserializer::from_str(&response.body).into_iter::<Value>();
    let values: Vec<_> = values
        .map(|value| {
            let mut value = value.unwrap_or_else(|_| json!(response.body.trim()));
            // The oldest gateway refuses some requests in plain text.
            if value == "Not Found" {
                value = json!({ "code": 5, "message": "Not Found" });
            }
            tidy(&mut value);
            value.to_string()
        })
        .collect();
    format!("{path} {body} => {} {}", response.status, values.join("\n"))
}

/// Starts a server on a reserved port: real etcd's gateway dials its configured address, so port 0
/// does not work.
pub(super) fn server(kind: &Kind, more: &[&str]) -> Server {
    let reserved = address::reserve();
    let urls =
        ["listen", "advertise"].map(|word| format!("--{word}-client-urls=http://{reserved}"));
    let flags = [&[&*urls[0], &urls[1], "--bcrypt-cost=4"], more].concat();
    let server = Server::start_with(kind, "http", &flags).with_versions();
    // etcd publishes its name shortly after it is ready.
    eventually("the member's name", || {
        let members = post(server.address(), "/v3/cluster/member/list", &[], "").body;
        members.contains("default").then_some(())
    });
    server
}

fn play(kind: &Kind) -> Vec<String> {
    let server = server(kind, &[]);
    let address = server.address();
    let send = |path: &str, headers: &[(&str, &str)], body: &str| {
        let response = post(address, &format!("/v3/{path}"), headers, body);
        let kind = response.headers.iter().find(|(name, _)| name == "grpc-metadata-content-type");
        format!("{} {kind:?}", describe(path, body, &response))
    };
    let mut record: Vec<_> = REQUESTS.iter().map(|(path, body)| send(path, &[], body)).collect();
    // With auth enabled, the token identifies the user.
    let login = r#"{"name":"root","password":"toor"}"#;
    let response = post(address, "/v3beta/auth/authenticate", &[], login).body;
    let response: Value = serde_json::from_str(&response).unwrap();
    let token = response["token"].as_str().unwrap();
    for headers in [
        ("Authorization", token),
        ("Grpc-Metadata-Token", token),
        ("Authorization", "nobodys.1"),
        ("Grpc-Timeout", "soon"),
    ] {
        let response = send("kv/range", &[headers], r#"{"key":"Zm9v"}"#);
        record.push(format!("{} {response}", headers.0));
    }
    record.push(send("auth/disable", &[("Authorization", token)], ""));
    record
}

fn compare(folder: &Path) {
    assert_same_as(folder, &play(&Kind::Reference(folder.to_owned())), &play(&Kind::Ours));
}

#[test]
#[ignore = "needs real etcd"]
fn responses_match_the_gateway_of_etcd_3_5() {
    compare(&reference::patched());
}

#[test]
#[ignore = "needs real etcd"]
fn responses_match_the_gateway_of_etcd_3_6() {
    compare(&reference::folder());
}

#[test]
#[ignore = "needs real etcd"]
fn a_watch_sends_one_line_per_event() {
    let folder = reference::folder();
    let play = |kind: &Kind| -> Vec<String> {
        let server = server(kind, &[]);
        let address = server.address();
        let create = r#"{"create_request":{"key":"YQ==","range_end":"Yg==","prev_kv":true}}"#;
        let mut lines = Lines::post(address, "/v3/watch", create);
        let mut record = vec![lines.next()];
        for (path, body) in [
            ("/v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#),
            ("/v3/kv/put", r#"{"key":"YWE=","value":"Mg=="}"#),
            ("/v3/kv/deleterange", r#"{"key":"YQ=="}"#),
        ] {
            assert_eq!(post(address, path, &[], body).status, 200);
            record.push(lines.next());
        }
        let past = r#"{"create_request":{"key":"YQ==","start_revision":1,"filters":["NOPUT"]}}"#;
        let cancelled = r#"{"create_request":{"key":"YQ=="}} {"cancel_request":{"watch_id":"0"}}"#;
        for body in [past, cancelled] {
            let mut lines = Lines::post(address, "/v3/watch", body);
            record.extend([lines.next(), lines.next()]);
        }
        record.iter_mut().for_each(tidy);
        record.iter().map(Value::to_string).collect()
    };
    assert_same(&play(&Kind::Reference(folder)), &play(&Kind::Ours));
}
