//! Bootstrap flags: which are refused at the first start, and that a restart ignores them.

use super::removal::exits_cleanly;
use super::remove_with_retries;
use crate::support::cluster::requests::{get, put};
use crate::support::cluster::{Cluster, Plan};

/// Starts a member with bootstrap flags, and checks that it exits with `words` in its output.
fn refuses(cluster: &mut Cluster, node: usize, bootstrap: &[String], words: &str) {
    cluster.members[node].bootstrap = bootstrap.to_vec();
    cluster.launch(node);
    let status = cluster.members[node].wait_end();
    let output = cluster.members[node].output().join("\n");
    assert_eq!(status.code(), Some(1), "{words}: {status}\n{output}");
    assert!(output.contains(words), "not logged: {words}\n{output}");
}

fn flags(everybody: &str, state: &str) -> Vec<String> {
    vec![format!("--initial-cluster={everybody}"), format!("--initial-cluster-state={state}")]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_initial_cluster_is_refused() {
    let mut cluster = Cluster::found(Plan::of(2));
    let own = cluster.entries([0]);
    let other = cluster.entries([1]);
    let url = cluster.members[0].peer_url();
    refuses(
        &mut cluster,
        0,
        &flags(&other, "new"),
        "couldn't find local name \\\"m0\\\" in the initial cluster configuration",
    );
    let twice = format!("{own},other={url}");
    refuses(&mut cluster, 0, &flags(&twice, "new"), "has duplicate url");
    let elsewhere = format!("m0=http://127.0.0.1:1,{other}");
    refuses(
        &mut cluster,
        0,
        &flags(&elsewhere, "new"),
        "but missing from --initial-advertise-peer-urls",
    );
    let mut more = flags(&format!("{own},{other}"), "new");
    more.push(format!("--initial-advertise-peer-urls={url},http://127.0.0.1:1"));
    refuses(&mut cluster, 0, &more, "but missing from --initial-cluster=");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_needs_a_cluster_that_expects_it() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let node = cluster.prepare();
    let everybody = cluster.entries([0, node]);
    // The member has not been added to the cluster.
    refuses(&mut cluster, node, &flags(&everybody, "existing"), "member count is unequal");
    // No other member in the list is running.
    let own = cluster.members[node].entry();
    let nobody = format!("{own},m9=http://127.0.0.1:1");
    refuses(
        &mut cluster,
        node,
        &flags(&nobody, "existing"),
        "cannot fetch cluster info from peer urls",
    );
    // A member was added, but with another peer URL than this one's.
    let added = cluster.add(0, false).await;
    refuses(
        &mut cluster,
        node,
        &flags(&everybody, "existing"),
        "no match found for existing member",
    );
    cluster.restart(added.node).await;
    put(&cluster.members[added.node].client, "joined", "1").await;
}

/// A joining member is killed right after its first WAL write, and the membership changes
/// meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_heard_its_leader_need_not_fit_the_cluster_again() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let leaving = cluster.follower().await;
    let added = cluster.add(leader, true).await;
    // The first record in its WAL is its vote for the leader.
    cluster.members[added.node].by = vec!["env".into(), "FAIL_POINT=wal-synced:1".into()];
    cluster.launch(added.node);
    cluster.members[added.node].wait_end();
    cluster.members[added.node].by.clear();
    let id = cluster.id(leaving).await;
    remove_with_retries(&cluster, leader, id).await;
    exits_cleanly(&mut cluster, leaving);
    cluster.restart(added.node).await;
    assert_eq!(cluster.id(added.node).await, added.id);
    cluster.same_everywhere().await;
}

/// Such a member could vote twice in one term; it has to be removed and added again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lost_its_data_founds_nothing_again() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let lost = cluster.follower().await;
    let id = cluster.id(lost).await;
    cluster.stop(lost);
    std::fs::remove_dir_all(cluster.members[lost].data()).unwrap();
    let founding = cluster.members[lost].bootstrap.clone();
    let words = format!("member {id:x} has already been bootstrapped");
    refuses(&mut cluster, lost, &founding, &words);
    let leader = cluster.leader().await;
    put(&cluster.members[leader].client, "still", "1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_ignores_the_initial_cluster_flags() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    put(&cluster.members[0].client, "before", "1").await;
    let listed = cluster.list(0).await;
    for node in 0..3 {
        cluster.stop(node);
        let own = cluster.members[node].entry();
        cluster.members[node].bootstrap = vec![
            format!("--initial-cluster={own},other=http://127.0.0.1:1"),
            "--initial-cluster-token=another".to_owned(),
            format!("--initial-cluster-state={}", ["new", "existing", "new"][node]),
        ];
        cluster.restart(node).await;
    }
    assert_eq!(cluster.list(1).await, listed);
    assert_eq!(get(&cluster.members[2].client, "before").await.as_deref(), Some("1"));
    cluster.same_everywhere().await;
}
