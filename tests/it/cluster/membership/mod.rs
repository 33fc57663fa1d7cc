//! Membership changes while the cluster serves.

mod auto_rejoin;
mod bootstrap;
mod copies;
mod damage;
mod differences;
mod foreign_clusters;
mod forgotten_force;
mod former_stores;
mod growing;
mod histories;
mod joins;
mod learners;
mod long_election_timeout;
mod lost_data;
mod member_file;
mod origins;
mod quorum;
mod recovery;
mod refusals;
mod rejoin;
mod removal;
mod replace;
mod tunnels;
mod two_accidents;
mod unverified;

use std::path::{Path, PathBuf};

use etcd::client::Client;
use etcd::proto::etcdserverpb::{
    Member, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
};
use tonic::{Code, Status};

use crate::support::cluster::requests::{refusal, rpc, rpc_briefly};
use crate::support::cluster::{Cluster, accepted, add};
use crate::support::server::Kind;
use crate::support::session;
use crate::support::wait::{comes_true, eventually};

/// A member file in each member's own working directory.
const MEMBER_FILE: &str = "--member-file=member.json";
/// Spares a test the five seconds for which members must be connected before a change.
const NO_RECONFIG_CHECK: &str = "--strict-reconfig-check=false";
const OTHER_HISTORY: &str = "a peer has another history";

/// Waits until a member's last process has logged `words`.
fn logs(cluster: &Cluster, member: usize, words: &str) {
    eventually(&format!("m{member} to log {words:?}"), || {
        cluster.members[member].output().into_iter().find(|line| line.contains(words))
    });
}

/// Checks that a member's last process has not logged `words` so far.
#[track_caller]
fn has_not_logged(cluster: &Cluster, member: usize, words: &str) {
    let found = cluster.members[member].output().into_iter().find(|line| line.contains(words));
    assert_eq!(found, None, "m{member}");
}

/// Puts a key through one member, across elections.
async fn write(cluster: &Cluster, member: usize, key: &str) {
    let client = cluster.client(member);
    let attempt = async || rpc_briefly(client.kv().put(session::put_request(key, "1"))).await.ok();
    comes_true(&format!("m{member} to put {key}"), attempt).await;
}

/// Starts a member with extra flags, and checks that it fails with `words` in its output.
fn exits_with(cluster: &mut Cluster, member: usize, once: &[&str], words: &str) {
    cluster.launch_with(member, once);
    let status = cluster.members[member].wait_end();
    let output = cluster.members[member].output().join("\n");
    assert!(
        status.code() == Some(1) && output.contains(words),
        "{status}, no {words:?} in\n{output}"
    );
}

/// Waits until a member has stopped for differing from the others, before it served any client.
fn is_outvoted(cluster: &mut Cluster, member: usize, words: &str) {
    let status = cluster.members[member].wait_end();
    let output = cluster.members[member].output().join("\n");
    let said = ["differs from a majority of the cluster", "etcd rejoin", words];
    assert!(status.code() == Some(1) && said.iter().all(|it| output.contains(it)), "{output}");
    has_not_logged(cluster, member, "ready to serve client requests");
}

/// Waits until a member is no learner.
async fn votes(cluster: &Cluster, member: usize) {
    comes_true("the promotion", async || (!cluster.status(member).await.is_learner).then_some(()))
        .await;
}

/// One attempt to remove a member; returns the remaining members.
async fn remove(client: &Client, id: u64) -> Result<Vec<Member>, Status> {
    let request = MemberRemoveRequest { id };
    Ok(rpc(client.cluster().member_remove(request)).await?.members)
}

/// One attempt to give a learner a vote.
async fn promote(client: &Client, id: u64) -> Result<Vec<Member>, Status> {
    let request = MemberPromoteRequest { id };
    Ok(rpc(client.cluster().member_promote(request)).await?.members)
}

/// One attempt to change a member's peer URL.
async fn update(client: &Client, id: u64, url: &str) -> Result<Vec<Member>, Status> {
    let request = MemberUpdateRequest { id, peer_ur_ls: vec![url.to_owned()] };
    Ok(rpc(client.cluster().member_update(request)).await?.members)
}

/// Removes a member, retrying while the cluster is reported as unhealthy.
pub(super) async fn remove_with_retries(cluster: &Cluster, through: usize, id: u64) -> Vec<Member> {
    let client = cluster.client(through);
    comes_true("a member to be removed", async || accepted(remove(&client, id).await)).await
}

/// Waits until the members have been connected long enough for membership changes. It probes by
/// adding a duplicate peer URL, which is always refused and so changes nothing.
async fn wait_until_stable(cluster: &Cluster, through: usize) {
    let client = cluster.client(through);
    let taken = cluster.members[through].peer_url();
    comes_true("the cluster to be quiet long enough", async || {
        let refused = refusal(add(&client, &[&taken], true).await);
        (refused.1 == "etcdserver: Peer URLs already exists").then_some(())
    })
    .await;
}

/// Saves a snapshot of a member in its folder, and returns the file.
fn save_snapshot(cluster: &Cluster, member: usize) -> PathBuf {
    let file = cluster.members[member].home().join("snapshot");
    cluster.etcdctl(member, &["snapshot", "save", file.to_str().unwrap()]);
    file
}

/// Restores a snapshot for a founder that has no data, under the IDs that its flags give.
fn restore(cluster: &Cluster, member: usize, file: &Path) {
    let member = &cluster.members[member];
    let mut restore = Kind::Ours.command("etcdutl");
    restore.args(["snapshot", "restore"]).arg(file).args(&member.bootstrap[..2]);
    restore.args(["--name", &member.name, "--initial-advertise-peer-urls", &member.peer_url()]);
    let restored = restore.arg("--data-dir").arg(member.data()).output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
}

fn etcd_error(code: Code, words: &str) -> (Code, String) {
    (code, format!("etcdserver: {words}"))
}
