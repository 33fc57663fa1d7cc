//! The space quota: the cost of a request and whether it fits. The API checks a write before
//! proposing it, and `apply/preconditions.rs` checks it again during apply.

use etcd_proto::etcdserverpb::request_op::Request as OpRequest;
use etcd_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use etcd_proto::internal::request::Op;

/// The quota when none is set: 2 GiB.
pub(crate) const DEFAULT_BYTES: u64 = 2 << 30;
/// Bytes charged per put besides its key and value.
const KEY_COST: u64 = 256;
/// Bytes charged for a LeaseGrant request.
const LEASE_COST: u64 = 64;

/// Bytes counted for each existing lease, for its entries in the lease and deadline tables. Leases
/// are not records, so nothing else would bound their number.
const HELD_LEASE: u64 = 256;

/// What counts against the quota: live bytes of records, and the leases.
pub(super) fn used(live: u64, leases: usize) -> u64 {
    live.saturating_add((leases as u64).saturating_mul(HELD_LEASE))
}

/// Converts `--quota-backend-bytes` to bytes: zero is the default, negative is unlimited.
pub fn bytes(setting: i64) -> u64 {
    match setting {
        0 => DEFAULT_BYTES,
        set => u64::try_from(set).unwrap_or(u64::MAX),
    }
}

/// Estimated bytes that a request adds; zero for requests that are exempt from the quota.
pub fn cost(op: &Op) -> u64 {
    match op {
        Op::Put(put) => put_cost(put),
        Op::Txn(txn) => txn_cost(txn),
        Op::LeaseGrant(_) => LEASE_COST,
        _ => 0,
    }
}

/// Estimated bytes that a transaction adds: the cost of its larger branch. Nested transactions
/// count, so that wrapping a put in one does not bypass the quota.
pub(super) fn txn_cost(txn: &TxnRequest) -> u64 {
    branch_cost(&txn.success).max(branch_cost(&txn.failure))
}

fn branch_cost(ops: &[RequestOp]) -> u64 {
    let cost = |op: &RequestOp| match &op.request {
        Some(OpRequest::RequestPut(put)) => put_cost(put),
        Some(OpRequest::RequestTxn(txn)) => txn_cost(txn),
        _ => 0,
    };
    ops.iter().map(cost).sum()
}

fn put_cost(put: &PutRequest) -> u64 {
    KEY_COST + (put.key.len() + put.value.len()) as u64
}

/// A size of the state as status and metrics show it: at least one page, as in etcd, because clients divide by it.
pub fn reported_size(bytes: u64) -> i64 {
    const PAGE: u64 = 4096;
    i64::try_from(bytes.max(PAGE)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(value: &'static str) -> RequestOp {
        let put = PutRequest { key: "k".into(), value: value.into(), ..Default::default() };
        RequestOp { request: Some(OpRequest::RequestPut(put)) }
    }

    #[test]
    fn a_transaction_costs_as_much_as_its_dearer_branch() {
        let inner = TxnRequest { success: vec![put("12345")], ..Default::default() };
        let nested = RequestOp { request: Some(OpRequest::RequestTxn(inner)) };
        let txn = TxnRequest {
            compare: vec![],
            success: vec![put("1"), put("22")],
            failure: vec![put("1"), put("22"), nested],
        };
        assert_eq!(cost(&Op::Txn(txn)), 3 * 257 + 1 + 2 + 5);
        assert_eq!(cost(&Op::Compaction(Default::default())), 0);
    }

    #[test]
    fn settings_mean_what_etcd_says() {
        assert_eq!((bytes(0), bytes(-1), bytes(7)), (2 << 30, u64::MAX, 7));
    }
}
