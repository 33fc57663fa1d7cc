//! Applies put and delete requests to the MVCC store.

use std::ops::ControlFlow;

use super::Apply;
use crate::apply::deferred_reads::DeferredPart;
use crate::error::{ApplyError, Failure, ReadError, StateError};
use crate::limits::Write;
use crate::metrics::OpCounts;
use crate::mvcc::index::KeyMeta;
use crate::mvcc::read::{ByteBudget, header};
use crate::mvcc::record::Fetch;
use etcd_base::failpoint;
use etcd_base::types::ids::LeaseId;
use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse};
use etcd_proto::mvccpb::KeyValue;

impl Apply<'_> {
    /// Applies a put outside a transaction. A missing lease is reported before a missing key.
    pub(super) fn put(&mut self, request: &PutRequest) -> Result<PutResponse, Failure> {
        if request.key.is_empty() {
            return Err(ApplyError::EmptyKey.into());
        }
        self.check_lease(request)?;
        if builds_on_previous(request) && self.live(&request.key).is_none() {
            return Err(ApplyError::KeyNotFound.into());
        }
        if self.has_quotas() {
            self.check_quotas(&[Write::Put(request)])?;
        }
        self.tables.op_totals.add(put_counts(request));
        Ok(self.write_put(request)?)
    }

    /// Rejects a put that names a lease that does not exist.
    pub(super) fn check_lease(&self, request: &PutRequest) -> Result<(), ApplyError> {
        if request.lease != 0 && !self.tables.leases.contains(LeaseId(request.lease)) {
            return Err(ApplyError::LeaseNotFound);
        }
        Ok(())
    }

    /// Writes a put that has already been validated.
    pub(super) fn write_put(&mut self, request: &PutRequest) -> Result<PutResponse, StateError> {
        let before = if reads_previous(request) { self.live(&request.key) } else { None };
        let value = match before {
            Some(meta) if request.ignore_value => self.record(meta)?.value,
            _ => failpoint::altered(request.value.clone()),
        };
        let prev_kv = match before {
            Some(meta) if request.prev_kv => self.previous(meta)?,
            _ => None,
        };
        let lease =
            if request.ignore_lease { before.map_or(0, |meta| meta.lease) } else { request.lease };
        let previous = self.tables.writer.put(&request.key, value, lease)?;
        let detached = previous.map_or(0, |meta| meta.lease);
        self.tables.leases.attach(&request.key, detached, lease);
        Ok(PutResponse { header: header(self.tables.writer.visible()), prev_kv })
    }

    pub(super) fn delete_range(
        &mut self,
        request: &DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Failure> {
        if request.key.is_empty() {
            return Err(ApplyError::EmptyKey.into());
        }
        self.tables.op_totals.add(delete_counts(request));
        Ok(self.write_delete(request)?)
    }

    /// Performs a deletion that has already been validated.
    pub(super) fn write_delete(
        &mut self,
        request: &DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, StateError> {
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        let prev_kvs = if request.prev_kv { self.all_previous(&range)? } else { Vec::new() };
        let mut leases = Vec::new();
        let deleted = self.tables.writer.delete(&range, |meta| {
            if meta.lease != 0 && leases.last() != Some(&meta.lease) {
                leases.push(meta.lease);
            }
        });
        leases.sort_unstable();
        leases.dedup();
        for lease in leases {
            self.tables.leases.detach(LeaseId(lease), &range);
        }
        Ok(DeleteRangeResponse {
            header: header(self.tables.writer.visible()),
            deleted: i64::try_from(deleted).unwrap_or(i64::MAX),
            prev_kvs,
        })
    }

    /// A key's index metadata as the open transaction sees it; `None` if the key does not exist.
    pub(super) fn live(&self, key: &[u8]) -> Option<KeyMeta> {
        self.tables.writer.view().root.get(key)
    }

    /// Reads the previous value for a put's response, or defers the read if the byte budget is
    /// spent.
    fn previous(&mut self, meta: KeyMeta) -> Result<Option<KeyValue>, StateError> {
        let Some(budget) = self.early else { return Ok(None) };
        let kv = self.record(meta)?;
        let early = budget.take_kv(kv).ok();
        if early.is_none() {
            self.defer(DeferredPart::PrevKv(meta.modified));
        }
        Ok(early)
    }

    /// Reads the values of a range that is about to be deleted, or defers the read if they exceed
    /// the byte budget.
    fn all_previous(&mut self, range: &KeyRange) -> Result<Vec<KeyValue>, StateError> {
        let Some(budget) = self.early else { return Ok(Vec::new()) };
        match self.previous_within_budget(range, budget) {
            Ok(early) => Ok(early),
            Err(ReadError::State(error)) => Err(error),
            Err(_) => {
                let root = self.tables.writer.root();
                self.defer(DeferredPart::PrevKvs { range: range.clone(), root });
                Ok(Vec::new())
            }
        }
    }

    fn previous_within_budget(
        &self,
        range: &KeyRange,
        budget: &ByteBudget,
    ) -> Result<Vec<KeyValue>, ReadError> {
        let root = self.tables.writer.view().root;
        // Charge for all keys first, so that no value is read if their number alone is too large.
        budget.take((root.count(range) as usize).saturating_mul(size_of::<KeyValue>()))?;
        let mut early = Vec::new();
        let mut read = Ok(());
        root.for_each(range, |_, meta| {
            let kv = self.record(meta).map_err(ReadError::from);
            read = kv.and_then(|kv| budget.take_kv(kv)).map(|kv| early.push(kv));
            if read.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        read.map(|()| early)
    }

    fn record(&self, meta: KeyMeta) -> Result<KeyValue, StateError> {
        self.tables.writer.fetch_kv(meta.modified)
    }
}

/// Metric counts for a put. It also counts as a range if it reads the existing key.
pub(super) fn put_counts(request: &PutRequest) -> OpCounts {
    OpCounts { ranges: u64::from(reads_previous(request)), puts: 1, deletes: 0 }
}

/// Metric counts for a deletion. With `prev_kv` it also counts as a range.
pub(super) fn delete_counts(request: &DeleteRangeRequest) -> OpCounts {
    OpCounts { ranges: u64::from(request.prev_kv), puts: 0, deletes: 1 }
}

fn reads_previous(request: &PutRequest) -> bool {
    builds_on_previous(request) || request.prev_kv
}

/// Whether a put keeps the existing key's value or lease.
pub(super) fn builds_on_previous(request: &PutRequest) -> bool {
    request.ignore_value || request.ignore_lease
}
