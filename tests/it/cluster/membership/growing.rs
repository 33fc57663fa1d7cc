//! Growing a cluster from one member to three, and changing peer URLs.

use std::time::{Duration, Instant};

use super::{etcd_error, promote, remove, remove_with_retries, update};
use crate::support::cluster::requests::{get, local, prefix, put, refusal, try_put};
use crate::support::cluster::{Cluster, Plan, accepted};
use crate::support::session;
use crate::support::wait::{comes_true, eventually};
use tonic::Code;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_grows_to_three_and_keeps_its_name_and_data() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let cluster_id = cluster.status(0).await.header.unwrap().cluster_id;
    let first = cluster.id(0).await;
    put(&cluster.members[0].client, "old", "1").await;
    for size in 2..=3 {
        let added = cluster.add(0, false).await;
        let listed = cluster.own_list(0).await;
        let entry = listed.iter().find(|entry| entry.id == added.id).unwrap();
        assert_eq!((entry.name.as_str(), entry.client_ur_ls.len()), ("", 0), "not started yet");
        cluster.restart(added.node).await;
        assert_eq!(cluster.id(added.node).await, added.id);
        for node in 0..size {
            let client = &cluster.members[node].client;
            assert_eq!(get(client, "old").await.as_deref(), Some("1"));
            put(client, &format!("new/{size}/{node}"), "1").await;
            let listed = cluster.list(node).await;
            let named = listed.iter().filter(|entry| !entry.name.is_empty()).count();
            assert_eq!((listed.len(), named), (size, size), "{listed:?}");
            assert_eq!(cluster.status(node).await.header.unwrap().cluster_id, cluster_id);
        }
    }
    assert_eq!(cluster.id(0).await, first);
    cluster.same_everywhere().await;
    // The new members are voters: the cluster keeps serving without the first member.
    cluster.kill(0);
    cluster.leader().await;
    put(&cluster.members[1].client, "without", "the first").await;
    cluster.restart(0).await;
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_behind_certificates_grows() {
    let mut cluster = Cluster::start(Plan::of(1).with_mutual_tls()).await;
    put(&cluster.members[0].client, "old", "1").await;
    let second = cluster.grow(0).await;
    assert_eq!(get(&cluster.members[second].client, "old").await.as_deref(), Some("1"));
    cluster.same_everywhere().await;
}

/// The election timeout outlasts the default timeout of `etcdctl`, so the command fails if any step of
/// it waits for that long.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_add_responds_although_the_new_quorum_needs_the_new_member() {
    let mut cluster = Cluster::start(Plan::of(1).with_mutual_tls().paced(500, 20_000)).await;
    put(&cluster.members[0].client, "old", "1").await;
    let second = cluster.prepare();
    let peer_urls = format!("--peer-urls={}", cluster.members[second].peer_url());
    let printed = cluster.etcdctl(0, &["--command-timeout=10s", "member", "add", "m1", &peer_urls]);
    assert!(printed.contains("ETCD_INITIAL_CLUSTER_STATE=\"existing\""), "{printed}");
    let listed = cluster.own_list(0).await;
    cluster.joins(second, &listed);
    cluster.restart(second).await;
    assert_eq!(get(&cluster.members[second].client, "old").await.as_deref(), Some("1"));
}

/// How long a member waits for the outcome of a write.
fn request_timeout(cluster: &Cluster) -> Duration {
    Duration::from_secs(5) + 2 * cluster.election_timeout()
}

/// The first writes have been purged from every log by the time the member joins.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_joins_late_gets_a_snapshot() {
    const KEYS: usize = 300;
    let flags = ["--snapshot-count=50", "--experimental-snapshot-catchup-entries=10"];
    let mut cluster = Cluster::start(Plan::of(3).paced(100, 2_000).flags(&flags)).await;
    for number in 0..KEYS {
        put(&cluster.members[number % 3].client, &format!("early/{number}"), "1").await;
    }
    let leader = cluster.leader().await;
    let added = cluster.add(leader, false).await;
    cluster.restart(added.node).await;
    let new = added.node;
    let output = cluster.members[new].output();
    let timed_out = output.iter().find(|line| line.contains("failed to publish"));
    assert_eq!(timed_out, None, "it waited for an outcome that came inside the snapshot");
    comes_true("the state to be received", async || {
        let received = cluster.metric(new, "etcd_network_snapshot_receive_success");
        received.filter(|received| *received > 0.0)
    })
    .await;
    for (member, name) in [
        (new, "etcd_snap_db_fsync_duration_seconds_count"),
        (new, "etcd_snap_db_save_total_duration_seconds_count"),
        (leader, "etcd_disk_backend_snapshot_duration_seconds_count"),
    ] {
        comes_true(name, async || cluster.metric(member, name).filter(|count| *count > 0.0)).await;
    }
    cluster.same_everywhere().await;
    let held = local(&cluster.members[new].client, prefix("early/")).await;
    assert_eq!(held.kvs.len(), KEYS);
    put(&cluster.members[new].client, "early/0", "2").await;
    assert_eq!(get(&cluster.members[leader].client, "early/0").await.as_deref(), Some("2"));
}

/// The write's entry may reach the member inside the snapshot or after it; both must return soon.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_through_a_member_that_receives_a_snapshot_returns_soon() {
    let flags = ["--snapshot-count=50", "--experimental-snapshot-catchup-entries=10"];
    let cluster = Cluster::start(Plan::of(3).on_a_network().paced(100, 1_500).flags(&flags)).await;
    let leader = cluster.leader().await;
    let away = cluster.follower().await;
    let others: Vec<usize> = (0..3).filter(|node| *node != away).collect();
    for round in 0..3 {
        cluster.network().part(&[away], &others);
        for number in 0..300 {
            put(&cluster.members[leader].client, &format!("missed/{number}"), "1").await;
        }
        cluster.network().heal();
        let client = cluster.client(away);
        let began = Instant::now();
        let key = format!("sent/{round}");
        let written = try_put(&client, session::put_request(&key, "1")).await;
        let took = began.elapsed();
        assert!(took < request_timeout(&cluster), "{written:?} took {took:?}");
        if let Err(status) = written {
            assert_eq!(status.code(), Code::Unavailable, "{status}");
            assert!(status.message().starts_with("etcdserver: request timed out"), "{status}");
        }
        assert_eq!(get(&client, &key).await.as_deref(), Some("1"));
    }
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_moves_to_another_peer_url() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let mover = cluster.follower().await;
    let through = cluster.leader().await;
    let id = cluster.id(mover).await;
    let client = cluster.client(through);
    let taken = cluster.members[through].peer_url();
    let exists = etcd_error(Code::FailedPrecondition, "Peer URLs already exists");
    assert_eq!(refusal(update(&client, id, &taken).await), exists);
    let unknown = etcd_error(Code::NotFound, "member not found");
    assert_eq!(refusal(update(&client, 7, "http://127.0.0.1:1").await), unknown);
    assert_eq!(refusal(remove(&client, 7).await), unknown);
    assert_eq!(refusal(promote(&client, 7).await), unknown);

    cluster.stop(mover);
    let url = cluster.members[mover].move_peer_listener();
    let listed = update(&client, id, &url).await.unwrap();
    let entry = listed.iter().find(|entry| entry.id == id).unwrap();
    assert_eq!(entry.peer_ur_ls, [url]);
    assert_eq!(entry.name, cluster.members[mover].name, "the rest of it stays");
    put(&client, "moved", "1").await;
    cluster.restart(mover).await;
    comes_true("the member to be reached", async || {
        let found = get(&cluster.members[mover].client, "moved").await;
        (found.as_deref() == Some("1")).then_some(())
    })
    .await;
    assert_eq!(cluster.id(mover).await, id);
    cluster.same_everywhere().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn membership_changes_are_logged_as_in_etcd() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let added = cluster.add(0, true).await;
    cluster.restart(added.node).await;
    let client = cluster.client(0);
    comes_true("the learner to catch up", async || promote(&client, added.id).await.ok()).await;
    let url = cluster.members[added.node].move_peer_listener();
    let moved = async || accepted(update(&client, added.id, &url).await);
    comes_true("the member to move", moved).await;
    remove_with_retries(&cluster, 0, added.id).await;
    let id = format!("{:x}", added.id);
    for words in ["added member", "promote member", "updated member", "removed member"] {
        eventually(words, || {
            let found = |line: &String| line.contains(words) && line.contains(&id);
            cluster.members[0].output().iter().any(found).then_some(())
        });
    }
}

/// Running the logged command is enough to let the next member join.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_changed_peer_url_logs_the_update_command() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let listed = cluster.members[0].peer_url();
    cluster.stop(0);
    let url = cluster.members[0].move_peer_listener();
    cluster.restart(0).await;
    assert_eq!(cluster.list(0).await[0].peer_ur_ls, [listed]);
    let found = |cluster: &Cluster| {
        let output = cluster.members[0].output();
        output.iter().find_map(|line| Some(line.split_once("\"etcdctl ")?.1.to_owned()))
    };
    let line = eventually("the command to be logged", || found(&cluster));
    let command: Vec<&str> = line.split('"').next().unwrap().split(' ').collect();
    cluster.etcdctl(0, &command);
    assert_eq!(cluster.list(0).await[0].peer_ur_ls, [url]);
    cluster.stop(0);
    cluster.restart(0).await;
    assert_eq!(found(&cluster), None);
    cluster.grow(0).await;
}

/// The order in etcd's manual: `member update` comes first, so nothing listens at the new URL until
/// the member restarts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_member_whose_peer_url_changes_serves_until_it_is_restarted() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    everybody_writes(&cluster, "before").await;
    for node in 0..3 {
        let id = cluster.id(node).await;
        let url = cluster.members[node].move_peer_listener();
        update(&cluster.client(node), id, &url).await.unwrap();
        everybody_writes(&cluster, &format!("updated/{node}")).await;
        cluster.same_everywhere().await;
        cluster.stop(node);
        cluster.restart(node).await;
        everybody_writes(&cluster, &format!("moved/{node}")).await;
    }
    cluster.same_everywhere().await;
}

async fn everybody_writes(cluster: &Cluster, key: &str) {
    for member in &cluster.members {
        put(&member.client, key, "1").await;
    }
}
