//! What programs send that speak JSON to etcd, in the form and over the connections they use: Patroni, APISIX by way of
//! lua-resty-etcd, and scripts with `curl`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::gateway::{server, tidy};
use crate::compat::assert_same;
use crate::support::http::Kept;
use crate::support::reference;
use crate::support::server::Kind;
use crate::support::wait::eventually;

fn coded(text: &str) -> String {
    STANDARD.encode(text)
}

/// A conversation over one connection that stays, with what was answered.
struct Talk {
    connection: Kept,
    headers: Vec<(&'static str, String)>,
    record: Vec<String>,
}

impl Talk {
    fn begin(address: &str, headers: &[(&'static str, &str)]) -> Self {
        let headers = headers.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        Self { connection: Kept::open(address), headers, record: Vec::new() }
    }

    fn ask(&mut self, path: &str, body: &Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let headers: Vec<_> = self.headers.iter().map(|(name, value)| (*name, &**value)).collect();
        let (status, answer) = self.connection.post(path, &headers, &body);
        let answer: Value = serde_json::from_str(&answer).unwrap();
        let mut tidied = answer.clone();
        tidy(&mut tidied);
        self.record.push(format!("{path} {body} => {status} {tidied}"));
        answer
    }
}

/// A watch on a connection of its own, each message of which has to be one piece.
struct Watch(Kept);

impl Watch {
    fn begin(address: &str, create: &Value) -> Self {
        let mut connection = Kept::open(address);
        let body = json!({ "create_request": create }).to_string();
        assert_eq!(connection.begin("/v3/watch", &[], &body), 200);
        assert_eq!(connection.head(), None);
        let mut watch = Self(connection);
        assert_eq!(watch.next()["result"]["created"], true);
        watch
    }

    fn next(&mut self) -> Value {
        serde_json::from_str(&self.0.piece().unwrap()).unwrap()
    }

    /// Waits for so many events. How many come together is a matter of time.
    fn events(&mut self, count: usize) -> Vec<String> {
        let mut events: Vec<String> = Vec::new();
        while events.len() < count {
            let told = self.next();
            let told = told["result"]["events"].as_array().unwrap();
            events.extend(told.iter().map(Value::to_string));
        }
        events
    }
}

/// The life of a cluster that Patroni keeps: members, a leader, its renewal, its end.
fn patroni(kind: &Kind) -> Vec<String> {
    let server = server(kind, &[]);
    let headers = [("user-agent", "Patroni/4.0"), ("Content-Type", "application/json")];
    let mut talk = Talk::begin(server.address(), &headers);
    let [all, end, leader, member, config] =
        ["", "\0", "leader", "members/a", "config"].map(|name| match name {
            "\0" => coded("/service/batman0"),
            name => coded(&format!("/service/batman/{name}")),
        });
    talk.ask("/v3/cluster/member/list", &json!({}));
    talk.ask("/v3/lease/grant", &json!({ "TTL": 30, "ID": "901" }));
    let lease = "901";
    let known =
        talk.ask("/v3/kv/range", &json!({ "key": all, "range_end": end, "serializable": true }));
    let revision = &known["header"]["revision"];
    let mut watch = Watch::begin(
        server.address(),
        &json!({ "key": all, "range_end": end, "start_revision": revision, "filters": [] }),
    );

    let put = json!({ "key": member, "value": coded("{\"role\":\"master\"}"), "lease": lease });
    talk.ask("/v3/kv/put", &put);
    let put = json!({ "key": leader, "value": coded("a"), "lease": lease });
    let absent = json!({ "target": "CREATE", "create_revision": "0", "key": leader });
    let take = json!({ "compare": [absent], "success": [{ "request_put": put }] });
    let taken = talk.ask("/v3/kv/txn", &take);
    talk.ask("/v3/kv/txn", &take);
    let own = json!({ "key": leader, "target": "VALUE", "value": coded("a") });
    let other = json!({ "key": leader, "target": "VALUE", "value": coded("b") });
    let again = json!({ "request_txn": take });
    for compare in [&own, &other] {
        talk.ask("/v3/lease/keepalive", &json!({ "ID": lease }));
        talk.ask(
            "/v3/kv/txn",
            &json!({ "compare": [compare], "success": [{ "request_put": put }], "failure": [again] }),
        );
    }
    let changed =
        json!({ "target": "MOD", "mod_revision": taken["header"]["revision"], "key": config });
    let put = json!({ "key": config, "value": coded("{}") });
    talk.ask("/v3/kv/txn", &json!({ "compare": [changed], "success": [{ "request_put": put }] }));
    let delete = json!({ "request_delete_range": { "key": leader } });
    talk.ask("/v3/kv/txn", &json!({ "compare": [own], "success": [delete] }));
    let told = watch.events(4);

    // By these words it finds out that it has to begin anew.
    talk.ask("/v3/kv/put", &json!({ "key": member, "value": "", "lease": "77" }));
    talk.ask("/v3/auth/authenticate", &json!({ "name": "a", "password": "b" }));
    talk.ask("/v3/lease/keepalive", &json!({ "ID": "77" }));
    talk.ask("/v3/kv/deleterange", &json!({ "key": all, "range_end": end }));
    talk.record.extend(told);
    talk.record
}

/// A gateway that keeps its routes in etcd: tables in camelCase, numbers as they are, no Content-Type.
fn apisix(kind: &Kind) -> Vec<String> {
    let server = server(kind, &[]);
    let mut talk = Talk::begin(server.address(), &[("User-Agent", "lua-resty-http/0.17")]);
    let (routes, end, route) =
        (coded("/apisix/routes"), coded("/apisix/routet"), coded("/apisix/routes/1"));
    let value = coded(r#"{"uri":"/get","upstream":{"nodes":{"127.0.0.1:1980":1}}}"#);
    talk.ask("/v3/kv/put", &json!({ "key": routes, "value": coded("\"init_dir\"") }));
    let absent = json!({ "target": "CREATE", "key": route, "createRevision": 0 });
    let put = json!({ "requestPut": { "key": route, "value": value } });
    talk.ask("/v3/kv/txn", &json!({ "compare": [absent], "success": [put] }));
    talk.ask("/v3/kv/txn", &json!({ "compare": [absent], "failure": [put] }));
    let range =
        json!({ "key": routes, "range_end": end, "limit": 10, "sort_order": 1, "sort_target": 2 });
    let known = talk.ask("/v3/kv/range", &range);
    talk.ask("/v3/kv/range", &json!({ "key": routes, "range_end": end, "count_only": true }));

    // What has happened comes at once, and still message by message.
    let mut watch = Watch::begin(
        server.address(),
        &json!({ "key": routes, "range_end": end, "start_revision": 2, "prev_kv": true }),
    );
    assert_eq!(known["header"]["revision"], "4");
    let mut told = watch.events(3);
    talk.ask("/v3/kv/deleterange", &json!({ "key": route, "prev_kv": true }));
    told.extend(watch.events(1));

    talk.ask("/v3/lease/grant", &json!({ "TTL": 60, "ID": 901 }));
    talk.ask("/v3/kv/put", &json!({ "key": route, "value": value, "lease": "901" }));
    talk.ask("/v3/lease/keepalive", &json!({ "ID": "901" }));
    talk.ask("/v3/kv/lease/timetolive", &json!({ "ID": "901", "keys": true }));
    talk.ask("/v3/lease/leases", &Value::Null);
    talk.ask("/v3/kv/lease/revoke", &json!({ "ID": "901" }));
    told.extend(watch.events(2));
    talk.record.extend(told);
    talk.record
}

/// A script that waits for a lock, works, and goes: `curl -d` calls everything a form.
fn scripts(kind: &Kind) -> Vec<String> {
    let server = server(kind, &[]);
    let form = [("Content-Type", "application/x-www-form-urlencoded"), ("Accept", "*/*")];
    let mut talk = Talk::begin(server.address(), &form);
    talk.ask("/v3/lease/grant", &json!({ "TTL": 600, "ID": "11" }));
    talk.ask("/v3/lease/grant", &json!({ "TTL": 600, "ID": "12" }));
    let lock = |lease: &str| json!({ "name": coded("job"), "lease": lease });
    let held = talk.ask("/v3/lock/lock", &lock("11"));
    talk.ask("/v3/lock/lock", &lock("77"));
    let mut waiting = Kept::open(server.address());
    let waiter = std::thread::spawn(move || {
        let (status, answer) = waiting.post("/v3/lock/lock", &[], &lock("12").to_string());
        let mut answer = serde_json::from_str(&answer).unwrap();
        tidy(&mut answer);
        format!("the waiter => {status} {answer}")
    });
    eventually("the waiter's key", || {
        let range = json!({ "key": coded("job/c"), "count_only": true });
        let (_, answer) =
            Kept::open(server.address()).post("/v3/kv/range", &[], &range.to_string());
        answer.contains("count").then_some(())
    });
    talk.ask("/v3/lock/unlock", &json!({ "key": held["key"] }));
    talk.record.push(waiter.join().unwrap());

    let name = coded("election");
    talk.ask("/v3/election/leader", &json!({ "name": name }));
    let won = talk.ask(
        "/v3/election/campaign",
        &json!({ "name": name, "lease": "11", "value": coded("first") }),
    );
    let mut observer = Kept::open(server.address());
    assert_eq!(
        observer.begin("/v3/election/observe", &[], &json!({ "name": name }).to_string()),
        200
    );
    observer.head();
    let mut told = vec![observer.piece().unwrap()];
    talk.ask(
        "/v3/election/proclaim",
        &json!({ "leader": won["leader"], "value": coded("second") }),
    );
    told.push(observer.piece().unwrap());
    talk.ask("/v3/election/leader", &json!({ "name": name }));
    talk.ask("/v3/election/resign", &json!({ "leader": won["leader"] }));
    talk.ask("/v3/election/resign", &json!({ "leader": won["leader"] }));
    talk.ask("/v3/election/proclaim", &json!({ "leader": won["leader"], "value": "" }));
    for text in told {
        let mut leader = serde_json::from_str(&text).unwrap();
        tidy(&mut leader);
        talk.record.push(leader.to_string());
    }
    talk.record
}

fn compare(play: fn(&Kind) -> Vec<String>) {
    let folder = reference::patched();
    assert_same(&play(&Kind::Reference(folder)), &play(&Kind::Ours));
}

#[test]
#[ignore = "needs real etcd"]
fn patroni_is_told_the_same() {
    compare(patroni);
}

#[test]
#[ignore = "needs real etcd"]
fn apisix_is_told_the_same() {
    compare(apisix);
}

#[test]
#[ignore = "needs real etcd"]
fn scripts_with_locks_and_elections_are_told_the_same() {
    compare(scripts);
}
