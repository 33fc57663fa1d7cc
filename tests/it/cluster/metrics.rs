//! Peer metrics and `/debug/vars`, as etcd's dashboards expect them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::support::cluster::requests::{get, put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::http;
use crate::support::wait::{comes_true, eventually};

/// Metric values by series name.
type Series = BTreeMap<String, f64>;

fn metrics(cluster: &Cluster, member: usize) -> Series {
    let text = http::request(&cluster.members[member].client_address(), "GET", "/metrics").body;
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let pairs = lines.filter_map(|line| line.rsplit_once(' '));
    pairs.map(|(name, value)| (name.to_owned(), value.parse().unwrap())).collect()
}

/// Waits until a member's series has a value that satisfies `wanted`.
fn reaches(cluster: &Cluster, member: usize, name: &str, wanted: impl Fn(f64) -> bool) {
    eventually(name, || {
        let series = metrics(cluster, member);
        wanted(series.get(name).copied()?).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_traffic_is_counted() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let mut ids = Vec::new();
    for member in 0..3 {
        ids.push(format!("{:x}", cluster.id(member).await));
    }
    for number in 0..20 {
        put(&cluster.members[leader].client, &format!("k{number}"), &"v".repeat(1000)).await;
    }
    for member in 0..3 {
        for other in (0..3).filter(|other| *other != member) {
            let own = &ids[member];
            let other = &ids[other];
            let active = format!(r#"etcd_network_active_peers{{Local="{own}",Remote="{other}"}}"#);
            reaches(&cluster, member, &active, |value| value == 1.0);
            let known = format!(r#"etcd_network_known_peers{{Local="{own}",Remote="{other}"}}"#);
            reaches(&cluster, member, &known, |value| value == 1.0);
            let trip =
                format!(r#"etcd_network_peer_round_trip_time_seconds_count{{To="{other}"}}"#);
            reaches(&cluster, member, &trip, |value| value >= 1.0);
        }
    }
    let follower = (0..3).find(|member| *member != leader).unwrap();
    let sent = format!(r#"etcd_network_peer_sent_bytes_total{{To="{}"}}"#, ids[follower]);
    reaches(&cluster, leader, &sent, |value| value > 20_000.0);
    let received = format!(r#"etcd_network_peer_received_bytes_total{{From="{}"}}"#, ids[leader]);
    reaches(&cluster, follower, &received, |value| value > 20_000.0);

    // A killed peer shows as inactive, and as active again after its restart.
    cluster.kill(follower);
    let pair = format!(r#"{{Local="{}",Remote="{}"}}"#, ids[leader], ids[follower]);
    reaches(&cluster, leader, &format!("etcd_network_active_peers{pair}"), |value| value == 0.0);
    let lost = format!("etcd_network_disconnected_peers_total{pair}");
    reaches(&cluster, leader, &lost, |value| value >= 1.0);
    let failures = format!(r#"etcd_network_peer_sent_failures_total{{To="{}"}}"#, ids[follower]);
    reaches(&cluster, leader, &failures, |value| value >= 1.0);
    // The leader keeps retrying the dead peer, but with a backoff.
    let begun = Instant::now();
    let before = metrics(&cluster, leader)[&failures];
    reaches(&cluster, leader, &failures, |value| value >= before + 10.0);
    let tries = metrics(&cluster, leader)[&failures] - before;
    let seconds = (Instant::now() - begun).as_secs_f64();
    assert!(tries < 50.0 + 150.0 * seconds, "{tries} tries in {seconds} s");
    cluster.restart(follower).await;
    reaches(&cluster, leader, &format!("etcd_network_active_peers{pair}"), |value| value == 1.0);

    eventually("the log to report both in etcd's words", || {
        let output = cluster.members[leader].output();
        let reported = |words: &str| {
            output.iter().rposition(|line| line.contains(words) && line.contains(&ids[follower]))
        };
        let lost = reported("peer became inactive (message send to peer failed)")?;
        reported("peer became active").filter(|found| *found > lost)
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_removed_is_known_no_more() {
    // Without this flag, the removal would have to wait until the members were connected for a
    // while.
    let cluster = Cluster::start(Plan::of(3).flags(&["--strict-reconfig-check=false"])).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let own = cluster.id(leader).await;
    let gone = cluster.id(follower).await;
    cluster.etcdctl(leader, &["member", "remove", &format!("{gone:x}")]);
    let known = format!(r#"etcd_network_known_peers{{Local="{own:x}",Remote="{gone:x}"}}"#);
    reaches(&cluster, leader, &known, |value| value == 0.0);
}

/// A member's `raft.status` from `/debug/vars`.
fn status(cluster: &Cluster, member: usize) -> serde_json::Value {
    let address = cluster.members[member].client_address();
    let vars = http::request(&address, "GET", "/debug/vars").body;
    let vars: serde_json::Value = serde_json::from_str(&vars).unwrap();
    vars["raft.status"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_status_shows_the_progress_of_every_member() {
    let cluster = Cluster::start(Plan::of(3).steady()).await;
    let leader = cluster.leader().await;
    put(&cluster.members[leader].client, "k", "v").await;
    let mut ids = BTreeSet::new();
    for member in 0..3 {
        ids.insert(format!("{:x}", cluster.id(member).await));
    }
    eventually("everybody to have everything", || {
        let reported = status(&cluster, leader);
        let progress = reported["progress"].as_object().unwrap();
        assert_eq!(reported["raftState"], "StateLeader");
        assert_eq!(progress.keys().cloned().collect::<BTreeSet<_>>(), ids);
        let level = progress.values().all(|one| {
            one["match"] == reported["commit"]
                && one["next"].as_u64() == one["match"].as_u64().map(|at| at + 1)
                && one["state"] == "StateReplicate"
        });
        level.then_some(())
    });
    let follower = (0..3).find(|member| *member != leader).unwrap();
    assert_eq!(status(&cluster, follower)["progress"], serde_json::json!({}));
    assert_eq!(status(&cluster, follower)["raftState"], "StateFollower");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_status_shows_the_vote_without_a_leader() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let left = cluster.leader().await;
    let id = format!("{:x}", cluster.id(left).await);
    for other in (0..3).filter(|member| *member != left) {
        cluster.kill(other);
    }
    let alone = eventually("the leader to know that it leads nobody", || {
        Some(status(&cluster, left)).filter(|reported| reported["lead"] == "0")
    });
    assert_eq!(alone["vote"], id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_leader_counts_late_heartbeats() {
    let mut cluster = Cluster::start(Plan::of(3).paced(50, 5000)).await;
    let leader = cluster.leader().await;
    comes_true("a late heartbeat to be counted", async || {
        cluster.pause(leader);
        // This sleep is the duration of the fault, not a wait for a condition.
        tokio::time::sleep(Duration::from_millis(300)).await;
        cluster.resume(leader);
        let late = cluster.metric(leader, "etcd_server_heartbeat_send_failures_total");
        late.filter(|late| *late > 0.0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_reads_write_nothing_to_disk() {
    const READS: usize = 100;
    let cluster = Cluster::start(Plan::of(3).steady()).await;
    put(&cluster.members[0].client, "k", "v").await;
    let syncs = || {
        let name = "etcd_disk_wal_fsync_duration_seconds_count";
        (0..3).map(|member| metrics(&cluster, member)[name]).sum::<f64>()
    };
    let before = syncs();
    for member in &cluster.members {
        for _ in 0..READS {
            assert_eq!(get(&member.client, "k").await.as_deref(), Some("v"), "at {}", member.name);
        }
    }
    // Allow a few syncs, with which each member confirms the put before the reads.
    let written = syncs() - before;
    assert!(written < READS as f64 / 10.0, "{written} syncs for {READS} reads at each member");
    put(&cluster.members[0].client, "k", "w").await;
    assert!(syncs() > before, "the count stands still");
}

/// Bytes a member has exchanged with others.
async fn exchanged(cluster: &Cluster, member: usize, others: &[usize]) -> f64 {
    let metrics = metrics(cluster, member);
    let mut sum = 0.0;
    for other in others {
        let other = cluster.id(*other).await;
        sum += metrics[&format!(r#"etcd_network_peer_sent_bytes_total{{To="{other:x}"}}"#)];
        sum += metrics[&format!(r#"etcd_network_peer_received_bytes_total{{From="{other:x}"}}"#)];
    }
    sum
}

/// Bytes that the leader exchanges with `others` for each linearizable read through `reader`.
async fn bytes_per_read(cluster: &Cluster, leader: usize, reader: usize, others: &[usize]) -> f64 {
    const READS: usize = 300;
    put(&cluster.members[leader].client, "k", "v").await;
    assert_eq!(get(&cluster.members[reader].client, "k").await.as_deref(), Some("v"));
    let before = exchanged(cluster, leader, others).await;
    for _ in 0..READS {
        assert_eq!(get(&cluster.members[reader].client, "k").await.as_deref(), Some("v"));
    }
    (exchanged(cluster, leader, others).await - before) / READS as f64
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_reads_open_no_streams_between_members() {
    // A term request and its response take 35 bytes, for up to two followers. A new stream per read
    // would take three times that.
    const BYTES: f64 = 100.0;
    // Use slow heartbeats, so that their bytes hardly count.
    let cluster = Cluster::start(Plan::of(3).paced(1000, 5000)).await;
    let leader = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|member| *member != leader).collect();
    let each = bytes_per_read(&cluster, leader, leader, &others).await;
    assert!(each > 30.0 && each < BYTES, "{each} bytes for a read");
}

/// The follower and the leader are a quorum of three, so the third member is not polled.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_of_a_follower_bothers_nobody_but_the_leader() {
    let cluster = Cluster::start(Plan::of(3).paced(1000, 5000)).await;
    let leader = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|member| *member != leader).collect();
    let each = bytes_per_read(&cluster, leader, others[0], &others[1..]).await;
    assert!(each < 10.0, "{each} bytes for a read");
}
