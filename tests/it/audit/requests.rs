//! What the lines say about requests of each API.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use etcd::proto::etcdserverpb::{PutRequest, RangeRequest};
use etcd::proto::v3lockpb::LockRequest;
use etcd::proto::v3lockpb::lock_client::LockClient;
use rcgen::{CertificateParams, DnType, KeyPair, SanType};
use serde_json::json;

use super::{LOG, TO_FILE, keys, line, lines, matching, post, put_json, start, stop, verify};
use crate::support::http;
use crate::support::pki::Pki;
use crate::support::server::{Kind, Server};
use crate::support::session::{self, Session};
use crate::support::wait::{comes_true, eventually};
use crate::support::websocket::Socket;

const SECRET: &str = "hunter2hunter2h";

#[test]
fn logins_refusals_and_changes_are_recorded_without_secrets() {
    let mut server = start(&["--bcrypt-cost=4"]);
    let log = server.home().join(LOG);
    let root = format!("--user=root:{SECRET}");
    let app = format!("--user=app:{SECRET}");
    for (succeeds, words) in [
        (true, format!("user add root:{SECRET}")),
        (true, format!("user add app:{SECRET}")),
        (true, "role add app".into()),
        (true, "role grant-permission app readwrite --prefix /app/".into()),
        (true, "user grant-role app app".into()),
        (true, "auth enable".into()),
        (true, format!("{app} put /app/a {SECRET}")),
        (true, format!("{app} get --prefix /app/")),
        (false, format!("{app} put /other {SECRET}")),
        (false, format!("{app} watch /other")),
        (false, format!("--user=app:{SECRET}x get /app/a")),
        (true, format!("{root} del --prefix /app/")),
        (true, format!("{root} snapshot save {}", server.home().join("s.db").display())),
    ] {
        let output = server.etcdctl(&words).output().unwrap();
        assert_eq!(output.status.success(), succeeds, "{words}: {output:?}");
    }
    let login = post(&server, "/v3/auth/authenticate", &json!({"name": "app", "password": SECRET}));
    let login: serde_json::Value = serde_json::from_str(&login.body).unwrap();
    let token = login["token"].as_str().unwrap();
    http::post(server.address(), "/v3/kv/put", &[("Authorization", token)], "no JSON");
    stop(&mut server);
    let range = |op: &str| json!([{"op": op, "key": "/app/", "range_end": "/app0"}]);
    for wanted in [
        json!({"method": "UserAdd", "kind": "admin", "target_user": "app", "result": "OK"}),
        json!({"role": "app", "permission": "READWRITE", "keys": range("permission")}),
        json!({"method": "Put", "api": "grpc", "user": "app", "keys": keys("put", "/app/a"), "revision": 2}),
        json!({"method": "Range", "kind": "read", "user": "app", "keys": range("get"), "revision": 2}),
        json!({"user": "app", "keys": keys("put", "/other"), "result": "PermissionDenied"}),
        json!({"user": "app", "keys": keys("watch", "/other"), "result": "PermissionDenied"}),
        json!({"method": "DeleteRange", "user": "root", "keys": range("delete"), "deleted": 1}),
        json!({"method": "Snapshot", "user": "root", "result": "OK", "revision": 3}),
        json!({"method": "Authenticate", "api": "json", "user": "app", "result": "OK"}),
        json!({"method": "Put", "api": "json", "user": "app", "result": "InvalidArgument"}),
    ] {
        assert_eq!(matching(&log, &wanted).len(), 1, "{wanted} in {:#?}", lines(&log));
    }
    let failed =
        line(&log, &json!({"method": "Authenticate", "user": "app", "result": "InvalidArgument"}));
    assert!(failed["error"].as_str().unwrap().contains("authentication failed"));
    assert!(failed["address"].as_str().unwrap().starts_with("127.0.0.1:"));
    let text = fs::read_to_string(&log).unwrap();
    for secret in [SECRET, &STANDARD.encode(SECRET), token] {
        assert!(!text.contains(secret), "{secret}");
    }
    assert_eq!(verify(&log)["ends_with_stop"], true);
    server
        .process
        .wait_line("the server's own line", |it| it.contains("administrative call").then_some(()));
}

#[test]
fn json_websockets_and_version_2_are_recorded_once_each() {
    let mut server = start(&["--enable-v2"]);
    let log = server.home().join(LOG);
    let address = server.address().to_owned();
    let value = STANDARD.encode(SECRET);
    let txn = json!({
        "compare": [{"key": "YQ==", "target": "VALUE", "value": value}],
        "success": [{"request_delete_range": {"key": "Yg==", "range_end": "AA=="}}],
        "failure": [{"request_txn": {"success": [{"request_put": {"key": "/w==", "value": value}}]}}],
    });
    assert_eq!(post(&server, "/v3/kv/txn", &txn).status, 200);
    assert_eq!(post(&server, "/v3/kv/put", &json!({"key": "YQ==", "lease": SECRET})).status, 400);
    assert_eq!(http::request(&address, "GET", "/v3/kv/put").status, 405);
    let mut socket = Socket::open(&address, "/v3/watch", &[]).unwrap();
    for key in ["eA==", "eQ=="] {
        socket.send(json!({"create_request": {"key": key}}).to_string());
        assert_eq!(socket.next()["result"]["created"], true);
    }
    let path = format!("/v2/keys/d/../a%20b?value={SECRET}");
    assert_eq!(http::request(&address, "PUT", &path).status, 201);
    assert_eq!(http::request(&address, "GET", "/v2/keys/none?recursive=true").status, 404);
    let token = http::request(&address, "GET", "/new").body.rsplit('/').next().unwrap().to_owned();
    assert_eq!(http::request(&address, "GET", &format!("/{token}")).status, 200);
    for path in ["/health", "/readyz", "/livez", "/metrics", "/version"] {
        http::request(&address, "GET", path);
    }
    drop(socket);
    stop(&mut server);
    let in_txn = json!([
        {"op": "compare", "key": "a"},
        {"op": "delete", "key": "b", "range_end": "\0", "branch": "success"},
        {"op": "put", "key_base64": "/w==", "branch": "failure.success"},
    ]);
    let wanted = [
        json!({"api": "json", "method": "Txn", "keys": in_txn, "succeeded": false, "revision": 2}),
        json!({"api": "json", "method": "Put", "result": "InvalidArgument"}),
        json!({"api": "http", "path": "/v3/kv/put", "status": 405}),
        json!({"api": "websocket", "keys": keys("watch", "x"), "result": "OK", "revision": 2}),
        json!({"api": "websocket", "keys": keys("watch", "y")}),
        json!({"api": "v2", "kind": "write", "keys": keys("put", "/_etcd/v2/a b"), "revision": 3}),
        json!({"api": "v2", "keys": keys("get", "/_etcd/v2/none"), "recursive": true, "status": 404}),
        json!({"api": "http", "kind": "write", "path": "/new"}),
        json!({"api": "http", "kind": "read", "path": null, "status": 200}),
    ];
    for wanted in &wanted {
        assert_eq!(matching(&log, wanted).len(), 1, "{wanted} in {:#?}", lines(&log));
    }
    // The stop may come before the server has seen the websocket close.
    assert_eq!(matching(&log, &json!({"stream_ended": null})).len(), wanted.len() + 2);
    let text = fs::read_to_string(&log).unwrap();
    assert!([SECRET, &value, &token].iter().all(|secret| !text.contains(secret)), "{text}");
}

#[test]
fn leases_are_recorded_with_their_keys_from_grant_to_revocation_or_expiry() {
    let server = start(&["--heartbeat-interval=50", "--election-timeout=500"]);
    let log = server.home().join(LOG);
    let leased = |key: &str| json!({"request_put": {"key": STANDARD.encode(key), "lease": 26}});
    for (path, body) in [
        ("lease/grant", json!({"ID": 26, "TTL": 600})),
        ("lease/keepalive", json!({"ID": 26})),
        ("kv/txn", json!({"success": [leased("a"), leased("moved")]})),
        ("kv/put", json!({"key": STANDARD.encode("moved")})),
    ] {
        assert_eq!(post(&server, &format!("/v3/{path}"), &body).status, 200);
    }
    let listed = String::from_utf8(server.etcdctl("lease list").output().unwrap().stdout).unwrap();
    let lease = listed.lines().last().unwrap();
    assert_eq!(lease, "000000000000001a");
    assert!(server.etcdctl(&format!("lease revoke {lease}")).output().unwrap().status.success());
    for method in ["LeaseGrant", "LeaseKeepAlive"] {
        line(&log, &json!({"method": method, "lease": lease, "result": "OK"}));
    }
    assert_eq!(line(&log, &json!({"method": "Txn"}))["keys"][0]["lease"], lease);
    let revoked = line(&log, &json!({"method": "LeaseRevoke", "lease": lease, "revision": 4}));
    assert_eq!((&revoked["keys"], &revoked["deleted"]), (&keys("delete", "a"), &json!(1)));

    // On a busy machine a lease may expire before its key is put.
    let id = eventually("a key with a short lease", || {
        let granted = post(&server, "/v3/lease/grant", &json!({"TTL": 1})).body;
        let id = serde_json::from_str::<serde_json::Value>(&granted).unwrap()["ID"].take();
        let status = post(&server, "/v3/kv/put", &json!({"key": "Yg==", "lease": id})).status;
        (status == 200).then(|| id.as_str().unwrap().parse::<i64>().unwrap())
    });
    let expired = line(&log, &json!({"method": "LeaseExpire", "keys": keys("delete", "b")}));
    assert_eq!(
        (&expired["lease"], &expired["revision"]),
        (&json!(format!("{id:016x}")), &json!(6))
    );
}

#[test]
fn a_certificate_without_a_common_name_is_named_by_its_uri() {
    const URI: &str = "spiffe://example.test/app";
    let pki = Pki::new();
    let ca = pki.add_ca();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.remove(DnType::CommonName);
    params.subject_alt_names.push(SanType::URI(URI.try_into().unwrap()));
    fs::write(pki.file("uri.crt"), params.signed_by(&key, &ca).unwrap().pem()).unwrap();
    fs::write(pki.file("uri.key"), key.serialize_pem()).unwrap();
    let server = Server::start_tls(&Kind::Ours, &pki, &[TO_FILE]);
    let output =
        server.etcdctl(&format!("{} put k v", pki.client_flags("uri").join(" "))).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    line(&server.home().join(LOG), &json!({"method": "Put", "certificate": URI}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_and_undecoded_calls_and_large_responses_have_lines() {
    let server = start(&[]);
    let log = server.home().join(LOG);
    let mut session = Session::connect(&server.url()).await;
    for index in 0..100 {
        session.kv.put(session::put_request(&format!("k{index}"), "v")).await.unwrap();
    }
    let all = RangeRequest { key: "k".into(), range_end: "l".into(), ..RangeRequest::default() };
    session.kv.range(all).await.unwrap();
    line(&log, &json!({"method": "Range", "result": "OK", "revision": 101}));

    let huge = PutRequest { key: "k".into(), value: vec![0; 3 << 20].into(), ..Default::default() };
    session.kv.put(huge).await.unwrap_err();
    line(&log, &json!({"method": "Put", "result": "ResourceExhausted", "keys": null}));

    let mut locks = LockClient::new(session.channel());
    let lock = |lease| LockRequest { name: Bytes::from("m"), lease };
    for id in [1, 2] {
        assert_eq!(post(&server, "/v3/lease/grant", &json!({"ID": id, "TTL": 600})).status, 200);
    }
    locks.lock(lock(1)).await.unwrap();
    let queued = comes_true("the second key of the lock", async || {
        let read = session.kv.range(RangeRequest { key: "m/2".into(), ..Default::default() }).await;
        (read.unwrap().into_inner().count == 1).then_some(())
    });
    tokio::select! {
        granted = locks.lock(lock(2)) => panic!("{granted:?}"),
        () = queued => {}
    }
    line(&log, &json!({"method": "Lock", "lease": "0000000000000002", "result": "Canceled"}));
}

#[test]
fn a_key_cannot_forge_a_line_and_verify_names_a_changed_one() {
    let mut server = start(&[]);
    let log = server.home().join(LOG);
    let forged = format!("\"}}]}}\n{}\n\u{1b}", line(&log, &json!({"method": "Start"})));
    for key in [&forged, "alice", "z"] {
        assert_eq!(put_json(&server, key).status, 200);
    }
    stop(&mut server);
    assert_eq!(lines(&log)[1]["keys"], keys("put", &forged));
    let report = verify(&log);
    let good = fs::read_to_string(&log).unwrap();
    assert_eq!(report["lines"], 5);
    let without = |part: &str| good.split_inclusive('\n').filter(|it| !it.contains(part)).collect();
    let anchor = format!("--anchor={}", report["last_hash"].as_str().unwrap());
    for (bad, said) in [
        (good.replace("alice", "alicf"), "line 3 of"),
        (without("alice"), "seq 3 was removed before line 3 of"),
        (without("\"Stop\""), "no line from seq 1 to 4 has the hash"),
    ] {
        fs::write(&log, bad).unwrap();
        let output = super::run("etcdutl", &["audit", "verify", log.to_str().unwrap(), &anchor]);
        assert_eq!(output.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&output.stderr).contains(said), "{output:?}");
    }
}
