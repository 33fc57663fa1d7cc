//! Delays the stop of a pod while the cluster needs it. A StatefulSet's rollout does not look at the
//! PodDisruptionBudget, and stops the next pod even if another is down.
//!
//! A readiness check that required all peers would make every pod unready as soon as one failed.

use tokio::time::sleep;

use crate::reconcile::remove;
use crate::{Pod, RETRY, is_surplus, quiet_log};
use etcd_consensus::{Node, PeerState};

/// After this many rounds of probes the quorum counts as lost. A busy member may miss one.
const MAX_ROUNDS_WITHOUT_QUORUM: u32 = 3;

impl Pod {
    /// Returns once the member can stop without costing the quorum, or waiting would not help. The
    /// member of a surplus pod leaves the cluster first. The kubelet's grace period is the timeout.
    pub async fn depart(&self, node: &Node) {
        let quiet = quiet_log();
        let mut rounds_without_quorum = 0;
        let mut replicas = None;
        while let Err(reason) =
            self.try_to_depart(node, &mut rounds_without_quorum, &mut replicas).await
        {
            quiet.log(|_| {
                tracing::warn!(reason, "this pod will keep serving until it can stop safely")
            });
            sleep(RETRY).await;
        }
    }

    async fn try_to_depart(
        &self,
        node: &Node,
        rounds_without_quorum: &mut u32,
        last_replicas: &mut Option<u32>,
    ) -> Result<(), String> {
        let members = node.members();
        let Some(own) = members.iter().find(|member| member.id == node.id()) else { return Ok(()) };
        let replicas = self.api.replicas(&self.config.statefulset.name);
        let (replicas, voters) = tokio::join!(replicas, node.probe_voters());
        let responding = voters.iter().flatten().count() + usize::from(!own.is_learner);
        let has_quorum = 2 * responding > voters.len() + usize::from(!own.is_learner);
        *rounds_without_quorum = if has_quorum { 0 } else { *rounds_without_quorum + 1 };
        *last_replicas = replicas.ok().or(*last_replicas);
        if let Some(replicas) = last_replicas.filter(|count| is_surplus(self.ordinal, *count)) {
            // Also without a quorum: the pods that stay might never have one again.
            return remove(node, own, replicas).await;
        }
        // The others take this for a stop of the whole cluster, which a scale-down is not.
        node.announce_stop();
        if own.is_learner || *rounds_without_quorum >= MAX_ROUNDS_WITHOUT_QUORUM {
            return Ok(());
        }
        is_dispensable(&voters, members.len() > voters.len() + 1).map_err(str::to_owned)
    }
}

/// Whether a voter may stop, given the states of the other voters, `None` for those that do not
/// respond. Otherwise the error says why not.
fn is_dispensable(voters: &[Option<PeerState>], has_learner: bool) -> Result<(), &'static str> {
    let responding = || voters.iter().flatten();
    // A rollout stops one pod at a time, so somebody means to stop several.
    if responding().any(|voter| voter.is_stopping) {
        return Ok(());
    }
    let can_improve = has_learner || responding().count() < voters.len();
    if can_improve && 2 * responding().count() <= voters.len() + 1 {
        return Err(
            "the other voters would have no quorum without this member, because another pod is \
             down or still joining",
        );
    }
    if responding().any(|one| responding().any(|other| one.unconnected.contains(&other.id))) {
        return Err("the other voters are not all connected to each other");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_base::types::ids::MemberId;

    fn up(id: u64, unconnected: &[u64]) -> Option<PeerState> {
        let unconnected = unconnected.iter().copied().map(MemberId).collect();
        Some(PeerState { id: MemberId(id), unconnected, is_stopping: false })
    }

    #[test]
    fn a_voter_stops_when_the_others_are_a_connected_quorum_or_cannot_become_one() {
        let stopping = up(1, &[2]).map(|state| PeerState { is_stopping: true, ..state });
        for (voters, has_learner, may) in [
            (vec![], false, true),
            (vec![up(1, &[])], false, true),
            (vec![up(1, &[])], true, false),
            (vec![up(1, &[]), up(2, &[])], true, true),
            (vec![up(1, &[2]), up(2, &[])], false, false),
            (vec![up(1, &[2]), None], false, false),
            (vec![stopping, None], false, true),
            (vec![up(1, &[4]), up(2, &[4]), up(3, &[4]), None], false, true),
            (vec![up(1, &[3, 4]), up(2, &[3, 4]), None, None], false, false),
        ] {
            assert_eq!(is_dispensable(&voters, has_learner).is_ok(), may, "{voters:?}");
        }
    }
}
