//! Transactions: choose the branches, validate every operation in them, then execute.

use std::collections::BTreeSet;

use super::kv::{builds_on_previous, delete_counts, put_counts};
use super::{Apply, compare};
use crate::apply::deferred_reads::DeferredPart;
use crate::error::{ApplyError, Failure, ReadError};
use crate::limits::Write;
use crate::metrics::OpCounts;
use crate::mvcc::read::{self, ByteBudget, View, sizes};
use crate::mvcc::record::Fetch;
use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::request_op::Request as OpRequest;
use etcd_proto::etcdserverpb::response_op::Response as OpResponse;
use etcd_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, ResponseHeader,
    ResponseOp, TxnRequest, TxnResponse,
};

/// Index size, in records, above which counting keys at an old revision is too slow for the apply
/// thread.
const MAX_INLINE_SCAN: u64 = 4096;

/// The branches that a transaction's comparisons selected, including nested transactions.
struct Path<'a> {
    succeeded: bool,
    compared: u64,
    steps: Vec<Step<'a>>,
}

/// The branch of one transaction that its comparisons selected.
pub(crate) struct Branch<'a> {
    succeeded: bool,
    compared: u64,
    pub(crate) operations: &'a [RequestOp],
}

impl<'a> Path<'a> {
    /// Appends the puts and deletions, in the order of their execution.
    fn collect_writes(&self, writes: &mut Vec<Write<'a>>) {
        for step in &self.steps {
            match *step {
                Step::Put(put) => writes.push(Write::Put(put)),
                Step::Delete(delete) => writes.push(Write::Delete(delete)),
                Step::Txn(ref inner) => inner.collect_writes(writes),
                Step::Range(_) => {}
            }
        }
    }

    /// Counts the key lookups before a transaction executes: comparisons, and puts with
    /// `ignore_value` or `ignore_lease`.
    fn lookups(&self) -> u64 {
        let lookups = self.steps.iter().map(|step| match step {
            Step::Put(put) => u64::from(builds_on_previous(put)),
            Step::Txn(inner) => inner.lookups(),
            Step::Range(_) | Step::Delete(_) => 0,
        });
        self.compared + lookups.sum::<u64>()
    }

    /// Counts, for the metrics, the operations in a transaction's selected branches.
    fn work(&self) -> OpCounts {
        let works = self.steps.iter().map(|step| match step {
            Step::Range(_) => OpCounts { ranges: 1, ..OpCounts::default() },
            Step::Put(put) => put_counts(put),
            Step::Delete(delete) => delete_counts(delete),
            Step::Txn(inner) => inner.work(),
        });
        works.fold(OpCounts::default(), |all, one| OpCounts {
            ranges: all.ranges + one.ranges,
            puts: all.puts + one.puts,
            deletes: all.deletes + one.deletes,
        })
    }
}

enum Step<'a> {
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
    Txn(Path<'a>),
}

/// Evaluates a transaction's comparisons, stopping at the first that fails.
pub(crate) fn branch<'a>(
    view: View<'_>,
    source: &impl Fetch,
    txn: &'a TxnRequest,
) -> Result<Branch<'a>, ReadError> {
    let mut compared = 0;
    for one in &txn.compare {
        compared += 1;
        if !compare::holds(view, source, one)? {
            return Ok(Branch { succeeded: false, compared, operations: &txn.failure });
        }
    }
    Ok(Branch { succeeded: true, compared, operations: &txn.success })
}

/// Selects the branches of a transaction. All comparisons, also nested ones, see the state before
/// it.
fn choose<'a>(
    view: View<'_>,
    source: &impl Fetch,
    txn: &'a TxnRequest,
) -> Result<Path<'a>, Failure> {
    let Branch { succeeded, compared, operations } = branch(view, source, txn)?;
    let steps = operations.iter().map(|op| match &op.request {
        Some(OpRequest::RequestRange(range)) => Ok(Step::Range(range)),
        Some(OpRequest::RequestPut(put)) => Ok(Step::Put(put)),
        Some(OpRequest::RequestDeleteRange(delete)) => Ok(Step::Delete(delete)),
        Some(OpRequest::RequestTxn(txn)) => choose(view, source, txn).map(Step::Txn),
        None => Err(ApplyError::KeyNotFound.into()),
    });
    Ok(Path { succeeded, compared, steps: steps.collect::<Result<_, Failure>>()? })
}

/// Rejects ranges with an invalid sort option or an unreadable revision.
fn check_ranges(view: View<'_>, path: &Path<'_>) -> Result<(), ReadError> {
    for step in &path.steps {
        match step {
            Step::Range(request) => read::check_in_txn(view, request)?,
            Step::Txn(inner) => check_ranges(view, inner)?,
            Step::Put(_) | Step::Delete(_) => {}
        }
    }
    Ok(())
}

/// Runs a transaction that contains only ranges. Also returns its metric counts.
pub(crate) fn read_only(
    view: View<'_>,
    source: &impl Fetch,
    request: &TxnRequest,
    budget: &ByteBudget,
) -> Result<(TxnResponse, OpCounts), ReadError> {
    let path = match choose(view, source, request) {
        Ok(path) => path,
        Err(Failure::Refused(_)) => return Err(ReadError::NotReadOnly),
        Err(Failure::Fatal(error)) => return Err(error.into()),
    };
    check_ranges(view, &path)?;
    budget.check(path.steps.iter().filter_map(|step| match step {
        Step::Range(range) if !range.range_end.is_empty() => Some(sizes::min_range(view, range)),
        _ => None,
    }))?;
    let responses = path.steps.iter().map(|step| match step {
        Step::Range(request) => {
            let response = OpResponse::ResponseRange(read::range(view, source, request, budget)?);
            Ok(ResponseOp { response: Some(response) })
        }
        Step::Put(_) | Step::Delete(_) | Step::Txn(_) => Err(ReadError::NotReadOnly),
    });
    let response = TxnResponse {
        header: read::header(view.revision),
        succeeded: path.succeeded,
        responses: responses.collect::<Result<_, ReadError>>()?,
    };
    let mut work = path.work();
    work.ranges += path.lookups();
    Ok((response, work))
}

/// Tracks, during validation, whether the keys of `ignore_value` and `ignore_lease` puts still
/// exist. Deletions and puts move keys between the two sets, so no step has to rescan the earlier
/// steps.
#[derive(Default)]
struct RequiredKeys<'a> {
    present: BTreeSet<&'a [u8]>,
    deleted: BTreeSet<&'a [u8]>,
}

impl<'a> RequiredKeys<'a> {
    fn put(&mut self, key: &'a [u8]) {
        if self.deleted.remove(key) {
            self.present.insert(key);
        }
    }

    fn delete(&mut self, request: &'a DeleteRangeRequest) {
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        let from: &[u8] = &request.key;
        while let Some(&key) = self.present.range(from..).next()
            && range.contains(key)
        {
            self.present.remove(key);
            self.deleted.insert(key);
        }
    }
}

impl Apply<'_> {
    /// Applies a transaction atomically.
    pub(super) fn txn(&mut self, request: &TxnRequest) -> Result<TxnResponse, Failure> {
        let writer = &self.tables.writer;
        let path = choose(writer.view(), writer, request)?;
        self.tables.op_totals.add(OpCounts { ranges: path.lookups(), ..OpCounts::default() });
        let writer = &self.tables.writer;
        let mut required = RequiredKeys::default();
        self.find_required_keys(&path, &mut required);
        // The order of errors is that of etcd 3.5: puts before ranges, and a put's key before its
        // lease. etcd 3.7 reports the first invalid operation, and checks the lease first.
        self.check_puts(&path, &mut required)?;
        check_ranges(writer.view(), &path)?;
        if self.has_quotas() {
            let mut writes = Vec::new();
            path.collect_writes(&mut writes);
            self.check_quotas(&writes)?;
        }
        self.tables.op_totals.add(path.work());
        self.execute(&path)
    }

    fn find_required_keys<'a>(&self, path: &Path<'a>, required: &mut RequiredKeys<'a>) {
        for step in &path.steps {
            match step {
                Step::Put(put) if builds_on_previous(put) && self.live(&put.key).is_some() => {
                    required.present.insert(&put.key);
                }
                Step::Txn(inner) => self.find_required_keys(inner, required),
                Step::Put(_) | Step::Delete(_) | Step::Range(_) => {}
            }
        }
    }

    /// Validates the writes of a transaction. A put with `ignore_value` or `ignore_lease` needs its
    /// key to exist both before the transaction and at its own step.
    fn check_puts<'a>(
        &self,
        path: &Path<'a>,
        required: &mut RequiredKeys<'a>,
    ) -> Result<(), ApplyError> {
        for step in &path.steps {
            match step {
                Step::Put(put) if put.key.is_empty() => return Err(ApplyError::EmptyKey),
                Step::Delete(delete) if delete.key.is_empty() => return Err(ApplyError::EmptyKey),
                Step::Put(put) => {
                    if builds_on_previous(put) && !required.present.contains(put.key.as_ref()) {
                        return Err(ApplyError::KeyNotFound);
                    }
                    self.check_lease(put)?;
                    required.put(&put.key);
                }
                Step::Delete(delete) => required.delete(delete),
                Step::Txn(inner) => self.check_puts(inner, required)?,
                Step::Range(_) => {}
            }
        }
        Ok(())
    }

    fn execute(&mut self, path: &Path<'_>) -> Result<TxnResponse, Failure> {
        let mut responses = Vec::with_capacity(path.steps.len());
        for (number, step) in path.steps.iter().enumerate() {
            self.op_path.push(number);
            let response = match step {
                Step::Range(request) => OpResponse::ResponseRange(self.range(request)?),
                Step::Put(request) => OpResponse::ResponsePut(self.write_put(request)?),
                Step::Delete(request) => {
                    OpResponse::ResponseDeleteRange(self.write_delete(request)?)
                }
                Step::Txn(inner) => OpResponse::ResponseTxn(self.execute(inner)?),
            };
            self.op_path.pop();
            responses.push(ResponseOp { response: Some(response) });
        }
        // A nested transaction's response has an empty header; clients may rely on its presence.
        let header = Some(ResponseHeader::default());
        Ok(TxnResponse { header, succeeded: path.succeeded, responses })
    }

    /// Reads a range inside a transaction, or defers it if it is too large or too slow.
    fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse, ReadError> {
        let Some(early) = self.early else { return Ok(RangeResponse::default()) };
        let writer = &self.tables.writer;
        if !needs_long_scan(writer.view(), request) {
            match read::range(writer.view(), writer, request, early) {
                Err(ReadError::TooLarge(_)) => {}
                response => return response,
            }
        }
        let root = writer.root();
        let revision = writer.visible();
        self.defer(DeferredPart::Range { request: request.clone(), root, revision });
        Ok(RangeResponse::default())
    }
}

/// Whether counting the range needs a long index scan. The index keeps counts only for the current
/// revision.
fn needs_long_scan(view: View<'_>, request: &RangeRequest) -> bool {
    !request.range_end.is_empty()
        && (1..view.revision).contains(&request.revision)
        && view.root.revisions() > MAX_INLINE_SCAN
}
