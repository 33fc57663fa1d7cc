//! This build works with 1.0.2, whose programs are in `ETCD_EARLIER_DIR`.

use std::path::Path;
use std::process::Command;

use etcd::lifecycle::history::HistoryId;
use etcd::proto::etcdserverpb::LeaseKeepAliveRequest;
use etcd::storage::history_file::HistoryFile;
use futures::{StreamExt, TryStreamExt};

use super::linearizability::Workload;
use crate::operators::v2::run_at;
use crate::support::cluster::requests::{grant, move_leader, put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::server::Kind;
use crate::support::wait::{comes_true, eventually};

/// The wrapper command that runs the daemon of `ETCD_EARLIER_DIR` instead of this build's.
fn earlier_release() -> Vec<String> {
    let earlier = std::env::var("ETCD_EARLIER_DIR").unwrap() + "/etcd";
    let version = |program: &Path| Command::new(program).arg("--version").output().unwrap().stdout;
    let own = Kind::Ours.program("etcd");
    assert_ne!(version(earlier.as_ref()), version(&own), "{earlier} is no other release");
    // The shell gets the path of this build's daemon as `$1`, and drops it.
    ["sh", "-c", "shift; exec \"$0\" \"$@\"", &earlier].map(String::from).to_vec()
}

/// The ID of the history in a member's data directory.
fn history(cluster: &Cluster, member: usize) -> Option<HistoryId> {
    HistoryFile::of(&cluster.members[member].data()).read().unwrap()?.lineage.history.id()
}

/// The TTLs of the leases that are renewed together. They differ, to show each response's lease.
const TTLS: [i64; 3] = [600, 700, 800];

/// Renews `leases` in one stream and writes a v2 key. A follower forwards both to the leader.
async fn renew_and_write_v2(cluster: &Cluster, member: usize, leases: &[i64]) {
    let requests: Vec<_> = leases.iter().map(|&id| LeaseKeepAliveRequest { id }).collect();
    let ttls: Vec<i64> = comes_true("renewals", async || {
        let requests = tokio_stream::iter(requests.clone());
        let responses = cluster.client(member).lease().lease_keep_alive(requests).await.ok()?;
        let responses = responses.into_inner().take(leases.len());
        responses.map_ok(|response| response.ttl).try_collect().await.ok()
    })
    .await;
    assert_eq!(ttls, TTLS);
    eventually("a v2 write", || {
        run_at(cluster, member, &["--no-sync", "set", "/v2", "1"]).status.success().then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the programs of an earlier release in ETCD_EARLIER_DIR"]
async fn a_cluster_of_an_earlier_release_is_upgraded_under_load() {
    let earlier = earlier_release();
    let mut cluster = Cluster::found(Plan::production().flags(&["--enable-v2"]));
    for member in 0..3 {
        cluster.members[member].by = earlier.clone();
        cluster.launch(member);
    }
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    cluster.enable_auth().await;
    let mut leases = Vec::new();
    for ttl in TTLS {
        leases.push(grant(&cluster.client(0), ttl).await);
    }
    let workload = Workload::start(&cluster, "upgrade", 1).await;
    for member in 0..3 {
        let index = cluster.status(member).await.raft_applied_index;
        cluster.stop(member);
        cluster.members[member].by.clear();
        cluster.restart(member).await;
        assert!(cluster.status(member).await.raft_applied_index >= index);
        // Both releases must apply the record of a backup alike.
        let backups = cluster.members[member].home().join("backups");
        cluster.etcdctl(
            member,
            &["--user=root:root-password", "snapshot", "backup", backups.to_str().unwrap()],
        );
        // Make every member the leader once, so that each release leads the other.
        for leader in 0..3 {
            let target = cluster.id(leader).await;
            comes_true("leadership to move", async || {
                move_leader(&cluster.client(cluster.leader().await), target).await.ok()
            })
            .await;
            for follower in (0..3).filter(|other| *other != leader) {
                renew_and_write_v2(&cluster, follower, &leases).await;
            }
            workload.progress(30).await;
        }
    }
    comes_true("all members to have one history", async || {
        let ids = [0, 1, 2].map(|member| history(&cluster, member));
        (ids[0].is_some() && ids.iter().all(|id| *id == ids[0])).then_some(())
    })
    .await;
    for member in &cluster.members {
        assert!(!member.has_logged("upgrade it to 1.0.2"), "{} has refused a peer", member.name);
    }
    workload.finish(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the programs of an earlier release in ETCD_EARLIER_DIR"]
async fn a_member_of_an_earlier_release_joins_a_cluster_of_this_one() {
    let mut cluster = Cluster::start(Plan::of(1).with_mutual_tls()).await;
    put(&cluster.client(0), "before", "1").await;
    let joiner = cluster.add(0, false).await.node;
    cluster.members[joiner].by = earlier_release();
    cluster.restart(joiner).await;
    put(&cluster.client(joiner), "after", "1").await;
    cluster.same_everywhere().await;
    cluster.stop(joiner);
    cluster.members[joiner].by.clear();
    cluster.restart(joiner).await;
    assert_eq!(history(&cluster, joiner).unwrap(), history(&cluster, 0).unwrap());
}

/// Each member gets its state from the one before it, which runs the other release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the programs of an earlier release in ETCD_EARLIER_DIR"]
async fn snapshots_go_to_an_earlier_release_and_back() {
    let flags = ["--snapshot-count=5", "--snapshot-catchup-entries=1"];
    let plan = Plan::of(1).with_mutual_tls().variable("STORAGE_SCALE", "256").flags(&flags);
    let mut cluster = Cluster::start(plan).await;
    let mut sender = 0;
    for program in [earlier_release(), Vec::new()] {
        let client = cluster.client(sender);
        for number in 0..60 {
            put(&client, &format!("{sender}/{}", number % 20), &"v".repeat(50_000)).await;
        }
        let added = cluster.add(sender, false).await;
        cluster.members[added.node].by = program;
        cluster.restart(added.node).await;
        let is_installed =
            || cluster.members[added.node].has_logged("installed a snapshot from another member");
        comes_true("a snapshot", async || is_installed().then_some(())).await;
        cluster.kill(added.node);
        cluster.restart(added.node).await;
        cluster.same_everywhere().await;
        comes_true("leadership to move", async || {
            move_leader(&cluster.client(cluster.leader().await), added.id).await.ok()
        })
        .await;
        sender = added.node;
    }
}
