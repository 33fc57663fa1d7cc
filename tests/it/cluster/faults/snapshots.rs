//! Snapshot transfers to a member that was down until the log was purged.
//!
//! A leader suspends purging for half a minute after a transfer, so each round has its own cluster.

use std::time::{Duration, Instant};

use super::{Trial, others, rounds};
use crate::cluster::linearizability::Workload;
use crate::support::cluster::requests::put;
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::{LIMIT, comes_true, eventually, eventually_for};

const FLAGS: [&str; 2] = ["--snapshot-count=50", "--experimental-snapshot-catchup-entries=10"];
/// Writes that a follower misses; more than the log keeps.
const MISSED: usize = 250;
/// The number of 1 MiB values and the link delay, chosen so that a transfer takes seconds and can
/// be interrupted.
const LARGE: usize = 48;
const SLOW: Duration = Duration::from_millis(150);
/// Delay of the leader's messages to the receiver, during which more is written than the log keeps.
const LATE: Duration = Duration::from_millis(250);
/// Bytes sent after which the receiver certainly has part of the snapshot, despite network buffers.
const MIDDLE: f64 = (16 << 20) as f64;

/// How long purging stays suspended after a transfer. After that, a member that lags by eleven
/// entries may rightly get another snapshot.
const WHOLE: Duration = Duration::from_secs(30);

/// Kills a follower, writes more than the log keeps, and returns that follower.
async fn falls_behind(cluster: &mut Cluster, workload: &Workload) -> usize {
    let away = cluster.follower().await;
    cluster.kill(away);
    workload.progress(MISSED).await;
    away
}

/// Starts a slow transfer of a large snapshot and waits until part has arrived. Returns the sender,
/// the receiver and the receiver's ID.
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
        let mut trial = Trial::start(Plan::of(3).steady().flags(&FLAGS)).await;
        trial
            .run_fault("long-absence", async |cluster, workload, _| {
                let away = falls_behind(cluster, workload).await;
                cluster.restart(away).await;
                let leader = cluster.leader().await;
                let id = cluster.id(away).await;
                let sender = cluster.id(leader).await;
                for (member, way, other) in [(away, "receive", sender), (leader, "send", id)] {
                    let counter = format!("etcd_network_snapshot_{way}_success");
                    let once = || (cluster.counted(member, &counter, other) > 0.0).then_some(());
                    eventually(&counter, once);
                }
            })
            .await;
    }
}

/// openraft picks the snapshot index before the receiver responds. If the log were purged beyond it
/// meanwhile, a second snapshot would be needed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_snapshot_is_sent_once_though_the_log_is_purged_meanwhile() {
    for _ in 0..rounds() {
        let often = ["--snapshot-count=10", "--experimental-snapshot-catchup-entries=5"];
        let mut trial = Trial::start(Plan::of(3).steady().on_a_network().flags(&often)).await;
        trial
            .run_fault("slow-response", async |cluster, workload, _| {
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
                let arrived = Instant::now();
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

/// A transfer that restarted from the beginning would send more than the snapshot plus the part
/// already received.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn an_interrupted_snapshot_transfer_resumes() {
    for _ in 0..rounds() {
        let mut trial = Trial::start(Plan::of(3).steady().on_a_network().flags(&FLAGS)).await;
        trial
            .run_fault("broken-transfer", async |cluster, workload, _| {
                let (leader, away, id) = half_received(cluster, workload).await;
                let bytes = |cluster: &Cluster| {
                    cluster.counted(leader, "etcd_network_peer_sent_bytes_total", id)
                };
                let before = bytes(cluster) - MIDDLE;
                cluster.network().break_connections();
                cluster.network().heal();
                eventually("the state to go on", || {
                    let goes_on = |line: &String| {
                        line.contains("receiving database snapshot resumes")
                            && !line.contains("\"chunk\":0}")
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

/// A member that loaded the whole snapshot would need at least its size in memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_large_snapshot_is_streamed_in_bounded_memory() {
    const MEGABYTES: usize = 256;
    // Only root may reset the peak memory of a hardened process.
    let plan = Plan::of(1).flags(&FLAGS).flags(&["--harden-process=false"]);
    let mut cluster = Cluster::start(plan).await;
    for number in 0..MEGABYTES {
        put(&cluster.members[0].client, &format!("large{number}"), &"v".repeat(1 << 20)).await;
    }
    for number in 0..MISSED {
        put(&cluster.members[0].client, "small", &number.to_string()).await;
    }
    let sender = cluster.members[0].process.as_ref().unwrap();
    // Reset the sender's peak memory (`VmHWM`).
    std::fs::write(format!("/proc/{}/clear_refs", sender.pid()), "5").unwrap();
    let before = sender.memory("VmHWM");
    let added = cluster.add(0, true).await;
    cluster.restart(added.node).await;
    eventually("the state to be received", || {
        let received = cluster.metric(added.node, "etcd_network_snapshot_receive_success");
        received.filter(|received| *received > 0.0)
    });
    let peak = |member: usize| cluster.members[member].process.as_ref().unwrap().memory("VmHWM");
    // Linux reports the larger of a lazily recorded peak and the current size, so `VmHWM` can fall.
    let sender = peak(0).saturating_sub(before);
    let receiver = peak(added.node);
    eprintln!("sender: {before} bytes and {sender} more; receiver: {receiver}");
    let state = MEGABYTES << 20;
    assert!(sender < state && receiver < state, "{sender} and {receiver} for {state}");
}

/// The cluster keeps serving, and the leader releases the snapshot image.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_snapshot_transfer_to_a_paused_receiver_is_abandoned() {
    for _ in 0..rounds() {
        let mut trial = Trial::start(Plan::of(3).steady().on_a_network().flags(&FLAGS)).await;
        trial
            .run_fault("paused-receiver", async |cluster, workload, _| {
                let (leader, away, id) = half_received(cluster, workload).await;
                let sent = |cluster: &Cluster| {
                    // Another member may lead by then.
                    let by =
                        |member| cluster.counted(member, "etcd_network_snapshot_send_success", id);
                    others(cluster, away).into_iter().map(by).sum::<f64>()
                };
                // The failure counter is already above zero from when the member was down.
                let failed = |cluster: &Cluster| {
                    cluster.counted(leader, "etcd_network_snapshot_send_failures", id)
                };
                let before = failed(cluster);
                cluster.pause(away);
                assert_eq!(sent(cluster), 0.0);
                workload.progress(100).await;
                // Each of the ten attempts ends after five election timeouts without a response.
                eventually_for(3 * LIMIT, "the sender to give up", || {
                    (failed(cluster) > before).then_some(())
                });
                cluster.network().heal();
                cluster.resume(away);
                let again = Instant::now();
                cluster.wait_ready(away).await;
                // The writes made during the transfer are still in the log, so no second snapshot
                // is needed.
                workload.progress(MISSED).await;
                if again.elapsed() < WHOLE {
                    assert_eq!(sent(cluster), 1.0);
                }
            })
            .await;
    }
}

/// The new leader has no quorum until it has sent its own snapshot to the receiver.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_new_leader_replaces_a_paused_snapshot_sender() {
    for _ in 0..rounds() {
        let mut trial = Trial::start(Plan::of(3).steady().on_a_network().flags(&FLAGS)).await;
        trial
            .run_fault("paused-sender", async |cluster, workload, _| {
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
async fn a_member_restarts_after_a_crash_during_snapshot_installation() {
    let points = ["adopt-before", "adopt-switched"];
    for point in points.into_iter().cycle().take(2 * rounds()) {
        let mut trial = Trial::start(Plan::of(3).flags(&FLAGS)).await;
        trial
            .run_fault(point, async |cluster, workload, _| {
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

/// At this scale the state is large, so the sender delays compactions for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_killed_while_it_receives_a_snapshot_gets_another() {
    // More entries than the cluster's start writes: a snapshot sent then would suspend purging.
    let flags = ["--snapshot-count=10", "--snapshot-catchup-entries=1"];
    let plan = Plan::production().variable("STORAGE_SCALE", "256").flags(&flags);
    let mut cluster = Cluster::start(plan).await;
    let leader = cluster.leader().await;
    let away = cluster.follower().await;
    cluster.kill(away);
    let client = cluster.client(leader);
    let mut revision = 0;
    for number in 0..24 {
        revision = put(&client, &format!("key/{}", number % 8), &"v".repeat(100_000)).await;
    }
    // The log is purged after each snapshot, so the first of these entries soon goes.
    let snapshots = "etcd_debugging_snap_save_total_duration_seconds_count";
    let before = cluster.metric(leader, snapshots).unwrap();
    comes_true("three more snapshots", async || {
        put(&client, "small", "1").await;
        cluster.metric(leader, snapshots).filter(|count| *count >= before + 3.0)
    })
    .await;
    cluster.members[away].by = vec!["env".into(), "FAIL_POINT=chunk-stored:2".into()];
    cluster.launch(away);
    cluster.members[away].wait_end();
    assert!(cluster.members[away].output().contains(&"fail point chunk-stored reached".into()));
    cluster.members[away].by.clear();
    let long_timeout = "--command-timeout=60s";
    cluster.etcdctl(leader, &["compaction", long_timeout, &(revision - 4).to_string()]);
    cluster.restart(away).await;
    cluster.etcdctl(leader, &["compaction", long_timeout, "--physical", &revision.to_string()]);
    // A member that has this revision has applied the compaction, which changes its hash.
    put(&cluster.client(cluster.leader().await), "small", "2").await;
    cluster.same_everywhere().await;
    cluster.kill(away);
    cluster.restart(away).await;
    cluster.same_everywhere().await;
}
