//! `--member-file`: a machine that has been a member never begins an empty store by itself.

use etcd::proto::members::ReplaceRequest;
use serde_json::Value;

use super::{MEMBER_FILE, exits_with, logs, votes};
use crate::support::cluster::requests::{get, put, rpc};
use crate::support::cluster::{Cluster, Plan, accepted};
use crate::support::wait::{comes_true, eventually};

fn recorded(cluster: &Cluster, member: usize) -> Value {
    let text = std::fs::read(cluster.members[member].home().join("member.json")).unwrap();
    serde_json::from_slice(&text).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_member_keeps_its_store_under_another_name_and_never_begins_empty() {
    let mut cluster = Cluster::start(Plan::of(1).flags(&[MEMBER_FILE])).await;
    put(&cluster.client(0), "k", "1").await;
    let data = cluster.members[0].data();
    let home = cluster.members[0].home().to_owned();
    cluster.stop(0);
    for _ in 0..2 {
        cluster.launch_with(0, &["--name=renamed", "--data-dir="]);
        cluster.wait_ready(0).await;
        assert_eq!(get(&cluster.client(0), "k").await.as_deref(), Some("1"));
        assert_eq!(recorded(&cluster, 0)["name"], "renamed");
        cluster.stop(0);
    }

    let both = format!("moved is empty, but this member's store is in {}", data.display());
    exits_with(&mut cluster, 0, &["--data-dir=moved"], &both);
    std::fs::rename(data.join("member"), home.join("moved/member")).unwrap();
    cluster.launch_with(0, &["--data-dir=moved"]);
    cluster.wait_ready(0).await;
    assert_eq!(recorded(&cluster, 0)["data-dir"], home.join("moved").to_str().unwrap());
    cluster.stop(0);

    std::fs::remove_dir_all(home.join("moved")).unwrap();
    exits_with(&mut cluster, 0, &[], "to start with an empty store, delete member.json");
    assert!(!data.join("member").exists(), "a restore needs an empty directory");
    std::fs::write(home.join("member.json"), "{").unwrap();
    exits_with(&mut cluster, 0, &[], "cannot be read");
    std::fs::remove_file(home.join("member.json")).unwrap();
    cluster.restart(0).await;
    assert_eq!(get(&cluster.client(0), "k").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_file_that_cannot_be_written_is_a_warning() {
    let cluster = Cluster::start(Plan::of(1).flags(&["--member-file=missing/member.json"])).await;
    logs(&cluster, 0, "failed to write the member file");
}

/// The first member's flags say to the end that it is a new cluster of one, at its first address.
async fn first_member_moves_grows_and_is_wiped(plan: Plan, moves: bool) {
    let mut cluster = Cluster::start(plan.members(1).flags(&[MEMBER_FILE])).await;
    put(&cluster.client(0), "k", "1").await;
    if moves {
        cluster.stop(0);
        let url = cluster.members[0].move_peer_listener();
        cluster.restart(0).await;
        assert_eq!(cluster.list(0).await[0].peer_ur_ls, [url]);
    }
    for _ in 0..2 {
        cluster.grow(0).await;
    }
    eventually("the member file to list all", || recorded(&cluster, 0)["members"].get(2).cloned());
    assert_eq!(recorded(&cluster, 0)["history"], recorded(&cluster, 2)["history"]);
    let id = cluster.id(0).await;
    (0..3).for_each(|member| cluster.kill(member));
    cluster.members[0].wipe();
    exits_with(&mut cluster, 0, &[], "no other member is reachable");
    exits_with(&mut cluster, 0, &[], "start them first, and then this member");
    (1..3).for_each(|member| cluster.launch(member));
    cluster.wait_ready(1).await;
    exits_with(&mut cluster, 0, &[], "etcd rejoin --");

    let request = ReplaceRequest { id, peer_urls: vec![cluster.members[0].peer_url()] };
    let client = cluster.client(1);
    comes_true("the replacement to be accepted", async || {
        accepted(rpc(client.members().replace(request.clone())).await)
    })
    .await;
    cluster.restart(0).await;
    votes(&cluster, 0).await;
    assert_eq!(get(&cluster.client(0), "k").await.as_deref(), Some("1"));
    assert_eq!(recorded(&cluster, 0)["member"], format!("{:x}", cluster.id(0).await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_first_member_never_founds_again_and_joins_once_it_is_replaced() {
    first_member_moves_grows_and_is_wiped(Plan::of(1), true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_first_member_never_founds_again_in_production() {
    first_member_moves_grows_and_is_wiped(Plan::production(), false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joining_member_needs_only_one_current_entry_in_its_initial_cluster() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let added = cluster.add(leader, true).await;
    let stale = format!("--initial-cluster={},gone=http://127.0.0.1:1", cluster.entries([leader]));
    cluster.members[added.node].bootstrap[0] = stale;
    cluster.restart(added.node).await;
    assert_eq!(cluster.id(added.node).await, added.id);
}
