//! The size of the response to a write, before the write is proposed.

use super::Reader;
use crate::apply;
use crate::mvcc::index::Root;
use crate::mvcc::read::sizes;
use crate::published::Published;
use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use etcd_proto::internal::request::Op;

impl Reader {
    /// The approximate bytes of keys and values in the response, with the larger branch of each
    /// transaction. Uses only the index.
    pub fn expected_response_bytes(&self, op: &Op) -> usize {
        let state = || self.shared.published.load();
        match op {
            Op::Put(put) if put.prev_kv || put.ignore_value => of_put(&state().root, put),
            Op::DeleteRange(delete) => of_delete(&state().root, delete),
            Op::Txn(txn) => expected(&state().root, txn),
            _ => 0,
        }
    }

    /// The least memory that the response would take if the write were applied now. Comparisons of
    /// values block on disk.
    pub fn min_response_bytes(&self, op: &Op) -> usize {
        let Op::Txn(txn) = op else { return self.expected_response_bytes(op) };
        min(&self.shared.published.load_full(), txn, &mut Vec::new())
    }
}

/// A value that the put keeps counts too, however small the request: it is read, and then copied
/// into a record, a batch and a memtable.
fn of_put(root: &Root, put: &PutRequest) -> usize {
    let previous = || sizes::previous(root, &KeyRange::Single(put.key.clone()));
    match (put.ignore_value, put.prev_kv) {
        (true, _) => 4 * previous(),
        (false, true) => previous(),
        (false, false) => 0,
    }
}

fn of_delete(root: &Root, delete: &DeleteRangeRequest) -> usize {
    if delete.prev_kv { sizes::previous(root, &keys_of(delete)) } else { 0 }
}

fn keys_of(delete: &DeleteRangeRequest) -> KeyRange {
    KeyRange::new(delete.key.clone(), delete.range_end.clone())
}

fn sum(operations: &[RequestOp], size: impl FnMut(&Request) -> usize) -> usize {
    let requests = operations.iter().filter_map(|op| op.request.as_ref());
    requests.map(size).fold(0, usize::saturating_add)
}

fn expected(root: &Root, txn: &TxnRequest) -> usize {
    let size = |request: &Request| match request {
        Request::RequestRange(range) => sizes::expected_range(root, range),
        Request::RequestPut(put) => of_put(root, put),
        Request::RequestDeleteRange(delete) => of_delete(root, delete),
        Request::RequestTxn(inner) => expected(root, inner),
    };
    sum(&txn.success, size).max(sum(&txn.failure, size))
}

fn overlaps(ranges: &[KeyRange], other: &KeyRange) -> bool {
    ranges.iter().any(|range| range.contains(other.start()) || other.contains(range.start()))
}

/// `deleted` has the transaction's earlier deletions. A read that overlaps one counts as empty.
fn min(state: &Published, txn: &TxnRequest, deleted: &mut Vec<KeyRange>) -> usize {
    let Ok(branch) = apply::branch(state.view(), &*state.records, txn) else { return 0 };
    sum(branch.operations, |request| match request {
        Request::RequestRange(range) => {
            let keys = KeyRange::new(range.key.clone(), range.range_end.clone());
            if overlaps(deleted, &keys) { 0 } else { sizes::min_range(state.view(), range) }
        }
        Request::RequestPut(put) => of_put(&state.root, put),
        Request::RequestDeleteRange(delete) => {
            let keys = keys_of(delete);
            let bytes = if overlaps(deleted, &keys) { 0 } else { of_delete(&state.root, delete) };
            deleted.push(keys);
            bytes
        }
        Request::RequestTxn(inner) => min(state, inner, deleted),
    })
}
