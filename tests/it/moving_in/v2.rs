//! Import of v2 keys.

use std::collections::BTreeMap;

use serde_json::Value;

use super::go_etcd::{GoEtcd, releases, serves_v2};
use super::{assert_says, etcdctl_ok, etcdutl, import, try_etcdctl, try_import};
use crate::support::http::{request, send_form};
use crate::support::random::RngExt;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;
use fastrand::Rng;

const PATHS: [&str; 9] = ["a", "b", "a/b", "a/b/c", "a/_h", "_d", "_d/_e/f", "q", "sp%20ace"];

pub(super) fn send(address: &str, method: &str, path: &str, form: &str) -> Value {
    let response = send_form(address, method, &format!("/v2/keys/{path}"), form);
    serde_json::from_str(&response.body).unwrap_or_else(|_| panic!("{}", response.body))
}

pub(super) fn get(address: &str, path: &str) -> Value {
    send(address, "GET", path, "")
}

pub(super) fn index(address: &str) -> i64 {
    let headers = request(address, "GET", "/v2/keys/").headers;
    headers.iter().find(|(name, _)| name == "x-etcd-index").unwrap().1.parse().unwrap()
}

/// All nodes that [`write_at_random`] may have left, without their changing `ttl` field.
pub(super) fn nodes(address: &str) -> BTreeMap<String, Value> {
    let tops = PATHS.iter().chain(&["", "_d/_e"]);
    let tops = tops.map(|path| get(address, &format!("{path}?recursive=true"))["node"].clone());
    let mut unread: Vec<Value> = tops.collect();
    let mut found = BTreeMap::new();
    while let Some(mut node) = unread.pop() {
        let Some(fields) = node.as_object_mut() else { continue };
        unread.extend(fields.remove("nodes").iter().flat_map(|it| it.as_array().unwrap().clone()));
        assert_eq!(fields.remove("ttl").is_some(), fields.contains_key("expiration"));
        if let Some(key) = node["key"].as_str() {
            found.insert(key.to_owned(), node.clone());
        }
    }
    found
}

/// A node without the seconds that it has left, which change between two requests.
fn without_ttl(node: &Value) -> Value {
    let mut fields = node.as_object().unwrap().clone();
    assert_eq!(fields.remove("ttl").is_some(), fields.contains_key("expiration"), "{node}");
    fields.into()
}

/// Sends random v2 writes of all kinds, many of which fail.
pub(super) fn write_at_random(address: &str, seed: u64, count: usize) {
    let mut random = Rng::with_seed(seed);
    for _ in 0..count {
        let path = random.pick(&PATHS);
        let modified = get(address, path)["node"]["modifiedIndex"].as_u64().unwrap_or(1);
        let condition = random.weighted(&[
            (8, String::new()),
            (2, "prevExist=true".to_owned()),
            (1, "prevExist=false".to_owned()),
            (3, format!("prevIndex={modified}")),
            (1, format!("prevIndex={}", modified + 1)),
            (2, "prevValue=v1".to_owned()),
        ]);
        let value = format!("value=v{}", random.u64(..3));
        let (method, query, form) = random.weighted(&[
            (6, ("PUT", "", &*value)),
            (1, ("PUT", "", "value=%FF%C3%A9")),
            (2, ("PUT", "ttl=5000", &*value)),
            (2, ("PUT", "ttl=6000&refresh=true", "")),
            (2, ("PUT", "dir=true", "")),
            (2, ("PUT", "dir=true&ttl=7000", "")),
            (2, ("POST", "", &*value)),
            (2, ("DELETE", "", "")),
            (1, ("DELETE", "dir=true", "")),
            (1, ("DELETE", "recursive=true", "")),
        ]);
        send(address, method, &format!("{path}?{query}&{condition}"), form);
    }
}

/// Asserts that indexes, in-order keys and watches continue for a v2 client. `last` is the old
/// cluster's index; `queue` must have one entry from there.
pub(super) fn assert_goes_on(address: &str, last: i64) {
    let now = index(address);
    assert!(now >= last, "{now} after {last}");
    assert_eq!(get(address, &format!("queue?wait=true&waitIndex={last}"))["errorCode"], 401);
    let old = get(address, "queue")["node"]["nodes"][0].clone();
    let new = send(address, "POST", "queue", "value=new")["node"].clone();
    let old_key = old["key"].as_str().unwrap();
    let new_key = new["key"].as_str().unwrap();
    assert!(new_key > old_key && new["modifiedIndex"].as_i64().unwrap() > last, "{old} {new}");
    let event = get(address, &format!("queue?wait=true&recursive=true&waitIndex={}", last + 1));
    assert_eq!(event["node"], new);
    for node in [old, new] {
        let key = node["key"].as_str().unwrap().trim_start_matches('/');
        let swap = format!("value=swapped&prevIndex={}", node["modifiedIndex"]);
        let swapped = send(address, "PUT", key, &swap);
        assert_eq!(without_ttl(&swapped["prevNode"]), without_ttl(&node), "{swapped}");
        assert_eq!(swapped["node"]["createdIndex"], node["createdIndex"]);
        assert_eq!(swapped["node"]["modifiedIndex"], index(address));
        assert_eq!(send(address, "PUT", key, &swap)["errorCode"], 101);
    }
}

/// The v2 part of the summary that the tools should print for these nodes.
pub(super) fn counted(nodes: &BTreeMap<String, Value>) -> String {
    let having = |field: &str| nodes.values().filter(|node| node.get(field).is_some()).count();
    let keys = having("value");
    let directories = having("dir");
    let ttls = having("expiration");
    format!("v2 keys {keys}, v2 directories {directories}, v2 TTLs {ttls}")
}

/// Makes an accepted membership change, which advances the v2 index, and a refused one.
fn change_members(old: &GoEtcd) {
    let id = old.ctl("member list");
    let id = id.split(',').next().unwrap();
    let url = &old.peer_url;
    old.ctl(&format!("member update {id} --peer-urls={url}"));
    assert!(!try_etcdctl(&old.address, &format!("member update 1234 --peer-urls={url}")).0);
}

#[test]
#[ignore = "needs real etcd"]
fn keys_directories_ttls_and_indexes_come_along() {
    let releases = releases().into_iter().filter(|release| serves_v2(release));
    // Test with the v2 data only in the WAL, and in a `.snap` file followed by WAL entries.
    let cases = releases.flat_map(|it| [(it.clone(), 100_000), (it, 70)]);
    for (seed, (release, count)) in (1..).zip(cases) {
        let snapshots = format!("--snapshot-count={count}");
        let mut old = GoEtcd::start(&release, &["--enable-v2", &snapshots]);
        send(&old.address, "PUT", "brief", "dir=true&ttl=1");
        send(&old.address, "PUT", "brief/inside", "value=1&ttl=5000");
        old.ctl("put k v");
        write_at_random(&old.address, seed, 60);
        eventually("expiry", || {
            get(&old.address, "brief")["node"]["expiration"].is_null().then_some(())
        });
        change_members(&old);
        old.restart();
        write_at_random(&old.address, seed + 100, 60);
        // Only some releases accept a new TTL for a directory.
        send(&old.address, "PUT", "queue", "dir=true");
        send(&old.address, "PUT", "queue", "dir=true&prevExist=true&ttl=5000");
        send(&old.address, "POST", "queue", "value=old");
        let expected = nodes(&old.address);
        let last = index(&old.address);
        old.process.kill();

        let (mut ours, said) = import(&old.data(), &[]);
        assert_eq!(nodes(ours.address()), expected, "{release:?} {snapshots}");
        assert_says(&said, &format!("keys 1, leases 0, users 0, roles 0, {}", counted(&expected)));
        ours.restart();
        assert_goes_on(ours.address(), last);
        assert_eq!(etcdctl_ok(ours.address(), "get k --rev=2"), "k\nv\n");
    }
}

#[test]
#[ignore = "needs real etcd"]
fn an_imported_key_expires_also_under_an_alarm_and_with_users() {
    let mut old = GoEtcd::start(&reference::patched(), &["--enable-v2", "--bcrypt-cost=4"]);
    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        old.ctl(line);
    }
    old.ctl("freeze --user=root:pw");
    send(&old.address, "PUT", "long", "value=1&ttl=5000");
    send(&old.address, "PUT", "brief", "value=1&ttl=3");
    old.process.kill();
    let (ours, _) = import(&old.data(), &[]);
    eventually("expiry", || (get(ours.address(), "brief")["errorCode"] == 100).then_some(()));
    assert!(get(ours.address(), "long")["node"]["ttl"].as_i64().unwrap() > 4000);
}

/// Enables v2 authentication, with user `root` and password `pw`.
pub(super) fn guard(address: &str) {
    let root =
        send_form(address, "PUT", "/v2/auth/users/root", r#"{"user":"root","password":"pw"}"#);
    assert_eq!(root.status, 201, "{}", root.body);
    assert_eq!(request(address, "PUT", "/v2/auth/enable").status, 200);
}

#[test]
#[ignore = "needs real etcd"]
fn users_of_version_2_are_left_behind_only_with_consent() {
    let mut old = GoEtcd::start(&reference::patched(), &["--enable-v2"]);
    send(&old.address, "PUT", "k", "value=1");
    guard(&old.address);
    old.process.kill();
    let lost = "v2 users 1, v2 roles 1, v2 authentication enabled";
    let refused = try_import(&old.data(), &[]).unwrap_err();
    assert_says(&refused, lost);
    assert_says(&refused, "--drop-v2-auth");
    let (ours, said) = import(&old.data(), &["--drop-v2-auth"]);
    assert_says(&said, lost);
    assert_eq!(get(ours.address(), "k")["node"]["value"], "1");
}

#[test]
fn check_v2store_finds_such_keys_in_our_own_directory() {
    let mut ours = Server::start_with(&Kind::Ours, "http", &["--enable-v2"]);
    let check = |ours: &Server| etcdutl(ours.home(), &["check", "v2store", "--data-dir=data"]);
    etcdctl_ok(ours.address(), "put k v");
    ours.process.kill();
    assert_eq!(
        check(&ours),
        (true, "No custom content found in both v2store and WAL records.\n".into())
    );
    ours.restart();
    send(ours.address(), "PUT", "dir/k", "value=1");
    ours.process.kill();
    let (is_clean, said) = check(&ours);
    assert!(!is_clean);
    assert_says(&said, "detected custom content in v2store: 2 keys and directories");
}
