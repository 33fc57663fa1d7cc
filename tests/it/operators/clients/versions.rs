//! Tests the versions that a member reports at each `--emulated-version`.

use etcd::client::Client;
use etcd::proto::etcdserverpb::downgrade_request::DowngradeAction::{
    self, Cancel, Enable, Validate,
};
use etcd::proto::etcdserverpb::{DowngradeInfo, DowngradeRequest, HashKvRequest, StatusRequest};
use tonic::{Code, Status};

use crate::support::cluster::{Cluster, Plan};
use crate::support::http::request;
use crate::support::session::put_request;
use crate::support::wait::comes_true;

/// Sends a downgrade request, and repeats it while the cluster is unavailable.
async fn downgrade(client: &Client, action: DowngradeAction, target: &str) -> Result<(), Status> {
    comes_true("a response to the downgrade request", async || {
        let request = DowngradeRequest { action: action.into(), version: target.to_owned() };
        let result = client.maintenance().downgrade(request).await.map(drop);
        (!result.as_ref().is_err_and(|status| status.code() == Code::Unavailable)).then_some(result)
    })
    .await
}

fn version(address: &str) -> [String; 3] {
    let body = request(address, "GET", "/version").body;
    let body: serde_json::Value = serde_json::from_str(&body).unwrap();
    ["etcdserver", "etcdcluster", "storage"].map(|name| body[name].as_str().unwrap().to_owned())
}

/// Checks every report of member 0: its release, cluster version and storage version.
async fn assert_reports(cluster: &Cluster, expected: [&str; 3], on_peer_port: &str) {
    let [release, current, storage] = expected;
    let member = &cluster.members[0];
    assert_eq!(version(&member.client_address()), expected);
    let peer = member.peer_url().replace("http://", "");
    assert_eq!(version(&peer), ["3.5.33", on_peer_port, "3.5.0"]);

    let status = cluster.status(0).await;
    assert_eq!([status.version, status.storage_version], [release, storage]);
    let enabled = current != storage;
    let target_version = if enabled { current } else { "" }.to_owned();
    assert_eq!(status.downgrade_info, Some(DowngradeInfo { enabled, target_version }));
    assert_eq!(request(&peer, "GET", "/downgrade/enabled").body, enabled.to_string());

    let metrics = request(&member.client_address(), "GET", "/metrics").body;
    let is_version = |line: &&str| {
        line.starts_with("etcd_cluster_version") || line.starts_with("etcd_server_version")
    };
    let expected = [
        format!("etcd_cluster_version{{cluster_version=\"{}\"}} 1", &current[..3]),
        format!("etcd_server_version{{server_version=\"{release}\"}} 1"),
    ];
    assert_eq!(metrics.lines().filter(is_version).collect::<Vec<_>>(), expected);
}

async fn restart(cluster: &mut Cluster, flags: &[&str]) {
    cluster.stop(0);
    cluster.launch_with(0, flags);
    cluster.wait_ready(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_level_changes_what_clients_see_and_a_stored_downgrade_follows_it() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let client = cluster.client(0);
    assert_reports(&cluster, ["3.7.5", "3.7.0", "3.7.0"], "3.5.0").await;
    assert_eq!(
        downgrade(&client, Validate, "3.4").await.unwrap_err().code(),
        Code::InvalidArgument
    );
    downgrade(&client, Validate, "3.6").await.unwrap();

    restart(&mut cluster, &["--emulated-version=3.5"]).await;
    assert_reports(&cluster, ["3.5.33", "3.5.0", "3.5.0"], "3.5.0").await;
    assert_eq!(
        downgrade(&client, Validate, "3.6").await.unwrap_err().code(),
        Code::InvalidArgument
    );
    // This stores what earlier releases, which had only this level, store for a downgrade.
    downgrade(&client, Enable, "3.4").await.unwrap();
    assert_reports(&cluster, ["3.5.33", "3.4.0", "3.5.0"], "3.4.0").await;

    restart(&mut cluster, &[]).await;
    assert_reports(&cluster, ["3.7.5", "3.6.0", "3.7.0"], "3.4.0").await;
    downgrade(&client, Cancel, "").await.unwrap();
    assert_reports(&cluster, ["3.7.5", "3.7.0", "3.7.0"], "3.5.0").await;
    downgrade(&client, Enable, "3.6").await.unwrap();
    assert_reports(&cluster, ["3.7.5", "3.6.0", "3.7.0"], "3.4.0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_of_a_production_cluster_reports_3_7_with_its_added_fields() {
    let cluster =
        Cluster::start(Plan::production().flags(&["--quota-backend-bytes=123456789"])).await;
    let revision = comes_true("a put", async || {
        Some(
            cluster
                .client(0)
                .kv()
                .put(put_request("k", "v"))
                .await
                .ok()?
                .into_inner()
                .header?
                .revision,
        )
    })
    .await;
    for member in 0..3 {
        let mut maintenance = cluster.client(member).maintenance();
        let status = maintenance.status(StatusRequest {}).await.unwrap().into_inner();
        assert_eq!((status.version.as_str(), status.db_size_quota), ("3.7.5", 123_456_789));
        assert_eq!(status.downgrade_info, Some(DowngradeInfo::default()));
        let hash = comes_true("the put to be applied", async || {
            maintenance.hash_kv(HashKvRequest { revision }).await.ok()
        });
        assert_eq!(hash.await.into_inner().hash_revision, revision);
    }
}
