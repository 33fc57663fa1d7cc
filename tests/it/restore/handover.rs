//! `etcdctl follow` and `etcdctl freeze` when members and followers fail.

use std::process::Command;

use tempfile::TempDir;

use super::{ALONE, Cluster, Kind, Plan, Server};
use crate::support::process::Process;

struct Follower {
    process: Process,
    home: TempDir,
}

impl Follower {
    /// Follows the cluster of the flags `old` for the member `name` of `members`.
    fn start(old: &[String], name: &str, members: &[(&str, &str)]) -> Self {
        let all: Vec<_> = members.iter().map(|(name, url)| format!("{name}={url}")).collect();
        let (_, url) = members.iter().find(|(other, _)| *other == name).unwrap();
        let home = TempDir::new().unwrap();
        let mut command = Command::new(Kind::Ours.program("etcdctl"));
        command.env_clear().current_dir(&home).args(["follow", "--data-dir=data"]).args(old).args(
            [
                format!("--name={name}"),
                format!("--initial-cluster={}", all.join(",")),
                format!("--initial-advertise-peer-urls={url}"),
            ],
        );
        Self { process: Process::start(&mut command), home }
    }

    fn wait_line(&mut self, part: &str) {
        self.process.wait_line(part, |line| line.contains(part).then_some(()));
    }

    fn completed(mut self) -> TempDir {
        assert!(self.process.wait_end().success(), "{}", self.process.output().join("\n"));
        self.home
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follow_outlasts_a_cluster_without_a_leader() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let mut old = cluster.client_flags();
    old.push(format!("--endpoints={}", cluster.options().endpoints.join(",")));
    let mut running = Follower::start(&old, "default", &[("default", ALONE)]);
    running.wait_line("Ready at ");
    cluster.kill(1);
    cluster.kill(2);
    let mut late = Follower::start(&old, "default", &[("default", ALONE)]);
    for follower in [&mut running, &mut late] {
        follower.wait_line("; tries again");
    }
    cluster.kill(0);
    (0..3).for_each(|member| cluster.launch(member));
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    let mut writer = cluster.retrying_client(0);
    let request = etcd::proto::etcdserverpb::PutRequest { key: "k".into(), ..Default::default() };
    let write = |client: etcd::client::Client| {
        let request = request.clone();
        async move { client.kv().put(request).await }
    };
    writer.call(write).await.unwrap();
    late.wait_line("Ready at ");
    cluster.etcdctl(0, &["freeze"]);
    for follower in [running, late] {
        let ours = Server::start_on(&Kind::Ours, follower.completed(), &[]);
        assert!(ours.metric("etcd_debugging_mvcc_keys_total") > 0.0);
    }
}
