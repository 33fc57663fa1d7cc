//! Replays the JSON requests of real programs, over the connections that they use: Patroni, APISIX
//! (lua-resty-etcd), and scripts with `curl`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::gateway::{server, tidy};
use crate::compat::assert_same;
use crate::support::http::KeepAlive;
use crate::support::reference;
use crate::support::server::Kind;
use crate::support::wait::eventually;

fn coded(text: &str) -> String {
    STANDARD.encode(text)
}

/// A keep-alive connection that records its responses.
struct JsonClient {
    connection: KeepAlive,
    headers: Vec<(&'static str, String)>,
    record: Vec<String>,
}

impl JsonClient {
    fn begin(address: &str, headers: &[(&'static str, &str)]) -> Self {
        let headers = headers.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        Self { connection: KeepAlive::open(address), headers, record: Vec::new() }
    }

    fn post(&mut self, path: &str, body: &Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let headers: Vec<_> = self.headers.iter().map(|(name, value)| (*name, &**value)).collect();
        let (status, response) = self.connection.post(path, &headers, &body);
        let response: Value = serde_json::from_str(&response).unwrap();
        let mut tidied = response.clone();
        tidy(&mut tidied);
        self.record.push(format!("{path} {body} => {status} {tidied}"));
        response
    }
}

/// A watch on its own connection. Each message must be exactly one HTTP chunk.
struct Watch(KeepAlive);

impl Watch {
    fn begin(address: &str, create: &Value) -> Self {
        let mut connection = KeepAlive::open(address);
        let body = json!({ "create_request": create }).to_string();
        assert_eq!(connection.begin("/v3/watch", &[], &body), 200);
        assert_eq!(connection.head(), None);
        let mut watch = Self(connection);
        assert_eq!(watch.next()["result"]["created"], true);
        watch
    }

    fn next(&mut self) -> Value {
        serde_json::from_str(&self.0.next_chunk().unwrap()).unwrap()
    }

    /// Waits for `count` events, however they are grouped into responses.
    fn events(&mut self, count: usize) -> Vec<String> {
        let mut events: Vec<String> = Vec::new();
        while events.len() < count {
            let received = self.next();
            let received = received["result"]["events"].as_array().unwrap();
            events.extend(received.iter().map(Value::to_string));
        }
        events
    }
}

/// The life cycle of a Patroni cluster: members register, and a leader key is taken, renewed and
/// released.
fn patroni(kind: &Kind) -> Vec<String> {
    let server = server(kind, &[]);
    let headers = [("user-agent", "Patroni/4.0"), ("Content-Type", "application/json")];
    let mut client = JsonClient::begin(server.address(), &headers);
    let [all, end, leader, member, config] =
        ["", "\0", "leader", "members/a", "config"].map(|name| match name {
            "\0" => coded("/service/batman0"),
            name => coded(&format!("/service/batman/{name}")),
        });
    client.post("/v3/cluster/member/list", &json!({}));
    client.post("/v3/lease/grant", &json!({ "TTL": 30, "ID": "901" }));
    let lease = "901";
    let known =
        client.post("/v3/kv/range", &json!({ "key": all, "range_end": end, "serializable": true }));
    let revision = &known["header"]["revision"];
    let mut watch = Watch::begin(
        server.address(),
        &json!({ "key": all, "range_end": end, "start_revision": revision, "filters": [] }),
    );

    let put = json!({ "key": member, "value": coded("{\"role\":\"master\"}"), "lease": lease });
    client.post("/v3/kv/put", &put);
    let put = json!({ "key": leader, "value": coded("a"), "lease": lease });
    let absent = json!({ "target": "CREATE", "create_revision": "0", "key": leader });
    let take = json!({ "compare": [absent], "success": [{ "request_put": put }] });
    let taken = client.post("/v3/kv/txn", &take);
    client.post("/v3/kv/txn", &take);
    let own = json!({ "key": leader, "target": "VALUE", "value": coded("a") });
    let other = json!({ "key": leader, "target": "VALUE", "value": coded("b") });
    let again = json!({ "request_txn": take });
    for compare in [&own, &other] {
        client.post("/v3/lease/keepalive", &json!({ "ID": lease }));
        client.post(
            "/v3/kv/txn",
            &json!({ "compare": [compare], "success": [{ "request_put": put }], "failure": [again] }),
        );
    }
    let changed =
        json!({ "target": "MOD", "mod_revision": taken["header"]["revision"], "key": config });
    let put = json!({ "key": config, "value": coded("{}") });
    client
        .post("/v3/kv/txn", &json!({ "compare": [changed], "success": [{ "request_put": put }] }));
    let delete = json!({ "request_delete_range": { "key": leader } });
    client.post("/v3/kv/txn", &json!({ "compare": [own], "success": [delete] }));
    let received = watch.events(4);

    // Patroni matches these error texts to decide that it must start over.
    client.post("/v3/kv/put", &json!({ "key": member, "value": "", "lease": "77" }));
    client.post("/v3/auth/authenticate", &json!({ "name": "a", "password": "b" }));
    client.post("/v3/lease/keepalive", &json!({ "ID": "77" }));
    client.post("/v3/kv/deleterange", &json!({ "key": all, "range_end": end }));
    client.record.extend(received);
    client.record
}

/// APISIX storing its routes: camelCase names, unquoted numbers, no `Content-Type`.
fn apisix(kind: &Kind) -> Vec<String> {
    let server = server(kind, &[]);
    let mut client = JsonClient::begin(server.address(), &[("User-Agent", "lua-resty-http/0.17")]);
    let routes = coded("/apisix/routes");
    let end = coded("/apisix/routet");
    let route = coded("/apisix/routes/1");
    let value = coded(r#"{"uri":"/get","upstream":{"nodes":{"127.0.0.1:1980":1}}}"#);
    client.post("/v3/kv/put", &json!({ "key": routes, "value": coded("\"init_dir\"") }));
    let absent = json!({ "target": "CREATE", "key": route, "createRevision": 0 });
    let put = json!({ "requestPut": { "key": route, "value": value } });
    client.post("/v3/kv/txn", &json!({ "compare": [absent], "success": [put] }));
    client.post("/v3/kv/txn", &json!({ "compare": [absent], "failure": [put] }));
    let range =
        json!({ "key": routes, "range_end": end, "limit": 10, "sort_order": 1, "sort_target": 2 });
    let known = client.post("/v3/kv/range", &range);
    client.post("/v3/kv/range", &json!({ "key": routes, "range_end": end, "count_only": true }));

    // Past events are sent at once, but still as one chunk per message.
    let mut watch = Watch::begin(
        server.address(),
        &json!({ "key": routes, "range_end": end, "start_revision": 2, "prev_kv": true }),
    );
    assert_eq!(known["header"]["revision"], "4");
    let mut received = watch.events(3);
    client.post("/v3/kv/deleterange", &json!({ "key": route, "prev_kv": true }));
    received.extend(watch.events(1));

    client.post("/v3/lease/grant", &json!({ "TTL": 60, "ID": 901 }));
    client.post("/v3/kv/put", &json!({ "key": route, "value": value, "lease": "901" }));
    client.post("/v3/lease/keepalive", &json!({ "ID": "901" }));
    client.post("/v3/kv/lease/timetolive", &json!({ "ID": "901", "keys": true }));
    client.post("/v3/lease/leases", &Value::Null);
    client.post("/v3/kv/lease/revoke", &json!({ "ID": "901" }));
    received.extend(watch.events(2));
    client.record.extend(received);
    client.record
}

/// A script that uses a lock and an election. `curl -d` labels every body as a form.
fn scripts(kind: &Kind) -> Vec<String> {
    let server = server(kind, &[]);
    let form = [("Content-Type", "application/x-www-form-urlencoded"), ("Accept", "*/*")];
    let mut client = JsonClient::begin(server.address(), &form);
    client.post("/v3/lease/grant", &json!({ "TTL": 600, "ID": "11" }));
    client.post("/v3/lease/grant", &json!({ "TTL": 600, "ID": "12" }));
    let lock = |lease: &str| json!({ "name": coded("job"), "lease": lease });
    let held = client.post("/v3/lock/lock", &lock("11"));
    client.post("/v3/lock/lock", &lock("77"));
    let mut waiting = KeepAlive::open(server.address());
    let waiter = std::thread::spawn(move || {
        let (status, response) = waiting.post("/v3/lock/lock", &[], &lock("12").to_string());
        let mut response = serde_json::from_str(&response).unwrap();
        tidy(&mut response);
        format!("the waiter => {status} {response}")
    });
    eventually("the waiter's key", || {
        let range = json!({ "key": coded("job/c"), "count_only": true });
        let (_, response) =
            KeepAlive::open(server.address()).post("/v3/kv/range", &[], &range.to_string());
        response.contains("count").then_some(())
    });
    client.post("/v3/lock/unlock", &json!({ "key": held["key"] }));
    client.record.push(waiter.join().unwrap());

    let name = coded("election");
    client.post("/v3/election/leader", &json!({ "name": name }));
    let won = client.post(
        "/v3/election/campaign",
        &json!({ "name": name, "lease": "11", "value": coded("first") }),
    );
    let mut observer = KeepAlive::open(server.address());
    assert_eq!(
        observer.begin("/v3/election/observe", &[], &json!({ "name": name }).to_string()),
        200
    );
    observer.head();
    let mut received = vec![observer.next_chunk().unwrap()];
    client.post(
        "/v3/election/proclaim",
        &json!({ "leader": won["leader"], "value": coded("second") }),
    );
    received.push(observer.next_chunk().unwrap());
    client.post("/v3/election/leader", &json!({ "name": name }));
    client.post("/v3/election/resign", &json!({ "leader": won["leader"] }));
    client.post("/v3/election/resign", &json!({ "leader": won["leader"] }));
    client.post("/v3/election/proclaim", &json!({ "leader": won["leader"], "value": "" }));
    for text in received {
        let mut leader = serde_json::from_str(&text).unwrap();
        tidy(&mut leader);
        client.record.push(leader.to_string());
    }
    client.record
}

fn compare(play: fn(&Kind) -> Vec<String>) {
    let folder = reference::patched();
    assert_same(&play(&Kind::Reference(folder)), &play(&Kind::Ours));
}

#[test]
#[ignore = "needs real etcd"]
fn patroni_gets_the_same_responses() {
    compare(patroni);
}

#[test]
#[ignore = "needs real etcd"]
fn apisix_gets_the_same_responses() {
    compare(apisix);
}

#[test]
#[ignore = "needs real etcd"]
fn lock_and_election_scripts_get_the_same_responses() {
    compare(scripts);
}
