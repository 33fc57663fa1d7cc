//! `etcdutl` with what real etcd wrote: a server on a restored or imported directory answers as the one that it comes
//! from.

mod files;
mod follow;
mod import;
mod memory;
mod running_clients;

use std::path::Path;
use std::process::{Command, Output};
use std::sync::OnceLock;
use std::{fs, thread};

use serde_json::Value;

use crate::support::cluster::{Cluster, Plan};
use crate::support::reference;
use crate::support::server::{ALONE, Kind, Server};
use crate::support::wait::eventually;

/// Real etcd in the versions there are.
fn references() -> Vec<Kind> {
    [reference::folder(), reference::patched()].map(Kind::Reference).into()
}

fn run(kind: &Kind, program: &str, words: &[&str]) -> Output {
    Command::new(kind.program(program)).env_clear().args(words).output().unwrap()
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

/// What the real tool prints of a server, as root, but for what belongs to the server and not to its state.
fn ask(tool: &Kind, server: &str, words: &str) -> Value {
    let endpoints = format!("--endpoints={server}");
    let words: Vec<&str> = words.split(' ').collect();
    let words = [&words[..], &["-w", "json", "--user=root:pw", &endpoints]].concat();
    let answer = run(tool, "etcdctl", &words);
    let mut value: Value = serde_json::from_slice(&answer.stdout)
        .unwrap_or_else(|_| Value::String(err(&answer).lines().last().unwrap_or("").to_owned()));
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

/// A server at which many can log in at once.
fn start(kind: &Kind) -> Server {
    Server::start_with(kind, "http", &["--bcrypt-cost=4"])
}

/// Lets a server live through everything that a snapshot keeps.
fn live_through(tool: &Kind, server: &str) {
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

/// A snapshot of real etcd, made once for all tests that need no more than the file.
fn snapshot() -> (Kind, &'static [u8]) {
    static SAVED: OnceLock<Vec<u8>> = OnceLock::new();
    let real = Kind::Reference(reference::folder());
    let saved = SAVED.get_or_init(|| {
        let (source, home) = (start(&real), tempfile::tempdir().unwrap());
        let path = home.path().join("s.db");
        live_through(&real, source.address());
        save(&real, source.address(), &path);
        fs::read(path).unwrap()
    });
    (real, saved)
}

/// Whether two servers have the same history, leases, users and roles.
fn compare(tool: &Kind, source: &str, ours: &str) {
    let mut questions = vec![
        "endpoint hashkv".to_owned(),
        "user list".to_owned(),
        "role get reader".to_owned(),
        "user get someone".to_owned(),
        "user get certified".to_owned(),
        "auth status".to_owned(),
        "alarm list".to_owned(),
        "lease list".to_owned(),
    ];
    // From before the compaction until after the newest revision.
    let newest = ask(tool, source, "get a")["header"]["revision"].as_i64().unwrap();
    questions.extend((8..=newest + 1).map(|revision| format!("get a z --rev={revision}")));
    let leases = ask(tool, source, "lease list");
    let leases = leases["leases"].as_array().unwrap();
    assert_eq!(leases.len(), 2);
    let ids = leases.iter().map(|lease| lease["id"].as_i64().unwrap());
    questions.extend(ids.map(|id| format!("lease timetolive {id:x} --keys")));
    thread::scope(|scope| {
        for some in questions.chunks(questions.len().div_ceil(4)) {
            scope.spawn(move || {
                for question in some {
                    let [mut expected, mut got] =
                        [source, ours].map(|server| ask(tool, server, question));
                    if question.contains("timetolive") {
                        // It runs.
                        for answer in [&mut expected, &mut got] {
                            let left = answer.as_object_mut().unwrap().remove("ttl");
                            assert!(left.unwrap().as_i64().unwrap() > 500, "{answer}");
                        }
                    }
                    if question == "alarm list" {
                        // etcd 3.4 answers without one.
                        for answer in [&mut expected, &mut got] {
                            answer.as_object_mut().unwrap().remove("header");
                        }
                    }
                    assert_eq!(expected, got, "{question}");
                }
            });
        }
    });
}

#[test]
#[ignore = "needs real etcd"]
fn a_restored_server_answers_as_the_one_that_was_saved() {
    for real in references() {
        let (source, home) = (start(&real), tempfile::tempdir().unwrap());
        live_through(&real, source.address());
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
        let written = ask(&real, ours.address(), "put after x");
        ours.restart();
        let read = ask(&real, ours.address(), "get after");
        assert_eq!(read["kvs"][0]["mod_revision"], written["header"]["revision"]);
    }
}

#[test]
#[ignore = "needs real etcd"]
fn a_restored_cluster_of_three_serves() {
    let (real, saved) = snapshot();
    let mut cluster = Cluster::found(Plan::of(3));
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
        let old = ask(&real, &address, &format!("get k1 --rev={newest}"));
        assert!(old.to_string().contains("has been compacted"), "{old}");
        let written = ask(&real, &address, &format!("put {} x", member.name));
        assert!(written["header"]["revision"].as_i64().unwrap() > newest + 1000, "{written}");
        let kept = ask(&real, &address, "get k1");
        assert_eq!(kept["kvs"][0]["version"], 1, "{kept}");
    }
}

/// Starts all members and waits until root is answered by each.
fn start_all(tool: &Kind, cluster: &mut Cluster) {
    for member in 0..cluster.members.len() {
        cluster.launch(member);
    }
    for member in &cluster.members {
        let address = member.client_address();
        eventually("a member to serve", || {
            ask(tool, &address, "get k1")["header"].is_object().then_some(())
        });
    }
}
