//! Logs membership changes with etcd's messages, which operators and scripts search for.

use crate::raft::types::Membership;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;

/// Logs each member that was added, promoted, updated or removed between `before` and `after`.
/// Every member logs the changes it applies, so a new member logs all members.
pub(crate) fn log_changes(
    Identity { cluster, member: local }: Identity,
    before: &Membership,
    after: &Membership,
) {
    for (id, peer) in after.nodes() {
        let member = MemberId(*id);
        let is_learner = !has_vote(after, *id);
        let Some(known) = before.get_node(id) else {
            tracing::info!(
                "cluster-id" = %cluster,
                "local-member-id" = %local,
                "added-peer-id" = %member,
                "added-peer-peer-urls" = ?peer.peer_urls,
                "added-peer-is-learner" = is_learner,
                "added member"
            );
            continue;
        };
        if !is_learner && !has_vote(before, *id) {
            tracing::info!(
                "cluster-id" = %cluster,
                "local-member-id" = %local,
                "promoted-remote-peer-id" = %member,
                "promote member"
            );
        }
        if peer.peer_urls != known.peer_urls {
            tracing::info!(
                "cluster-id" = %cluster,
                "local-member-id" = %local,
                "updated-remote-peer-id" = %member,
                "updated-remote-peer-urls" = ?peer.peer_urls,
                "updated-remote-peer-is-learner" = is_learner,
                "updated member"
            );
        }
    }
    for (id, peer) in before.nodes().filter(|(id, _)| after.get_node(id).is_none()) {
        tracing::info!(
            "cluster-id" = %cluster,
            "local-member-id" = %local,
            "removed-remote-peer-id" = %MemberId(*id),
            "removed-remote-peer-urls" = ?peer.peer_urls,
            "removed-remote-peer-is-learner" = !has_vote(before, *id),
            "removed member"
        );
    }
}

fn has_vote(members: &Membership, id: u64) -> bool {
    members.voter_ids().any(|voter| voter == id)
}
