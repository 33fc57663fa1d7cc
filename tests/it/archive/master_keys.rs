//! Archives that are encrypted because the members are, and that their master keys open.

use std::path::Path;

use super::harness::state::History;
use super::harness::{Archive, assert_mentions, endpoints, single, write};
use crate::support::cluster::{Cluster, Plan};
use crate::support::hardened::key_file;
use crate::support::wait::eventually;

fn key_flag(archive: &Archive, flag: &str, number: u8) -> String {
    format!("--{flag}={}", key_file(archive.home(), number))
}

async fn restart_with(cluster: &mut Cluster, member: usize, flags: &[String]) {
    cluster.stop(member);
    cluster.launch_with(member, &flags.iter().map(String::as_str).collect::<Vec<_>>());
    cluster.wait_ready(member).await;
}

fn is_encrypted(object: &Path) -> bool {
    std::fs::read(object).unwrap().starts_with(b"age-encryption.org/v1\n")
}

fn wait_sealed_keys(archive: &Archive, count: usize) {
    eventually("the sealed keys", || {
        (std::fs::read_dir(archive.root.join("keys")).ok()?.count() >= count).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archive_follows_the_master_keys_of_three_members() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let archive = Archive::new();
    for member in 0..3 {
        let key = key_flag(&archive, "encryption-key", member as u8 + 1);
        restart_with(&mut cluster, member, &[key]).await;
    }
    let beside = |member: usize| {
        let endpoint = format!("--endpoints={}", cluster.options().endpoints[member]);
        [cluster.client_flags(), vec![endpoint]].concat()
    };
    let first = archive.agent(&beside(0), &[]);
    let mut second = archive.launch(&beside(1), &[]);
    second.wait_line("stands by");
    write(&cluster.client(0), "first", 2).await;
    first.stop();
    let early = History::of(&cluster.client(0)).await;

    let change =
        [key_flag(&archive, "encryption-key", 4), key_flag(&archive, "encryption-old-keys", 2)];
    restart_with(&mut cluster, 1, &change).await;
    wait_sealed_keys(&archive, 4);
    second.wait_revision(write(&cluster.client(1), "second", 2).await);
    second.stop();
    let late = History::of(&cluster.client(1)).await;

    assert_eq!(archive.timelines().len(), 1, "neither another agent nor a new key ends a timeline");
    assert!(archive.objects("").iter().all(|object| is_encrypted(object)));
    // The new key opens what was written before it existed. No agent runs beside the third member.
    archive.assert_restores(&early, &[&key_flag(&archive, "encryption-old-keys", 4)]).await;
    archive.assert_restores(&late, &[&key_flag(&archive, "encryption-old-keys", 3)]).await;
    for flags in [vec![], vec![key_flag(&archive, "encryption-key", 5)]] {
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        assert_mentions(&archive.refuses_restore(&flags), &["--encryption-key"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_agent_follows_encryption_on_and_off() {
    let mut cluster = single().await;
    let archive = Archive::new();
    let mut agent = archive.agent(&endpoints(&cluster), &[]);

    restart_with(&mut cluster, 0, &[key_flag(&archive, "encryption-key", 1)]).await;
    let secret = write(&cluster.client(0), "secret", 2).await;
    agent.wait_timelines(2);
    agent.wait_revision(secret);
    let [earlier, later] = &archive.timelines()[..] else { panic!("{}", archive.list()) };
    assert!(archive.objects(later).iter().all(|object| is_encrypted(object)));
    let restore = ["--timeline", earlier, &format!("--to-revision={secret}")];
    archive.refuses_restore(&restore);
    archive.succeeds(&["verify", &key_flag(&archive, "encryption-key", 1)]);

    restart_with(&mut cluster, 0, &[key_flag(&archive, "encryption-old-keys", 1)]).await;
    agent.wait_timelines(3);
    write(&cluster.client(0), "public", 2).await;
    agent.stop();
    archive.assert_restores(&History::of(&cluster.client(0)).await, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_operators_choice_comes_before_the_master_key() {
    let mut cluster = single().await;
    let archive = Archive::new();
    restart_with(&mut cluster, 0, &[key_flag(&archive, "encryption-key", 1)]).await;
    archive.agent(&endpoints(&cluster), &["--plaintext"]).stop();
    archive.succeeds(&["verify"]);
    archive.agent(&endpoints(&cluster), &["--encrypt-to", &archive.keygen("own.key")]).stop();
    archive.succeeds(&["verify", "--identity=own.key"]);
    assert_mentions(&archive.launch(&endpoints(&cluster), &[]).refusal(), &["no --encrypt-to"]);
    assert!(!archive.root.join("keys").exists());
}
