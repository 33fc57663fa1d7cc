//! `etcdutl revert`: the Go etcd goes on where this program stopped.

mod cluster;
mod member;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;

use bytes::Bytes;
use etcd::storage::wal::{Frame, Wal, WalOptions};

use super::run;
use crate::support::cluster::{Cluster, Member};
use crate::support::reference;
use crate::support::server::Kind;

fn releases() -> [PathBuf; 3] {
    [reference::folder(), reference::patched(), reference::newest()]
}

fn command(member: &Member, flags: &[&str]) -> Command {
    let mut command = Kind::Ours.command("etcdutl");
    command.current_dir(member.home()).args(["revert", "--data-dir=data"]).args(flags);
    command
}

/// Reverts a stopped member, and returns the output.
#[track_caller]
fn revert(member: &Member, flags: &[&str]) -> String {
    let (is_done, said) = run(&mut command(member, flags));
    assert!(is_done, "{said}");
    said
}

/// Starts the Go etcd with the flags of a member.
fn launch_go(cluster: &mut Cluster, member: usize, release: &Path) {
    let program = release.join("etcd").to_str().unwrap().to_owned();
    let script = r#"shift; exec "$0" "$@""#;
    cluster.members[member].by = vec!["sh".into(), "-c".into(), script.into(), program];
    cluster.launch(member);
}

/// The log of a stopped member, to give it entries that a crash leaves only by chance.
pub(super) struct Log(Wal);

impl Log {
    pub(super) fn open(member: &Member) -> Self {
        let options = WalOptions { must_exist: true, ..WalOptions::default() };
        Self(Wal::open(&member.data().join("member/wal"), options).unwrap().0)
    }

    /// The term and the index of the last entry, which compare as logs do in an election.
    fn last(&self) -> Bytes {
        self.0.positions().last.unwrap().id
    }

    /// Appends an entry in the term of the last one.
    fn append(&self, payload: Vec<u8>) {
        let last = self.0.positions().last.unwrap();
        let index = last.index + 1;
        let id = [&last.id[..8], &index.to_be_bytes()].concat().into();
        self.extend(vec![Frame { index, id, payload: payload.into() }]);
    }

    pub(super) fn frames(&self) -> Vec<Frame> {
        let positions = self.0.positions();
        self.0.read(positions.first..positions.last.unwrap().index + 1).unwrap()
    }

    /// Appends those of `frames` that follow the last entry.
    pub(super) fn extend(&self, mut frames: Vec<Frame>) {
        let last = self.0.positions().last.unwrap().index;
        frames.retain(|frame| frame.index > last);
        let (done, written) = mpsc::channel();
        self.0.append(frames, move |result| done.send(result).unwrap());
        written.recv().unwrap().unwrap();
    }

    fn commit_all(&self) {
        self.0.save_committed(self.last());
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.0.close().unwrap();
    }
}
