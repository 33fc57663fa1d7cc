//! Moving in from the Go etcd, stopped or running, and moving back must lose nothing.

mod clusters;
mod differences;
mod directories;
mod documented;
pub(crate) mod exchange;
mod follow;
mod follower;
pub(crate) mod go_etcd;
mod handover;
mod lost_disks;
mod odd_directories;
mod one_member;
mod oracle;
mod past;
mod preflight;
mod revert;
mod round_trip;
mod stopped;
mod v2;
mod v2_clusters;
mod v2_follow;

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::support::command::printed;
use crate::support::server::{Kind, Server};

/// Runs a command. Returns whether it succeeded, and its combined output.
fn run(command: &mut Command) -> (bool, String) {
    let output = command.env_clear().output().unwrap();
    (output.status.success(), printed(&output))
}

fn try_etcdctl(address: &str, line: &str) -> (bool, String) {
    let mut command = Kind::Ours.command("etcdctl");
    let timeouts = ["--dial-timeout=30s", "--command-timeout=30s"];
    run(command.args(["--endpoints", address]).args(timeouts).args(line.split(' ')))
}

fn etcdctl_ok(address: &str, line: &str) -> String {
    let (is_done, said) = try_etcdctl(address, line);
    assert!(is_done, "{line}: {said}");
    said
}

fn etcdutl(home: &Path, words: &[&str]) -> (bool, String) {
    run(Kind::Ours.command("etcdutl").current_dir(home).args(words))
}

/// Imports into `data` in a new directory. Returns the tool's output, as `Err` if it refused.
fn try_import(from: &Path, flags: &[&str]) -> Result<(TempDir, String), String> {
    let home = TempDir::new().unwrap();
    let words = ["import", "--data-dir=data", "--from", from.to_str().unwrap()];
    let (is_done, said) = etcdutl(home.path(), &[&words[..], flags].concat());
    assert_eq!(home.path().join("data").exists(), is_done, "{said}");
    if is_done { Ok((home, said)) } else { Err(said) }
}

/// Imports a data directory, and starts a server on the result.
fn import(from: &Path, flags: &[&str]) -> (Server, String) {
    let (home, said) = try_import(from, flags).unwrap();
    (serve(home), said)
}

fn serve(home: TempDir) -> Server {
    Server::start_on(&Kind::Ours, home, &["--enable-v2"])
}

#[track_caller]
fn assert_says(said: &str, expected: &str) {
    assert!(said.contains(expected), "expected {expected:?} in: {said}");
}
