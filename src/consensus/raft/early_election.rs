//! Starts an election before the election timeout when the leader's process is gone.
//!
//! A silent leader may just be slow, and gets the whole timeout. A dead process shows sooner: its
//! connections close and new ones are refused. A follower that sees this queries the other voters.
//! If those that respond form a quorum and have all lost the leader too, the one with the longest
//! log campaigns as after a leadership transfer (Raft thesis, section 3.10).
//!
//! This is safe because nothing relies on a leader lease: a quorum confirms every linearizable read
//! and lease renewal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::{Instant, WatchReceiver};
use openraft::raft::{TransferLeaderRequest, VoteResponse};
use tokio::time::{sleep, timeout};

use super::types::{Membership, TypeConfig};
use crate::node::Core;
use crate::peers::{Links, Network};
use etcd_base::tasks::{Stop, until_tick};
use etcd_base::types::ids::MemberId;

/// The leader counts as lost after a silence of the election timeout divided by this number.
const SILENCE: u32 = 5;
/// How often per election timeout a leader without a connection is checked.
const CHECKS_PER_TIMEOUT: u32 = 20;

/// A member's vote and last log ID; `vote_granted` means that it has lost the leader of that vote.
pub(crate) type LeaderLoss = VoteResponse<TypeConfig>;

/// Whether this member has lost its leader; `None` once openraft has stopped.
pub(crate) async fn leader_loss(
    core: &Core,
    links: &Links,
    election: Duration,
) -> Option<LeaderLoss> {
    let state = core.with_raft_state(|state| {
        (*state.vote_ref(), state.vote_last_modified(), state.log_ids.last().copied())
    });
    let (vote, heard, last) = state.await.ok()?;
    let is_lost = vote.committed
        && heard.is_some_and(|heard| heard.elapsed() >= election / SILENCE)
        && links.is_unreachable(MemberId(vote.leader_id.voted_for));
    Some(VoteResponse::new(vote, last, is_lost))
}

/// Watches the connection to the leader until `stop`.
pub(crate) async fn watch_leader(core: Core, network: Network, election: Duration, stop: Stop) {
    let unconnected_leader = || {
        let leader = core.server_metrics().borrow_watched().current_leader;
        let leader = leader.filter(|id| id != core.node_id()).map(MemberId);
        leader.filter(|leader| !network.links.connected().contains(leader))
    };
    let watch = async {
        loop {
            while unconnected_leader().is_none() {
                // Poll as well: a member to which there is no connection may become the leader.
                let _ = timeout(until_tick(election / 4), network.links.disconnection()).await;
            }
            sleep(election / CHECKS_PER_TIMEOUT).await;
            if let Some(leader) = unconnected_leader() {
                network.reconnect(leader).await;
                campaign_if_lost(&core, &network, election).await;
            }
        }
    };
    stop.until(watch).await;
}

async fn campaign_if_lost(core: &Core, network: &Network, election: Duration) {
    let own = leader_loss(core, &network.links, election).await;
    let Some(own) = own.filter(|own| own.vote_granted) else { return };
    let id = *core.node_id();
    let leader = own.vote.leader_id.voted_for;
    let members = Arc::clone(&core.server_metrics().borrow_watched().membership_config);
    let others: Vec<u64> = members.voter_ids().filter(|one| ![id, leader].contains(one)).collect();
    let calls = others.iter().map(|voter| network.leader_loss(*voter, election / 2));
    let responses = others.iter().zip(join_all(calls).await);
    let responses = responses.filter_map(|(voter, response)| Some((*voter, response?))).collect();
    if is_successor(id, &own, &responses, members.membership()) {
        tracing::info!("leader-id" = %MemberId(leader), "a majority of the voters has lost contact with the leader; starting an election");
        // openraft ignores the transfer request if the vote has changed meanwhile. On failure the
        // election timer takes over.
        let _ = core.handle_transfer_leader(TransferLeaderRequest::new(own.vote, id, None)).await;
    }
}

/// Whether member `id` is the one to campaign. IDs break ties between equal logs, to avoid split
/// votes.
fn is_successor(
    id: u64,
    own: &LeaderLoss,
    others: &BTreeMap<u64, LeaderLoss>,
    members: &Membership,
) -> bool {
    let yields = |(other, loss): (&u64, &LeaderLoss)| {
        loss.vote_granted
            && loss.vote == own.vote
            && (loss.last_log_id, *other) < (own.last_log_id, id)
    };
    let has_responded = |voter: &&u64| **voter == id || others.contains_key(voter);
    let mut configs = members.get_joint_config().iter();
    members.voter_ids().any(|voter| voter == id)
        && others.iter().all(yields)
        && configs.all(|voters| 2 * voters.iter().filter(has_responded).count() > voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{Vote, decode_log_id};

    /// Which of the voters 1 to 5 campaign, given each live member's ID, last log index and whether
    /// it has lost its leader, member 5.
    fn successors(alive: &[(u64, u8, bool)]) -> Vec<u64> {
        let members = Membership::new_with_defaults(vec![(1..=5).collect()], [6]);
        let loss = |(id, index, is_lost): &(u64, u8, bool)| {
            let last = decode_log_id(&u128::from(*index).to_be_bytes()).unwrap();
            (*id, VoteResponse::new(Vote::new_committed(2, 5), Some(last), *is_lost))
        };
        let campaigns = |(id, own): &(u64, LeaderLoss)| {
            let others = alive.iter().filter(|other| other.0 != *id && other.0 <= 5);
            is_successor(*id, own, &others.map(loss).collect(), &members)
        };
        alive.iter().filter(|one| one.2).map(loss).filter(campaigns).map(|(id, _)| id).collect()
    }

    #[test]
    fn one_voter_with_the_longest_log_campaigns() {
        assert_eq!(successors(&[(1, 8, true), (2, 8, true), (3, 7, true), (6, 9, true)]), [2]);
    }

    #[test]
    fn a_minority_does_not_campaign() {
        assert!(successors(&[(1, 8, true), (2, 8, true), (6, 8, true)]).is_empty());
    }

    #[test]
    fn a_leader_that_one_voter_still_has_is_given_the_timeout() {
        assert!(successors(&[(1, 8, false), (2, 8, true), (3, 8, true), (4, 8, true)]).is_empty());
    }
}
