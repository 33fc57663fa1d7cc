//! What happens to a cluster of the Go etcd over the years.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::exchange::{go_cluster, launch_go, wait_log};
use super::go_etcd::minor;
use super::preflight::{Outcome, preflight};
use super::{run, try_etcdctl};
use crate::support::cluster::{Cluster, Plan};
use crate::support::http::request;
use crate::support::wait::eventually;

pub(super) struct OldCluster {
    pub(super) cluster: Cluster,
    pub(super) release: PathBuf,
    /// What the next starts of the Go etcd have instead of the plan's flag.
    pub(super) snapshot_count: Option<u64>,
}

impl OldCluster {
    pub(super) async fn start(release: &Path, size: usize, flags: &[&str]) -> Self {
        let election = if size == 1 { 100 } else { 1_000 };
        let plan = Plan::of(size).paced(election / 10, election).flags(flags);
        let cluster = go_cluster(release, plan.flags(&["--strict-reconfig-check=false"])).await;
        let mut old = Self { cluster, release: release.to_owned(), snapshot_count: None };
        // With this flag, the Go etcd fails on `/version`.
        if flags.iter().any(|flag| flag.starts_with("--experimental-enable-v2v3")) {
            wait_log(&mut old.cluster.members[0], &["set the initial cluster version"]);
        } else {
            old.wait_for_version();
        }
        old
    }

    pub(super) fn all(&self) -> std::ops::Range<usize> {
        0..self.cluster.members.len()
    }

    pub(super) fn address(&self, member: usize) -> String {
        self.cluster.members[member].client_address()
    }

    /// Runs `etcdctl` until the cluster has accepted or refused the command.
    pub(super) fn ctl(&self, member: usize, line: &str) -> String {
        eventually(line, || {
            let (is_done, said) = try_etcdctl(&self.address(member), line);
            let is_passing = ["timed out", "leader", "deadline", "Unavailable", "not capable"]
                .iter()
                .any(|it| said.contains(it));
            (is_done || !is_passing).then_some(said)
        })
    }

    /// Runs a tool of the release in a member's directory.
    pub(super) fn tool(&self, member: usize, api: &str, line: &str) {
        let (program, rest) = line.split_once(' ').unwrap();
        let mut command = Command::new("/usr/bin/env");
        command.arg(format!("ETCDCTL_API={api}")).arg(self.release.join(program));
        let (is_done, said) =
            run(command.current_dir(self.cluster.members[member].home()).args(rest.split(' ')));
        assert!(is_done, "{line}: {said}");
    }

    pub(super) fn preflight(&self, member: usize) -> Outcome {
        let words = self.cluster.members[member].arguments(&[]);
        preflight(&Vec::from_iter(words.iter().map(|word| word.to_str().unwrap())), &[])
    }

    pub(super) fn wait_for_version(&self) {
        for member in self.all() {
            eventually("the cluster version of the release", || {
                let body = request(&self.address(member), "GET", "/version").body;
                let versions: serde_json::Value = serde_json::from_str(&body).ok()?;
                let (minor, _) = versions["etcdserver"].as_str()?.rsplit_once('.')?;
                (versions["etcdcluster"] == format!("{minor}.0")).then_some(())
            });
        }
    }

    pub(super) fn launch_go(&mut self, member: usize) {
        let flags = self.cluster.members[member].bootstrap.clone();
        let count = self.snapshot_count.map(|count| format!("--snapshot-count={count}"));
        self.cluster.members[member].bootstrap.extend(count);
        launch_go(&mut self.cluster, member, &self.release);
        self.cluster.members[member].bootstrap = flags;
    }

    pub(super) fn minor(&self) -> u32 {
        minor(&self.release)
    }

    pub(super) fn kill_all(&mut self) {
        self.all().for_each(|member| self.cluster.kill(member));
    }

    /// Kills the followers. For an election timeout, the leader then logs what it cannot commit.
    pub(super) async fn isolate_leader(&mut self) -> usize {
        let leader = self.cluster.leader().await;
        self.all().filter(|member| *member != leader).for_each(|member| self.cluster.kill(member));
        leader
    }

    pub(super) async fn wait_ready(&mut self) {
        for member in self.all() {
            self.cluster.wait_ready(member).await;
        }
    }

    pub(super) async fn start_go(&mut self) {
        self.all().for_each(|member| self.launch_go(member));
        self.wait_ready().await;
    }

    pub(super) async fn start_ours(&mut self) {
        self.all().for_each(|member| self.cluster.launch(member));
        self.wait_ready().await;
    }

    pub(super) async fn replace(&mut self, member: usize, as_learner: bool) {
        let id = self.cluster.id(member).await;
        let other = (member + 1) % 3;
        self.cluster.kill(member);
        self.cluster.leader().await;
        self.ctl(other, &format!("member remove {id:x}"));
        self.add(member, other, as_learner).await;
    }

    async fn add(&mut self, member: usize, through: usize, as_learner: bool) {
        let url = self.cluster.members[member].peer_url();
        fs::remove_dir_all(self.cluster.members[member].data()).unwrap();
        eventually("the new member in every list", || {
            // An ID follows from the URL and the second, so it may be one that was just removed.
            self.ctl(
                through,
                &format!("member add m{member} --peer-urls={url} --learner={as_learner}"),
            );
            self.cluster
                .running()
                .iter()
                .all(|it| self.ctl(*it, "member list --consistency=s").contains(&url))
                .then_some(())
        });
        let listed = self.cluster.own_list(through).await;
        self.cluster.joins(member, &listed);
        self.launch_go(member);
        self.cluster.wait_ready(member).await;
        if as_learner {
            let promote = format!("member promote {:x}", self.cluster.id(member).await);
            // The Go etcd may report a failure for a forwarded promotion that took effect.
            eventually("the promotion", || {
                try_etcdctl(&self.address(through), &promote);
                let (is_listed, list) = try_etcdctl(&self.address(through), "member list");
                let is_voter = |line: &str| line.contains(&url) && line.ends_with("false");
                (is_listed && list.lines().any(is_voter)).then_some(())
            });
            eventually("a voter", || try_etcdctl(&self.address(member), "get k").0.then_some(()));
        }
    }

    /// Restores a snapshot with the first names and token, which gives the first IDs.
    pub(super) async fn restore(&mut self) {
        let file = self.cluster.members[0].home().join("s.db").display().to_string();
        self.ctl(0, &format!("snapshot save {file}"));
        self.kill_all();
        let all = self.cluster.entries(self.all());
        let tool = if self.minor() < 6 { "etcdctl" } else { "etcdutl" };
        for (number, member) in self.cluster.members.iter().enumerate() {
            fs::remove_dir_all(member.data()).unwrap();
            let line = format!(
                "{tool} snapshot restore {file} --data-dir=data --name=m{number} --initial-cluster={all} \
                 --initial-cluster-token=test-cluster --initial-advertise-peer-urls={}",
                member.peer_url()
            );
            self.tool(number, "3", &line);
        }
        self.start_go().await;
        self.wait_for_version();
    }

    /// Starts `survivor` with `--force-new-cluster`, and adds the others to it.
    pub(super) async fn force(&mut self, survivor: usize) {
        self.kill_all();
        self.cluster.members[survivor].bootstrap.push("--force-new-cluster".to_owned());
        self.launch_go(survivor);
        self.cluster.members[survivor].bootstrap.pop();
        self.cluster.wait_ready(survivor).await;
        for member in self.all().filter(|member| *member != survivor) {
            self.add(member, survivor, false).await;
        }
    }
}
