//! A first start that fails leaves nothing that could hide a store from the next one.

use std::fs;
use std::path::Path;
use std::process::Command;

use etcd::storage::datadir::DataDir;
use tempfile::TempDir;

use super::image::in_image;
use crate::support::cluster::address;
use crate::support::command::{etcdctl, succeeds};
use crate::support::files::copy_dir;
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{ALONE, Kind, Server, alone_flags};

const MISSING_CERTIFICATE: [&str; 3] = [
    "--listen-client-urls=https://127.0.0.1:0",
    "--cert-file=missing.crt",
    "--key-file=missing.key",
];

/// A sole member in the image, on ephemeral ports and without `--data-dir`.
fn daemon(root: &Path) -> Command {
    let mut command = in_image(root);
    command.args(alone_flags()).args([
        "--listen-client-urls=http://127.0.0.1:0",
        "--advertise-client-urls=http://127.0.0.1:0",
        "--listen-peer-urls=http://127.0.0.1:0",
        "--logger=zap",
    ]);
    command
}

fn fails_with(root: &Path, flags: &[&str], words: &str) {
    let mut process = Process::start(daemon(root).args(flags));
    assert_eq!(process.wait_end().code(), Some(1), "{flags:?}");
    assert!(process.output().iter().any(|line| line.contains(words)), "no {words:?}");
}

/// Two roots of an image: after a failed start, and with what such a start of 0.7.0 has left.
fn roots_after_a_failed_start() -> [TempDir; 2] {
    let failed = TempDir::new().unwrap();
    fails_with(failed.path(), &MISSING_CERTIFICATE, "missing.crt");
    let earlier = TempDir::new().unwrap();
    let data = earlier.path().join("volume/data");
    fs::create_dir_all(&data).unwrap();
    drop(DataDir::open(&data, None).unwrap());
    assert!(data.join("member/format").exists());
    [failed, earlier]
}

fn serves_the_key(root: TempDir) {
    let command = daemon(root.path());
    let server = Server::launch(root, "http", command);
    assert_eq!(succeeds(&mut etcdctl(server.address(), "get k")), "k\nkept\n");
}

#[test]
fn a_failed_first_start_leaves_no_member_directory() {
    let taken = address::listener();
    let url = format!("http://{}", taken.local_addr().unwrap());
    let client = format!("--listen-client-urls={url}");
    let peer = format!("--listen-peer-urls={url}");
    let nobody = format!("--initial-cluster=default={ALONE},other=http://{}", address::reserve());
    let cases: [(&[&str], &str); 4] = [
        (&MISSING_CERTIFICATE, "missing.crt"),
        (&[&client], "address already in use"),
        (&[&peer], "address already in use"),
        (&[&nobody, "--initial-cluster-state=existing"], "cannot fetch cluster info"),
    ];
    for (flags, words) in cases {
        let root = TempDir::new().unwrap();
        fails_with(root.path(), flags, words);
        assert!(!root.path().join("volume/data/member").exists(), "{flags:?}");
    }
}

#[test]
fn a_store_that_is_restored_after_a_failed_first_start_serves() {
    let source = Server::start(&Kind::Ours);
    let file = source.home().join("snapshot");
    succeeds(&mut etcdctl(source.address(), "put k kept"));
    succeeds(etcdctl(source.address(), "snapshot save").arg(&file));
    for root in roots_after_a_failed_start() {
        let volume = root.path().join("volume");
        let mut restore = Kind::Ours.command("etcdutl");
        restore.current_dir(&volume).args(["snapshot", "restore"]).arg(&file);
        succeeds(restore.args(alone_flags()));
        assert!(volume.join("default.etcd/member").exists());
        serves_the_key(root);
    }
}

#[test]
#[ignore = "needs real etcd"]
fn a_go_directory_that_arrives_after_a_failed_first_start_is_converted() {
    let mut source = Server::start(&Kind::Reference(reference::folder()));
    succeeds(&mut etcdctl(source.address(), "put k kept"));
    source.process.kill();
    for root in roots_after_a_failed_start() {
        copy_dir(&source.home().join("data"), &root.path().join("volume/default.etcd"));
        serves_the_key(root);
    }
}
