//! Files: what is said of them, and of those that are no whole snapshot.

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::{ask, err, etcdutl, live_through, out, references, run, save, snapshot, start};
use crate::support::reference;
use crate::support::server::{Kind, Server};

/// Names in a folder.
fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    let mut names: Vec<String> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
#[ignore = "needs real etcd"]
fn a_file_is_described_as_etcds_own_tool_does_it() {
    for real in references() {
        let (mut source, home) = (start(&real), tempfile::tempdir().unwrap());
        live_through(&real, source.address());
        save(&real, source.address(), &home.path().join("s.db"));
        let database = source.home().join("data/member/snap/db");
        let hashed = ask(&real, source.address(), "endpoint hashkv");
        source.process.signal("TERM");
        source.process.wait_end();
        fs::copy(database, home.path().join("bare")).unwrap();
        for file in ["s.db", "bare"] {
            let path = home.path().join(file);
            for format in ["simple", "json", "fields", "table", "protobuf", "nonsense"] {
                let words = ["snapshot", "status", path.to_str().unwrap(), "-w", format];
                let [expected, got] = [&real, &Kind::Ours].map(|kind| run(kind, "etcdutl", &words));
                assert_eq!((out(&got), got.status), (out(&expected), expected.status), "{format}");
            }
        }
        let told: Value =
            serde_json::from_str(&out(&etcdutl(home.path(), &["hashkv", "s.db", "-w", "json"])))
                .unwrap();
        assert_eq!(told["hash"], hashed[0]["HashKV"]["hash"], "{told}");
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
        ("cut", 1, "cut is cut off: its pages take "),
        ("cut --skip-hash-check", 1, "cut is cut off: its pages take "),
        ("damaged", 1, "expected sha256 ["),
        ("zeroed --skip-hash-check", 1, "zeroed is damaged: page "),
        ("foreign", 1, "foreign is no database of etcd: "),
        ("empty", 1, "empty is no database of etcd: "),
        ("s.db --name=x", 1, "couldn't find local name \"x\" in the initial cluster configuration"),
        ("s.db --bump-revision=5", 128, "--mark-compacted required if --revision-bump > 0"),
        ("s.db --data-dir=full", 1, "data-dir \"full\" not empty or could not be read"),
        ("s.db --wal-dir=full", 1, "wal-dir \"full\" not empty or could not be read"),
        ("s.db s.db", 128, "snapshot restore requires exactly one argument"),
    ] {
        for target in ["--data-dir=new/data", "--data-dir=mounted"] {
            let words: Vec<&str> = line.split(' ').collect();
            let ended = etcdutl(path, &[&["snapshot", "restore", target], &words[..]].concat());
            let told = err(&ended);
            let last = told.lines().last().unwrap_or_default();
            assert!(last.starts_with("Error: ") && last.contains(fault), "{line}: {told}");
            assert_eq!(ended.status.code(), Some(code), "{line}: {told}");
            assert_eq!(names(path), before, "{line}");
            assert!(names(&path.join("mounted")).is_empty(), "{line}");
        }
    }
    let ended = etcdutl(path, &["snapshot", "status", "zeroed"]);
    assert!(err(&ended).starts_with("Error: snapshot file integrity check failed."), "{ended:?}");
}

#[test]
#[ignore = "needs real etcd"]
fn a_bare_file_is_restored_into_a_mount_point_if_that_is_asked_for() {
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
    assert_eq!(ask(&real, server.address(), "get k1")["kvs"].as_array().unwrap().len(), 1);
}

#[test]
#[ignore = "needs real etcd"]
fn the_stub_of_snapshot_save_and_wrong_lines_end_as_in_etcd() {
    let folder = reference::folder();
    let real = Kind::Reference(folder);
    for line in [
        "snapshot save x",
        "snapshot status",
        "snap stat /nope",
        "-w bad snapshot status /nope",
        "bogus",
        "snapshot restore a b --data-dir=x",
        "version extra",
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let [expected, got] = [&real, &Kind::Ours].map(|kind| run(kind, "etcdutl", &words));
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
            let told = format!("{}{}", out(&ended), err(&ended));
            assert_eq!(ended.status.success(), succeeds, "{line}: {told}");
            assert!(succeeds || told.contains(part), "{line}: {told}");
        }
    };
    each(false, "is locked by another process");
    server.process.signal("TERM");
    server.process.wait_end();
    each(true, "");
    fs::rename(home.join("data"), home.join("old")).unwrap();
    each(false, "is no data directory of this etcd");
    fs::rename(home.join("copy"), home.join("data")).unwrap();
    server.restart();
    let got = run(&tool, "etcdctl", &["get", "a", "--endpoints", server.address()]);
    assert_eq!(out(&got), "a\nb\n", "{}", err(&got));
}
