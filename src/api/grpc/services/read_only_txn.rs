//! Classifies transactions: a read-only one is served without a Raft entry.

use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{RangeRequest, TxnRequest};

fn ranges(request: &TxnRequest) -> impl Iterator<Item = Option<&RangeRequest>> {
    request.success.iter().chain(&request.failure).map(|op| match &op.request {
        Some(Request::RequestRange(range)) => Some(range),
        _ => None,
    })
}

/// Whether both branches contain only ranges. As in etcd, a nested transaction counts as a write.
pub(crate) fn is_read_only(request: &TxnRequest) -> bool {
    ranges(request).all(|range| range.is_some())
}

/// Whether every range is serializable, which is true for a transaction without ranges.
pub(crate) fn is_serializable(request: &TxnRequest) -> bool {
    ranges(request).flatten().all(|range| range.serializable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_proto::etcdserverpb::{PutRequest, RequestOp};

    fn op(request: Request) -> RequestOp {
        RequestOp { request: Some(request) }
    }

    fn range_of(serializable: bool) -> RequestOp {
        op(Request::RequestRange(RangeRequest { serializable, ..Default::default() }))
    }

    #[test]
    fn only_ranges_make_a_transaction_read_only() {
        let txn = |success, failure| TxnRequest { compare: vec![], success, failure };
        let both = txn(vec![range_of(true)], vec![range_of(false)]);
        assert!(is_read_only(&both) && !is_serializable(&both));
        let stale = txn(vec![range_of(true)], vec![range_of(true)]);
        assert!(is_read_only(&stale) && is_serializable(&stale));
        assert!(is_read_only(&TxnRequest::default()) && is_serializable(&TxnRequest::default()));
        let nested = op(Request::RequestTxn(TxnRequest::default()));
        let empty = RequestOp::default();
        let put = op(Request::RequestPut(PutRequest::default()));
        for other in [nested, empty, put] {
            assert!(!is_read_only(&txn(vec![range_of(true)], vec![other])));
        }
    }
}
