//! `etcdutl` on data of real etcd: a server on a restored or imported directory must respond like
//! the source.

mod files;
mod follow;
mod handover;
mod import;
mod memory;
mod planted;
mod running_clients;
mod unfinished;

use std::path::Path;
use std::process::{Command, Output};
use std::sync::OnceLock;
use std::{fs, thread};

use serde_json::Value;

use crate::support::cluster::{Cluster, Plan};
use crate::support::reference;
use crate::support::server::{ALONE, Kind, Server};
use crate::support::wait::eventually;

/// Real etcd in each available version.
fn references() -> Vec<Kind> {
    [reference::folder(), reference::patched()].map(Kind::Reference).into()
}

fn run(kind: &Kind, program: &str, words: &[&str]) -> Output {
    let mut command = Command::new(kind.program(program));
    if program == "etcdctl" {
        command.args(["--dial-timeout=20s", "--command-timeout=20s"]);
    }
    command.env_clear().args(words).output().unwrap()
}

fn etcdutl(home: &Path, words: &[&str]) -> Output {
    let program = Kind::Ours.program("etcdutl");
    Command::new(program).env_clear().current_dir(home).args(words).output().unwrap()
}

fn out(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn err(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs `etcdctl` as root and returns its JSON output, without the fields that identify the server.
fn query(tool: &Kind, server: &str, words: &str) -> Value {
    let endpoints = format!("--endpoints={server}");
    let words: Vec<&str> = words.split(' ').collect();
    let words = [&words[..], &["-w", "json", "--user=root:pw", &endpoints]].concat();
    let response = run(tool, "etcdctl", &words);
    let mut value: Value = serde_json::from_slice(&response.stdout)
        .unwrap_or_else(|_| Value::String(err(&response).lines().last().unwrap_or("").to_owned()));
    forget(&mut value);
    value
}

fn forget(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for name in ["raft_term", "Endpoint", "member_id", "cluster_id", "hash_revision"] {
                fields.remove(name);
            }
            fields.values_mut().for_each(forget);
        }
        Value::Array(items) => items.iter_mut().for_each(forget),
        _ => {}
    }
}

/// Starts a server with a low bcrypt cost, so that concurrent logins are fast.
fn start(kind: &Kind) -> Server {
    Server::start_with(kind, "http", &["--bcrypt-cost=4"])
}

/// Creates every kind of data that a snapshot holds: history, a compaction, leases, users and
/// roles.
fn populate(tool: &Kind, server: &str) {
    let endpoints = format!("--endpoints={server}");
    let run = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        let ended = run(tool, "etcdctl", &[&words[..], &[&endpoints]].concat());
        assert!(ended.status.success(), "{line}: {}", err(&ended));
        out(&ended)
    };
    for number in 0..9 {
        run(&format!("put k{} value-{number}", number % 5));
    }
    run("del k1 k3");
    run("put k1 again");
    let lease = run("lease grant 5000");
    let lease = lease.split(' ').nth(1).unwrap().to_owned();
    run(&format!("put leased yes --lease={lease}"));
    run("lease grant 700");
    run("compaction --physical 9");
    run("del k2");
    run(&format!("put big {}", "x".repeat(20_000)));
    run("user add root:pw");
    run("user grant-role root root");
    run("role add reader");
    run("role grant-permission --prefix=true reader read k");
    run("user add someone:secret");
    run("user grant-role someone reader");
    run("user add certified --no-password");
    run("auth enable");
}

fn save(tool: &Kind, server: &str, path: &Path) {
    let words = ["snapshot", "save", path.to_str().unwrap(), "--user=root:pw", "--endpoints"];
    let saved = run(tool, "etcdctl", &[&words[..], &[server]].concat());
    assert!(saved.status.success(), "{}", err(&saved));
}

/// A snapshot of real etcd, made once for all tests that need only the file.
fn snapshot() -> (Kind, &'static [u8]) {
    static SAVED: OnceLock<Vec<u8>> = OnceLock::new();
    let real = Kind::Reference(reference::folder());
    let saved = SAVED.get_or_init(|| {
        let source = start(&real);
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("s.db");
        populate(&real, source.address());
        save(&real, source.address(), &path);
        fs::read(path).unwrap()
    });
    (real, saved)
}

/// Asserts that two servers have the same history, leases, users and roles.
fn compare(tool: &Kind, source: &str, ours: &str) {
    let mut commands = vec![
        "endpoint hashkv".to_owned(),
        "user list".to_owned(),
        "role get reader".to_owned(),
        "user get someone".to_owned(),
        "user get certified".to_owned(),
        "auth status".to_owned(),
        "alarm list".to_owned(),
        "lease list".to_owned(),
    ];
    // Read every revision from before the compaction to beyond the newest.
    let newest = query(tool, source, "get a")["header"]["revision"].as_i64().unwrap();
    commands.extend((8..=newest + 1).map(|revision| format!("get a z --rev={revision}")));
    let leases = query(tool, source, "lease list");
    let leases = leases["leases"].as_array().unwrap();
    assert_eq!(leases.len(), 2);
    let ids = leases.iter().map(|lease| lease["id"].as_i64().unwrap());
    commands.extend(ids.map(|id| format!("lease timetolive {id:x} --keys")));
    thread::scope(|scope| {
        for some in commands.chunks(commands.len().div_ceil(4)) {
            scope.spawn(move || {
                for command in some {
                    let [mut expected, mut got] =
                        [source, ours].map(|server| query(tool, server, command));
                    if command.contains("timetolive") {
                        // The remaining TTL changes over time, so only check that it is plausible.
                        for response in [&mut expected, &mut got] {
                            let left = response.as_object_mut().unwrap().remove("ttl");
                            assert!(left.unwrap().as_i64().unwrap() > 500, "{response}");
                        }
                    }
                    if command == "alarm list" {
                        // etcd 3.4 sends no header here.
                        for response in [&mut expected, &mut got] {
                            response.as_object_mut().unwrap().remove("header");
                        }
                    }
                    assert_eq!(expected, got, "{command}");
                }
            });
        }
    });
}

#[test]
#[ignore = "needs real etcd"]
fn a_restored_server_responds_like_the_saved_one() {
    for real in references() {
        let source = start(&real);
        let home = tempfile::tempdir().unwrap();
        populate(&real, source.address());
        save(&real, source.address(), &home.path().join("s.db"));
        let restored = etcdutl(
            home.path(),
            &[
                "snapshot",
                "restore",
                "s.db",
                "--data-dir=data",
                &format!("--initial-cluster=default={ALONE}"),
                &format!("--initial-advertise-peer-urls={ALONE}"),
            ],
        );
        assert!(restored.status.success(), "{}", err(&restored));
        let mut ours = Server::start_on(&Kind::Ours, home, &[]);
        compare(&real, source.address(), ours.address());
        let words = ["get", "k1", "--user=someone:secret", "--endpoints", ours.address()];
        let login = run(&real, "etcdctl", &words);
        assert_eq!(out(&login), "k1\nagain\n", "{}", err(&login));
        let written = query(&real, ours.address(), "put after x");
        ours.restart();
        let read = query(&real, ours.address(), "get after");
        assert_eq!(read["kvs"][0]["mod_revision"], written["header"]["revision"]);
    }
}

#[test]
#[ignore = "needs real etcd"]
fn a_restored_cluster_of_three_serves() {
    let (real, saved) = snapshot();
    let mut cluster = Cluster::found(Plan::of(3).steady());
    let everybody = cluster.entries(0..3);
    let mut newest = 0;
    for member in &cluster.members {
        fs::write(member.home().join("s.db"), saved).unwrap();
        let status = out(&etcdutl(member.home(), &["snapshot", "status", "s.db", "-w", "json"]));
        newest = serde_json::from_str::<Value>(&status).unwrap()["revision"].as_i64().unwrap();
        let restored = etcdutl(
            member.home(),
            &[
                "snapshot",
                "restore",
                "s.db",
                "--data-dir=data",
                &format!("--name={}", member.name),
                &format!("--initial-cluster={everybody}"),
                "--initial-cluster-token=test-cluster",
                &format!("--initial-advertise-peer-urls={}", member.peer_url()),
                "--bump-revision=1000",
                "--mark-compacted",
            ],
        );
        assert!(restored.status.success(), "{}", err(&restored));
    }
    start_all(&real, &mut cluster);
    for member in &cluster.members {
        let address = member.client_address();
        let old = query(&real, &address, &format!("get k1 --rev={newest}"));
        assert!(old.to_string().contains("has been compacted"), "{old}");
        let written = query(&real, &address, &format!("put {} x", member.name));
        assert!(written["header"]["revision"].as_i64().unwrap() > newest + 1000, "{written}");
        let kept = query(&real, &address, "get k1");
        assert_eq!(kept["kvs"][0]["version"], 1, "{kept}");
    }
}

/// Starts all members, and waits until each serves a read for root.
fn start_all(tool: &Kind, cluster: &mut Cluster) {
    for member in 0..cluster.members.len() {
        cluster.launch(member);
    }
    for member in &cluster.members {
        let address = member.client_address();
        eventually("a member to serve", || {
            query(tool, &address, "get k1")["header"].is_object().then_some(())
        });
    }
}
