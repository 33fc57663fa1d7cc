//! The commands for an incident: a snapshot now, a snapshot file, and the history of a key.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::harness::state::{History, State, compact, connect};
use super::harness::{Archive, assert_mentions, endpoints, single, write};
use super::restore::change_everything;
use crate::support::cluster::requests::{delete, put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::succeeds;
use crate::support::reference;
use crate::support::server::{ALONE, Kind, Server};

/// Starts a member of `kind` on what its `etcdutl` restores from a snapshot file.
fn serve(kind: &Kind, file: &Path) -> Server {
    let home = tempfile::tempdir().unwrap();
    let mut etcdutl = kind.command("etcdutl");
    etcdutl.current_dir(home.path()).args(["snapshot", "restore", "--data-dir=data"]);
    succeeds(etcdutl.arg(file).args([
        format!("--initial-cluster=default={ALONE}"),
        format!("--initial-advertise-peer-urls={ALONE}"),
    ]));
    Server::start_on(kind, home, &[])
}

async fn exports_are_restored_by(kinds: &[Kind]) {
    let cluster = single().await;
    let archive = Archive::new();
    let mut agent = archive.agent(&endpoints(&cluster), &["--user=root:root-password"]);
    let states = change_everything(&cluster.members[0].client_url(), &archive, &mut agent).await;
    agent.stop();
    for state in &states[1..] {
        let revision = state.history.revision;
        let name = format!("{}.db", state.history.revision);
        let printed = archive.succeeds(&["export", &name, &format!("--to-revision={revision}")]);
        assert_mentions(&printed, &[&format!("Exported revision {revision} as of")]);
        for kind in kinds {
            let server = serve(kind, &archive.file(&name));
            assert_eq!(State::of(&connect(&server.url()).await).await, *state);
        }
        assert_mentions(&archive.fails(&["export", &name]), &["exists"]);
    }
    let files = || fs::read_dir(archive.home()).unwrap().count();
    let before = files();
    assert_mentions(&archive.fails(&["export", "none.db", "--to-revision=999"]), &["revision 999"]);
    assert_eq!(files(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_is_a_snapshot_file_of_its_revision() {
    exports_are_restored_by(&[Kind::Ours]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn the_go_etcd_restores_an_export() {
    exports_are_restored_by(&[reference::patched(), reference::newest()].map(Kind::Reference))
        .await;
}

/// The revision, type and key of each line of `archive history`.
fn history(archive: &Archive, words: &[&str]) -> Vec<String> {
    let ended = archive.command(&[&["history"], words].concat()).output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    let without_time = |line: &str| {
        let words: Vec<&str> = line.split([' ', ',']).collect();
        format!("{} {} {}", words[0], words[2], words[3])
    };
    String::from_utf8(ended.stdout).unwrap().lines().map(without_time).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_history_names_the_revision_that_deleted_a_key_and_what_it_could_not_search() {
    let cluster = single().await;
    let archive = Archive::new();
    let client = cluster.client(0);
    let mut agent = archive.agent(&endpoints(&cluster), &[]);
    agent.wait_revision(put(&client, "app/a", "1").await);
    agent.wait_revision(put(&client, "app/\n\u{1b}", "2").await);
    put(&client, "other", "3").await;
    agent.stop();
    let agent = archive.agent(&endpoints(&cluster), &[]);
    assert!(delete(&client, "app/a").await);
    agent.stop();
    compact(&client, 5).await;

    assert_eq!(history(&archive, &["app/a"]), ["2 PUT \"app/a\"", "5 DELETE \"app/a\""]);
    assert_eq!(history(&archive, &["app/", "--prefix"])[1], "3 PUT \"app/\\n\\x1b\"");
    assert_eq!(history(&archive, &["", "--prefix", "--deletions"]), ["5 DELETE \"app/a\""]);
    assert_eq!(history(&archive, &["app/"]), [""; 0]);
    let json = archive.command(&["history", "app/a", "-w", "json"]).output().unwrap().stdout;
    let lines = serde_json::Deserializer::from_slice(&json).into_iter::<Value>();
    let lines: Vec<Value> = lines.map(Result::unwrap).collect();
    assert_eq!((&lines[0]["value"], &lines[1]["revision"]), (&"MQ==".into(), &5.into()));
    let since = ["app/a", "--since", lines[1]["time"].as_str().unwrap()];
    assert_eq!(history(&archive, &since), ["5 DELETE \"app/a\""]);

    for revision in [2, 3, 5] {
        let copy = archive.copy();
        fs::remove_file(copy.segment_of(revision)).unwrap();
        let missing = format!("revisions {revision} to {revision} are missing");
        assert_mentions(&copy.fails(&["history", "app/a"]), &[&missing, "could not be searched"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_a_history_and_an_export_in_production() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let archive = Archive::new();
    let recipient = format!("--encrypt-to={}", archive.keygen("archive.key"));
    let mut without_certificate = endpoints(&cluster);
    without_certificate.retain(|flag| !flag.starts_with("--cert") && !flag.starts_with("--key"));
    assert_mentions(&archive.launch(&without_certificate, &[&recipient]).refusal(), &["--cert"]);
    assert_mentions(&archive.fails(&["snapshot"]), &["no agent is running"]);

    let flags = [&*recipient, "--takeover-timeout=4s"];
    let active = archive.agent(&endpoints(&cluster), &flags);
    let mut standby = archive.launch(&endpoints(&cluster), &flags);
    standby.wait_health(200);
    let leader = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|member| *member != leader).collect();
    cluster.kill(leader);
    let client = cluster.client(cluster.leader_of(&others).await);
    write(&client, "value", 4).await;
    let wanted = History::of(&client).await;
    assert!(delete(&client, "key/1").await);
    let deleted = wanted.revision + 1;
    assert_mentions(
        &archive.succeeds(&["snapshot"]),
        &[&format!("snapshot of revision {deleted} ")],
    );
    standby.terminate();
    active.stop();

    let found = history(&archive, &["key/", "--prefix", "--deletions", "--identity=archive.key"]);
    assert_eq!(found, [format!("{deleted} DELETE \"key/1\"")]);
    let revision = format!("--to-revision={}", wanted.revision);
    archive.succeeds(&["export", "before.db", &revision, "--identity=archive.key"]);
    let mut status = Command::new(Kind::Ours.program("etcdutl"));
    let status =
        succeeds(status.args(["snapshot", "status", "-w", "json"]).arg(archive.file("before.db")));
    assert_mentions(&status, &[&format!("\"revision\":{},", wanted.revision)]);
}
