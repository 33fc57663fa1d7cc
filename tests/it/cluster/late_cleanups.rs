//! Lock holders outside the Lock and Election services: v2 keys with a TTL, and `etcdctl lock`.

use std::time::Duration;

use etcd::proto::etcdserverpb::LeaseLeasesRequest;
use tokio::task::{block_in_place, spawn_blocking};

use crate::support::cluster::requests::{prefix, range, rpc, time_to_live};
use crate::support::cluster::{Cluster, Plan};
use crate::support::http;
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::wait::comes_true;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_v2_key_whose_write_timed_out_lasts_as_long_as_its_ttl() {
    let cluster =
        Cluster::start(Plan::of(3).on_a_network().flags(&["--enable-v2"]).paced(100, 1_000)).await;
    let leader = cluster.leader().await;
    let a = (leader + 1) % 3;
    let client = cluster.client(leader);
    let failed = || cluster.metric(a, "etcd_server_proposals_failed_total").unwrap();
    let failed_before = failed();
    cluster.network().delay(leader, a, Duration::from_millis(600));
    let address = cluster.members[a].client_address();
    let write = spawn_blocking(move || {
        http::send_form(&address, "PUT", "/v2/keys/primary", "value=one&ttl=600").status
    });
    let is_there = async || range(&client, prefix("/_etcd/v2")).await.count > 0;
    comes_true("the write", async || is_there().await.then_some(())).await;
    // The write is committed, but the member that proposed it never learns that.
    cluster.network().cut(leader, a);
    comes_true("the write to time out", async || (failed() > failed_before).then_some(())).await;
    cluster.network().heal();
    assert_eq!(write.await.unwrap(), 500);

    let leases = rpc(client.lease().lease_leases(LeaseLeasesRequest {})).await.unwrap().leases;
    assert!(leases.len() == 1 && is_there().await, "the key was deleted before its time");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcdctl_keeps_its_lock_when_the_member_in_use_hangs() {
    const TTL: i64 = 9;
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let mut followers = [1, 2].map(|next| (leader + next) % 3);
    let client = cluster.client(leader);
    let [first, second] = followers.map(|member| cluster.members[member].client_url());
    let mut command = Kind::Ours.command("etcdctl");
    command.arg(format!("--endpoints={first},{second}"));
    // Pings would end the connection too, but with their defaults only after a short lease has expired.
    command.args(["--keepalive-time=10m", "lock", "l"]).arg(format!("--ttl={TTL}"));
    let mut holder = Process::start(&mut command);
    block_in_place(|| holder.wait_line("the key", |line| line.starts_with("l/").then_some(())));
    let lease = range(&client, prefix("l/")).await.kvs[0].lease;
    let streams = "grpc_server_started_total{grpc_method=\"LeaseKeepAlive\"";
    let renews = |cluster: &Cluster, member| cluster.metric(member, streams).unwrap() > 0.0;
    followers.sort_by_key(|member| renews(&cluster, *member));
    let [other, in_use] = followers;
    assert!(!renews(&cluster, other));
    cluster.pause(in_use);

    comes_true("a renewal at the other member", async || {
        let left = time_to_live(&client, lease).await.ttl;
        assert!(left >= 0, "the lock was lost: {:?}", holder.output());
        (renews(&cluster, other) && left > TTL / 2).then_some(())
    })
    .await;
    assert!(!holder.has_ended(), "{:?}", holder.output());
}
