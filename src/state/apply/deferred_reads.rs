//! Parts of responses that are read after their request was applied.
//!
//! A transaction may range over the whole store, and a deletion may return every deleted value.
//! Reading that during apply would delay all writes and use unreserved memory. So data beyond a
//! small budget, and ranges that must count many keys, are left out; the task that serves the
//! client reads them from the state as it was at that point.
//!
//! Unlike in etcd, a replay of the log does not skip a transaction's reads. Otherwise one that was
//! rejected for reading a compacted or future revision would succeed after a crash.

use std::ops::ControlFlow;

use crate::error::{ReadError, StateError};
use crate::mvcc::holds::Hold;
use crate::mvcc::index::Root;
use crate::mvcc::read::{self, ByteBudget, View, sizes};
use crate::mvcc::record::{Fetch, Records, decode};
use crate::response::Response;
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::Revision;
use etcd_proto::etcdserverpb::response_op::Response as OpResponse;
use etcd_proto::etcdserverpb::{RangeRequest, TxnResponse};
use etcd_proto::mvccpb::KeyValue;

/// Max bytes of response data read while one batch of Raft entries is applied. Reads beyond this
/// are deferred until after apply.
pub const INLINE_READ_BYTES: usize = 4 << 20;

/// A part of a response that has not been read yet.
#[derive(Clone, Debug)]
pub struct DeferredRead {
    /// Path to the operation in the response: its index in each enclosing transaction, outermost
    /// first.
    pub(crate) path: Vec<usize>,
    pub(crate) what: DeferredPart,
    /// The compacted revision when the request was applied.
    pub(crate) compacted: i64,
    /// Keeps later compactions from deleting the records before they are read.
    pub(crate) hold: Option<Hold>,
}

#[derive(Clone, Debug)]
pub(crate) enum DeferredPart {
    /// A range to be read after apply, with the key index as of that operation in its transaction.
    Range { request: RangeRequest, root: Root, revision: i64 },
    /// The revision of the value that a put overwrote, for `prev_kv`.
    PrevKv(Revision),
    /// The range of a DeleteRange and the key index before it, for `prev_kvs`.
    PrevKvs { range: KeyRange, root: Root },
}

/// Copies `response` and fills in the reads postponed during apply, reading at most `limit` bytes.
pub(crate) fn complete(
    records: &Records,
    response: &Response,
    late: &[DeferredRead],
    limit: usize,
) -> Result<Response, ReadError> {
    let budget = ByteBudget::new(limit);
    budget.check(late.iter().map(DeferredRead::min_bytes))?;
    let mut whole = response.clone();
    for part in late {
        part.read(records, &mut whole, &budget)?;
    }
    Ok(whole)
}

impl DeferredRead {
    fn min_bytes(&self) -> usize {
        match &self.what {
            DeferredPart::Range { request, root, revision } => {
                let view = View { root, revision: *revision, compacted: self.compacted };
                sizes::min_range(view, request)
            }
            DeferredPart::PrevKv(_) => 0,
            DeferredPart::PrevKvs { range, root } => sizes::previous(root, range),
        }
    }

    fn read(
        &self,
        records: &Records,
        whole: &mut Response,
        budget: &ByteBudget,
    ) -> Result<(), ReadError> {
        match &self.what {
            DeferredPart::Range { request, root, revision } => {
                let view = View { root, revision: *revision, compacted: self.compacted };
                let range_response = read::range(view, records, request, budget)?;
                if let Some(OpResponse::ResponseRange(range)) = op_response(whole, &self.path) {
                    *range = range_response;
                }
            }
            DeferredPart::PrevKv(at) => {
                let kv = keep(records.fetch_kv(*at)?, budget)?;
                match (whole, self.path.as_slice()) {
                    (Response::Put(put), []) => put.prev_kv = Some(kv),
                    (whole, path) => {
                        if let Some(OpResponse::ResponsePut(put)) = op_response(whole, path) {
                            put.prev_kv = Some(kv);
                        }
                    }
                }
            }
            DeferredPart::PrevKvs { range, root } => {
                let kvs = values(records, root, range, budget)?;
                match (whole, self.path.as_slice()) {
                    (Response::DeleteRange(delete), []) => delete.prev_kvs = kvs,
                    (whole, path) => {
                        if let Some(OpResponse::ResponseDeleteRange(delete)) =
                            op_response(whole, path)
                        {
                            delete.prev_kvs = kvs;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether `error` is a missing record that a compaction deleted after the request was applied.
    pub(crate) fn is_compacted(&self, error: &ReadError, compacted: i64) -> bool {
        matches!(error, ReadError::State(StateError::MissingRecord(_)))
            && compacted > self.compacted
    }
}

fn values(
    records: &Records,
    root: &Root,
    range: &KeyRange,
    budget: &ByteBudget,
) -> Result<Vec<KeyValue>, ReadError> {
    // Charge for all keys first, so that millions of them are refused before they are listed.
    budget.take((root.count(range) as usize).saturating_mul(size_of::<KeyValue>()))?;
    let mut all = Vec::new();
    root.for_each(range, |_, meta| {
        all.push(meta.modified);
        ControlFlow::Continue(())
    });
    records.fetch_each(&all, &|at, record| budget.take_kv(decode(at, record)?).map(Some))
}

fn keep(kv: KeyValue, budget: &ByteBudget) -> Result<KeyValue, ReadError> {
    budget.take(size_of::<KeyValue>())?;
    budget.take_kv(kv)
}

/// The response of the operation at `path` inside a transaction response.
fn op_response<'a>(whole: &'a mut Response, path: &[usize]) -> Option<&'a mut OpResponse> {
    let Response::Txn(txn) = whole else { return None };
    let mut txn: &mut TxnResponse = txn;
    let (last, outer) = path.split_last()?;
    for number in outer {
        match txn.responses.get_mut(*number)?.response.as_mut()? {
            OpResponse::ResponseTxn(inner) => txn = inner,
            _ => return None,
        }
    }
    txn.responses.get_mut(*last)?.response.as_mut()
}
