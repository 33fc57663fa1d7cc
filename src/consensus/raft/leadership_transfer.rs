//! Leadership transfer (Raft thesis, section 3.10): on request, or because the leader stops, is
//! removed or has a slow disk.

use std::time::Instant;

use openraft::async_runtime::WatchReceiver;

use super::progress;
use crate::error::MoveError;
use crate::node::{Core, Node};
use crate::propose::proposer::Shared;
use etcd_base::types::ids::MemberId;

impl Node {
    /// Transfers leadership to another voter and waits until it leads.
    pub async fn move_leader(&self, to: MemberId) -> Result<(), MoveError> {
        if !self.shared.leadership.borrow().is_leader {
            return Err(MoveError::NotLeader);
        }
        if !self.members().iter().any(|member| member.id == to && !member.is_learner) {
            return Err(MoveError::BadTarget);
        }
        if to == self.id {
            return Ok(());
        }
        transfer(&self.core, &self.shared, to).await
    }

    /// If this member leads, transfers leadership to the responsive voter with the longest log, so
    /// that a shutdown does not cost the cluster an election timeout.
    pub async fn hand_over(&self) {
        if self.shared.leadership.borrow().is_leader {
            hand_over(&self.core, &self.shared, self.id).await;
        }
    }
}

/// Transfers leadership to the responsive voter with the longest log; returns whether that
/// succeeded.
pub(crate) async fn hand_over(core: &Core, shared: &Shared, own: MemberId) -> bool {
    let limit = shared.limits.election;
    let target = {
        let metrics = core.metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.voter_ids().filter(|id| *id != own.0);
        let alive = voters.filter(|id| progress::responded_recently(&metrics, *id, limit));
        alive.filter_map(|id| Some((progress::matched(&metrics, id)?, id))).max()
    };
    let Some((_, target)) = target else { return false };
    let target = MemberId(target);
    match tokio::time::timeout(2 * limit, transfer(core, shared, target)).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => {
            tracing::warn!(transferee = %target, %error, "the target did not take over leadership");
        }
        Err(_) => tracing::warn!(
            transferee = %target,
            "the target did not take over leadership in time"
        ),
    }
    false
}

/// Transfers leadership to `to` and waits until it leads.
async fn transfer(core: &Core, shared: &Shared, to: MemberId) -> Result<(), MoveError> {
    let own = MemberId(*core.node_id());
    let began = Instant::now();
    tracing::info!(
        "local-member-id" = %own,
        "current-leader-member-id" = %own,
        "transferee-member-id" = %to,
        "leadership transfer starting"
    );
    let mut leadership = shared.leadership.subscribe();
    let moved = async {
        loop {
            core.trigger().transfer_leader(to.0).await.map_err(|_| MoveError::Stopped)?;
            let led = leadership.wait_for(|now| now.leader == Some(to));
            // Repeat the transfer after an election timeout, in case the request was lost.
            match tokio::time::timeout(shared.limits.election, led).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(_)) => return Err(MoveError::Stopped),
                Err(_) => {}
            }
        }
    };
    let limit = shared.limits.timeout();
    tokio::time::timeout(limit, moved).await.unwrap_or(Err(MoveError::Timeout))?;
    tracing::info!(
        "local-member-id" = %own,
        "old-leader-member-id" = %own,
        "new-leader-member-id" = %to,
        took = ?(Instant::now() - began),
        "leadership transfer finished"
    );
    Ok(())
}
