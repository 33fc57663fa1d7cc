//! A server with a sample of every kind of data, and the comparison of a copy with it.

use std::path::Path;
use std::process::{Command, Output};
use std::thread;

use serde_json::Value;

use super::cluster::Cluster;
use super::command::{err, out};
use super::process::Process;
use super::reference;
use super::server::{Kind, Server};
use super::wait::eventually;

/// Real etcd in each available version.
pub(crate) fn references() -> Vec<Kind> {
    [reference::folder(), reference::patched()].map(Kind::Reference).into()
}

pub(crate) fn run(kind: &Kind, program: &str, words: &[&str]) -> Output {
    let mut command = Command::new(kind.program(program));
    if program == "etcdctl" {
        command.args(["--dial-timeout=20s", "--command-timeout=20s"]);
    }
    command.env_clear().args(words).output().unwrap()
}

/// Runs `etcdctl` as root and returns its JSON output, without the fields that identify the server.
pub(crate) fn query(tool: &Kind, server: &str, words: &str) -> Value {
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
pub(crate) fn start(kind: &Kind) -> Server {
    Server::start_with(kind, "http", &["--bcrypt-cost=4"])
}

/// Starts all members, and waits until each serves a read for root.
pub(crate) fn start_all(tool: &Kind, cluster: &mut Cluster) {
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

/// Creates every kind of data that a snapshot holds: history, a compaction, leases, users and
/// roles.
pub(crate) fn populate(tool: &Kind, server: &str) {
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

/// Asserts that two servers have the same history, leases, users and roles.
pub(crate) fn compare(tool: &Kind, source: &str, ours: &str) {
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

pub(crate) fn follow(source: &str, home: &Path, more: &[&str]) -> Process {
    let mut command = Command::new(Kind::Ours.program("etcdctl"));
    let endpoints = format!("--endpoints={source}");
    // `--user` has no effect on a server without authentication.
    let words = ["follow", "--data-dir=data", "--user=root:pw", &endpoints];
    command.env_clear().current_dir(home).args(words).args(more);
    Process::start(&mut command)
}
