//! Retention by age and by count.

use std::time::Duration;

use super::harness::state::History;
use super::harness::{Archive, assert_mentions, endpoints, single, write};
use crate::support::clock::ClockOffset;
use crate::support::command::succeeds;

const DAY: Duration = Duration::from_secs(86_400);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_by_age_keeps_what_its_oldest_moment_needs() {
    let cluster = single().await;
    let mut archive = Archive::new();
    let clock = ClockOffset::new();
    archive.environment.extend(clock.environment());
    let client = cluster.client(0);
    let endpoints = endpoints(&cluster);
    // An agent runs on the days 0, 2, 4 and 6; each takes a snapshot, and then three revisions.
    let mut histories = Vec::new();
    for run in 0..4 {
        clock.set(DAY * 2 * run);
        let mut agent = archive.agent(&endpoints, &[]);
        archive.wait_snapshots(histories.len() + 1);
        agent.wait_revision(write(&client, &format!("run-{run}"), 3).await);
        agent.stop();
        histories.push(History::of(&client).await);
    }
    let objects = archive.objects("");
    assert_mentions(&archive.succeeds(&["prune"]), &["Deleted 0 snapshots and 0 segments"]);
    let prune = ["prune", "--keep-for=3d", "--keep-snapshots=1"];
    assert_mentions(
        &archive.succeeds(&[&prune[..], &["--dry-run"]].concat()),
        &["Would delete 1 snapshots"],
    );
    let by_variable = succeeds(archive.command(&prune).env("ETCDCTL_DRY_RUN", "true"));
    assert_mentions(&by_variable, &["Would delete 1 snapshots"]);
    assert_eq!(archive.objects(""), objects);

    assert_mentions(&archive.succeeds(&prune), &["Deleted 1 snapshots"]);
    assert_eq!(archive.spans(), [(histories[0].revision, histories[3].revision)]);
    assert_eq!(archive.restored_state(&["--to-time=3d ago"]).await.history, histories[1]);
    archive.refuses_restore(&["--to-revision=2"]);

    // The agent prunes by itself.
    let first_segment = archive.segment_of(2);
    let mut agent = archive.agent(&endpoints, &["--keep-for=1d", "--keep-snapshots=1"]);
    agent.process.wait_line("the agent to prune", |line| {
        line.starts_with("removed 1 snapshots").then_some(())
    });
    agent.stop();
    assert!(!first_segment.exists());
    assert_eq!(archive.spans(), [(histories[1].revision, histories[3].revision)]);
    assert_eq!(archive.restored_state(&["--to-time=1d ago"]).await.history, histories[2]);
    archive.succeeds(&["verify"]);
}

pub(super) async fn prunes_by_count(archive: &Archive) {
    let cluster = single().await;
    let client = cluster.client(0);
    let agent = archive.agent(&endpoints(&cluster), &["--snapshot-interval=1s"]);
    for count in [2, 3] {
        write(&client, "value", 3).await;
        archive.wait_snapshots(count);
    }
    write(&client, "last", 3).await;
    agent.stop();

    let snapshots = archive.objects("/snapshots/");
    for count in [2, 1] {
        archive.succeeds(&["prune", "--keep-for=0s", &format!("--keep-snapshots={count}")]);
        assert_eq!(archive.objects("/snapshots/"), snapshots[snapshots.len() - count..]);
    }
    let [(first, last)] = archive.spans()[..] else { panic!("{}", archive.list()) };
    for revision in [first, last] {
        archive.assert_restores(&History::at(&client, revision).await, &[]).await;
    }
    archive.succeeds(&["verify"]);
    assert_mentions(&archive.fails(&["prune", "--keep-snapshots=0"]), &["at least 1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_by_count_keeps_the_newest_snapshots_restorable() {
    prunes_by_count(&Archive::new()).await;
}
