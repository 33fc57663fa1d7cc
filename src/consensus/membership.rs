//! The cluster's members and voters, decoded from the membership that the state machine stores.

use std::io;

use bytes::Bytes;

use super::raft::types::{Peer, StoredMembership, decode_log_id, decode_membership};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_lifecycle::ListedMember;

/// A Raft cluster configuration: members and voters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    /// All members, sorted by ID.
    pub members: Vec<Member>,
    pub voters: Vec<MemberId>,
    /// The voters of the old configuration during joint consensus; otherwise empty.
    pub outgoing: Vec<MemberId>,
}

impl Configuration {
    /// Decodes a membership record stored by the state machine.
    pub fn read(membership: Bytes) -> io::Result<Self> {
        let stored = decode_membership(membership)?;
        let ids =
            |set: &std::collections::BTreeSet<u64>| set.iter().copied().map(MemberId).collect();
        let (voters, outgoing) = match stored.membership().get_joint_config().as_slice() {
            [] => Default::default(),
            [voters] => (ids(voters), Vec::new()),
            [outgoing, .., voters] => (ids(voters), ids(outgoing)),
        };
        Ok(Self { members: members_of(&stored), voters, outgoing })
    }
}

/// The term in an encoded log ID, as the state machine stores it.
pub fn term_of(log_id: &[u8]) -> io::Result<u64> {
    Ok(decode_log_id(log_id)?.leader_id.term)
}

/// A cluster member as recorded in the Raft membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Unique within the cluster, and never used again after a removal.
    pub id: MemberId,
    /// The name from `--initial-cluster`. The name that a member publishes is in the state machine.
    pub name: String,
    /// The URLs at which other members reach this member.
    pub peer_urls: Vec<String>,
    /// Whether the member receives the log without voting.
    pub is_learner: bool,
}

impl From<Member> for ListedMember {
    fn from(Member { id, name, peer_urls, is_learner }: Member) -> Self {
        Self { id: id.0, peer_urls, name, client_urls: Vec::new(), is_learner }
    }
}

/// A new cluster as one of its first members sees it.
#[derive(Clone, Debug)]
pub struct Founding {
    /// The IDs of that member and of the cluster.
    pub identity: Identity,
    /// All first members, including the one of `identity`.
    pub members: Vec<Member>,
}

/// The members of a Raft membership, sorted by ID.
pub(super) fn members_of(membership: &StoredMembership) -> Vec<Member> {
    let voters: Vec<u64> = membership.voter_ids().collect();
    let member = |(id, peer): (&u64, &Peer)| Member {
        id: MemberId(*id),
        name: peer.name.clone(),
        peer_urls: peer.peer_urls.clone(),
        is_learner: !voters.contains(id),
    };
    membership.nodes().map(member).collect()
}
