//! Narrow exclusions from the comparison, where etcd is known to be wrong, promises nothing, or
//! differs on purpose. Everything else is compared.

use std::collections::VecDeque;

use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::response_op::Response;
use etcd::proto::etcdserverpb::{
    CompactionRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
    WatchCreateRequest,
};
use etcd::proto::mvccpb::KeyValue;
use etcd::types::range::KeyRange;
use etcd::types::version::Level;
use tonic::{Code, Status};

use crate::support::reference;

/// Up to so many elements Go sorts by insertion, which keeps ties in the order of keys.
const STABLE: i64 = 12;
const VERSION: i32 = 1;
const CREATE: i32 = 2;
const MOD: i32 = 3;
const VALUE: i32 = 4;

/// Turns `ignore_value` and `ignore_lease` puts into plain ones if their transaction also deletes
/// the key. etcd validates such a put before the transaction starts, and panics when the key is
/// gone by its turn.
pub(super) fn spare_the_reference(txn: &mut TxnRequest) {
    let deleted = deletions(txn);
    visit(txn, &mut |op| {
        if let Some(Request::RequestPut(put)) = &mut op.request
            && deleted.iter().any(|range| range.contains(&put.key))
        {
            put.ignore_value = false;
            put.ignore_lease = false;
        }
    });
}

/// Whether a transaction may delete a key and write it again. If etcd compacts at such a revision
/// it also deletes the new record, and panics on the next read of the key.
pub(super) fn may_recreate(txn: &mut TxnRequest) -> bool {
    let deleted = deletions(txn);
    let mut found = false;
    visit(txn, &mut |op| {
        if let Some(Request::RequestPut(put)) = &op.request {
            found |= deleted.iter().any(|range| range.contains(&put.key));
        }
    });
    found
}

fn deletions(txn: &mut TxnRequest) -> Vec<KeyRange> {
    let mut deleted = Vec::new();
    visit(txn, &mut |op| {
        if let Some(Request::RequestDeleteRange(delete)) = &op.request {
            deleted.push(KeyRange::new(delete.key.clone(), delete.range_end.clone()));
        }
    });
    deleted
}

fn visit(txn: &mut TxnRequest, visitor: &mut impl FnMut(&mut RequestOp)) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        visitor(op);
        if let Some(Request::RequestTxn(inner)) = &mut op.request {
            visit(inner, visitor);
        }
    }
}

/// The revisions of etcd's last ten compactions. For these it returns a cached hash, which depends
/// on the previous compaction and is not comparable.
#[derive(Debug, Default)]
pub(super) struct CachedHashes(VecDeque<i64>);

impl CachedHashes {
    /// Records a successful compaction.
    pub(super) fn compacted(&mut self, revision: i64) {
        self.0.push_back(revision);
        if self.0.len() > 10 {
            self.0.pop_front();
        }
    }

    /// Whether a hash at this revision is not compared.
    pub(super) fn holds(&self, revision: i64) -> bool {
        self.0.contains(&revision)
    }
}

/// Whether this is a first compaction at revision zero. etcd would return its cached hash for every
/// later `HashKV` of the newest revision.
pub(super) fn spoils_hashes(request: &CompactionRequest, compacted: i64) -> bool {
    compacted < 0 && request.revision == 0
}

/// Whether a watch is left out because of its negative start revision. From -1, before the first
/// compaction, ours sends the whole history, while etcd 3.5 accepts the watcher but loses events.
/// etcd 3.7 rejects every negative start in the create response; ours keeps accepting what 3.5 did.
pub(super) fn has_negative_start(request: &WatchCreateRequest, compacted: i64) -> bool {
    match reference::level() {
        Level::V3_5 => request.start_revision == -1 && compacted == -1,
        Level::V3_7 => request.start_revision < 0,
    }
}

/// Removes from a range response what is not compared: the order of ties, and against etcd 3.7 the
/// leases in a keys-only range. 3.7 serves that from an index without leases; ours returns them, as
/// 3.5 does, because clients may read them.
pub(super) fn normalize_range(request: &RangeRequest, response: &mut RangeResponse) {
    order_ties(request, response);
    if reference::level() == Level::V3_7 && request.keys_only && request.sort_target != VALUE {
        response.kvs.iter_mut().for_each(|kv| kv.lease = 0);
    }
}

/// Whether etcd might apply this rejected transaction after a crash. On WAL replay it strips ranges
/// from transactions, so one rejected for a range's revision then succeeds.
pub(super) fn may_succeed_after_a_crash(refusal: &Status) -> bool {
    refusal.code() == Code::OutOfRange
}

/// Whether etcd 3.7 and ours may reject this transaction with different errors. 3.7 validates the
/// operations in order, and a put's lease before its key. Ours keeps the order of 3.5 at every level,
/// because applying must not depend on a member's settings: all puts first, key before lease.
pub(super) fn has_ambiguous_error(txn: &mut TxnRequest, status: &Status) -> bool {
    let mut needs_key = false;
    let mut needs_lease = false;
    let mut needs_revision = false;
    visit(txn, &mut |op| match &op.request {
        Some(Request::RequestPut(put)) => {
            needs_key |= put.ignore_value || put.ignore_lease;
            needs_lease |= put.lease != 0;
        }
        Some(Request::RequestRange(range)) => needs_revision |= range.revision != 0,
        _ => {}
    });
    let kinds = u8::from(needs_key) + u8::from(needs_lease) + u8::from(needs_revision);
    let is_from_validation = matches!(status.code(), Code::NotFound | Code::OutOfRange)
        || status.message() == "etcdserver: key not found";
    reference::level() == Level::V3_7 && kinds > 1 && is_from_validation
}

/// The revision that the store must reach before a watcher from `start` gets progress responses.
/// etcd 3.5 and ours respond once `start` is the next revision; 3.7 waits until it is written.
pub(super) fn first_progress_revision(start: i64) -> i64 {
    match reference::level() {
        Level::V3_5 => start.saturating_sub(1),
        Level::V3_7 => start,
    }
}

/// Normalizes ties in a sorted range, since Go's sort is not stable. Ties are put in key order, and
/// of those that a limit may have cut only the sort field is kept.
pub(super) fn order_ties(request: &RangeRequest, result: &mut RangeResponse) {
    if request.sort_target == 0 || result.count <= STABLE {
        return;
    }
    let equal = |a: &KeyValue, b: &KeyValue| match request.sort_target {
        VERSION => a.version == b.version,
        CREATE => a.create_revision == b.create_revision,
        MOD => a.mod_revision == b.mod_revision,
        // Without values, ties cannot be recognized, so all keys count as tied.
        VALUE => request.keys_only || a.value == b.value,
        _ => false,
    };
    for run in result.kvs.chunk_by_mut(equal) {
        run.sort_by(|a, b| a.key.cmp(&b.key));
    }
    if result.more
        && let Some(last) = result.kvs.chunk_by_mut(equal).last()
    {
        for kv in last {
            let sorted_by = kv.clone();
            *kv = KeyValue::default();
            match request.sort_target {
                VERSION => kv.version = sorted_by.version,
                CREATE => kv.create_revision = sorted_by.create_revision,
                MOD => kv.mod_revision = sorted_by.mod_revision,
                _ => kv.value = sorted_by.value,
            }
        }
    }
}

/// [`normalize_range`] for every range of a transaction.
pub(super) fn normalize_txn(request: &TxnRequest, result: &mut TxnResponse) {
    let branch = if result.succeeded { &request.success } else { &request.failure };
    for (op, response) in branch.iter().zip(&mut result.responses) {
        match (&op.request, &mut response.response) {
            (Some(Request::RequestRange(range)), Some(Response::ResponseRange(result))) => {
                normalize_range(range, result);
            }
            (Some(Request::RequestTxn(txn)), Some(Response::ResponseTxn(result))) => {
                normalize_txn(txn, result);
            }
            _ => {}
        }
    }
}
