//! Exchanges the program of a test cluster's member, and keeps its flags and its directory.

use std::path::Path;

use crate::support::cluster::retrying::RetryingClient;
use crate::support::cluster::{Cluster, Member, Plan};
use crate::support::session;

pub(super) const WAITING: &str = "waiting for a majority";

/// A cluster of a release of the Go etcd.
pub(crate) async fn go_cluster(release: &Path, plan: Plan) -> Cluster {
    let mut cluster = Cluster::found(plan);
    let size = cluster.members.len();
    (0..size).for_each(|member| launch_go(&mut cluster, member, release));
    for member in 0..size {
        cluster.wait_ready(member).await;
    }
    cluster
}

pub(crate) fn launch_go(cluster: &mut Cluster, member: usize, release: &Path) {
    // The wrapper runs real etcd instead of our daemon, which is its first argument. etcd 3.3 has
    // no `--logger`.
    let script = r#"shift; for word; do shift; [ "$word" = --logger=zap ] || set -- "$@" "$word"; done
        exec "$0" "$@""#;
    let daemon = release.join("etcd").display().to_string();
    launch_by(cluster, member, &["sh", "-c", script, &daemon]);
}

/// Starts our daemon through a wrapper command.
pub(super) fn launch_by(cluster: &mut Cluster, member: usize, wrapper: &[&str]) {
    cluster.members[member].by = wrapper.iter().map(ToString::to_string).collect();
    cluster.launch(member);
    cluster.members[member].by.clear();
}

/// Waits for a line of a member's log that has all of `words`, and returns it.
pub(super) fn wait_log(member: &mut Member, words: &[&str]) -> String {
    let has_all =
        |line: &str| words.iter().all(|word| line.contains(word)).then(|| line.to_owned());
    tokio::task::block_in_place(|| member.process.as_mut().unwrap().wait_line(words[0], has_all))
}

/// Waits for a start to fail, and returns its log.
pub(super) fn refusal(member: &mut Member) -> String {
    let status = tokio::task::block_in_place(|| member.wait_end());
    let log = member.output().join("\n");
    assert_eq!(status.code(), Some(1), "{log}");
    log
}

/// Puts a key, across elections.
pub(super) async fn write(client: &mut RetryingClient, key: &str) {
    let put = |client: etcd::client::Client| async move {
        client.kv().put(session::put_request(key, "1")).await
    };
    client.call(put).await.unwrap();
}
