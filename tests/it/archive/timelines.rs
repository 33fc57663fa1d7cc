//! Breaks in a cluster's history. Each begins a new timeline, so that two histories never mix.

use std::fs;

use etcd::client::Client;

use super::harness::state::{History, compact};
use super::harness::{Archive, assert_mentions, endpoints, single, write};
use crate::support::cluster::requests::put;
use crate::support::cluster::{Cluster, Plan};
use crate::support::files::copy_dir;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_that_overtakes_the_agent_leaves_a_gap_that_is_shown() {
    let cluster = single().await;
    let archive = Archive::new();
    let client = cluster.client(0);
    let endpoints = endpoints(&cluster);
    let agent = archive.agent(&endpoints, &[]);
    write(&client, "before", 5).await;
    agent.stop();
    let before = History::of(&client).await;
    let missed = write(&client, "missed", 10).await;
    let in_the_gap = etcd::types::clock::unix_time().as_secs_f64();
    compact(&client, missed).await;
    let began = write(&client, "first of the next timeline", 1).await;

    let mut agent = archive.agent(&endpoints, &[]);
    assert_eq!(agent.metric("timelines_started_total"), 1.0);
    agent.process.wait_line("the reason", |line| line.contains("not archived yet").then_some(()));
    let last = write(&client, "after", 5).await;
    agent.stop();
    let history = archive.fails(&["history", "key", "--deletions"]);
    let gap = format!("revisions {} to {missed} are missing", before.revision + 1);
    assert_mentions(&history, &[&gap, "could not be searched"]);
    assert!(!history.contains("found no change"), "{history}");
    archive.fails(&["history", "key", &format!("--since=@{in_the_gap:.3}")]);
    archive.succeeds(&["history", "key", "--since=0s ago"]);
    archive.succeeds(&["history", "key", "--timeline", &archive.timelines()[1]]);
    assert_eq!(archive.spans(), [(1, before.revision), (began, last)]);
    assert_mentions(&archive.succeeds(&["list"]).to_lowercase(), &["gap"]);
    archive.refuses_restore(&[&format!("--to-revision={}", before.revision + 1)]);
    archive.refuses_restore(&[&format!("--to-time=@{in_the_gap:.3}")]);
    archive.assert_restores(&before, &[]).await;
    archive.assert_restores(&History::of(&client).await, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_behind_the_agent_leaves_no_gap() {
    let cluster = single().await;
    let archive = Archive::new();
    let client = cluster.client(0);
    let endpoints = endpoints(&cluster);
    let agent = archive.agent(&endpoints, &[]);
    let stored = write(&client, "before", 20).await;
    agent.stop();
    write(&client, "meanwhile", 5).await;
    compact(&client, stored - 2).await;
    let agent = archive.agent(&endpoints, &[]);
    archive.wait_polled(&client).await;
    agent.stop();
    super::agents::assert_unbroken(&archive, &cluster, 1).await;
}

/// Archives five revisions, puts the member's older files back while the agent is away, and lets
/// `diverge` write another history. Cluster ID and Raft term are the same in both.
async fn rewind(is_paused: bool, diverge: impl AsyncFnOnce(&Client)) {
    let mut cluster = single().await;
    let archive = Archive::new();
    let data = cluster.members[0].data();
    let older = archive.file("older");
    let common = write(&cluster.client(0), "common", 4).await;
    cluster.stop(0);
    copy_dir(&data, &older);
    cluster.restart(0).await;
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    write(&cluster.another_client(0), "old", 4).await;
    put(&cluster.client(0), "last", "same").await;
    let old = History::of(&cluster.client(0)).await;
    let term = cluster.term().await;
    agent.catch_up();
    agent.process.signal(if is_paused { "STOP" } else { "TERM" });
    assert!(is_paused || agent.process.wait_end().success());

    cluster.kill(0);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(older, data).unwrap();
    cluster.restart(0).await;
    assert_eq!(cluster.term().await, term);
    let client = cluster.another_client(0);
    diverge(&client).await;
    if is_paused {
        agent.process.signal("CONT");
        agent.wait_timelines(2);
    } else {
        agent = archive.agent(&endpoints(&cluster), &[]);
    }
    let began = History::of(&client).await.revision;
    write(&client, "later", 6).await;
    agent.stop();

    let new = History::of(&client).await;
    assert_eq!(archive.spans(), [(common, old.revision), (began, new.revision)]);
    let timelines = archive.timelines();
    assert_mentions(&archive.refuses_restore(&[]), &["--timeline", &timelines[0], &timelines[1]]);
    assert_eq!(archive.restored_state(&["--timeline", &timelines[1]]).await.history, new);
    archive.assert_restores(&old, &["--timeline", &timelines[0]]).await;
    if began <= old.revision {
        let refusal = archive.refuses_restore(&[&format!("--to-revision={}", old.revision)]);
        assert_mentions(&refusal, &["--timeline", &timelines[0], &timelines[1]]);
    }
    archive.succeeds(&["verify"]);
    archive.succeeds(&["history", "last"]);
}

/// Another history with the same number of revisions, and the very same last one.
async fn equal_end(client: &Client) {
    write(client, "new", 4).await;
    put(client, "last", "same").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_went_back_gets_a_new_timeline() {
    rewind(false, async |_| {}).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_history_with_an_equal_last_revision_gets_a_new_timeline() {
    rewind(false, equal_end).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_agent_notices_a_cluster_that_went_back_and_was_written_past_the_archive() {
    rewind(true, async |client| {
        equal_end(client).await;
        write(client, "past", 3).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_cluster_is_refused_until_the_archive_is_given_to_it() {
    let archive = Archive::new();
    let mut histories = Vec::new();
    for token in ["first", "second"] {
        let cluster = Cluster::start(Plan::of(1).token(token)).await;
        let client = cluster.client(0);
        write(&client, "same", 3 + 3 * histories.len()).await;
        let id = cluster.status(0).await.header.unwrap().cluster_id;
        if !histories.is_empty() {
            let refusal = archive.launch(&endpoints(&cluster), &[]).refusal();
            assert_mentions(&refusal, &[&format!("archive configure --cluster-id {id:x}")]);
            assert_eq!(archive.timelines().len(), 1);
            archive.succeeds(&["configure", "--cluster-id", &format!("{id:x}")]);
        }
        archive.agent(&endpoints(&cluster), &[]).stop();
        assert_mentions(archive.timelines().last().unwrap(), &[&format!("{id:016x}")]);
        histories.push(History::of(&client).await);
    }
    assert_eq!(archive.spans(), [(4, 4), (7, 7)]);
    for history in &histories {
        archive.assert_restores(history, &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_restored_from_the_archive_goes_on_in_it() {
    let cluster = single().await;
    let archive = Archive::new();
    let agent = archive.agent(&endpoints(&cluster), &[]);
    let wanted = write(&cluster.client(0), "wanted", 3).await;
    write(&cluster.client(0), "mistake", 3).await;
    agent.stop();
    let old = History::of(&cluster.client(0)).await;

    let restored = archive.restore(&[&format!("--to-revision={wanted}")]).await;
    let agent = archive.agent(&[format!("--endpoints={}", restored.server.url())], &[]);
    write(&restored.client, "mended", 3).await;
    agent.stop();
    let timelines = archive.timelines();
    archive.assert_restores(&old, &["--timeline", &timelines[0]]).await;
    archive
        .assert_restores(&History::of(&restored.client).await, &["--timeline", &timelines[1]])
        .await;
}
