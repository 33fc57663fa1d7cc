//! openraft's type configuration, and the byte encoding of entries, log IDs, votes and memberships.
//! Log IDs have a fixed form, so that they compare without decoding; memberships are protobuf, so
//! that they can gain fields.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use openraft::raft::responder::Responder;
use openraft::type_config::alias::{EntryOf, LogIdOf, StoredMembershipOf, VoteOf};
use openraft::vote::leader_id_std;
use openraft::{EntryPayload, RaftTypeConfig};
use prost::Message;

use super::runtime::Runtime;
use etcd_proto::internal::request::Op;
use etcd_proto::internal::{ProposalBatch, Request};

/// Standard Raft: one leader per term, so a term and an index name an entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Proposal;
    type R = ();
    type NodeId = u64;
    type Node = Peer;
    type Term = u64;
    type LeaderId = leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, Peer>;
    type Payload = EntryPayload<Proposal, Membership>;
    type Entry = openraft::Entry<leader_id_std::CommittedLeaderId<u64>, Self::Payload>;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = Callback<T>
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub(crate) type LogId = LogIdOf<TypeConfig>;
pub(crate) type Vote = VoteOf<TypeConfig>;
pub(crate) type LogEntry = EntryOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, Peer>;
pub(crate) type StoredMembership = StoredMembershipOf<TypeConfig>;

/// A member's record in the Raft membership.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Peer {
    /// The name from `--initial-cluster`; empty for a member that was added later.
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, repeated, tag = "2")]
    pub(crate) peer_urls: Vec<String>,
    /// The ID of the voter that this learner replaces once it has caught up; 0 for none. A
    /// standby has a value of its own.
    #[prost(uint64, tag = "3")]
    pub(crate) replaces: u64,
}

/// A batch of client requests, both encoded for the log and decoded. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct Proposal {
    /// The encoded batch as the WAL stores it, including the leading byte for the entry's kind.
    record: Bytes,
    batch: Arc<ProposalBatch>,
}

impl Proposal {
    /// Encodes `batch`, once for log, replication and caches.
    pub(crate) fn new(batch: ProposalBatch) -> Self {
        let mut record = BytesMut::with_capacity(1 + batch.encoded_len());
        let sets_limit = |request: &Request| matches!(request.op, Some(Op::LimitSet(_)));
        let has_limit = batch.requests.iter().any(sets_limit);
        record.put_u8(if has_limit { Kind::BatchWithLimit } else { Kind::Batch } as u8);
        batch.encode_raw(&mut record);
        Self { record: record.freeze(), batch: Arc::new(batch) }
    }

    /// Decodes the log record of a batch.
    pub(crate) fn read(record: Bytes) -> io::Result<Self> {
        let damaged = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
        match record.first() {
            Some(kind) if *kind == Kind::Batch as u8 || *kind == Kind::BatchWithLimit as u8 => {
                let batch = ProposalBatch::decode(record.slice(1..))
                    .map_err(|error| damaged(error.to_string()))?;
                Ok(Self { record, batch: Arc::new(batch) })
            }
            other => Err(damaged(format!(
                "a Raft log entry should hold a batch of requests, but has the type {other:?}"
            ))),
        }
    }

    pub(crate) fn record(&self) -> &Bytes {
        &self.record
    }

    pub(crate) fn batch(&self) -> &Arc<ProposalBatch> {
        &self.batch
    }

    pub(crate) fn len(&self) -> usize {
        self.record.len()
    }

    /// How many requests count toward the backlog at which clients are refused. Revocations of
    /// expired leases do not: they come in bursts, which the leader paces and no client can slow down.
    pub(crate) fn backlog(&self) -> u64 {
        let is_expiry = |request: &Request| {
            let is_of_member = request.internal && request.user.is_empty();
            is_of_member && matches!(request.op, Some(Op::LeaseRevoke(_)))
        };
        self.batch.requests.iter().filter(|request| !is_expiry(request)).count() as u64
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

impl fmt::Display for Proposal {
    /// Shows sizes only, so that keys and values stay out of logs.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let requests = self.batch.requests.len();
        write!(out, "batch {:x}/{}: {requests} requests", self.batch.origin, self.batch.id)
    }
}

/// The type of a Raft entry's payload, stored as the first byte of its WAL record.
#[derive(Clone, Copy)]
enum Kind {
    Blank = 0,
    Batch = 1,
    Membership = 2,
    /// A batch that sets a limit. It is read like any other; its kind stops a program that knows no
    /// limits, which would otherwise skip the request.
    BatchWithLimit = 3,
}

/// The bytes the log stores for `entry`, without copying a batch.
pub(crate) fn encode_payload(entry: &LogEntry) -> Bytes {
    match &entry.payload {
        EntryPayload::Blank => Bytes::from_static(&[Kind::Blank as u8]),
        EntryPayload::Normal(proposal) => proposal.record.clone(),
        EntryPayload::Membership(membership) => {
            let record = MembershipRecord::new(Some(entry.log_id), membership);
            let mut bytes = BytesMut::with_capacity(1 + record.encoded_len());
            bytes.put_u8(Kind::Membership as u8);
            record.encode_raw(&mut bytes);
            bytes.freeze()
        }
    }
}

/// Decodes a log record. The keys and values of a batch are slices of `record`, not copies.
pub(crate) fn decode_entry(log_id: LogId, record: Bytes) -> io::Result<LogEntry> {
    let damaged = |what: String| {
        io::Error::new(io::ErrorKind::InvalidData, format!("log entry {log_id}: {what}"))
    };
    let body = record.get(1..).map_or_else(Bytes::new, |_| record.slice(1..));
    let payload = match record.first() {
        Some(0) => EntryPayload::Blank,
        Some(1 | 3) => EntryPayload::Normal(
            Proposal::read(record).map_err(|error| damaged(error.to_string()))?,
        ),
        Some(2) => {
            let record =
                MembershipRecord::decode(body).map_err(|error| damaged(error.to_string()))?;
            let (_, membership) = record.open().map_err(|error| damaged(error.to_string()))?;
            EntryPayload::Membership(membership)
        }
        other => return Err(damaged(format!("unknown kind of record {other:?}"))),
    };
    Ok(LogEntry { log_id, payload })
}

pub(crate) const LOG_ID_BYTES: usize = 16;

/// Encodes a log ID as big-endian term and big-endian index.
pub(crate) fn encode_log_id(log_id: LogId) -> Bytes {
    let mut bytes = BytesMut::with_capacity(LOG_ID_BYTES);
    bytes.put_u64(log_id.leader_id.term);
    bytes.put_u64(log_id.index);
    bytes.freeze()
}

pub(crate) fn decode_log_id(bytes: &[u8]) -> io::Result<LogId> {
    let words: [u8; LOG_ID_BYTES] = bytes.try_into().map_err(|_| {
        let found = bytes.len();
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("stored log id: expected {LOG_ID_BYTES} bytes, got {found}"),
        )
    })?;
    let words = u128::from_be_bytes(words);
    let term = (words >> 64) as u64;
    let index = (words & u128::from(u64::MAX)) as u64;
    Ok(LogId::new_term_index(term, index))
}

/// Encodes a vote as big-endian term, big-endian candidate, and a byte that is 1 if a quorum
/// granted it.
pub(crate) fn encode_vote(vote: &Vote) -> Bytes {
    let mut bytes = BytesMut::with_capacity(17);
    bytes.put_u64(vote.leader_id.term);
    bytes.put_u64(vote.leader_id.voted_for);
    bytes.put_u8(u8::from(vote.committed));
    bytes.freeze()
}

pub(crate) fn decode_vote(bytes: &[u8]) -> io::Result<Vote> {
    let damaged =
        || io::Error::new(io::ErrorKind::InvalidData, format!("stored vote: got {bytes:?}"));
    let (words, committed) = match bytes {
        [words @ .., committed @ (0 | 1)] => (words, *committed == 1),
        _ => return Err(damaged()),
    };
    let id = decode_log_id(words).map_err(|_| damaged())?;
    let term = id.leader_id.term;
    let candidate = id.index;
    Ok(if committed { Vote::new_committed(term, candidate) } else { Vote::new(term, candidate) })
}

/// Encodes a membership as the state machine stores it.
pub(crate) fn encode_membership(membership: &StoredMembership) -> Bytes {
    let record = MembershipRecord::new(*membership.log_id(), membership.membership());
    record.encode_to_vec().into()
}

pub(crate) fn decode_membership(bytes: Bytes) -> io::Result<StoredMembership> {
    let damaged = |what: String| {
        io::Error::new(io::ErrorKind::InvalidData, format!("stored membership: {what}"))
    };
    let record = MembershipRecord::decode(bytes).map_err(|error| damaged(error.to_string()))?;
    let (log_id, membership) = record.open().map_err(|error| damaged(error.to_string()))?;
    Ok(StoredMembership::new(log_id, membership))
}

#[derive(Clone, PartialEq, Message)]
struct MembershipRecord {
    /// The entry that set this membership; absent in the initial, empty one.
    #[prost(message, optional, tag = "1")]
    log_id: Option<LogIdRecord>,
    /// The voter sets: two during joint consensus, otherwise one.
    #[prost(message, repeated, tag = "2")]
    configs: Vec<VoterRecord>,
    #[prost(message, repeated, tag = "3")]
    nodes: Vec<NodeRecord>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct LogIdRecord {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
}

#[derive(Clone, PartialEq, Message)]
struct VoterRecord {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
struct NodeRecord {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, optional, tag = "2")]
    peer: Option<Peer>,
}

impl MembershipRecord {
    fn new(log_id: Option<LogId>, membership: &Membership) -> Self {
        let configs = membership.get_joint_config().iter();
        Self {
            log_id: log_id.map(|id| LogIdRecord { term: id.leader_id.term, index: id.index }),
            configs: configs
                .map(|set| VoterRecord { voters: set.iter().copied().collect() })
                .collect(),
            nodes: membership
                .nodes()
                .map(|(id, peer)| NodeRecord { id: *id, peer: Some(peer.clone()) })
                .collect(),
        }
    }

    fn open(self) -> Result<(Option<LogId>, Membership), openraft::errors::MembershipError<u64>> {
        let log_id = self.log_id.map(|id| LogId::new_term_index(id.term, id.index));
        let configs: Vec<BTreeSet<u64>> =
            self.configs.into_iter().map(|set| set.voters.into_iter().collect()).collect();
        let nodes: BTreeMap<u64, Peer> =
            self.nodes.into_iter().map(|node| (node.id, node.peer.unwrap_or_default())).collect();
        if configs.is_empty() && nodes.is_empty() {
            return Ok((log_id, Membership::default()));
        }
        Ok((log_id, Membership::new(configs, nodes)?))
    }
}

/// The 1-based Raft index of a log ID, as metrics and the state machine see it. openraft counts
/// from 0.
pub(crate) fn position(log_id: LogId) -> u64 {
    log_id.index + 1
}

/// An openraft responder that runs a closure with the result of a proposal. It runs nothing if
/// dropped, so waiters must be failed separately when Raft stops.
pub(crate) struct Callback<T>(Box<dyn FnOnce(T) + Send>);

impl<T> Callback<T> {
    pub(crate) fn new(done: impl FnOnce(T) + Send + 'static) -> Self {
        Self(Box::new(done))
    }
}

impl<T: Send + 'static> Responder<TypeConfig, T> for Callback<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_entry_reads_back() {
        let log_id = LogId::new_term_index(3, 9);
        let batch = ProposalBatch { origin: 7, id: 8, requests: vec![Request::default()] };
        let peer = Peer { name: "n".into(), peer_urls: vec!["http://a:1".into()], replaces: 7 };
        let membership =
            Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, peer)])).unwrap();
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Proposal::new(batch.clone())),
            EntryPayload::Membership(membership.clone()),
        ];
        for payload in payloads {
            let entry = LogEntry { log_id, payload };
            let back = decode_entry(log_id, encode_payload(&entry)).unwrap();
            match (&entry.payload, &back.payload) {
                (EntryPayload::Blank, EntryPayload::Blank) => {}
                (EntryPayload::Normal(_), EntryPayload::Normal(got)) => {
                    assert_eq!(**got.batch(), batch);
                }
                (EntryPayload::Membership(_), EntryPayload::Membership(got)) => {
                    assert_eq!(*got, membership);
                }
                other => panic!("kind changed: {other:?}"),
            }
        }
        assert!(decode_entry(log_id, Bytes::new()).is_err());
        assert!(decode_entry(log_id, Bytes::from_static(&[9])).is_err());
    }

    #[test]
    fn only_a_batch_that_sets_a_limit_has_a_kind_that_earlier_releases_refuse() {
        let request = |op| Request { op: Some(op), ..Request::default() };
        let set = Op::LimitSet(Default::default());
        let put = Op::Put(Default::default());
        for (op, kind) in [(set, 3), (put, 1)] {
            let batch = ProposalBatch { origin: 7, id: 8, requests: vec![request(op)] };
            let record = Proposal::new(batch.clone()).record().clone();
            assert_eq!(record[0], kind);
            let entry = decode_entry(LogId::new_term_index(3, 9), record).unwrap();
            assert!(matches!(entry.payload, EntryPayload::Normal(got) if **got.batch() == batch));
        }
    }

    #[test]
    fn log_ids_votes_and_memberships_read_back() {
        let log_id = LogId::new_term_index(u64::MAX, 5);
        assert_eq!(decode_log_id(&encode_log_id(log_id)).unwrap(), log_id);
        for vote in [Vote::new(4, 2), Vote::new_committed(4, u64::MAX)] {
            assert_eq!(decode_vote(&encode_vote(&vote)).unwrap(), vote);
        }
        assert!(decode_vote(&[0; 3]).is_err());
        let stored = StoredMembership::default();
        assert_eq!(decode_membership(encode_membership(&stored)).unwrap(), stored);
    }
}
