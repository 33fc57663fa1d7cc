//! `etcdutl` on snapshot files, both intact and damaged.

use std::fs;
use std::path::Path;
use std::process::Output;

use etcd::storage::bbolt::read::Bolt;
use serde_json::Value;

use super::{save, snapshot};
use crate::support::command::{err, etcdutl, out};
use crate::support::sample::{populate, query, references, run, start};
use crate::support::server::{ALONE, Kind, Server};
use crate::support::wait::eventually;
use crate::support::{http, reference};

/// The sorted file names in a directory.
fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    let mut names: Vec<String> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Runs real `etcdutl`, then ours at the same level.
fn run_both(real: &Kind, words: &[&str]) -> [Output; 2] {
    let level = reference::level_of(real.program("etcd").parent().unwrap());
    let mut ours = Kind::Ours.command("etcdutl");
    ours.env("ETCDUTL_EMULATED_VERSION", level.minor()).args(words);
    [run(real, "etcdutl", words), ours.output().unwrap()]
}

#[test]
#[ignore = "needs real etcd"]
fn a_file_is_described_as_etcds_own_tool_does_it() {
    for real in references() {
        let mut source = start(&real);
        let home = tempfile::tempdir().unwrap();
        populate(&real, source.address());
        save(&real, source.address(), &home.path().join("s.db"));
        let database = source.home().join("data/member/snap/db");
        let hashed = query(&real, source.address(), "endpoint hashkv");
        source.process.signal("TERM");
        source.process.wait_end();
        fs::copy(database, home.path().join("bare")).unwrap();
        for file in ["s.db", "bare"] {
            let path = home.path().join(file);
            for format in ["simple", "json", "fields", "table", "protobuf", "nonsense"] {
                let words = ["snapshot", "status", path.to_str().unwrap(), "-w", format];
                let [expected, got] = run_both(&real, &words);
                assert_eq!((out(&got), got.status), (out(&expected), expected.status), "{format}");
            }
        }
        let output: Value =
            serde_json::from_str(&out(&etcdutl(home.path(), &["hashkv", "s.db", "-w", "json"])))
                .unwrap();
        assert_eq!(output["hash"], hashed[0]["HashKV"]["hash"], "{output}");
    }
}

#[test]
#[ignore = "needs real etcd"]
fn what_cannot_be_restored_gets_one_line_and_leaves_nothing() {
    let (_, whole) = snapshot();
    let home = tempfile::tempdir().unwrap();
    let path = home.path();
    fs::create_dir(path.join("mounted")).unwrap();
    fs::create_dir_all(path.join("full/x")).unwrap();
    let pages = whole.len() - 32;
    let mut damaged = whole.to_vec();
    damaged[pages / 2] ^= 1;
    let mut zeroed = whole.to_vec();
    zeroed[2 * 4096..pages].fill(0);
    for (name, bytes) in [
        ("s.db", whole),
        ("bare", &whole[..pages]),
        ("cut", &whole[..pages / 2]),
        ("damaged", &damaged),
        ("zeroed", &zeroed),
        ("foreign", b"hello"),
        ("empty", b""),
    ] {
        fs::write(path.join(name), bytes).unwrap();
    }
    let before = names(path);
    for (line, code, fault) in [
        ("missing", 1, "open missing: no such file or directory"),
        ("bare", 1, "snapshot missing hash but --skip-hash-check=false"),
        ("cut", 1, "cut is cut off: its pages need "),
        ("cut --skip-hash-check", 1, "cut is cut off: its pages need "),
        ("damaged", 1, "expected sha256 ["),
        ("zeroed --skip-hash-check", 1, "zeroed is damaged: page "),
        ("foreign", 1, "foreign is not an etcd database: "),
        ("empty", 1, "empty is not an etcd database: "),
        ("s.db --name=x", 1, "couldn't find local name \"x\" in the initial cluster configuration"),
        ("s.db --bump-revision=5", 128, "--mark-compacted required if --revision-bump > 0"),
        ("s.db --data-dir=full", 1, "data-dir \"full\" not empty or could not be read"),
        ("s.db --wal-dir=full", 1, "wal-dir \"full\" not empty or could not be read"),
        ("s.db s.db", 128, "snapshot restore requires exactly one argument"),
    ] {
        for target in ["--data-dir=new/data", "--data-dir=mounted"] {
            let words: Vec<&str> = line.split(' ').collect();
            let ended = etcdutl(path, &[&["snapshot", "restore", target], &words[..]].concat());
            let output = err(&ended);
            let last = output.lines().last().unwrap_or_default();
            assert!(last.starts_with("Error: ") && last.contains(fault), "{line}: {output}");
            assert_eq!(ended.status.code(), Some(code), "{line}: {output}");
            assert_eq!(names(path), before, "{line}");
            assert!(names(&path.join("mounted")).is_empty(), "{line}");
        }
    }
    let ended = etcdutl(path, &["snapshot", "status", "zeroed"]);
    assert!(err(&ended).starts_with("Error: snapshot file integrity check failed."), "{ended:?}");
}

#[test]
#[ignore = "needs real etcd"]
fn a_file_without_hash_is_restored_into_a_mount_point_with_skip_hash_check() {
    let (real, whole) = snapshot();
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("bare"), &whole[..whole.len() - 32]).unwrap();
    fs::create_dir_all(home.path().join("data/lost+found")).unwrap();
    let ended = etcdutl(
        home.path(),
        &["snapshot", "restore", "bare", "--skip-hash-check", "--data-dir=data", "--wal-dir=log"],
    );
    assert!(ended.status.success(), "{}", err(&ended));
    assert_eq!(names(&home.path().join("data")), ["format", "lock", "lost+found", "member"]);
    let server = Server::start_on(&Kind::Ours, home, &["--wal-dir=log"]);
    assert_eq!(query(&real, server.address(), "get k1")["kvs"].as_array().unwrap().len(), 1);
}

#[test]
#[ignore = "needs real etcd"]
fn the_stub_of_snapshot_save_and_wrong_lines_end_as_in_etcd() {
    let folder = reference::folder();
    let real = Kind::Reference(folder);
    let mut lines = vec![
        "snapshot status",
        "snap stat /nope",
        "bogus",
        "snapshot restore a b --data-dir=x",
        "version extra",
    ];
    // etcd 3.7 has no such stub, and checks the format after the file; ours keeps to 3.5.16 in both.
    if reference::level().minor() == "3.5" {
        lines.extend(["snapshot save x", "-w bad snapshot status /nope"]);
    }
    for line in lines {
        let words: Vec<&str> = line.split(' ').collect();
        let [expected, got] = run_both(&real, &words);
        assert_eq!(got.status, expected.status, "{line}: {}", err(&got));
        assert_eq!(err(&got), err(&expected), "{line}");
    }
}

#[test]
fn a_directory_of_this_etcd_is_copied_and_made_smaller_while_it_rests() {
    let mut server = Server::start(&Kind::Ours);
    let tool = Kind::Ours;
    let put = run(&tool, "etcdctl", &["put", "a", "b", "--endpoints", server.address()]);
    assert!(put.status.success(), "{}", err(&put));
    let lines = [
        "backup --data-dir=data --backup-dir=copy",
        "defrag --data-dir=data",
        "migrate --data-dir=data --target-version=3.6",
        "check v2store --data-dir=data",
    ];
    let home = server.home().to_path_buf();
    let each = |succeeds: bool, part: &str| {
        for line in lines {
            let ended = etcdutl(&home, &line.split(' ').collect::<Vec<_>>());
            let output = format!("{}{}", out(&ended), err(&ended));
            assert_eq!(ended.status.success(), succeeds, "{line}: {output}");
            assert!(succeeds || output.contains(part), "{line}: {output}");
        }
    };
    each(false, "is locked by another process");
    server.process.signal("TERM");
    server.process.wait_end();
    each(true, "");
    fs::rename(home.join("data"), home.join("old")).unwrap();
    each(false, "is not a data directory of this etcd");
    fs::rename(home.join("copy"), home.join("data")).unwrap();
    server.restart();
    let got = run(&tool, "etcdctl", &["get", "a", "--endpoints", server.address()]);
    assert_eq!(out(&got), "a\nb\n", "{}", err(&got));
}

/// Saves a snapshot of our server, running at `level`, as `s.db` in its working directory.
fn saved_at(level: &str) -> Server {
    let server = Server::start_with(&Kind::Ours, "http", &[&format!("--emulated-version={level}")]);
    eventually("a cluster version", || {
        let version = http::request(server.address(), "GET", "/version").body;
        version.contains(&format!(r#""etcdcluster":"{level}.0""#)).then_some(())
    });
    assert!(query(&Kind::Ours, server.address(), "put k v")["header"].is_object());
    save(&Kind::Ours, server.address(), &server.home().join("s.db"));
    server
}

#[test]
fn a_snapshot_has_cluster_version_3_5_at_every_emulated_version() {
    for level in ["3.5", "3.7"] {
        let server = saved_at(level);
        let path = server.home().join("s.db");
        let length = fs::metadata(&path).unwrap().len();
        let bolt = Bolt::open(fs::File::open(&path).unwrap(), length, &path).unwrap();
        let rows =
            |bucket: &[u8]| bolt.bucket(bucket).unwrap().map(Result::unwrap).collect::<Vec<_>>();
        assert_eq!(rows(b"cluster"), [("clusterVersion".into(), "3.5.0".into())], "{level}");
        assert!(rows(b"meta").iter().all(|(key, _)| key != "storageVersion"), "{level}");
    }
}

#[test]
#[ignore = "needs real etcd"]
fn etcd_3_5_restores_the_snapshot_of_a_server_that_reports_3_7() {
    let source = saved_at("3.7");
    let real = Kind::Reference(reference::patched());
    let file = source.home().join("s.db");
    let home = tempfile::tempdir().unwrap();
    let words = [
        "snapshot",
        "restore",
        file.to_str().unwrap(),
        &format!("--data-dir={}", home.path().join("data").display()),
        &format!("--initial-cluster=default={ALONE}"),
        &format!("--initial-advertise-peer-urls={ALONE}"),
    ];
    let restored = run(&real, "etcdutl", &words);
    assert!(restored.status.success(), "{}", err(&restored));
    let server = Server::start_on(&real, home, &[]);
    assert_eq!(query(&real, server.address(), "get k")["kvs"][0]["value"], "dg==");
}
