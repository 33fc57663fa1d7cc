//! A member that is removed and comes back as a new one while clients write.

use etcd::proto::members::ReplaceRequest;

use super::{Trial, others, rounds};
use crate::cluster::membership::remove_with_retries;
use crate::support::cluster::requests::rpc;
use crate::support::cluster::{Cluster, Plan, accepted, add};
use crate::support::wait::comes_true;

/// Removes a member and, after `meanwhile`, adds it again at the same addresses with an empty data directory.
pub(super) async fn remove_and_add(
    cluster: &mut Cluster,
    leaving: usize,
    meanwhile: impl AsyncFnOnce(),
) {
    let through = others(cluster, leaving)[0];
    let id = cluster.id(leaving).await;
    remove_with_retries(cluster, through, id).await;
    let status = cluster.members[leaving].wait_end();
    assert_eq!(status.code(), Some(0), "{status}");
    meanwhile().await;
    add_again(cluster, leaving, through).await;
}

/// Deletes the data of a former member, and adds it as a new one.
pub(super) async fn add_again(cluster: &mut Cluster, former: usize, through: usize) {
    std::fs::remove_dir_all(cluster.members[former].data()).unwrap();
    let client = cluster.client(through);
    let url = cluster.members[former].peer_url();
    let added = comes_true("the cluster to take a member", async || {
        accepted(add(&client, &[&url], false).await)
    })
    .await;
    cluster.joins(former, &added.members);
    cluster.restart(former).await;
}

/// Replaces a dead member by an empty one at the same addresses, and waits until that one votes.
pub(super) async fn replace_in_place(cluster: &mut Cluster, dead: usize, id: u64) {
    std::fs::remove_dir_all(cluster.members[dead].data()).unwrap();
    let client = cluster.client(cluster.leader().await);
    let request = ReplaceRequest { id, peer_urls: vec![cluster.members[dead].peer_url()] };
    let mut response = comes_true("the cluster to take the new member", async || {
        match rpc(client.members().replace(request.clone())).await {
            // The leader has not noticed the death yet.
            Err(status) if status.message().ends_with("Peer URLs already exists") => None,
            result => accepted(result),
        }
    })
    .await;
    response.members.retain(|member| member.id != id);
    cluster.joins(dead, &response.members);
    cluster.restart(dead).await;
    comes_true("the new member to vote", async || {
        let listed = cluster.list(others(cluster, dead)[0]).await;
        listed.iter().all(|member| member.id != id && !member.is_learner).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn a_member_is_replaced_under_load() {
    let mut trial = Trial::checked(Plan::production()).await;
    for _ in 0..rounds() {
        trial
            .run_fault("replace-member", async |cluster, workload, _| {
                let leaving = cluster.follower().await;
                remove_and_add(cluster, leaving, async || workload.progress(40).await).await;
            })
            .await;
    }
    trial.finish().await;
}
