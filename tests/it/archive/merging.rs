//! Old segments are merged into few objects, by an agent that has only the public key.

use std::fs;

use etcd::client::Client;

use super::damage::{cut_off, flip_bit};
use super::harness::state::History;
use super::harness::{Agent, Archive, assert_mentions, endpoints, file_name, single};
use crate::durability::power::walk;
use crate::support::cluster::requests::put;
use crate::support::wait::eventually;

const IDENTITY: &str = "--identity=archive.key";
pub(super) const OFTEN: &str = "--flush-interval=10ms";
const FOLDER_SEGMENTS: usize = 1024;

/// Makes `count` revisions, each in a segment of its own.
pub(super) async fn write_singly(client: &Client, agent: &mut Agent, count: usize) {
    for number in 0..count {
        agent.wait_revision(put(client, &format!("key/{}", number % 7), &number.to_string()).await);
    }
}

pub(super) async fn assert_whole(archive: &Archive, client: &Client) {
    let newest = History::of(client).await;
    assert_eq!(archive.spans(), [(1, newest.revision)]);
    archive.assert_restores(&History::at(client, 40).await, &[IDENTITY]).await;
    archive.assert_restores(&newest, &[IDENTITY]).await;
    archive.succeeds(&["verify", IDENTITY]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_folder_becomes_one_object_while_the_agent_writes_on() {
    let cluster = single().await;
    let archive = Archive::new();
    let client = cluster.client(0);
    let key = archive.keygen("archive.key");
    let mut agent = archive.agent(&endpoints(&cluster), &["--encrypt-to", &key, OFTEN]);
    let first = archive.objects("/changes/")[0].parent().unwrap().to_owned();
    while fs::read_dir(first.parent().unwrap()).unwrap().count() < 2 {
        put(&client, "key", "value").await;
        tokio::time::sleep(std::time::Duration::from_millis(8)).await;
    }
    eventually("one object", || (fs::read_dir(&first).unwrap().count() == 1).then_some(()));
    agent.catch_up();
    assert_eq!(agent.metric("failures_total{operation=\"merge\"}"), 0.0);
    agent.stop();

    let segments = archive.list()["timelines"][0]["segments"].as_u64().unwrap() as usize;
    assert_eq!(segments - archive.objects("/changes/").len(), FOLDER_SEGMENTS);
    assert_eq!((archive.merged().len(), archive.objects("/snapshots/").len()), (1, 1));
    assert_whole(&archive, &client).await;
    // With the default flush interval, and a folder and an object for each merge.
    const { assert!(7 * 86_400 * 2 / FOLDER_SEGMENTS * 2 + 2 * FOLDER_SEGMENTS < 20_000) };
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kill_at_any_step_of_a_merge_loses_nothing() {
    let cluster = single().await;
    let archive = Archive::on_faulty_disk();
    let client = cluster.client(0);
    let endpoints = endpoints(&cluster);
    let recipient = format!("--encrypt-to={}", archive.keygen("archive.key"));
    let mut agent = archive.agent(&endpoints, &[&recipient, OFTEN]);
    write_singly(&client, &mut agent, 70).await;
    agent.stop();
    let singles = archive.objects("/changes/");
    let left = || singles.iter().filter(|object| object.exists()).count();
    let is_staged = || {
        let names = walk(&archive.root);
        names.iter().any(|(path, _)| file_name(path).starts_with("merged-"))
    };
    let steps: [(&str, &dyn Fn() -> bool); 3] = [
        ("rename merged- slow 60000", &is_staged),
        ("", &|| !archive.merged().is_empty()),
        ("unlink /changes/ slow 300", &|| left() < singles.len()),
    ];
    for (rules, is_reached) in steps {
        archive.set_rules(rules);
        let mut agent = archive.launch(&endpoints, &[&recipient]);
        eventually("a step of the merge", || is_reached().then_some(()));
        agent.process.kill();
        archive.set_rules("");
        assert_whole(&archive, &client).await;
    }
    assert!(left() > 0);

    singles.iter().for_each(|object| drop(fs::remove_file(object)));
    let merged = archive.merged().remove(0);
    let intact = fs::read(&merged).unwrap();
    fs::write(&merged, [b"x", &intact[1..]].concat()).unwrap();
    assert_mentions(&archive.fails(&["verify", IDENTITY]), &["its index is invalid"]);
    for damage in [cut_off, flip_bit] {
        fs::write(&merged, &intact).unwrap();
        damage(&merged);
        assert_mentions(&archive.fails(&["verify", IDENTITY]), &["damaged"]);
    }
    archive.assert_restores(&History::at(&client, 40).await, &[IDENTITY]).await;
}
