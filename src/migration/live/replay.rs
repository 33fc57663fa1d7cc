//! Replays another cluster's watch events through our state machine, and verifies that each
//! revision produces the same events.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::FollowError;
use crate::MigrationError;
use crate::go::v2::V2Content;
use crate::go::v2_writes;
use etcd_base::types::ids::LeaseId;
use etcd_base::types::range::KeyRange;
use etcd_consensus::RestorePoint;
use etcd_proto::etcdserverpb::request_op::Request as Inner;
use etcd_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RequestOp, TxnRequest,
    WatchResponse,
};
use etcd_proto::internal::request::Op;
use etcd_proto::internal::{ProposalBatch, Request};
use etcd_proto::mvccpb::Event;
use etcd_proto::mvccpb::event::EventType;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::appender::Appender;
use etcd_snapshot::offline::{self, Purpose};
use etcd_state::lease::{Lease, MAX_TTL};
use etcd_state::reader::Limits;
use etcd_state::{Entry, Machine, Payload, Reader, StateMetadata};
use etcd_storage::new_data_dir::NewDataDir;

/// Number of the old cluster's revisions that a live migration applies per batch.
const BATCH_REVISIONS: usize = 1000;

/// The new cluster's state machine, while it is fed the old cluster's changes.
pub(super) struct Replay {
    machine: Machine,
    reader: Reader,
    /// Log index for the next replayed entry. The entries are applied directly, without a WAL.
    next: u64,
}

impl Replay {
    /// Opens the state in a new data directory.
    pub(super) fn open(new: &NewDataDir) -> Result<Self, SnapshotError> {
        let purpose = Purpose::Replay { checkpoint: new.checkpoint() };
        let (machine, reader) = offline::open(&new.state(), new.cipher(), purpose)?;
        let next = reader.applied_index() + 1;
        Ok(Self { machine, reader, next })
    }

    pub(super) fn revision(&self) -> i64 {
        self.reader.revision()
    }

    /// Applies the events of a watch of all keys, skipping revisions that the snapshot already has.
    pub(super) fn write(&mut self, responses: Vec<WatchResponse>) -> Result<(), FollowError> {
        let known = self.revision();
        let events = responses.into_iter().flat_map(|response| response.events);
        let events: Vec<Event> = events.filter(|event| revision(event) > known).collect();
        let revisions: Vec<&[Event]> =
            events.chunk_by(|one, next| revision(one) == revision(next)).collect();
        revisions.chunks(BATCH_REVISIONS).try_for_each(|some| self.write_revisions(some))
    }

    fn write_revisions(&mut self, revisions: &[&[Event]]) -> Result<(), FollowError> {
        let before = self.revision();
        let mut granted = BTreeSet::new();
        let mut requests = Vec::with_capacity(revisions.len());
        for (expected, events) in (before + 1..).zip(revisions) {
            let got = events.first().map_or(0, revision);
            if got != expected {
                return Err(FollowError::Gap { expected, got });
            }
            let leases = events.iter().filter_map(|event| Some(event.kv.as_ref()?.lease));
            let unknown = leases.filter(|id| {
                *id != 0 && self.reader.lease(LeaseId(*id)).is_none() && granted.insert(*id)
            });
            // Grant unknown leases a placeholder TTL; the real one is set when the migration ends.
            let grant = |id| Op::LeaseGrant(LeaseGrantRequest { id, ttl: MAX_TTL });
            let mut all: Vec<Op> = unknown.map(grant).collect();
            let success = events.iter().map(change).collect();
            all.push(Op::Txn(TxnRequest { success, ..TxnRequest::default() }));
            requests.push(all);
        }
        self.apply(requests)?;
        let limits = Limits { revisions: usize::MAX, bytes: usize::MAX, records: usize::MAX };
        let all = KeyRange::From(Bytes::new());
        let history = self.reader.history(&all, before + 1, i64::MAX - 1, limits);
        let written = history.map_err(SnapshotError::from)?.revisions;
        let mut written = written.iter();
        for expected in revisions {
            let got = written.next().map_or(&[][..], |one| &one.events);
            if got != *expected {
                let revision = expected.first().map_or(0, revision);
                let why =
                    "replaying the revision in the new data directory produced different events \
                     than in the old cluster"
                        .to_owned();
                return Err(FollowError::Differs { revision, why });
            }
        }
        Ok(())
    }

    fn apply(&mut self, requests: Vec<Vec<Op>>) -> Result<(), SnapshotError> {
        let entries = requests.into_iter().zip(self.next..).map(|(ops, index)| {
            let request = |op| Request { op: Some(op), ..Request::default() };
            let requests = ops.into_iter().map(request).collect();
            let batch = ProposalBatch { origin: 0, id: 0, requests };
            Entry { log_id: Bytes::new(), index, payload: Payload::Batch(Arc::new(batch)) }
        });
        let entries: Vec<Entry> = entries.collect();
        self.next += entries.len() as u64;
        self.machine.apply(entries)?;
        Ok(())
    }

    /// Applies the old cluster's compaction, if it is new. The compacted records are deleted once a
    /// member runs.
    pub(super) fn compact(&mut self, revision: i64) -> Result<(), SnapshotError> {
        if revision <= self.reader.compacted() {
            return Ok(());
        }
        self.apply(vec![vec![Op::Compaction(CompactionRequest { revision, physical: false })]])
    }

    /// The revision of the newest compaction, -1 for none.
    pub(super) fn compacted(&self) -> i64 {
        self.reader.compacted()
    }

    /// Whether the Go etcd's `HashKV` at the newest revision is unaffected by a running compaction.
    pub(super) fn has_stable_hash(&self) -> Result<bool, SnapshotError> {
        Ok(self.reader.is_hash_comparable(self.revision())?)
    }

    /// Our `HashKV` at the newest revision, after the old cluster's compaction at `compacted`.
    pub(super) fn hash(&mut self, compacted: i64) -> Result<u32, SnapshotError> {
        self.compact(compacted)?;
        Ok(self.reader.hash_kv(self.revision())?.hash)
    }

    pub(super) fn keys(&self) -> u64 {
        self.reader.key_counts().0
    }

    /// Fails if existing v3 keys would conflict with the v2 nodes that [`Self::write_v2`] adds.
    pub(super) fn check_v2(&self, content: &V2Content) -> Result<(), MigrationError> {
        v2_writes::check_no_conflict(content, &self.reader)
    }

    /// Writes the old cluster's v2 nodes into the new state, and returns their leases.
    pub(super) fn write_v2(&mut self, content: &V2Content) -> Result<Vec<Lease>, MigrationError> {
        let mut last = RestorePoint { term: 1, position: self.next - 1, members: Vec::new() };
        let mut appender = Appender { machine: &mut self.machine, last: &mut last };
        let leases = v2_writes::write(content, &self.reader, &mut appender)?;
        self.next = last.position + 1;
        Ok(leases)
    }

    /// Writes the final metadata to the migrated state machine, and closes it.
    pub(super) fn finalize(self, metadata: &StateMetadata) -> Result<(), SnapshotError> {
        drop(self.reader);
        Ok(self.machine.finalize(metadata)?)
    }
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// The operation that produces a watch event.
fn change(event: &Event) -> RequestOp {
    let kv = event.kv.clone().unwrap_or_default();
    let request = match event.r#type() {
        EventType::Put => {
            let key = kv.key;
            let value = kv.value;
            let lease = kv.lease;
            Inner::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() })
        }
        EventType::Delete => Inner::RequestDeleteRange(DeleteRangeRequest {
            key: kv.key,
            ..DeleteRangeRequest::default()
        }),
    };
    RequestOp { request: Some(request) }
}
