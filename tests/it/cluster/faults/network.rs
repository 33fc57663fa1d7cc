//! Partitions, delay and packet loss between members.

use std::time::Duration;

use super::{Trial, hold_for, others, rounds};
use crate::support::cluster::requests::{get, grant, put, rpc_briefly, time_to_live, try_get};
use crate::support::cluster::{Cluster, Path, Plan};
use crate::support::session;
use crate::support::wait::comes_true;

/// Writes that must succeed while a majority is connected.
const MEANWHILE: usize = 40;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn the_cluster_serves_without_a_partitioned_member() {
    let mut trial = Trial::checked(Plan::production()).await;
    for _ in 0..rounds() {
        trial
            .run_fault("isolate-leader", async |cluster, workload, _| {
                let leader = cluster.leader().await;
                let rest = others(cluster, leader);
                cluster.network().part(&[leader], &rest);
                cluster.leader_of(&rest).await;
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
        trial
            .run_fault("isolate-follower", async |cluster, workload, _| {
                let follower = cluster.follower().await;
                cluster.network().part(&[follower], &others(cluster, follower));
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
        trial
            .run_fault("isolate-all", async |cluster, _, random| {
                cluster.network().shape(Path { cut: true, ..Path::default() });
                hold_for(500 + random.u64(..1_500)).await;
                cluster.network().heal();
            })
            .await;
    }
    trial.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_leader_heard_or_hearing_only_one_way_is_replaced() {
    let mut trial = Trial::checked(Plan::production()).await;
    for _ in 0..rounds() {
        trial
            .run_fault("mute-leader", async |cluster, workload, _| {
                let leader = cluster.leader().await;
                let rest = others(cluster, leader);
                rest.iter().for_each(|other| cluster.network().cut(leader, *other));
                cluster.leader_of(&rest).await;
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
        trial
            .run_fault("deaf-leader", async |cluster, workload, _| {
                let leader = cluster.leader().await;
                let rest = others(cluster, leader);
                rest.iter().for_each(|other| cluster.network().cut(*other, leader));
                cluster.leader_of(&rest).await;
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
        trial
            .run_fault("half-deaf-follower", async |cluster, workload, _| {
                let leader = cluster.leader().await;
                let follower = cluster.follower().await;
                cluster.network().cut(leader, follower);
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
    }
    trial.finish().await;
}

/// A write and a linearizable read through each of these members, tried until they succeed.
async fn wait_until_serving(cluster: &Cluster, members: &[usize]) {
    for member in members {
        let client = cluster.client(*member);
        comes_true("a member to serve", async || {
            rpc_briefly(client.kv().put(session::put_request("cut", "1"))).await.ok()?;
            try_get(&client, "cut").await.ok()
        })
        .await;
    }
}

/// A one-sided firewall rule: the followers cannot dial the leader, but it can dial them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_leader_whose_peer_port_cannot_be_reached_serves_all() {
    let plan = Plan::of(3).on_a_network().with_mutual_tls().paced(100, 1000);
    let cluster = Cluster::start(plan).await;
    let everybody = [0, 1, 2];
    for _ in 0..2 {
        let leader = cluster.leader().await;
        let term = cluster.term().await;
        for other in others(&cluster, leader) {
            cluster.network().wall(other, leader);
        }
        wait_until_serving(&cluster, &everybody).await;
        // Lease requests are forwarded to the leader through the same tunnel.
        for member in everybody {
            let client = cluster.client(member);
            let lease = grant(&client, 60).await;
            assert!(time_to_live(&client, lease).await.ttl > 0);
        }
        assert_eq!(cluster.term().await, term, "an election");
        cluster.network().heal();
        wait_until_serving(&cluster, &everybody).await;
    }
}

/// Only one member is connected to a majority, and it still hears the old leader, which is not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn the_only_member_that_reaches_a_quorum_is_elected() {
    let cluster = Cluster::start(Plan::of(5).on_a_network().paced(100, 1000)).await;
    let leader = cluster.leader().await;
    let (middle, rest) = {
        let mut rest = others(&cluster, leader);
        (rest.remove(0), rest)
    };
    for member in &rest {
        cluster.network().part(&[*member], &others(&cluster, *member));
    }
    cluster.network().part(&[leader], &rest);
    for member in &rest {
        cluster.network().join(*member, middle);
    }
    wait_until_serving(&cluster, &[0, 1, 2, 3, 4]).await;
    assert_eq!(cluster.leader().await, middle);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn connections_that_break_are_made_again() {
    let mut trial = Trial::checked(Plan::production()).await;
    for _ in 0..rounds() {
        trial
            .run_fault("broken-connections", async |cluster, workload, random| {
                for _ in 0..5 {
                    cluster.network().break_connections();
                    workload.progress(10).await;
                    hold_for(random.u64(..300)).await;
                }
            })
            .await;
        trial
            .run_fault("reset-leader", async |cluster, _, random| {
                let leader = cluster.leader().await;
                let length = 300 + random.u64(..300);
                cluster.network().reset(leader, Duration::from_millis(length)).await;
            })
            .await;
    }
    trial.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn delay_and_loss_make_it_slow_and_nothing_else() {
    let mut trial = Trial::start(Plan::of(3).on_a_network()).await;
    let delay = Path {
        delay: Duration::from_millis(40),
        jitter: Duration::from_millis(60),
        ..Path::default()
    };
    for _ in 0..rounds() {
        trial
            .run_fault("delay", async |cluster, workload, _| {
                cluster.network().shape(delay);
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
        trial
            .run_fault("loss", async |cluster, workload, _| {
                cluster.network().shape(Path { loss: 100, ..Path::default() });
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
    }
}

/// etcd allows a heartbeat interval of half a round trip, and a TLS handshake takes several round
/// trips.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn members_further_apart_than_a_heartbeat_serve() {
    let plan = Plan::of(3).on_a_network().with_mutual_tls().paced(50, 3000);
    let cluster = Cluster::start(plan).await;
    let term = cluster.status(0).await.raft_term;
    let half = Duration::from_millis(50);
    cluster.network().shape(Path { delay: half, ..Path::default() });
    cluster.network().break_connections();
    // Nothing is written meanwhile: heartbeats alone must keep the leader and confirm it.
    hold_for(2 * 3000 + 500).await;
    for member in 0..3 {
        let client = cluster.client(member);
        get(&client, "far").await;
        put(&client, "far", "away").await;
        assert_eq!(cluster.status(member).await.raft_term, term, "an election");
    }
}
