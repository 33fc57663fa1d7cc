//! The committed Raft entries that the state machine applies.

use std::sync::Arc;

use bytes::Bytes;

use etcd_base::types::ids::MemberId;
use etcd_proto::internal::ProposalBatch;

/// One committed log entry.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The Raft log ID as consensus encodes it; opaque to the state machine.
    pub log_id: Bytes,
    /// Raft index, starting at 1. Entries arrive in index order.
    pub index: u64,
    pub payload: Payload,
}

#[derive(Clone, Debug)]
pub enum Payload {
    /// The empty first entry of a new leader.
    Blank,
    /// A change of cluster membership.
    Membership {
        /// The membership as consensus encodes it; opaque to the state machine.
        record: Bytes,
        /// IDs of all voters and learners in the new membership.
        members: Vec<MemberId>,
    },
    /// A batch of client requests.
    Batch(Arc<ProposalBatch>),
}
