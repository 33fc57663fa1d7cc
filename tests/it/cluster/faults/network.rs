//! A network between members that holds back, delays and loses.

use std::time::Duration;

use etcd::types::clock::Clock;

use super::{Trial, last, others, rounds};
use crate::support::cluster::requests::{answer_soon, get, grant, put, time_to_live, try_get};
use crate::support::cluster::{Cluster, Path, Plan};
use crate::support::session;
use crate::support::wait::comes_true;

/// Writes that must go on while a majority can talk.
const MEANWHILE: usize = 40;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_member_cut_off_both_ways_is_done_without() {
    let mut trial = Trial::checked(Plan::production()).await;
    for _ in 0..rounds() {
        trial
            .endures("isolate-leader", async |cluster, workload, _| {
                let leader = cluster.leader().await;
                let rest = others(cluster, leader);
                cluster.network().part(&[leader], &rest);
                cluster.leader_of(&rest).await;
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
        trial
            .endures("isolate-follower", async |cluster, workload, _| {
                let follower = cluster.follower().await;
                cluster.network().part(&[follower], &others(cluster, follower));
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
        trial
            .endures("isolate-all", async |cluster, _, random| {
                cluster.network().shape(Path { cut: true, ..Path::default() });
                last(500 + random.below(1_500)).await;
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
            .endures("mute-leader", async |cluster, workload, _| {
                let leader = cluster.leader().await;
                let rest = others(cluster, leader);
                rest.iter().for_each(|other| cluster.network().cut(leader, *other));
                cluster.leader_of(&rest).await;
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
        trial
            .endures("deaf-leader", async |cluster, workload, _| {
                let leader = cluster.leader().await;
                let rest = others(cluster, leader);
                rest.iter().for_each(|other| cluster.network().cut(*other, leader));
                cluster.leader_of(&rest).await;
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
        trial
            .endures("half-deaf-follower", async |cluster, workload, _| {
                let (leader, follower) = (cluster.leader().await, cluster.follower().await);
                cluster.network().cut(leader, follower);
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
    }
    trial.finish().await;
}

/// Elections for which a client of a connected majority may wait: a connection that says nothing is given up after two.
const WAIT: u32 = 10;

/// A write and a linearizable read through each of these members, tried until they succeed.
async fn serve_soon(cluster: &Cluster, members: &[usize]) {
    let since = Clock.now();
    for member in members {
        let client = cluster.client(*member);
        comes_true("a member to serve", async || {
            answer_soon(client.kv().put(session::put("cut", "1"))).await.ok()?;
            try_get(&client, "cut").await.ok()
        })
        .await;
    }
    let (took, allowed) = (since.elapsed(), cluster.election_timeout() * WAIT);
    assert!(took <= allowed, "clients of {members:?} waited for {took:?}");
}

/// One wrong rule of a firewall: the others cannot connect to the leader, and it still can to them.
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
        serve_soon(&cluster, &everybody).await;
        // The deadlines of leases are asked for on the same way.
        for member in everybody {
            let client = cluster.client(member);
            let lease = grant(&client, 60).await;
            assert!(time_to_live(&client, lease).await.ttl > 0);
        }
        assert_eq!(cluster.term().await, term, "an election");
        cluster.network().heal();
        serve_soon(&cluster, &everybody).await;
    }
}

/// Nobody but one member is connected with a majority, and that one hears a leader that is not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn whoever_alone_reaches_a_majority_leads() {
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
    serve_soon(&cluster, &[0, 1, 2, 3, 4]).await;
    assert_eq!(cluster.leader().await, middle);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn connections_that_break_are_made_again() {
    let mut trial = Trial::checked(Plan::production()).await;
    for _ in 0..rounds() {
        trial
            .endures("broken-connections", async |cluster, workload, random| {
                for _ in 0..5 {
                    cluster.network().break_connections();
                    workload.progress(10).await;
                    last(random.below(300)).await;
                }
            })
            .await;
        trial
            .endures("reset-leader", async |cluster, _, random| {
                let (leader, length) = (cluster.leader().await, 300 + random.below(300));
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
            .endures("delay", async |cluster, workload, _| {
                cluster.network().shape(delay);
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
        trial
            .endures("loss", async |cluster, workload, _| {
                cluster.network().shape(Path { loss: 100, ..Path::default() });
                workload.progress(MEANWHILE).await;
                cluster.network().heal();
            })
            .await;
    }
}

/// etcd allows heartbeats from half a round trip on, and a handshake takes several.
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
    last(2 * 3000 + 500).await;
    for member in 0..3 {
        let client = cluster.client(member);
        get(&client, "far").await;
        put(&client, "far", "away").await;
        assert_eq!(cluster.status(member).await.raft_term, term, "an election");
    }
}
