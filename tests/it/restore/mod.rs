//! `etcdutl` on data of real etcd: a server on a restored directory must respond like the
//! source.

mod files;
mod memory;
mod owners;
mod planted;
mod running_clients;
mod unfinished;

use std::fs;
use std::path::Path;
use std::sync::OnceLock;

use serde_json::Value;

use crate::support::cluster::{Cluster, Plan};
use crate::support::command::{err, etcdutl, out};
use crate::support::reference;
use crate::support::sample::{compare, populate, query, references, run, start, start_all};
use crate::support::server::{ALONE, Kind, Server};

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
