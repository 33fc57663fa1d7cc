//! Members of any release of the Go etcd, from 3.3 on.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::{etcdctl_ok, try_etcdctl};
use crate::support::cluster::address::reserve;
use crate::support::http::request;
use crate::support::process::Process;
use crate::support::reference;
use crate::support::wait::eventually;

/// The program directories of all available Go etcd releases.
pub(crate) fn releases() -> Vec<PathBuf> {
    let more = std::env::var_os("ETCD_IMPORT_REFERENCE_DIRS");
    let usual = [reference::folder(), reference::patched()].into_iter().chain(reference::others());
    usual.chain(more.iter().flat_map(std::env::split_paths)).collect()
}

/// The second number of a release's version.
pub(super) fn minor(release: &Path) -> u32 {
    let version = Command::new(release.join("etcd")).arg("--version").output().unwrap().stdout;
    String::from_utf8(version).unwrap().split('.').nth(1).unwrap().parse().unwrap()
}

/// Whether a release has `--enable-v2`.
pub(super) fn serves_v2(release: &Path) -> bool {
    minor(release) <= 5
}

pub(super) struct GoEtcd {
    pub(super) process: Process,
    pub(super) address: String,
    pub(super) peer_url: String,
    command: Command,
    home: TempDir,
}

impl GoEtcd {
    /// A cluster of one member, named `m0`.
    pub(super) fn start(release: &Path, flags: &[&str]) -> Self {
        let timers = ["--heartbeat-interval=10", "--election-timeout=100"];
        Self::cluster(release, 1, &[&timers, flags].concat()).remove(0)
    }

    pub(super) fn cluster(release: &Path, size: usize, flags: &[&str]) -> Vec<Self> {
        let peers: Vec<SocketAddr> = (0..size).map(|_| reserve()).collect();
        let all = peers.iter().enumerate().map(|(n, peer)| format!("m{n}=http://{peer}"));
        let all = all.collect::<Vec<_>>().join(",");
        let launch = |(number, peer): (usize, &SocketAddr)| {
            let home = TempDir::new().unwrap();
            let address = reserve().to_string();
            let peer_url = format!("http://{peer}");
            let mut command = Command::new(release.join("etcd"));
            command.env_clear().current_dir(home.path()).args([
                "--data-dir=data",
                &format!("--name=m{number}"),
                &format!("--listen-client-urls=http://{address}"),
                &format!("--advertise-client-urls=http://{address}"),
                &format!("--listen-peer-urls={peer_url}"),
                &format!("--initial-advertise-peer-urls={peer_url}"),
                &format!("--initial-cluster={all}"),
            ]);
            let process = Process::start(command.args(flags));
            Self { process, address, peer_url, command, home }
        };
        let members: Vec<Self> = peers.iter().enumerate().map(launch).collect();
        members.iter().for_each(Self::wait_ready);
        members
    }

    fn wait_ready(&self) {
        eventually("the Go etcd to serve", || {
            let (is_done, said) = try_etcdctl(&self.address, "get ready");
            (is_done || said.contains("user name")).then_some(())
        });
        // Setting the cluster version is the last write that etcd makes on its own. A cluster of
        // several members may first set 3.0, and its own some seconds later.
        eventually("the cluster version of the release", || {
            let versions = request(&self.address, "GET", "/version").body;
            let versions: serde_json::Value = serde_json::from_str(&versions).ok()?;
            let (minor, _patch) = versions["etcdserver"].as_str()?.rsplit_once('.')?;
            (versions["etcdcluster"] == format!("{minor}.0")).then_some(())
        });
    }

    /// Kills and restarts the member.
    pub(super) fn restart(&mut self) {
        self.process.kill();
        self.process = Process::start(&mut self.command);
        self.wait_ready();
    }

    pub(super) fn ctl(&self, line: &str) -> String {
        etcdctl_ok(&self.address, line)
    }

    pub(super) fn data(&self) -> PathBuf {
        self.home.path().join("data")
    }
}
