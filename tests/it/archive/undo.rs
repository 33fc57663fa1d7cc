//! `etcdctl undo` with an archive.

use std::process::Command;

use etcd::proto::etcdserverpb::CompactionRequest;

use super::harness::{Archive, assert_mentions, endpoints, fails, single};
use crate::support::cluster::Cluster;
use crate::support::cluster::requests::{delete, get, put, rpc};
use crate::support::command::{TIMEOUTS, succeeds};
use crate::support::server::Kind;

fn undo(cluster: &Cluster, archive: &Archive, flags: &[&str]) -> Command {
    let mut command = Kind::Ours.command("etcdctl");
    command.current_dir(archive.home()).env("ETCDCTL_ARCHIVE", &archive.location);
    command.args(TIMEOUTS);
    command.args(["undo", "/p/", "--yes"]).args(endpoints(cluster)).args(flags);
    command
}

async fn values(cluster: &Cluster) -> String {
    let mut values = Vec::new();
    for key in ["/p/a", "/p/b", "/p/c", "/q"] {
        values.push(get(&cluster.client(0), key).await.unwrap_or_else(|| "-".to_owned()));
    }
    values.join(" ")
}

/// Compacts all that was written so far.
async fn compact(cluster: &Cluster) {
    let revision = put(&cluster.client(0), "/q", "later").await;
    rpc(cluster.client(0).kv().compact(CompactionRequest { revision, physical: true }))
        .await
        .unwrap();
}

/// Archives one key in the snapshot and one in the changes. Returns the flag for that revision.
async fn record(cluster: &Cluster, archive: &Archive, flags: &[&str]) -> String {
    put(&cluster.client(0), "/p/a", "1").await;
    let mut agent = archive.agent(&endpoints(cluster), flags);
    let revision = put(&cluster.client(0), "/p/b", "1").await;
    agent.wait_revision(revision);
    agent.stop();
    format!("--to-revision={revision}")
}

async fn spoil(cluster: &Cluster) {
    delete(&cluster.client(0), "/p/a").await;
    put(&cluster.client(0), "/p/b", "2").await;
    put(&cluster.client(0), "/p/c", "2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compacted_revision_is_read_from_the_archive() {
    let cluster = single().await;
    let archive = Archive::new();
    let recipient = archive.keygen("identity");
    let target = record(&cluster, &archive, &["--encrypt-to", &recipient]).await;
    spoil(&cluster).await;
    let preview = succeeds(&mut undo(&cluster, &archive, &[&target, "--dry-run"]));
    assert_mentions(&preview, &["from the cluster's history"]);
    compact(&cluster).await;
    assert_mentions(&fails(&mut undo(&cluster, &archive, &[&target])), &["--identity"]);
    let printed = succeeds(&mut undo(&cluster, &archive, &[&target, "--identity=identity"]));
    assert_mentions(&printed, &["of the archive", "Changed 3 keys."]);
    assert_eq!(values(&cluster).await, "1 1 - later");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_compacted_deletion_is_read_from_the_archive() {
    let cluster = single().await;
    let archive = Archive::new();
    let client = cluster.client(0);
    put(&client, "/p/a", "1").await;
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    let written = put(&client, "/p/b", "1").await;
    spoil(&cluster).await;
    agent.wait_revision(written + 3);
    agent.stop();
    compact(&cluster).await;
    assert_mentions(&fails(&mut undo(&cluster, &archive, &[])), &["--archive with --deletion"]);
    let no_deletion = format!("--deletion={}", written + 2);
    assert_mentions(&fails(&mut undo(&cluster, &archive, &[&no_deletion])), &["deleted no key"]);
    let deletion = format!("--deletion={}", written + 1);
    let printed = succeeds(&mut undo(&cluster, &archive, &[&deletion]));
    assert_mentions(&printed, &["of the archive", "Changed 1 key."]);
    assert_eq!(values(&cluster).await, "1 2 2 later");
    assert_mentions(&fails(&mut undo(&cluster, &archive, &[&deletion])), &["nothing was restored"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_is_translated_by_the_archive() {
    let cluster = single().await;
    let archive = Archive::new();
    record(&cluster, &archive, &[]).await;
    let list = archive.list();
    let end = list["timelines"][0]["spans"][0]["to"]["time"].as_str().unwrap();
    let target = format!("--to-time={end}");
    spoil(&cluster).await;
    let preview = succeeds(&mut undo(&cluster, &archive, &[&target, "--dry-run"]));
    assert_mentions(&preview, &["revision 3 (", "from the cluster's history"]);
    compact(&cluster).await;
    assert_mentions(&succeeds(&mut undo(&cluster, &archive, &[&target])), &["of the archive"]);
    assert_eq!(values(&cluster).await, "1 1 - later");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_history_is_used_only_if_it_is_named() {
    let mut cluster = single().await;
    let archive = Archive::new();
    let target = record(&cluster, &archive, &[]).await;
    let named = format!("--timeline={}", archive.timelines()[0]);

    // The same cluster ID and a higher revision, but other keys.
    cluster.kill(0);
    std::fs::remove_dir_all(cluster.members[0].data()).unwrap();
    cluster.restart(0).await;
    let other = single().await;
    for (cluster, why) in [(&cluster, "keys do not match"), (&other, "belongs to another cluster")]
    {
        for key in ["/p/c", "/q", "/q"] {
            put(&cluster.client(0), key, "2").await;
        }
        compact(cluster).await;
        assert_mentions(&fails(&mut undo(cluster, &archive, &[&target])), &[why, &named]);
        assert_eq!(values(cluster).await, "- - 2 later");
        succeeds(&mut undo(cluster, &archive, &[&target, &named]));
        assert_eq!(values(cluster).await, "1 1 - later");
    }
}
