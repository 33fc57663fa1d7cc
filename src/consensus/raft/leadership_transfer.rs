//! Leadership transfer (Raft thesis, section 3.10): on request, or because the leader stops or is
//! removed.

use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;

use super::progress;
use crate::error::MoveError;
use crate::node::{Core, Node};
use crate::peers::Links;
use crate::propose::proposer::Shared;
use etcd_base::types::ids::MemberId;

/// Interval between probes of a member that is to take over.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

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
            hand_over(&self.core, &self.shared, &self.links).await;
        }
    }
}

/// Transfers leadership to the responsive voter with the longest log; returns whether that
/// succeeded.
pub(crate) async fn hand_over(core: &Core, shared: &Shared, links: &Links) -> bool {
    let deadline = tokio::time::Instant::now() + 2 * shared.limits.election;
    while let Some(target) = choose_target(core, shared, links).await {
        let result = tokio::select! {
            biased;
            result = transfer(core, shared, target) => result,
            () = tokio::time::sleep_until(deadline) => Err(MoveError::Timeout),
            () = drops_out(shared, links, target) => continue,
        };
        if let Err(error) = &result {
            tracing::warn!(transferee = %target, %error, "the leadership transfer failed: the target member did not become leader");
        }
        return result.is_ok();
    }
    false
}

/// The available voter with the longest log; `None` also if this member does not lead. It waits for a
/// silent voter only while that one would be the better choice.
async fn choose_target(core: &Core, shared: &Shared, links: &Links) -> Option<MemberId> {
    let log_end = |id: u64| {
        let metrics = core.metrics();
        let metrics = metrics.borrow_watched();
        let follows = progress::responded_recently(&metrics, id, shared.limits.election);
        progress::matched(&metrics, id).filter(|_| follows)
    };
    let mut silent: Vec<u64> =
        core.metrics().borrow_watched().membership_config.voter_ids().collect();
    silent.retain(|id| id != core.node_id());
    let mut probes = FuturesUnordered::new();
    for &id in &silent {
        probes.push(async move { (id, is_available(shared, links, MemberId(id)).await) });
    }
    let mut available: Vec<u64> = Vec::new();
    while let Some((id, is_available)) = probes.next().await {
        silent.retain(|other| *other != id);
        available.extend(is_available.then_some(id));
        if let Some((end, best)) =
            available.iter().filter_map(|id| Some((log_end(*id)?, *id))).max()
            && silent.iter().all(|id| log_end(*id) <= Some(end))
        {
            return Some(MemberId(best));
        }
    }
    None
}

/// Whether a member responds now and is not stopping.
async fn is_available(shared: &Shared, links: &Links, id: MemberId) -> bool {
    let state = links.state_of(id, shared.limits.response_timeout()).await;
    state.is_some_and(|state| !state.is_stopping)
}

/// Completes when `target` is no longer available, or a third member leads.
async fn drops_out(shared: &Shared, links: &Links, target: MemberId) {
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let leader = shared.leadership.borrow().leader;
        let is_beaten = leader.is_some_and(|id| id != target && id != links.identity().member);
        if is_beaten || !is_available(shared, links, target).await {
            return;
        }
    }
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
            // Repeat the transfer, in case the request was lost.
            match tokio::time::timeout(shared.limits.response_timeout(), led).await {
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
