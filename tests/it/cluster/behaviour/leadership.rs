//! The leader as members report it, and leadership transfer.

use tonic::Code;

use crate::support::cluster::Cluster;
use crate::support::cluster::requests::{move_leader, put, refusal};
use crate::support::wait::comes_true;

pub(super) async fn every_member_names_the_same_leader(cluster: &Cluster) {
    let leader = cluster.leader().await;
    let id = cluster.id(leader).await;
    let term = cluster.term().await;
    for node in 0..cluster.members.len() {
        let status = cluster.status(node).await;
        assert_eq!((status.leader, status.raft_term), (id, term));
        assert!(!status.is_learner && status.errors.is_empty(), "{status:?}");
        assert!(status.raft_applied_index > 0 && status.raft_applied_index <= status.raft_index);
    }
}

/// Transfers leadership to the next member; returns `false` if the cluster has only one.
pub(super) async fn hand_over(cluster: &Cluster) -> bool {
    let leader = cluster.leader().await;
    let next = (leader + 1) % cluster.members.len();
    let target = cluster.id(next).await;
    let term = cluster.term().await;
    move_leader(&cluster.members[leader].client, target).await.unwrap();
    // The old leader knows the new one when it responds; the others learn it with the next
    // heartbeat.
    assert_eq!(cluster.status(leader).await.leader, target);
    assert_eq!(cluster.leader().await, next);
    let moved = next != leader;
    assert_eq!(cluster.term().await > term, moved);
    moved
}

pub(super) async fn move_leader_transfers_to_each_member(cluster: &Cluster) {
    for _ in &cluster.members {
        hand_over(cluster).await;
        for member in &cluster.members {
            put(&member.client, "led", &member.name).await;
        }
    }
}

/// `MoveLeader` fails on a follower with "not leader", and on the leader for an unknown transferee.
pub(super) async fn only_the_leader_hands_over(cluster: &Cluster) {
    let leader = cluster.leader().await;
    let id = cluster.id(leader).await;
    let not_leader = (Code::FailedPrecondition, "etcdserver: not leader".to_owned());
    for (node, member) in cluster.members.iter().enumerate().filter(|(node, _)| *node != leader) {
        let own = cluster.id(node).await;
        for target in [id, own, 7] {
            assert_eq!(refusal(move_leader(&member.client, target).await), not_leader);
        }
    }
    let bad = (Code::FailedPrecondition, "etcdserver: bad leader transferee".to_owned());
    assert_eq!(refusal(move_leader(&cluster.members[leader].client, 7).await), bad);
    let term = cluster.term().await;
    move_leader(&cluster.members[leader].client, id).await.unwrap();
    assert_eq!(cluster.term().await, term, "it leads already");
    comes_true("the leader to be the same", async || {
        (cluster.leader().await == leader).then_some(())
    })
    .await;
}
