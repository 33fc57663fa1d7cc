//! Requests that are each applied within microseconds, so that the Raft core may apply them itself.

use super::apply::branch;
use super::machine::Machine;
use crate::proto::etcdserverpb::compare::CompareTarget;
use crate::proto::etcdserverpb::request_op::Request as Inner;
use crate::proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use crate::proto::internal::request::Op;
use crate::proto::internal::{ProposalBatch, Request};

/// Operations, or conditions, above which it costs little in proportion to change threads.
const MOST: usize = 4;

impl Machine {
    /// Whether each small request of a batch, if it were applied next, takes microseconds and waits for no disk,
    /// as far as can be known: it does little, reads no record, and there is no work in the background.
    pub fn is_quick(&self, batch: &ProposalBatch) -> bool {
        let is_light = |request: &Request| match &request.op {
            Some(Op::Put(put)) => puts_one(put),
            Some(Op::Txn(txn)) => self.is_light(txn),
            Some(Op::DeleteRange(delete)) => deletes_one(delete),
            _ => false,
        };
        batch.requests.iter().all(is_light) && self.is_at_rest()
    }

    /// Looks at what the transaction would do now. Neither branch may be heavy: permissions are looked at in both,
    /// and a request before it may make it take the other, which then reads a few single keys at most.
    fn is_light(&self, txn: &TxnRequest) -> bool {
        let writer = &self.tables.writer;
        let mut both = txn.success.iter().chain(&txn.failure);
        txn.compare.len() <= MOST
            && txn.compare.iter().all(looks_at_one)
            && both.clone().count() <= 2 * MOST
            && both.all(|op| !is_heavy(op))
            && branch(writer.view(), writer, txn)
                .is_ok_and(|branch| branch.operations.iter().all(is_light_op))
    }
}

/// Numbers are in the index; a value is a record.
fn looks_at_one(compare: &Compare) -> bool {
    compare.target != CompareTarget::Value as i32 && compare.range_end.is_empty()
}

/// Whether it may look at any number of keys.
fn is_heavy(op: &RequestOp) -> bool {
    match &op.request {
        Some(Inner::RequestPut(put)) => put.lease != 0,
        Some(Inner::RequestRange(range)) => !range.range_end.is_empty(),
        Some(Inner::RequestDeleteRange(delete)) => !delete.range_end.is_empty(),
        Some(Inner::RequestTxn(_)) => true,
        None => false,
    }
}

fn is_light_op(op: &RequestOp) -> bool {
    match &op.request {
        Some(Inner::RequestPut(put)) => puts_one(put),
        Some(Inner::RequestDeleteRange(delete)) => deletes_one(delete),
        Some(Inner::RequestRange(_) | Inner::RequestTxn(_)) | None => false,
    }
}

/// Who puts on a lease needs a right to each key that is on it.
fn puts_one(put: &PutRequest) -> bool {
    put.lease == 0 && !put.prev_kv && !put.ignore_value
}

fn deletes_one(delete: &DeleteRangeRequest) -> bool {
    delete.range_end.is_empty() && !delete.prev_kv
}
