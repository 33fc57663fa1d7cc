//! Members with different `--emulated-version` settings in one cluster.

use etcd::proto::etcdserverpb::DowngradeRequest;
use etcd::proto::etcdserverpb::downgrade_request::DowngradeAction;
use serde_json::Value;

use crate::support::cluster::requests::{move_leader, put, rpc};
use crate::support::cluster::{Cluster, Plan};
use crate::support::http;
use crate::support::wait::comes_true;

/// A value of `--emulated-version`, with the server and cluster versions that clients then see.
type Versions = (&'static str, &'static str, &'static str);

const OLD: Versions = ("3.5", "3.5.33", "3.5.0");
const NEW: Versions = ("3.7", "3.7.5", "3.7.0");

fn launch(cluster: &mut Cluster, member: usize, (level, ..): Versions) {
    cluster.launch_with(member, &[&format!("--emulated-version={level}")]);
}

/// Makes every member the leader once, and checks that each reports its own version meanwhile.
async fn serves_under_every_leader(cluster: &Cluster, versions: &[Versions]) {
    for next in 0..versions.len() {
        let target = cluster.id(next).await;
        comes_true("leadership to move", async || {
            move_leader(&cluster.client(cluster.leader().await), target).await.ok()
        })
        .await;
        for (member, (_, server, _)) in versions.iter().enumerate() {
            cluster.retrying_client(member).grant(600).await;
            let status = cluster.status(member).await;
            assert_eq!(status.version, *server);
            assert!(!status.downgrade_info.is_some_and(|info| info.enabled), "member {member}");
        }
    }
    cluster.same_everywhere().await;
}

fn peer_address(cluster: &Cluster, member: usize) -> String {
    cluster.members[member].peer_url().replace("http://", "")
}

/// Waits until `/version` at `address` shows a decided cluster version, and returns it.
async fn cluster_version(address: &str) -> String {
    comes_true("a cluster version", async || {
        let body = http::request(address, "GET", "/version").body;
        let versions: Value = serde_json::from_str(&body).unwrap();
        versions["etcdcluster"].as_str().filter(|it| *it != "not_decided").map(str::to_owned)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_different_emulated_versions_serve_together_and_can_change_them() {
    let mut cluster = Cluster::found(Plan::production());
    let mut versions = [OLD, NEW, NEW];
    (0..3).for_each(|member| launch(&mut cluster, member, versions[member]));
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    cluster.enable_auth().await;
    serves_under_every_leader(&cluster, &versions).await;
    for (member, changed) in [(0, NEW), (1, OLD)] {
        cluster.stop(member);
        versions[member] = changed;
        launch(&mut cluster, member, changed);
        cluster.wait_ready(member).await;
    }
    serves_under_every_leader(&cluster, &versions).await;
}

/// Members of 1.0.2 refuse to join a cluster whose peer port reports more than 3.5.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_peer_port_reports_3_5_so_that_a_member_joins_at_either_emulated_version() {
    for (versions, downgrade_to) in [([NEW, OLD], "3.6"), ([OLD, NEW], "3.4")] {
        let mut cluster = Cluster::found(Plan::of(1));
        launch(&mut cluster, 0, versions[0]);
        cluster.wait_ready(0).await;
        let joiner = cluster.add(0, false).await.node;
        launch(&mut cluster, joiner, versions[1]);
        cluster.wait_ready(joiner).await;
        put(&cluster.client(joiner), "joined", "1").await;
        for (member, (_, _, reported)) in versions.into_iter().enumerate() {
            assert_eq!(cluster_version(&cluster.members[member].client_address()).await, reported);
            let peer = peer_address(&cluster, member);
            assert_eq!(cluster_version(&peer).await, "3.5.0");
            assert_eq!(http::request(&peer, "GET", "/downgrade/enabled").body, "false");
        }
        // Each member accepts the minor version before its own as a downgrade target.
        let action = DowngradeAction::Validate.into();
        let request = DowngradeRequest { action, version: downgrade_to.to_owned() };
        rpc(cluster.client(0).maintenance().downgrade(request.clone())).await.unwrap();
        rpc(cluster.client(joiner).maintenance().downgrade(request)).await.unwrap_err();
    }
}
