//! Recognizes requests that take only microseconds, so that they can be applied without a thread
//! switch.

use crate::apply::branch;
use crate::machine::Machine;
use etcd_base::types::ids::LeaseId;
use etcd_proto::etcdserverpb::compare::CompareTarget;
use etcd_proto::etcdserverpb::request_op::Request as OpRequest;
use etcd_proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use etcd_proto::internal::request::Op;
use etcd_proto::internal::{ProposalBatch, Request};

/// Max Txn comparisons, or operations per branch on average, to apply without a thread switch.
const MAX_OPS: usize = 4;
/// Max keys of a lease whose permissions are checked without a thread switch.
const MAX_LEASE_KEYS: usize = 16;

impl Machine {
    /// Whether the batch would probably apply in microseconds without disk I/O: its requests are
    /// small, read no record, and no background work is pending.
    pub fn is_quick(&self, batch: &ProposalBatch) -> bool {
        let is_light = |request: &Request| match &request.op {
            Some(Op::Put(put)) => puts_one(put) && !self.checks_many_keys(put),
            Some(Op::Txn(txn)) => self.is_light(txn),
            Some(Op::DeleteRange(delete)) => deletes_one(delete),
            _ => false,
        };
        batch.requests.iter().all(is_light) && self.is_idle()
    }

    /// Whether a transaction is cheap to apply, judged by the branch it would take now. Neither
    /// branch may be heavy: permissions are checked in both, and an earlier request may flip the
    /// comparison, after which a few single keys are read at most.
    fn is_light(&self, txn: &TxnRequest) -> bool {
        let writer = &self.tables.writer;
        let mut both = txn.success.iter().chain(&txn.failure);
        txn.compare.len() <= MAX_OPS
            && txn.compare.iter().all(compares_one_key)
            && both.clone().count() <= 2 * MAX_OPS
            && both.all(|op| !self.is_heavy(op))
            && branch(writer.view(), writer, txn)
                .is_ok_and(|branch| branch.operations.iter().all(is_light_op))
    }

    /// Whether an operation may touch an unbounded number of keys.
    fn is_heavy(&self, op: &RequestOp) -> bool {
        match &op.request {
            Some(OpRequest::RequestPut(put)) => self.checks_many_keys(put),
            Some(OpRequest::RequestRange(range)) => !range.range_end.is_empty(),
            Some(OpRequest::RequestDeleteRange(delete)) => !delete.range_end.is_empty(),
            Some(OpRequest::RequestTxn(_)) => true,
            None => false,
        }
    }

    /// A put needs the permission for every key of its lease.
    fn checks_many_keys(&self, put: &PutRequest) -> bool {
        put.lease != 0
            && self.tables.auth.is_enabled()
            && self.tables.leases.key_count(LeaseId(put.lease)) > MAX_LEASE_KEYS
    }
}

/// Whether a comparison needs only one index entry. Comparing a value needs a record.
fn compares_one_key(compare: &Compare) -> bool {
    compare.target != CompareTarget::Value as i32 && compare.range_end.is_empty()
}

fn is_light_op(op: &RequestOp) -> bool {
    match &op.request {
        Some(OpRequest::RequestPut(put)) => puts_one(put),
        Some(OpRequest::RequestDeleteRange(delete)) => deletes_one(delete),
        Some(OpRequest::RequestRange(_) | OpRequest::RequestTxn(_)) | None => false,
    }
}

fn puts_one(put: &PutRequest) -> bool {
    !put.prev_kv && !put.ignore_value
}

fn deletes_one(delete: &DeleteRangeRequest) -> bool {
    delete.range_end.is_empty() && !delete.prev_kv
}
