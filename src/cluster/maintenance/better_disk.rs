//! Moves leadership away from a slow, hung, full or damaged disk, but only to a better one. Members
//! that share their storage would otherwise pass leadership round for ever.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;

use etcd_base::types::ids::MemberId;
use etcd_consensus::Node;
use etcd_proto::peer::raft_client::RaftClient;
use etcd_proto::peer::{ProbeAnswer, ProbeQuestion};

/// A disk is better than a slow one if it is this many times as fast. The margin also covers a
/// follower that has begun the same slow write later than the leader.
const FASTER: u32 = 4;
/// Election timeouts after which a write to the WAL counts as hung.
pub(super) const HUNG: u32 = 4;

/// What is wrong with the leader's disk.
#[derive(Clone, Copy, Debug)]
pub enum DiskFault {
    /// A write to the WAL has been running for this long.
    Slow(Duration),
    Full,
    Damaged,
}

/// Another voter, as its response to a probe describes it.
#[derive(Clone, Copy)]
struct Voter {
    id: MemberId,
    matched: u64,
    slowest_write: Duration,
    is_sound: bool,
    is_stopping: bool,
}

impl Voter {
    /// `None` for a member without a disk report, which is outdated and must not lead.
    fn new(id: MemberId, matched: u64, state: &ProbeAnswer) -> Option<Self> {
        Some(Self {
            id,
            matched,
            slowest_write: Duration::from_millis(state.slowest_write_millis?.into()),
            is_sound: !state.low_on_space && !state.damaged,
            is_stopping: state.stopping,
        })
    }
}

/// Transfers leadership to a voter with a better disk, and does nothing if there is none.
pub async fn transfer_to_better_disk(node: &Node, election: Duration, fault: DiskFault) {
    let members = node.members();
    let voters = Vec::from_iter(members.iter().filter(|it| !it.is_learner).map(|it| it.id));
    let others = node.replicated().into_iter().filter(|(id, _)| voters.contains(id));
    let probes = others.map(|(id, matched)| async move {
        let mut client = RaftClient::new(node.peer(id)?);
        let response = timeout(election, client.probe(ProbeQuestion {})).await.ok()?.ok()?;
        Voter::new(id, matched, response.get_ref())
    });
    let others = Vec::from_iter(join_all(probes).await.into_iter().flatten());
    let Some(target) = choose(fault, &others, voters.len() / 2 + 1, election) else { return };
    let reason = match fault {
        DiskFault::Slow(_) => "the disk is much slower than those of the other members",
        DiskFault::Full => "the disk is nearly full",
        DiskFault::Damaged => "the store is damaged",
    };
    tracing::warn!(transferee = %target, "{reason}; handing leadership over");
    if let Err(error) = node.move_leader(target).await {
        tracing::warn!(transferee = %target, %error, "the leadership transfer failed: the target member did not become leader");
    }
}

/// A hung disk is worse than a full or damaged one, and those are worse than a slow one. Among the
/// better voters, the one with the longest log takes over soonest.
fn choose(
    fault: DiskFault,
    others: &[Voter],
    quorum: usize,
    election: Duration,
) -> Option<MemberId> {
    let hangs = |write: Duration| write > HUNG * election;
    let better: Vec<&Voter> = match fault {
        DiskFault::Slow(own) => {
            let faster = others.iter().filter(|voter| FASTER * voter.slowest_write < own);
            // Without a faster quorum, the election and every commit would wait for a slow disk.
            if faster.clone().count() < quorum {
                return None;
            }
            faster.filter(|voter| voter.is_sound || hangs(own)).collect()
        }
        DiskFault::Full | DiskFault::Damaged => {
            others.iter().filter(|voter| voter.is_sound && !hangs(voter.slowest_write)).collect()
        }
    };
    let staying = better.into_iter().filter(|voter| !voter.is_stopping);
    staying.max_by_key(|voter| (voter.is_sound, voter.matched, voter.id)).map(|voter| voter.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION: Duration = Duration::from_secs(1);

    fn slow(millis: u64) -> DiskFault {
        DiskFault::Slow(Duration::from_millis(millis))
    }

    fn disk(millis: u32) -> ProbeAnswer {
        ProbeAnswer { slowest_write_millis: Some(millis), ..ProbeAnswer::default() }
    }

    fn full() -> ProbeAnswer {
        ProbeAnswer { low_on_space: true, ..disk(1) }
    }

    /// The position of the successor in a cluster of three. Later members have longer logs.
    fn successor(fault: DiskFault, others: &[ProbeAnswer]) -> Option<u64> {
        let voters = (0..).zip(others).filter_map(|(id, it)| Voter::new(MemberId(id), id, it));
        choose(fault, &Vec::from_iter(voters), 2, ELECTION).map(|id| id.0)
    }

    #[test]
    fn a_slow_leader_stays_unless_a_quorum_is_much_faster() {
        assert_eq!(successor(slow(1_100), &[disk(1), disk(1)]), Some(1));
        assert_eq!(successor(slow(1_100), &[disk(800), disk(1_200)]), None);
        assert_eq!(successor(slow(7_000), &[disk(6_700), disk(7_000)]), None);
        assert_eq!(successor(slow(1_100), &[disk(1), disk(1_200)]), None);
        assert_eq!(successor(slow(1_100), &[disk(1)]), None);
        assert_eq!(successor(slow(1_100), &[disk(1), full()]), Some(0));
        assert_eq!(successor(slow(1_100), &[full(), full()]), None);
        let stopping = ProbeAnswer { stopping: true, ..disk(1) };
        assert_eq!(successor(slow(1_100), &[disk(1), stopping]), Some(0));
    }

    #[test]
    fn a_hung_leader_is_replaced_by_slow_and_full_members() {
        for others in [[disk(1_200), disk(1_200)], [full(), full()]] {
            assert_eq!(successor(slow(5_000), &others), Some(1));
        }
    }

    #[test]
    fn a_full_or_damaged_leader_avoids_a_hung_disk() {
        for fault in [DiskFault::Full, DiskFault::Damaged] {
            assert_eq!(successor(fault, &[disk(1_200), disk(5_000)]), Some(0));
            assert_eq!(successor(fault, &[disk(1), full()]), Some(0));
            assert_eq!(successor(fault, &[disk(5_000), full()]), None);
        }
    }
}
