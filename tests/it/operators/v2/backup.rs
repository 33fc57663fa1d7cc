//! `ETCDCTL_API=2 etcdctl backup`, which Kubespray runs on the directory of a running member.

use std::path::Path;
use std::process::Output;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::etcdctl_v2;
use crate::support::command::text;
use crate::support::http::{request, send_form};
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

fn backup(data_dir: &Path, backup_dir: &Path, more: &[&str]) -> Output {
    let mut command = etcdctl_v2();
    command.args(["backup", "--data-dir"]).arg(data_dir).arg("--backup-dir").arg(backup_dir);
    command.args(more).output().unwrap()
}

/// The number that the key `count` begins with.
fn count(server: &Server) -> usize {
    let body = eventually("a read", || {
        let response = request(server.address(), "GET", "/v2/keys/count?quorum=true");
        (response.status == 200).then_some(response.body)
    });
    let event: serde_json::Value = serde_json::from_str(&body).unwrap();
    event["node"]["value"].as_str().unwrap().trim_end_matches('x').parse().unwrap()
}

#[test]
fn a_backup_of_a_running_member_has_every_write_acknowledged_before_it() {
    // Small buffers and segments, so that the files change while they are copied.
    let server =
        Server::start_in(&Kind::Ours, "http", &["--enable-v2"], &[("STORAGE_SCALE", "64")]);
    let acknowledged = AtomicUsize::new(0);
    let is_done = AtomicBool::new(false);
    let address = server.address();
    let data = server.home().join("data");
    let copies = std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in (1..=3000).take_while(|_| !is_done.load(Ordering::SeqCst)) {
                let form = format!("value={number}{}", "x".repeat(4000));
                if send_form(address, "PUT", "/v2/keys/count", &form).status < 300 {
                    acknowledged.store(number, Ordering::SeqCst);
                }
            }
        });
        let copies = [50, 300].map(|writes| {
            let before = eventually("writes", || {
                Some(acknowledged.load(Ordering::SeqCst)).filter(|done| *done >= writes)
            });
            // Kubespray makes the directory first.
            let home = tempfile::tempdir().unwrap();
            std::fs::create_dir(home.path().join("data")).unwrap();
            (before, backup(&data, &home.path().join("data"), &[]), home)
        });
        is_done.store(true, Ordering::SeqCst);
        copies
    });
    for (before, ended, home) in copies {
        assert!(ended.status.success() && ended.stdout.is_empty(), "{ended:?}");
        let copy = Server::start_on(&Kind::Ours, home, &["--enable-v2", "--force-new-cluster"]);
        assert!(count(&copy) >= before);
    }
    assert!(count(&server) >= acknowledged.into_inner());
}

#[test]
fn a_backup_takes_a_separate_log_and_overwrites_nothing() {
    let mut server = Server::start_with(&Kind::Ours, "http", &["--enable-v2", "--wal-dir=log"]);
    assert_eq!(send_form(server.address(), "PUT", "/v2/keys/count", "value=7").status, 201);
    server.process.kill();
    let data = server.home().join("data");
    let home = tempfile::tempdir().unwrap();
    let log = format!("--wal-dir={}", server.home().join("log").display());
    let target = home.path().join("data");
    for (ended, why) in [
        (backup(&server.home().join("none"), &target, &[]), "none"),
        (backup(&data, &target, &[]), "wal"),
        (
            etcdctl_v2().args(["backup", "--data-dir", "x"]).output().unwrap(),
            "\"backup-dir\" not set",
        ),
    ] {
        assert!(ended.status.code() == Some(1) && text(&ended.stderr).contains(why), "{ended:?}");
        assert!(!target.exists());
    }
    std::fs::create_dir(&target).unwrap();
    std::fs::write(target.join("snapshot.db"), "kept").unwrap();
    let ended = backup(&data, &target, &[&log, "--with-v3"]);
    assert!(ended.status.success(), "{ended:?}");
    assert_eq!(std::fs::read(target.join("snapshot.db")).unwrap(), b"kept");
    let again = backup(&data, &target, &[&log]);
    assert!(
        again.status.code() == Some(1) && text(&again.stderr).contains("is not empty"),
        "{again:?}"
    );
    assert_eq!(
        count(&Server::start_on(&Kind::Ours, home, &["--enable-v2", "--force-new-cluster"])),
        7
    );
}
