//! A leader without disk space hands leadership to a member that has some, so that the cluster keeps taking writes.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;

use crate::consensus::Node;
use crate::proto::peer::ProbeQuestion;
use crate::proto::peer::raft_client::RaftClient;
use crate::types::ids::MemberId;

/// Hands over to the voter with most of the log among those that have space. Without one this member goes on leading:
/// members that share a full disk would pass leadership round for ever.
pub(super) async fn hand_over(node: &Node, probe_timeout: Duration) {
    let members = node.members();
    let is_voter = |id: MemberId| members.iter().any(|voter| voter.id == id && !voter.is_learner);
    let voters = node.replicated().into_iter().filter(|(id, _)| is_voter(*id));
    let probes = voters.map(|(id, matched)| async move {
        let mut client = RaftClient::new(node.peer(id)?);
        let response = timeout(probe_timeout, client.probe(ProbeQuestion {})).await.ok()?.ok()?;
        (!response.get_ref().low_on_space).then_some((matched, id))
    });
    let Some((_, target)) = join_all(probes).await.into_iter().flatten().max() else { return };
    tracing::warn!(transferee = %target, "the disk is nearly full; handing leadership over");
    if let Err(error) = node.move_leader(target).await {
        tracing::warn!(transferee = %target, %error, "leadership was not taken");
    }
}
