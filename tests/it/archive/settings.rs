//! The settings that an archive keeps, which a forgotten flag does not weaken.

use std::fs;
use std::time::Duration;

use super::harness::state::History;
use super::harness::{Archive, assert_mentions, endpoints, file_name, single, write};
use crate::support::clock::ClockOffset;
use crate::support::command::succeeds;

const DAY: Duration = Duration::from_secs(86_400);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_without_all_current_keys_writes_nothing_into_an_encrypted_archive() {
    let cluster = single().await;
    let archive = Archive::new();
    let endpoints = endpoints(&cluster);
    let [first, second, new] = ["first.key", "second.key", "new.key"]
        .map(|name| format!("--encrypt-to={}", archive.keygen(name)));
    let active = archive.agent(&endpoints, &[&first, &second]);
    assert_mentions(&archive.launch(&endpoints, &[]).refusal(), &["has no --encrypt-to"]);
    assert_mentions(
        &archive.launch(&endpoints, &[&first]).refusal(),
        &["does not match the public keys"],
    );
    let stored = fs::read_to_string(archive.root.join("settings.json")).unwrap();
    assert!(!stored.contains("age1"), "{stored}");

    // A new key is no mistake, and the agent that still has the old ones makes way.
    let successor = archive.agent(&endpoints, &[&new]);
    assert_mentions(&active.refusal(), &["does not match the public keys"]);
    successor.stop();
    assert_mentions(
        &archive.launch(&endpoints, &[&first, &second]).refusal(),
        &["does not match the public keys"],
    );
    let newer = format!("--encrypt-to={}", archive.keygen("newer.key"));
    assert_mentions(
        &archive.launch(&endpoints, &[&first, &newer]).refusal(),
        &["does not match the public keys"],
    );
    fs::remove_file(archive.root.join("settings.json")).unwrap();
    assert_mentions(&archive.launch(&endpoints, &[]).refusal(), &["has no --encrypt-to"]);
    assert!(archive.objects("").iter().all(|object| file_name(object).ends_with(".age")));

    assert_mentions(&archive.succeeds(&["configure", "--no-encryption"]), &["not encrypted"]);
    archive.agent(&endpoints, &[]).stop();
    assert_eq!(archive.restored_state(&[]).await.history, History::of(&cluster.client(0)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agents_that_write_plaintext_end_once_the_archive_is_encrypted() {
    let cluster = single().await;
    let archive = Archive::new();
    let endpoints = endpoints(&cluster);
    let active = archive.agent(&endpoints, &[]);
    let mut standby = archive.launch(&endpoints, &[]);
    standby.wait_line("stands by");
    let encrypting = archive.agent(&endpoints, &["--encrypt-to", &archive.keygen("archive.key")]);
    for agent in [active, standby] {
        assert_mentions(&agent.refusal(), &["has no --encrypt-to"]);
    }
    encrypting.stop();
    let timelines = archive.list()["timelines"].as_array().unwrap().clone();
    let encrypted: Vec<_> = timelines.iter().map(|it| it["encrypted"].as_bool().unwrap()).collect();
    assert_eq!(encrypted, [false, true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_or_a_prune_without_the_flag_keeps_what_the_archive_is_set_to() {
    let cluster = single().await;
    let mut archive = Archive::new();
    let clock = ClockOffset::new();
    archive.environment.extend(clock.environment());
    for run in 0..5 {
        clock.set(DAY * 20 * run);
        let flag = (run == 0).then_some("--keep-for=90d");
        let agent = archive.agent(&endpoints(&cluster), flag.as_slice());
        archive.wait_snapshots(run as usize + 1);
        write(&cluster.client(0), "value", 2).await;
        agent.stop();
    }
    assert_mentions(&archive.succeeds(&["prune"]), &["Deleted 0 snapshots and 0 segments"]);
    archive.succeeds(&["prune", "--keep-for=1d", "--dry-run"]);
    assert_mentions(&archive.succeeds(&["list"]), &["keeps 90d and 2 snapshots"]);

    // Without its settings, as in format 1, an archive keeps at least what it has.
    let lost = archive.root.join("settings.json");
    fs::remove_file(&lost).unwrap();
    assert_mentions(&archive.succeeds(&["prune"]), &["Deleted 0 snapshots"]);
    fs::write(&lost, "{}").unwrap();
    for command in ["prune", "verify"] {
        assert_mentions(&archive.fails(&[command]), &["settings.json is damaged", "configure"]);
    }
    archive.assert_restores(&History::of(&cluster.client(0)).await, &[]).await;

    assert_mentions(&archive.succeeds(&["configure", "--keep-for=30d"]), &["keeps 30d"]);
    let mistyped = [("ETCDCTL_KEEPFOR", "1d"), ("ETCDCTL_PASWORD", "hunter2")];
    let printed = succeeds(archive.command(&["prune"]).envs(mistyped));
    assert_mentions(
        &printed,
        &["Deleted 2 snapshots", "ETCDCTL_KEEPFOR=1d", "ETCDCTL_PASWORD=***"],
    );
    archive.agent(&endpoints(&cluster), &["--keep-for=20d"]).wait_line("shortens the retention");
}
