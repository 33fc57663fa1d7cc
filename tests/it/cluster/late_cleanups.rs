//! Lock holders outside the Lock and Election services: v2 keys with a TTL, and `etcdctl lock`.

use std::time::Duration;

use etcd::proto::etcdserverpb::{LeaseLeasesRequest, LeaseTimeToLiveRequest};
use tokio::task::{block_in_place, spawn_blocking};

use crate::support::cluster::requests::{grant, prefix, range, rpc, rpc_briefly, time_to_live};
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

/// An election gives a lease of API version 3 its whole TTL again, and a pause extends it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_v2_key_keeps_its_expiry_time_across_elections_restarts_and_pauses() {
    const TTL: i64 = 600;
    for size in [3, 1] {
        let mut cluster = Cluster::start(Plan::of(size).flags(&["--enable-v2"])).await;
        let leader = cluster.leader().await;
        let address = cluster.members[leader].client_address();
        let client = cluster.client(leader);
        let v3_lease = grant(&client, TTL).await;
        let put =
            |form: &str| block_in_place(|| http::send_form(&address, "PUT", "/v2/keys/k", form));
        assert_eq!(put(&format!("value=1&ttl={TTL}")).status, 201);
        let v2_lease = range(&client, prefix("/_etcd/v2/")).await.kvs[0].lease;
        let left = async |id| {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            Some(rpc_briefly(client.lease().lease_time_to_live(request)).await.ok()?.ttl)
        };
        let lags_by = async |seconds| {
            comes_true("the v2 key to keep its time", async || {
                (left(v3_lease).await? - left(v2_lease).await? >= seconds).then_some(())
            })
            .await;
        };
        comes_true("time to pass", async || (left(v2_lease).await? < TTL - 4).then_some(())).await;
        cluster.kill(leader);
        cluster.restart(leader).await;
        lags_by(3).await;
        if size > 1 {
            continue;
        }
        let lag = left(v3_lease).await.unwrap() - left(v2_lease).await.unwrap();
        cluster.pause(leader);
        // The pause is the fault, and the first two seconds of a pause extend no lease.
        tokio::time::sleep(Duration::from_secs(6)).await;
        cluster.resume(leader);
        lags_by(lag + 3).await;
        assert_eq!(put("value=2&ttl=2").status, 200);
        cluster.kill(leader);
        cluster.restart(leader).await;
        let is_gone = async || range(&client, prefix("/_etcd/v2/")).await.count == 0;
        comes_true("the expiry", async || is_gone().await.then_some(())).await;
    }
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
