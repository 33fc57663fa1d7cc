//! A state machine in a temporary directory, and shorthands for building requests.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tempfile::TempDir;

use crate::{
    ApplyError, Entry, Machine, Maintenance, Options, Outcome, Payload, Reader, Response,
    SnapshotInbox, StateError,
};
use etcd_base::tasks::Supervisor;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::ids::MemberId;
use etcd_proto::etcdserverpb::request_op::Request as OpRequest;
use etcd_proto::etcdserverpb::response_op::Response as OpResponse;
use etcd_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, PutResponse, RangeRequest, RequestOp, ResponseOp, TxnRequest,
    TxnResponse,
};
use etcd_proto::internal::request::Op;
use etcd_proto::internal::{ProposalBatch, Request};
use etcd_proto::load::subject::Kind;
use etcd_proto::load::{Limit, Subject};
use etcd_proto::mvccpb::KeyValue;
use etcd_storage::datadir::DataDir;
use etcd_storage::engine::{self, Engine};
use etcd_test_support::copy_tree;

pub(super) struct Store {
    pub(super) machine: Machine,
    pub(super) reader: Reader,
    pub(super) options: Options,
    registry: Registry,
    pub(super) index: u64,
    /// The data directory, for stores that can receive snapshots.
    data: Option<DataDir>,
    dir: TempDir,
}

impl Store {
    pub(super) fn new() -> Self {
        Self::with(Options::default())
    }

    pub(super) fn with(options: Options) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let registry = Registry::new();
        let (machine, reader) = open(&dir.path().join("state"), &options, &registry);
        Self { machine, reader, options, registry, index: 0, data: None, dir }
    }

    /// Creates a store with a member's data directory layout, so that it can receive snapshots.
    pub(super) fn member() -> Self {
        Self::in_data_dir(tempfile::tempdir().unwrap(), 0)
    }

    fn in_data_dir(dir: TempDir, index: u64) -> Self {
        let mut data = DataDir::open(dir.path(), None).unwrap();
        data.mark_started(b"member").unwrap();
        let generations = data.generations();
        let options = Options {
            checkpoint: Some(generations.checkpoint()),
            intake: Some(SnapshotInbox { generations, engine: engine::Options::default() }),
            ..Options::default()
        };
        let registry = Registry::new();
        let (machine, reader) = open(&data.state(), &options, &registry);
        Self { machine, reader, options, registry, index, data: Some(data), dir }
    }

    /// The directory of the member's current state.
    pub(super) fn state_dir(&self) -> PathBuf {
        self.data.as_ref().unwrap().state()
    }

    /// Reopens the store without closing it, as after a crash.
    pub(super) fn reopen(self) -> Self {
        let Self { machine, reader, options, registry, index, data, dir } = self;
        drop((machine, reader));
        if data.is_some() {
            drop((options, data));
            return Self::in_data_dir(dir, index);
        }
        let (machine, reader) = open(&dir.path().join("state"), &options, &registry);
        Self { machine, reader, options, registry, index, data, dir }
    }

    /// Like [`Self::reopen`], but first waits for the background threads to end.
    pub(super) async fn crash(self, supervisor: &Supervisor) -> Self {
        let Self { machine, reader, options, registry, index, data, dir } = self;
        drop((machine, reader));
        assert!(supervisor.shutdown(Duration::from_secs(60)).await.is_empty());
        let (machine, reader) = open(&dir.path().join("state"), &options, &registry);
        Self { machine, reader, options, registry, index, data, dir }
    }

    /// Opens a copy of the files, as a process killed at this moment would leave them. fjall must
    /// be idle.
    pub(super) fn killed_copy(&self) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::default();
        copy_tree(self.dir.path(), dir.path());
        let registry = Registry::new();
        let (machine, reader) = open(&dir.path().join("state"), &options, &registry);
        let index = reader.applied_index();
        Self { machine, reader, options, registry, index, data: None, dir }
    }

    /// Like [`Self::reopen`], and lets `read` see the directory while nothing changes it.
    pub(super) fn paused(self, read: impl FnOnce(&Path)) -> Self {
        let Self { machine, reader, options, registry, index, data, dir } = self;
        drop((machine, reader));
        read(dir.path());
        let (machine, reader) = open(&dir.path().join("state"), &options, &registry);
        Self { machine, reader, options, registry, index, data, dir }
    }

    /// The files that a crash leaves.
    pub(super) fn into_files(self) -> TempDir {
        self.dir
    }

    /// Simulates a crash, lets `change` modify the stored data, and tries to open it.
    pub(super) fn changed(self, change: impl FnOnce(&Engine)) -> Result<(), StateError> {
        let Self { machine, reader, options, dir, .. } = self;
        drop((machine, reader));
        let engine = Engine::open(&dir.path().join("state"), &engine::Options::default()).unwrap();
        change(&engine);
        Machine::open(engine, &options, &Registry::new()).map(drop)
    }

    /// Closes the store cleanly and reopens it.
    pub(super) fn restart(self) -> Self {
        let Self { machine, reader, options, registry, index, data, dir } = self;
        drop(reader);
        machine.close().unwrap();
        if data.is_some() {
            drop((options, data));
            return Self::in_data_dir(dir, index);
        }
        let (machine, reader) = open(&dir.path().join("state"), &options, &registry);
        Self { machine, reader, options, registry, index, data, dir }
    }

    pub(super) fn batch(&mut self, ops: Vec<Op>) -> Vec<Outcome> {
        self.index += 1;
        let entry = entry(self.index, ops);
        self.machine.apply(vec![entry]).unwrap().pop().unwrap().unwrap()
    }

    /// Applies a blank or membership entry.
    pub(super) fn entry(&mut self, payload: Payload) {
        self.index += 1;
        let entry = Entry { log_id: log_id(self.index), index: self.index, payload };
        self.machine.apply(vec![entry]).unwrap();
    }

    /// Applies a Raft membership entry with these member IDs.
    pub(super) fn configure(&mut self, members: &[u64]) {
        let record = Bytes::from(format!("{members:?}"));
        let members = members.iter().map(|id| MemberId(*id)).collect();
        self.entry(Payload::Membership { record, members });
    }

    pub(super) fn run(&mut self, op: Op) -> Outcome {
        self.batch(vec![op]).pop().unwrap()
    }

    pub(super) fn try_put(&mut self, put: PutRequest) -> Result<(i64, PutResponse), ApplyError> {
        let outcome = self.run(Op::Put(put));
        match outcome.result? {
            Response::Put(response) => Ok((outcome.revision, response)),
            other => panic!("a put returned {other:?}"),
        }
    }

    pub(super) fn put(&mut self, key: &str, value: &str) -> i64 {
        self.try_put(put(key, value)).unwrap().0
    }

    pub(super) fn delete(&mut self, key: &str, end: &str) -> (i64, DeleteRangeResponse) {
        let outcome = self.run(Op::DeleteRange(delete(key, end)));
        match outcome.result.unwrap() {
            Response::DeleteRange(response) => (outcome.revision, response),
            other => panic!("a deletion returned {other:?}"),
        }
    }

    pub(super) fn try_txn(&mut self, txn: TxnRequest) -> Result<(i64, TxnResponse), ApplyError> {
        let outcome = self.run(Op::Txn(txn));
        match outcome.result? {
            Response::Txn(response) => Ok((outcome.revision, response)),
            other => panic!("a transaction returned {other:?}"),
        }
    }

    pub(super) fn txn(&mut self, txn: TxnRequest) -> (i64, TxnResponse) {
        self.try_txn(txn).unwrap()
    }

    pub(super) fn grant(&mut self, id: i64) {
        let grant = LeaseGrantRequest { id, ttl: 100 };
        self.run(Op::LeaseGrant(grant)).result.unwrap();
    }

    pub(super) fn revoke(&mut self, id: i64) -> (i64, Result<Response, ApplyError>) {
        let outcome = self.run(Op::LeaseRevoke(LeaseRevokeRequest { id }));
        (outcome.revision, outcome.result)
    }

    /// Schedules a compaction without deleting any records yet.
    pub(super) fn accept_compaction(&mut self, revision: i64) -> Result<Response, ApplyError> {
        self.run(Op::Compaction(CompactionRequest { revision, physical: false })).result
    }

    pub(super) fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Records that compactions have deleted so far.
    pub(super) fn deleted(&self) -> u64 {
        self.registry.counter("etcd_debugging_mvcc_db_compaction_keys_total", "").get()
    }

    /// Schedules a compaction and runs it to completion.
    pub(super) fn compact(&mut self, revision: i64) {
        self.accept_compaction(revision).unwrap();
        self.finish_maintenance();
    }

    pub(super) fn finish_maintenance(&mut self) {
        while self.machine.maintain().unwrap() == Maintenance::More {}
    }

    pub(super) fn get(&self, key: &str) -> Option<KeyValue> {
        self.reader.range(&get(key)).unwrap().kvs.pop()
    }

    /// All keys at the newest revision.
    pub(super) fn contents(&self) -> Vec<KeyValue> {
        self.reader.range(&all()).unwrap().kvs
    }
}

fn open(dir: &Path, options: &Options, registry: &Registry) -> (Machine, Reader) {
    let engine = Engine::open(dir, &engine::Options::default()).unwrap();
    Machine::open(engine, options, registry).unwrap()
}

pub(super) fn entry(index: u64, ops: Vec<Op>) -> Entry {
    let requests = ops.into_iter().map(|op| Request { op: Some(op), ..Default::default() });
    let batch = ProposalBatch { origin: 1, id: index, requests: requests.collect() };
    Entry { log_id: log_id(index), index, payload: Payload::Batch(Arc::new(batch)) }
}

pub(super) fn log_id(index: u64) -> Bytes {
    Bytes::from(format!("id of {index}"))
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(super) fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: bytes(key), value: bytes(value), ..Default::default() }
}

pub(super) fn delete(key: &str, end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: bytes(key), range_end: bytes(end), ..Default::default() }
}

pub(super) fn prefix_subject(prefix: &str) -> Subject {
    Subject { kind: Some(Kind::Prefix(bytes(prefix))) }
}

pub(super) fn quota(prefix: &str, quota_bytes: u64) -> Limit {
    Limit { subject: Some(prefix_subject(prefix)), quota_bytes, ..Default::default() }
}

pub(super) fn get(key: &str) -> RangeRequest {
    RangeRequest { key: bytes(key), ..Default::default() }
}

pub(super) fn range(key: &str, end: &str) -> RangeRequest {
    RangeRequest { key: bytes(key), range_end: bytes(end), ..Default::default() }
}

pub(super) fn all() -> RangeRequest {
    range("\0", "\0")
}

pub(super) fn op_put(put: PutRequest) -> RequestOp {
    RequestOp { request: Some(OpRequest::RequestPut(put)) }
}

pub(super) fn op_delete(delete: DeleteRangeRequest) -> RequestOp {
    RequestOp { request: Some(OpRequest::RequestDeleteRange(delete)) }
}

pub(super) fn op_range(range: RangeRequest) -> RequestOp {
    RequestOp { request: Some(OpRequest::RequestRange(range)) }
}

pub(super) fn op_txn(txn: TxnRequest) -> RequestOp {
    RequestOp { request: Some(OpRequest::RequestTxn(txn)) }
}

pub(super) fn then(ops: Vec<RequestOp>) -> TxnRequest {
    TxnRequest { success: ops, ..Default::default() }
}

/// The revision in the header of a transaction's inner response; `None` without a header.
pub(super) fn inner_revision(op: &ResponseOp) -> Option<i64> {
    let header = match op.response.as_ref().unwrap() {
        OpResponse::ResponseRange(response) => response.header,
        OpResponse::ResponsePut(response) => response.header,
        OpResponse::ResponseDeleteRange(response) => response.header,
        OpResponse::ResponseTxn(response) => response.header,
    };
    header.map(|header| header.revision)
}

pub(super) fn pairs(kvs: &[KeyValue]) -> Vec<(String, String)> {
    let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    kvs.iter().map(|kv| (text(&kv.key), text(&kv.value))).collect()
}

pub(super) fn keys(kvs: &[KeyValue]) -> String {
    pairs(kvs).into_iter().map(|(key, _)| key).collect::<Vec<_>>().join(" ")
}

/// Builds one put request for each of `keys` keys, all with `round` as their value.
pub(super) fn updates(keys: u32, round: u32) -> Vec<Op> {
    (0..keys).map(|n| Op::Put(put(&format!("k{n:04}"), &round.to_string()))).collect()
}
