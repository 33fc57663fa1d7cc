//! The tools on encrypted data directories.

use std::fs;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use super::fixture::{SECRET, exposes};
use crate::support::home::Home;
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

const A: &str = "--encryption-key=a.key";
const B: &str = "--encryption-key=b.key";

#[test]
fn every_command_on_a_data_directory_needs_its_key() {
    let home = Home::with_keys();
    drop(home.start(A).with_secrets());
    let id = home.key_id("data").unwrap();
    for command in [
        "etcdutl wal dump --data-dir=data",
        "etcdutl wal verify --data-dir=data",
        "etcdutl check v2store --data-dir=data",
        "etcdutl migrate --data-dir=data --target-version=3.6",
        "etcdutl defrag --data-dir=data",
        "etcdctl defrag --data-dir=data",
        "etcdutl backup --data-dir=data --backup-dir=copy",
        "etcdutl snapshot save s.db --data-dir=data",
        "etcdutl snapshot restore data --data-dir=restored",
    ] {
        for (key, expected) in [("", "no key is given"), (B, "not among those given (b.key)")] {
            let error = home.error(&format!("{command} {key}"));
            assert!(error.contains(expected) && error.contains(&id), "{command}: {error}");
        }
        home.ok(&format!("{command} {A}"));
    }
    assert!(home.ok(&format!("etcdutl wal dump --data-dir=data {A}")).contains(SECRET));
    assert!(home.error("etcdutl defrag --data-dir=data --encryption-key=").contains("is empty"));
    assert!(home.exposes("s.db"));
    for dir in ["data", "copy", "restored"] {
        assert!(!home.exposes(dir), "{dir}");
        assert_eq!(home.key_id(dir).as_ref(), Some(&id), "{dir}");
    }
    home.start(A).assert_has_secrets();
    home.start(&format!("{A} --data-dir=copy")).assert_has_secrets();
}

#[test]
fn a_key_in_a_variable_is_obeyed_by_the_commands_that_etcd_has_too() {
    let home = Home::with_keys();
    home.start("").with_secrets().etcdctl("snapshot save s.db");
    for tool in ["etcdutl", "etcdctl"] {
        let mut restore = home.command(&format!("{tool} snapshot restore s.db --data-dir={tool}"));
        let variable = format!("{}_ENCRYPTION_KEY", tool.to_uppercase());
        let output = restore.env(variable, "a.key").output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(!home.exposes(tool), "{tool}");
    }
}

#[test]
fn a_running_member_is_copied_under_its_key() {
    let home = Home::with_keys();
    let _member = home.start(A).with_secrets();
    let mut backup = home.command(&format!("etcdctl backup --data-dir=data --backup-dir=copy {A}"));
    let output = backup.env("ETCDCTL_API", "2").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(!home.exposes("copy"));
    home.start(&format!("{A} --data-dir=copy")).assert_has_secrets();
}

#[test]
fn a_stopped_member_is_restored_under_another_key() {
    let home = Home::with_keys();
    drop(home.start(A).with_secrets());
    let restore = format!("etcdutl snapshot restore data --data-dir=new {}", Home::alone());
    home.ok(&format!("{restore} {B} --encryption-old-keys=a.key"));
    assert!(!home.exposes("new"));
    home.start(&format!("{B} --data-dir=new")).assert_has_secrets();
}

/// The name that a descriptor's file had, if it is a scratch file.
fn scratch_name(descriptor: &Path) -> Option<PathBuf> {
    fs::read_link(descriptor).ok().filter(|name| name.to_string_lossy().contains("/scratch-"))
}

#[test]
fn follow_writes_no_plaintext_even_to_unlinked_files() {
    let home = Home::with_keys();
    let source = home.start("--data-dir=old").with_secrets();
    let follow = format!("etcdctl follow --endpoints={} --data-dir=data {A}", source.address);
    let mut follower = Process::start(&mut home.command(&format!("{follow} {}", Home::alone())));
    // The spool is open to the end; the downloaded snapshot is caught if it lasts long enough.
    let mut unlinked = std::collections::BTreeMap::new();
    let descriptors = format!("/proc/{}/fd", follower.pid());
    eventually("the follower to be ready", || {
        let is_ready = follower.printed().iter().any(|line| line.starts_with("Ready at"));
        for entry in fs::read_dir(&descriptors).unwrap().flatten() {
            let opened =
                scratch_name(&entry.path()).and_then(|_| fs::File::open(entry.path()).ok());
            // The follower may have reused the descriptor meanwhile.
            unlinked.extend(opened.and_then(|file| {
                let own = format!("/proc/self/fd/{}", file.as_raw_fd());
                Some((scratch_name(Path::new(&own))?, file))
            }));
        }
        is_ready.then_some(())
    });
    assert!(!unlinked.is_empty());
    for file in unlinked.values_mut() {
        std::io::copy(file, &mut fs::File::create(home.path("unlinked")).unwrap()).unwrap();
        assert!(!exposes(&home.path("unlinked")));
    }
    source.etcdctl(&format!("put later {SECRET}"));
    source.etcdctl("freeze");
    assert!(follower.wait_end().success());
    assert!(!home.exposes("data"));
    let member = home.start(A);
    member.assert_has_secrets();
    assert_eq!(member.etcdctl("get later"), format!("later\n{SECRET}\n"));
}

#[test]
#[ignore = "needs real etcd"]
fn an_import_is_encrypted_from_the_start() {
    let home = Home::with_keys();
    let mut old = Server::start(&Kind::Reference(reference::folder()));
    let endpoints = format!("--endpoints={}", old.address());
    home.ok(&format!("etcdctl {endpoints} put {SECRET} {SECRET}"));
    let unsupported =
        home.command(&format!("etcdctl {endpoints} endpoint encryption")).output().unwrap();
    assert!(
        String::from_utf8_lossy(&unsupported.stderr)
            .contains("the server has no encryption at rest")
    );
    old.process.kill();
    let from = old.home().join("data");
    home.ok(&format!("etcdutl import --from={} --data-dir=data {A}", from.display()));
    assert!(exposes(&from) && !home.exposes("data"));
    assert_eq!(home.start(A).etcdctl(&format!("get {SECRET}")), format!("{SECRET}\n{SECRET}\n"));
}
