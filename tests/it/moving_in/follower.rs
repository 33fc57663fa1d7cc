//! A running `etcdctl follow`, and the directory that it fills.

use tempfile::TempDir;

use super::serve;
use crate::support::process::Process;
use crate::support::server::{ALONE, Kind, Server};

pub(super) struct Follower {
    pub(super) process: Process,
    home: TempDir,
}

impl Follower {
    /// Follows the cluster of the flags `old` for the member `name` of `members`.
    pub(super) fn start(old: &[String], name: &str, members: &[(&str, &str)]) -> Self {
        let all: Vec<_> = members.iter().map(|(name, url)| format!("{name}={url}")).collect();
        let (_, url) = members.iter().find(|(other, _)| *other == name).unwrap();
        Self::launch(&[old, &[format!("--name={name}")]].concat(), &all.join(","), url)
    }

    /// Follows the server at `endpoint` for the only member of a new cluster.
    pub(super) fn alone(endpoint: &str, flags: &[&str]) -> Self {
        let mut old = vec![format!("--endpoints={endpoint}")];
        old.extend(flags.iter().map(ToString::to_string));
        Self::launch(&old, &format!("default={ALONE}"), ALONE)
    }

    fn launch(flags: &[String], cluster: &str, peer_url: &str) -> Self {
        let home = TempDir::new().unwrap();
        let mut command = Kind::Ours.command("etcdctl");
        command.current_dir(&home).args(["follow", "--data-dir=data"]);
        command.arg(format!("--initial-cluster={cluster}"));
        command.arg(format!("--initial-advertise-peer-urls={peer_url}"));
        Self { process: Process::start(command.args(flags)), home }
    }

    pub(super) fn wait_line(&mut self, part: &str) {
        self.process.wait_line(part, |line| line.contains(part).then_some(()));
    }

    pub(super) fn completed(mut self) -> TempDir {
        assert!(self.process.wait_end().success(), "{}", self.process.output().join("\n"));
        self.home
    }

    /// Waits for the `Ready at revision` line that scripts wait for.
    pub(super) fn ready(mut self) -> Self {
        self.process.wait_line("readiness", |line| line.starts_with("Ready at ").then_some(()));
        assert!(self.process.printed()[0].starts_with("Ready at revision "));
        self
    }

    pub(super) fn refusal(mut self) -> String {
        assert!(!self.process.wait_end().success());
        assert!(!self.home.path().join("data/member").exists());
        self.process.output().join("\n")
    }

    pub(super) fn serve(mut self) -> (Server, String) {
        let status = self.process.wait_end();
        let said = self.process.output().join("\n");
        assert!(status.success(), "{said}");
        (serve(self.home), said)
    }
}
