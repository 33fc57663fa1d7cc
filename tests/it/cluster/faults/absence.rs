//! A member that was away for so long that the log no longer reaches back, and the state it is sent.
//!
//! After it sent a state a member keeps its log whole for half a minute, so each round has a cluster of its own.

use std::time::Duration;

use etcd::types::clock::Clock;

use super::{Trial, others, rounds};
use crate::cluster::linearizability::Workload;
use crate::support::cluster::requests::put;
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::eventually;

const FLAGS: [&str; 2] = ["--snapshot-count=50", "--experimental-snapshot-catchup-entries=10"];
/// More than the log keeps.
const MISSED: usize = 250;
/// Values of a megabyte, and what the way of the state is slowed down to: it takes seconds, so that
/// something can happen in the middle.
const LARGE: usize = 48;
const SLOW: Duration = Duration::from_millis(150);
/// How late the receiver hears that a state comes; the others write more meanwhile than the log then keeps.
const LATE: Duration = Duration::from_millis(250);
/// Bytes of the state after which the receiver has some of it, wherever the others are.
const MIDDLE: f64 = (16 << 20) as f64;

/// For so long after a state was sent the log stays whole. Later, a member that misses eleven entries when the
/// log is cut to [`FLAGS`] has a right to another one.
const WHOLE: Duration = Duration::from_secs(30);

/// Lets a follower miss more than the log keeps; tells which.
async fn falls_behind(cluster: &mut Cluster, workload: &Workload) -> usize {
    let away = cluster.follower().await;
    cluster.kill(away);
    workload.progress(MISSED).await;
    away
}

/// Lets a follower miss a large state and come back on a slow way, until it has some of it; tells who
/// sends, who receives, and the id of the second.
async fn half_received(cluster: &mut Cluster, workload: &Workload) -> (usize, usize, u64) {
    let away = cluster.follower().await;
    let id = cluster.id(away).await;
    cluster.kill(away);
    let leader = cluster.leader().await;
    for number in 0..LARGE {
        put(&cluster.members[leader].client, &format!("large{number}"), &"v".repeat(1 << 20)).await;
    }
    workload.progress(MISSED).await;
    let leader = cluster.leader().await;
    cluster.network().delay(leader, away, SLOW);
    let sent =
        |cluster: &Cluster| cluster.counted(leader, "etcd_network_peer_sent_bytes_total", id);
    let before = sent(cluster);
    cluster.launch(away);
    eventually("the state to be half received", || (sent(cluster) > before + MIDDLE).then_some(()));
    (leader, away, id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_member_that_missed_too_much_gets_a_snapshot() {
    for _ in 0..rounds() {
        let mut trial = Trial::start(Plan::of(3).flags(&FLAGS)).await;
        trial
            .endures("long-absence", async |cluster, workload, _| {
                let away = falls_behind(cluster, workload).await;
                cluster.restart(away).await;
                let leader = cluster.leader().await;
                let (id, sender) = (cluster.id(away).await, cluster.id(leader).await);
                for (member, way, other) in [(away, "receive", sender), (leader, "send", id)] {
                    let counter = format!("etcd_network_snapshot_{way}_success");
                    let once = || (cluster.counted(member, &counter, other) > 0.0).then_some(());
                    eventually(&counter, once);
                }
            })
            .await;
    }
}

/// What the state holds at least is promised before the receiver is asked for it. By the time it answers, the
/// log can be cut behind the promise; such a state would have to be sent again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_state_is_sent_once_though_the_log_is_cut_meanwhile() {
    for _ in 0..rounds() {
        let often = ["--snapshot-count=10", "--experimental-snapshot-catchup-entries=5"];
        let mut trial = Trial::start(Plan::of(3).on_a_network().flags(&often)).await;
        trial
            .endures("slow-answer", async |cluster, workload, _| {
                let away = cluster.follower().await;
                let id = cluster.id(away).await;
                cluster.kill(away);
                workload.progress(MISSED).await;
                let leader = cluster.leader().await;
                let sent = |cluster: &Cluster| {
                    cluster.counted(leader, "etcd_network_snapshot_send_success", id)
                };
                cluster.network().delay(leader, away, LATE);
                cluster.launch(away);
                eventually("the state to arrive", || (sent(cluster) > 0.0).then_some(()));
                let arrived = Clock.now();
                cluster.network().heal();
                cluster.wait_ready(away).await;
                workload.progress(MISSED).await;
                if arrived.elapsed() < WHOLE {
                    assert_eq!(sent(cluster), 1.0);
                }
            })
            .await;
    }
}

/// From the beginning it would be what had come before, and all of it once more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_state_whose_connection_breaks_goes_on_where_it_was() {
    for _ in 0..rounds() {
        let mut trial =
            Trial::start(Plan::of(3).on_a_network().paced(100, 1_000).flags(&FLAGS)).await;
        trial
            .endures("broken-transfer", async |cluster, workload, _| {
                let (leader, away, id) = half_received(cluster, workload).await;
                let bytes = |cluster: &Cluster| {
                    cluster.counted(leader, "etcd_network_peer_sent_bytes_total", id)
                };
                let before = bytes(cluster) - MIDDLE;
                cluster.network().break_connections();
                cluster.network().heal();
                eventually("the state to go on", || {
                    let goes_on = |line: &String| {
                        line.contains("receiving database snapshot goes on")
                            && !line.contains("\"piece\":0}")
                    };
                    cluster.members[away].output().iter().any(goes_on).then_some(())
                });
                let arrived = "etcd_network_snapshot_send_success";
                let once = || (cluster.counted(leader, arrived, id) > 0.0).then_some(());
                eventually("the state to arrive", once);
                let sent = bytes(cluster) - before;
                let state = (LARGE << 20) as f64;
                assert!(sent < state + MIDDLE, "{sent} bytes for {state}");
            })
            .await;
    }
}

/// Whoever loaded it would have at least its size in memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_large_state_is_sent_without_being_loaded() {
    const MEGABYTES: usize = 256;
    let mut cluster = Cluster::start(Plan::of(1).flags(&FLAGS)).await;
    for number in 0..MEGABYTES {
        put(&cluster.members[0].client, &format!("large{number}"), &"v".repeat(1 << 20)).await;
    }
    for number in 0..MISSED {
        put(&cluster.members[0].client, "small", &number.to_string()).await;
    }
    let sender = cluster.members[0].process.as_ref().unwrap();
    // The most it ever had counts from here on.
    std::fs::write(format!("/proc/{}/clear_refs", sender.pid()), "5").unwrap();
    let before = sender.memory("VmHWM");
    let added = cluster.add(0, true).await;
    cluster.restart(added.place).await;
    eventually("the state to be received", || {
        let received = cluster.metric(added.place, "etcd_network_snapshot_receive_success");
        received.filter(|received| *received > 0.0)
    });
    let peak = |member: usize| cluster.members[member].process.as_ref().unwrap().memory("VmHWM");
    let (sender, receiver) = (peak(0) - before, peak(added.place));
    eprintln!("sender: {before} bytes and {sender} more; receiver: {receiver}");
    let state = MEGABYTES << 20;
    assert!(sender < state && receiver < state, "{sender} and {receiver} for {state}");
}

/// The others go on meanwhile, and the state is not kept for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_receiver_that_stands_still_is_given_up() {
    for _ in 0..rounds() {
        // Each attempt ends after five election timeouts without an answer, and there are ten of them.
        let mut trial = Trial::start(Plan::of(3).on_a_network().paced(50, 500).flags(&FLAGS)).await;
        trial
            .endures("paused-receiver", async |cluster, workload, _| {
                let (leader, away, id) = half_received(cluster, workload).await;
                let sent = |cluster: &Cluster| {
                    cluster.counted(leader, "etcd_network_snapshot_send_success", id)
                };
                // It failed already when the member was not there.
                let failed = |cluster: &Cluster| {
                    cluster.counted(leader, "etcd_network_snapshot_send_failures", id)
                };
                let before = failed(cluster);
                cluster.pause(away);
                assert_eq!(sent(cluster), 0.0);
                workload.progress(100).await;
                eventually("the sender to give up", || (failed(cluster) > before).then_some(()));
                cluster.network().heal();
                cluster.resume(away);
                let again = Clock.now();
                cluster.wait_ready(away).await;
                // What was written while the state was on its way is still in the log.
                workload.progress(MISSED).await;
                if again.elapsed() < WHOLE {
                    assert_eq!(sent(cluster), 1.0);
                }
            })
            .await;
    }
}

/// Without the state the new leader would have no majority.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_sender_that_stands_still_is_done_without() {
    for _ in 0..rounds() {
        let mut trial = Trial::start(Plan::of(3).on_a_network().flags(&FLAGS)).await;
        trial
            .endures("paused-sender", async |cluster, workload, _| {
                let (leader, _, _) = half_received(cluster, workload).await;
                cluster.pause(leader);
                cluster.leader_of(&others(cluster, leader)).await;
                workload.progress(40).await;
                cluster.resume(leader);
                cluster.network().heal();
            })
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_member_that_dies_as_it_takes_over_a_state_starts_again() {
    let points = ["adopt-before", "adopt-switched"];
    for point in points.into_iter().cycle().take(2 * rounds()) {
        let mut trial = Trial::start(Plan::of(3).flags(&FLAGS)).await;
        trial
            .endures(point, async |cluster, workload, _| {
                let away = falls_behind(cluster, workload).await;
                cluster.members[away].by = vec!["env".into(), format!("FAIL_POINT={point}:1")];
                cluster.launch(away);
                cluster.members[away].wait_end();
                let died = format!("fail point {point} reached");
                assert!(cluster.members[away].output().contains(&died), "{point}");
                cluster.members[away].by.clear();
                cluster.restart(away).await;
            })
            .await;
    }
}
