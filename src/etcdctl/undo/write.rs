//! Writes a plan's changes, in guarded transactions of a size that the cluster accepts.

use std::collections::VecDeque;

use super::calls::failed;
use super::{Applied, Change, Reason, Undo, UndoError};
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::phrase::Phrase;
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::response_op::Response;
use etcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};

/// A server's default `--max-txn-ops`, and a third of its default `--max-request-bytes`. No call
/// reports its actual limits, so each is halved whenever it refuses a transaction.
const MAX_OPS: usize = 128;
const MAX_BYTES: usize = 512 << 10;
const WHAT: &str = "write the keys";

/// Writes the changes. Even after an error, `applied` covers every transaction but the last, whose
/// outcome may be unknown.
pub(crate) async fn apply(
    undo: &Undo,
    mut changes: Vec<Change>,
    applied: &mut Applied,
    mut progress: impl FnMut(usize),
) -> Result<(), UndoError> {
    changes.sort_by_key(turn);
    let queue = changes.into();
    let mut writer = Writer { undo, queue, max_ops: MAX_OPS, max_bytes: MAX_BYTES, applied };
    while !writer.queue.is_empty() {
        let batch = writer.next_batch();
        for change in writer.write(batch).await?.into_iter().rev() {
            writer.queue.push_front(change);
        }
        progress(writer.applied.changed);
    }
    Ok(())
}

/// Changes that free space go first, so no quota is exceeded on the way to a result that fits it. Then
/// the oldest key goes first, because a garbage collector deletes an object that lacks its owner.
fn turn(change: &Change) -> impl Ord + use<> {
    (!change.is_first, change.growth >= 0, change.created, change.written)
}

struct Writer<'a> {
    undo: &'a Undo,
    queue: VecDeque<Change>,
    max_ops: usize,
    max_bytes: usize,
    applied: &'a mut Applied,
}

impl Writer<'_> {
    fn next_batch(&mut self) -> Vec<Change> {
        let mut bytes = 0;
        let written = self.queue.front().map(|change| change.written);
        let fits = |change: &&Change| {
            bytes += size(change);
            bytes <= self.max_bytes && Some(change.written) == written
        };
        let count = self.queue.iter().take(self.max_ops).take_while(fits).count().max(1);
        self.queue.drain(..count).collect()
    }

    /// Sends one transaction, and returns the changes that have to be sent again.
    async fn write(&mut self, batch: Vec<Change>) -> Result<Vec<Change>, UndoError> {
        let undo = self.undo;
        let request = transaction(&batch, !self.undo.force);
        let status = match undo.call(async || undo.client.kv().txn(request.clone()).await).await {
            Ok(response) if response.succeeded => {
                self.applied.changed += batch.len();
                return Ok(Vec::new());
            }
            Ok(response) => return Ok(self.without_changed(batch, &response)),
            Err(status) => status,
        };
        let says = |error: EtcdError| error.is_in(status.message());
        let is_too_large = says(EtcdError::RequestTooLarge) || says(EtcdError::MessageTooLarge);
        if says(EtcdError::TooManyOperations) && batch.len() > 1 {
            self.max_ops = batch.len() / 2;
        } else if is_too_large && batch.len() > 1 {
            self.max_bytes = batch.iter().map(size).sum::<usize>() / 2;
        } else if is_too_large {
            self.applied.left.extend(batch.into_iter().map(|one| (one.key, Reason::TooLarge)));
            return Ok(Vec::new());
        } else if Phrase::PrefixQuota.is_in(status.message())
            && batch.iter().any(|change| change.is_first)
        {
            // There is no room for that key yet, so it takes its usual turn.
            self.queue.extend(batch.into_iter().map(|one| Change { is_first: false, ..one }));
            self.queue.make_contiguous().sort_by_key(turn);
            return Ok(Vec::new());
        } else if says(EtcdError::LeaseNotFound) {
            return self.without_ended_leases(batch).await?.ok_or_else(|| failed(WHAT)(status));
        } else {
            return Err(failed(WHAT)(status));
        }
        Ok(batch)
    }

    /// Classifies the keys whose guard failed. A key that already has the wanted state counts as
    /// changed, because an attempt that timed out may have been applied.
    fn without_changed(&mut self, batch: Vec<Change>, response: &TxnResponse) -> Vec<Change> {
        let mut rest = Vec::new();
        for (index, change) in batch.into_iter().enumerate() {
            let read = response.responses.get(index).and_then(|one| one.response.as_ref());
            let Some(Response::ResponseRange(read)) = read else {
                self.applied.left.push((change.key, Reason::Conflict));
                continue;
            };
            let current = read.kvs.first();
            if current.map_or(0, |pair| pair.mod_revision) == change.seen {
                rest.push(change);
            } else if change.is_met_by(current) {
                self.applied.changed += 1;
            } else {
                self.applied.left.push((change.key, Reason::Conflict));
            }
        }
        rest
    }

    /// Handles leases that ended after the plan was made. Returns `None` if there are none.
    async fn without_ended_leases(
        &mut self,
        batch: Vec<Change>,
    ) -> Result<Option<Vec<Change>>, UndoError> {
        let ended = self.undo.ended_leases(batch.iter().map(Change::lease)).await?;
        let mut rest = Vec::new();
        for mut change in batch {
            change.is_expired |= ended.contains(&change.lease());
            if change.is_expired && !self.undo.restore_expired {
                self.applied.left.push((change.key, Reason::Expired));
            } else {
                rest.push(change);
            }
        }
        Ok((!ended.is_empty()).then_some(rest))
    }
}

/// The bytes that a change adds to a transaction. The key appears three times: in the guard, the
/// write and the read.
fn size(change: &Change) -> usize {
    3 * change.key.len() + change.wanted.as_ref().map_or(0, |(value, _)| value.len())
}

/// Builds a transaction that writes all keys if none has changed, and otherwise reads them.
fn transaction(batch: &[Change], is_guarded: bool) -> TxnRequest {
    let op = |request| RequestOp { request: Some(request) };
    let mut txn = TxnRequest::default();
    for change in batch {
        let key = || change.key.clone();
        txn.success.push(op(match &change.wanted {
            Some((value, _)) => Request::RequestPut(PutRequest {
                key: key(),
                value: value.clone(),
                lease: change.lease(),
                ..PutRequest::default()
            }),
            None => {
                Request::RequestDeleteRange(DeleteRangeRequest { key: key(), ..Default::default() })
            }
        }));
        if is_guarded {
            txn.compare.push(Compare {
                key: key(),
                result: CompareResult::Equal.into(),
                target: CompareTarget::Mod.into(),
                target_union: Some(TargetUnion::ModRevision(change.seen)),
                ..Compare::default()
            });
            let read = RangeRequest { key: key(), ..RangeRequest::default() };
            txn.failure.push(op(Request::RequestRange(read)));
        }
    }
    txn
}
