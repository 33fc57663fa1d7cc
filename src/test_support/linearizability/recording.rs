//! The requests of a workload's client, and what it records of the responses. The simulation's
//! clients use this file too.

use super::operation::{Action, Operation, Outcome, Value};
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
};

/// A write that was acknowledged, with its revision.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledged {
    pub key: usize,
    pub value: Option<Value>,
    pub revision: i64,
}

#[derive(Default)]
pub struct History {
    pub operations: Vec<Operation>,
    pub acknowledged: Vec<Acknowledged>,
}

impl History {
    pub fn record(&mut self, operation: Operation, reply: Option<Reply>) {
        if let Some(Reply { revision, written: Some(value), .. }) = reply {
            self.acknowledged.push(Acknowledged { key: operation.key, value, revision });
        }
        // A read without a response constrains nothing.
        if operation.known() || operation.action != Action::Get {
            self.operations.push(operation);
        }
    }
}

/// The value and mod revision of a key when a client last read it.
#[derive(Clone, Copy, Default)]
pub struct LastRead {
    value: Option<Value>,
    revision: i64,
}

#[derive(Clone, Copy, Debug)]
pub struct Reply {
    pub outcome: Outcome,
    /// The revision of the store.
    pub revision: i64,
    /// The new value if the key has changed; `Some(None)` after a deletion.
    pub written: Option<Option<Value>>,
}

impl Reply {
    pub fn of_get(response: &RangeResponse, seen: &mut LastRead) -> Self {
        let kv = response.kvs.first();
        let value = kv.map(|kv| number(&kv.value));
        *seen = LastRead { value, revision: kv.map_or(0, |kv| kv.mod_revision) };
        let revision = response.header.as_ref().unwrap().revision;
        Self { outcome: Outcome::Read(value), revision, written: None }
    }

    pub fn of_put(value: Value, revision: i64) -> Self {
        Self { outcome: Outcome::Done, revision, written: Some(Some(value)) }
    }

    pub fn of_delete(deleted: i64, revision: i64) -> Self {
        Self { outcome: Outcome::Done, revision, written: (deleted == 1).then_some(None) }
    }

    pub fn of_swap(to: Value, succeeded: bool, revision: i64) -> Self {
        let written = succeeded.then_some(Some(to));
        Self { outcome: Outcome::Swapped(succeeded), revision, written }
    }
}

/// The action for a random `roll` below 100. Of a hundred, `gets` are gets, 30 are puts, 5 are
/// deletions, and the others are swaps.
pub fn choose(roll: u64, gets: u64, value: Value, seen: LastRead) -> Action {
    match roll {
        95.. => Action::Delete,
        _ if roll < gets => Action::Get,
        _ if roll < gets + 30 => Action::Put(value),
        _ => Action::Swap { from: seen.value, to: value },
    }
}

pub fn get(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

pub fn write(key: &str, value: Value) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.to_string().into(), ..Default::default() }
}

pub fn delete(key: &str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() }
}

pub fn swap(key: &str, seen: LastRead, to: Value) -> TxnRequest {
    TxnRequest {
        compare: vec![unchanged(key, seen)],
        success: vec![RequestOp { request: Some(Request::RequestPut(write(key, to))) }],
        failure: Vec::new(),
    }
}

/// A comparison that the key is unchanged since it was read: by value, by mod revision, or still
/// absent.
fn unchanged(key: &str, seen: LastRead) -> Compare {
    let (target, union) = match seen.value {
        None => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
        Some(value) if value % 2 == 0 => {
            (CompareTarget::Value, TargetUnion::Value(value.to_string().into()))
        }
        Some(_) => (CompareTarget::Mod, TargetUnion::ModRevision(seen.revision)),
    };
    Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.to_owned().into(),
        target_union: Some(union),
        ..Compare::default()
    }
}

/// Parses a stored value as the number that a client wrote.
pub fn number(bytes: &[u8]) -> Value {
    std::str::from_utf8(bytes).unwrap().parse().unwrap()
}
