//! Slow and briefly broken networks cause no election, with the default timers.

use std::time::Duration;

use etcd::proto::etcdserverpb::PutRequest;
use fastrand::Rng;
use tokio::time::sleep;

use super::faults::others;
use crate::support::cluster::requests::{put, try_get, try_put};
use crate::support::cluster::{Cluster, Path, Plan};
use crate::support::session;
use crate::support::wait::{LIMIT, comes_true, eventually_for};

/// A network path with a round trip of 360 to 440 ms.
const FAR: Path = Path {
    cut: false,
    delay: Duration::from_millis(180),
    jitter: Duration::from_millis(40),
    loss: 0,
    bandwidth: None,
};
/// Bandwidth of the slow link, in bytes per second.
const SLOW_LINK: u32 = 4 << 20;

/// Waits until every member has applied a write, so that none is about to campaign.
async fn settled(cluster: &Cluster) -> (u64, usize) {
    for member in cluster.running() {
        let client = cluster.client(member);
        comes_true("a write", async || try_put(&client, session::put_request("k", "v")).await.ok())
            .await;
    }
    cluster.leadership().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_400_ms_apart_keep_their_leader_and_can_elect_another() {
    let mut cluster = Cluster::start(Plan::production()).await;
    cluster.network().shape(FAR);
    let before = settled(&cluster).await;
    for round in 0..9 {
        // Stay idle between writes, so that only heartbeats confirm the leader.
        sleep(Duration::from_secs(1)).await;
        put(&cluster.members[round % 3].client, "far", &round.to_string()).await;
    }
    assert_eq!(cluster.leadership().await, before);

    cluster.pause(before.1);
    let next = cluster.client(cluster.leader().await);
    let read = comes_true("a read", async || try_get(&next, "far").await.ok()).await;
    assert_eq!(read.as_deref(), Some("8"));
}

/// `ETCD_SNAPSHOT_MEGABYTES` sets the size of the state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_over_a_slow_link_causes_no_election() {
    let megabytes = std::env::var("ETCD_SNAPSHOT_MEGABYTES").map_or(20, |n| n.parse().unwrap());
    let flags = ["--snapshot-count=10", "--experimental-snapshot-catchup-entries=5"];
    let mut cluster = Cluster::start(Plan::production().flags(&flags)).await;
    let away = cluster.follower().await;
    let id = cluster.id(away).await;
    cluster.kill(away);
    cluster.network().shape(Path::default());
    let mut writer = cluster.retrying_client(cluster.leader().await).with_timeout(LIMIT);
    let mut random = Rng::with_seed(1);
    // The small values push the large ones out of the log.
    for (number, bytes) in std::iter::repeat_n(1 << 20, megabytes).chain([8; 30]).enumerate() {
        let value: Vec<u8> =
            (0..bytes / 8).flat_map(|_| random.u64(..u64::MAX).to_le_bytes()).collect();
        let request =
            PutRequest { value: value.into(), ..session::put_request(&number.to_string(), "") };
        let put = |client: etcd::client::Client| {
            let request = request.clone();
            async move { client.kv().put(request).await }
        };
        writer.call(put).await.unwrap();
    }
    cluster.network().heal();
    let before = settled(&cluster).await;
    cluster.network().limit(before.1, away, SLOW_LINK);

    cluster.launch(away);
    let sent = || cluster.counted(before.1, "etcd_network_snapshot_send_success", id) > 0.0;
    let limit = LIMIT + Duration::from_secs(megabytes as u64);
    eventually_for(limit, "the snapshot to arrive", || sent().then_some(()));
    cluster.wait_ready(away).await;
    assert_eq!(cluster.leadership().await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_early_elections_a_leader_outlasts_a_restart_of_its_sidecar() {
    // Timers that a busy machine cannot use up. An early election would come after one second.
    let plan = Plan::production().paced(100, 5_000).flags(&["--early-election=false"]);
    let cluster = Cluster::start(plan).await;
    let before = settled(&cluster).await;
    cluster.network().reset(before.1, Duration::from_millis(2_500)).await;
    assert_eq!(settled(&cluster).await, before);
}

/// The member with the shorter log must hold back, or its terms would outbid the only one that can win.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_pre_vote_the_member_with_the_longer_log_is_elected() {
    let mut cluster = Cluster::start(Plan::of(3).flags(&["--pre-vote=false"])).await;
    let leader = settled(&cluster).await.1;
    let [behind, ahead] = others(&cluster, leader)[..] else { panic!("three members") };
    cluster.kill(behind);
    settled(&cluster).await;
    cluster.kill(leader);
    cluster.restart(behind).await;
    assert_eq!(cluster.leader().await, ahead);
}
