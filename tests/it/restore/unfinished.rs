//! No empty store is served from a directory that a tool has begun to fill.

use std::fs;
use std::path::Path;

use crate::support::command::{err, etcdutl};
use crate::support::process::Process;
use crate::support::sample::{follow, query, start};
use crate::support::server::{ALONE, Kind, Server, alone_flags};
use crate::support::wait::eventually;

fn assert_start_is_refused(home: &Path) {
    let mut daemon = Process::start(&mut Kind::Ours.daemon(home, "http", ALONE));
    daemon.wait_line("the refusal", |line| line.contains("wait for that command").then_some(()));
    assert!(!daemon.wait_end().success());
    assert!(!home.join("data/member").exists());
}

#[test]
fn a_follow_that_fails_or_is_killed_leaves_a_directory_that_only_a_tool_accepts() {
    let source = start(&Kind::Ours);
    let home = tempfile::tempdir().unwrap();
    let alone = alone_flags();
    let alone = alone.each_ref().map(String::as_str);
    query(&Kind::Ours, source.address(), "put k v");
    let other = ["--initial-cluster=other=http://127.0.0.1:1"];
    assert!(!follow(source.address(), home.path(), &other).wait_end().success());
    assert_start_is_refused(home.path());
    let ready = |home: &Path| {
        let mut follower = follow(source.address(), home, &alone);
        follower.wait_line("readiness", |line| line.starts_with("Ready at ").then_some(()));
        follower
    };
    for (signal, code) in [("TERM", Some(5)), ("KILL", None)] {
        fs::remove_dir_all(home.path().join("data")).unwrap();
        let mut follower = ready(home.path());
        follower.signal(signal);
        assert_eq!(follower.wait_end().code(), code, "{}", follower.output().join("\n"));
        assert_start_is_refused(home.path());
    }
    let failed = etcdutl(home.path(), &["snapshot", "restore", "missing.db", "--data-dir=data"]);
    assert!(!failed.status.success());
    assert_start_is_refused(home.path());
    assert_eq!(fs::read_dir(home.path().join("data/.unfinished")).unwrap().count(), 0);

    let mut follower = ready(home.path());
    query(&Kind::Ours, source.address(), "freeze");
    assert!(follower.wait_end().success(), "{}", follower.output().join("\n"));
    assert!(!home.path().join("data/.unfinished").exists());
    let ours = Server::start_on(&Kind::Ours, home, &[]);
    assert_eq!(query(&Kind::Ours, ours.address(), "get k")["count"], 1);
}

#[test]
fn a_restore_that_is_stopped_or_killed_leaves_a_directory_that_only_a_tool_accepts() {
    let mut source = start(&Kind::Ours);
    let alone = alone_flags();
    query(&Kind::Ours, source.address(), "put k v");
    let from = source.home().join("data");
    let words = ["snapshot", "restore", from.to_str().unwrap(), "--data-dir=data", "--timeout=0"];
    let words = [&words[..], &alone.each_ref().map(String::as_str)].concat();
    let homes = ["TERM", "KILL"].map(|signal| {
        let home = tempfile::tempdir().unwrap();
        let mut command = Kind::Ours.command("etcdutl");
        // The restore waits for the lock of the running member.
        let mut restore = Process::start(command.current_dir(&home).args(&words));
        eventually("its start", || home.path().join("data.unfinished").exists().then_some(()));
        restore.signal(signal);
        assert!(!restore.wait_end().success());
        assert_start_is_refused(home.path());
        home
    });
    source.process.kill();
    for home in homes {
        let restored = etcdutl(home.path(), &words);
        assert!(restored.status.success(), "{}", err(&restored));
        assert!(!home.path().join("data.unfinished").exists());
        let ours = Server::start_on(&Kind::Ours, home, &[]);
        assert_eq!(query(&Kind::Ours, ours.address(), "get k")["count"], 1);
    }
}
