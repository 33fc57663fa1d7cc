//! A member that has lost data says so and exits, and is replaced at its own address.

use etcd::proto::members::ReplaceRequest;
use tonic::Code;

use super::{etcd_error, wait_until_stable};
use crate::support::cluster::requests::{put, refusal, rpc, try_get};
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::comes_true;

/// Starts a member that must exit with the cause and the remedy.
fn exits_with_remedy(cluster: &mut Cluster, member: usize, id: u64) {
    cluster.launch(member);
    let status = cluster.members[member].wait_end();
    let output = cluster.members[member].output().join("\n");
    assert_eq!(status.code(), Some(1), "{output}");
    for words in [format!("member {id:x} has lost data"), "etcd rejoin --".to_owned()] {
        assert!(output.contains(&words), "no {words:?} in\n{output}");
    }
}

/// Starts the replacement of `old`, waits until it votes, and proves that by killing another
/// member.
async fn takes_over(cluster: &mut Cluster, member: usize, old: u64) {
    cluster.restart(member).await;
    comes_true("the promotion", async || (!cluster.status(member).await.is_learner).then_some(()))
        .await;
    let listed = cluster.list(member).await;
    assert!(
        listed.len() == 3 && listed.iter().all(|it| it.id != old && !it.is_learner),
        "{listed:?}"
    );
    cluster.same_everywhere().await;
    cluster.kill((member + 1) % 3);
    cluster.retrying_client(member).grant(60).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_data_was_deleted_exits_and_is_replaced_at_its_own_url() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let leader = cluster.leader().await;
    let lost = cluster.follower().await;
    let id = cluster.id(lost).await;
    let url = cluster.members[lost].peer_url();
    put(&cluster.members[leader].client, "kept", "1").await;
    let request = ReplaceRequest { id, peer_urls: vec![url.clone()] };
    let of_a_live_member = rpc(cluster.client(leader).members().replace(request)).await;
    let taken = etcd_error(Code::FailedPrecondition, "Peer URLs already exists");
    assert_eq!(refusal(of_a_live_member), taken);

    wait_until_stable(&cluster, leader).await;
    cluster.kill(lost);
    std::fs::remove_dir_all(cluster.members[lost].data()).unwrap();
    let listed = cluster.list(leader).await;
    cluster.joins(lost, &listed);
    exits_with_remedy(&mut cluster, lost, id);

    let words = ["member", "replace", &format!("{id:x}"), "--peer-urls", &url];
    let printed = cluster.etcdctl(leader, &words);
    assert!(printed.contains(&format!("ETCD_NAME=\"m{lost}\"")), "{printed}");
    assert_eq!(printed.matches(&url).count(), 2, "in the cluster, and advertised: {printed}");
    takes_over(&mut cluster, lost, id).await;
    let client = cluster.client(lost);
    let kept = comes_true("a read", async || try_get(&client, "kept").await.ok()).await;
    assert_eq!(kept.as_deref(), Some("1"));
}
