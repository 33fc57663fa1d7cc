//! A restore gives the state of the moment that it prints, and asks where that is in doubt.

use std::fs;
use std::time::Duration;

use etcd::types::clock::unix_time;

use super::harness::state::{History, State, compact, connect};
use super::harness::{Archive, assert_mentions, endpoint, endpoints, single, write};
use super::restore::as_root;
use crate::support::clock::ClockOffset;
use crate::support::cluster::requests::grant;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_to_a_revision_lacks_what_changed_after_it_without_a_revision() {
    let cluster = single().await;
    let archive = Archive::new();
    let client = cluster.client(0);
    let url = cluster.members[0].client_url();
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    as_root(&url, "user add earlier:secret");
    archive.wait_polled(&client).await;
    let revision = write(&client, "value", 2).await;
    let wanted = State::of(&client).await;
    // The agent polls everything after a snapshot, and again when it stops.
    agent.wait_revision(revision);
    archive.succeeds(&["snapshot"]);
    agent.stop();
    let agent = archive.agent(&endpoints(&cluster), &[]);
    as_root(&url, "user delete earlier");
    as_root(&url, "user add later:secret");
    grant(&client, 5000).await;
    compact(&client, revision - 1).await;
    archive.wait_polled(&client).await;
    archive.succeeds(&["snapshot"]);
    agent.stop();

    let restored = archive.restore(&[&format!("--to-revision={revision}")]).await;
    assert_eq!(State::of(&restored.client).await, wanted);
    let line = restored.printed.lines().find(|line| line.starts_with("Restored")).unwrap();
    let printed = line.split(' ').nth(5).unwrap();
    assert_eq!(archive.restored_state(&["--to-time", printed]).await, wanted);
    assert_eq!(archive.restored_state(&[]).await, State::of(&client).await);
}

/// Archives a snapshot under a clock that is `ahead`, and then deletes a user under the right one.
async fn clock_was_ahead(ahead: Duration, restarts: bool) -> Archive {
    let cluster = single().await;
    let mut archive = Archive::new();
    let clock = ClockOffset::new();
    archive.environment.extend(clock.environment());
    let client = cluster.client(0);
    let url = cluster.members[0].client_url();
    as_root(&url, "user add leaving:secret");
    write(&client, "value", 2).await;
    clock.set(ahead);
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    if restarts {
        agent.terminate();
        clock.set(Duration::ZERO);
        agent = archive.agent(&endpoints(&cluster), &[]);
    } else {
        clock.set(Duration::ZERO);
        agent.wait_timelines(2);
    }
    as_root(&url, "user delete leaving");
    archive.wait_polled(&client).await;
    agent.terminate();
    assert_eq!(archive.restored_state(&[]).await, State::of(&client).await);
    archive.succeeds(&["verify"]);
    archive
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_was_once_ahead_brings_back_no_user() {
    for (ahead, restarts, timelines) in
        [(2 * HOUR, true, 2), (2 * HOUR, false, 2), (Duration::from_secs(50), true, 1)]
    {
        assert_eq!(clock_was_ahead(ahead, restarts).await.timelines().len(), timelines);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_restarts_empty_neither_replaces_nor_outlives_its_history() {
    let mut archive = Archive::new();
    let clock = ClockOffset::new();
    archive.environment.extend(clock.environment());
    let [old, empty] = [(); 2].map(|()| Server::start_with(&Kind::Ours, "http", &[]));
    let agent = archive.agent(&endpoint(&old), &[]);
    let client = connect(&old.url()).await;
    write(&client, "precious", 5).await;
    agent.stop();
    for day in [0, 10, 20, 30] {
        clock.set(HOUR * 24 * day);
        let agent = archive.agent(&endpoint(&empty), &[]);
        archive.succeeds(&["snapshot"]);
        agent.stop();
    }
    archive.succeeds(&["prune"]);

    let timelines = archive.timelines();
    assert_mentions(&archive.refuses_restore(&[]), &["--timeline", &timelines[0], &timelines[1]]);
    let restored = archive.restored_state(&["--timeline", &timelines[0]]).await;
    assert_eq!(restored.history, History::of(&client).await);
    let advice = format!("prune --archive {} --timeline {}`", archive.location, timelines[0]);
    assert_mentions(&archive.succeeds(&["list"]), &[&advice]);

    assert_mentions(&archive.fails(&["prune", "--timeline", &timelines[1]]), &["were not deleted"]);
    archive.succeeds(&["prune", "--timeline", &timelines[0]]);
    assert_eq!(archive.timelines(), timelines[1..]);
    assert_eq!(archive.restored_state(&[]).await.history.keys, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_live_archive_restores_what_it_has() {
    let cluster = single().await;
    let archive = Archive::new();
    let client = cluster.client(0);
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    agent.wait_revision(write(&client, "copied", 3).await);
    let copied = History::of(&client).await;
    agent.process.signal("STOP");
    let copy = archive.copy();
    agent.process.signal("CONT");
    let last = write(&client, "meanwhile", 3).await;
    agent.catch_up();
    // In the order of names the heartbeat comes after the timelines.
    fs::copy(archive.root.join("active.json"), copy.root.join("active.json")).unwrap();

    let restored = copy.restore(&[]).await;
    assert_eq!(History::of(&restored.client).await, copied);
    assert_mentions(&restored.printed, &["warning: ", &format!("to {last} are missing")]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_idle_end_of_an_old_timeline_restores() {
    let cluster = single().await;
    let mut archive = Archive::new();
    let clock = ClockOffset::new();
    archive.environment.extend(clock.environment());
    let client = cluster.client(0);
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    agent.wait_revision(write(&client, "old", 3).await);
    let old = History::of(&client).await;
    // No segment is written in these minutes, so only the heartbeat knows of them.
    let idle = unix_time() + Duration::from_secs(240);
    clock.set(Duration::from_secs(300));
    let heartbeat = archive.root.join("active.json");
    eventually("a later heartbeat", || {
        let json: serde_json::Value = serde_json::from_slice(&fs::read(&heartbeat).ok()?).ok()?;
        (u128::from(json["time"].as_u64()?) > idle.as_millis()).then_some(())
    });
    agent.process.kill();
    compact(&client, write(&client, "missed", 3).await).await;
    archive.agent(&endpoints(&cluster), &[]).stop();

    assert_eq!(archive.timelines().len(), 2);
    let time = format!("--to-time=@{}", idle.as_secs());
    assert_eq!(archive.restored_state(&[&time]).await.history, old);
}
