//! Applies requests from the Raft log to keys, leases, alarms, users, limits and members.
//!
//! A request is either rejected without any change or runs to completion, so all validation comes
//! before the first write.

mod alarm;
mod auth;
pub(super) mod check_permission;
mod compact;
mod compare;
pub(super) mod deferred_reads;
mod kv;
mod lease;
mod limits;
mod preconditions;
mod txn;

use std::sync::Arc;

use tokio::sync::oneshot;

use super::alarm::Alarms;
use super::auth::Auth;
use super::error::{ApplyError, Failure, StateError};
use super::lease::{LeaseEvent, Leases};
use super::limits::{Exceeded, Limits};
use super::membership::Members;
use super::metrics::OpTotals;
use super::mvcc::read::ByteBudget;
use super::mvcc::record::Records;
use super::mvcc::write::Writer;
use super::outcome::Outcome;
use super::persistence::changes::Changes;
use super::persistence::progress::{Compactions, V2Trim};
use super::response::Response;
use etcd_proto::etcdserverpb::{DeleteRangeResponse, PutResponse, TxnResponse};
use etcd_proto::internal::Request;
use etcd_proto::internal::request::Op;

pub(super) use auth::TokenEvent;
use deferred_reads::{DeferredPart, DeferredRead};
pub(super) use txn::{branch, read_only};

/// A client waiting for a physical compaction to finish.
pub(super) struct Waiter {
    pub(super) at: i64,
    pub(super) done: oneshot::Sender<()>,
}

/// All replicated state, plus the side effects that the current batch has collected.
pub(crate) struct Tables {
    pub(super) writer: Writer,
    pub(super) records: Arc<Records>,
    pub(super) leases: Arc<Leases>,
    pub(super) alarms: Arc<Alarms>,
    pub(super) members: Arc<Members>,
    pub(super) auth: Arc<Auth>,
    pub(super) limits: Arc<Limits>,
    pub(super) compactions: Compactions,
    /// The newest compaction that may have dropped records on this member.
    pub(super) retained: i64,
    pub(super) v2_trim: V2Trim,
    /// Lease changes to broadcast once the batch is committed.
    pub(super) lease_events: Vec<LeaseEvent>,
    pub(super) token_events: Vec<TokenEvent>,
    pub(super) waiters: Vec<Waiter>,
    /// Counts of KV operations, added to the metrics once the apply batch is committed.
    pub(super) op_totals: OpTotals,
    /// The space quota in bytes.
    pub(super) quota: u64,
    /// See [`Options::tolerates_excess`](crate::Options::tolerates_excess).
    pub(super) tolerates_excess: bool,
}

struct Apply<'a> {
    tables: &'a mut Tables,
    changes: &'a mut Changes,
    /// Raft index of the entry being applied.
    index: u64,
    request: &'a Request,
    /// Bytes of response data that may still be read during apply; the rest is deferred.
    /// `None` if another member responds, so that nothing is read for the response.
    early: Option<&'a ByteBudget>,
    late: Vec<DeferredRead>,
    /// Path to the current operation: its index in each enclosing transaction, outermost first.
    op_path: Vec<usize>,
    exceeded: Vec<Exceeded>,
}

/// Applies one request of the Raft entry at `index`. A rejected request is an `Outcome`; an `Err`
/// is a storage failure and fatal.
pub(super) fn apply(
    tables: &mut Tables,
    changes: &mut Changes,
    index: u64,
    request: &Request,
    early: Option<&ByteBudget>,
) -> Result<Outcome, StateError> {
    let late = Vec::new();
    let op_path = Vec::new();
    let exceeded = Vec::new();
    let mut apply = Apply { tables, changes, index, request, early, late, op_path, exceeded };
    let mut physical = None;
    let result = match apply.run(&mut physical) {
        Ok(response) => Ok(response),
        Err(Failure::Refused(error)) => Err(error),
        Err(Failure::Fatal(error)) => return Err(error),
    };
    let late = apply.late;
    let exceeded = apply.exceeded;
    let revision = tables.writer.end();
    Ok(Outcome { revision, result, physical, late, exceeded })
}

impl Apply<'_> {
    /// Defers reading part of the response until after apply.
    fn defer(&mut self, what: DeferredPart) {
        let compacted = self.tables.writer.compacted();
        self.late.push(DeferredRead { path: self.op_path.clone(), what, compacted, hold: None });
    }

    fn run(&mut self, physical: &mut Option<oneshot::Receiver<()>>) -> Result<Response, Failure> {
        let request = self.request;
        let Some(op) = &request.op else { return Err(ApplyError::UnknownOperation.into()) };
        preconditions::admit(self.tables, request, op)?;
        let has_room = self.tables.tolerates_excess || preconditions::has_room(self.tables, op);
        let response = self.dispatch(op, physical)?;
        // As in etcd, a request that crosses the quota is applied and still returns `NoSpace`.
        if has_room { Ok(response) } else { Err(ApplyError::NoSpace.into()) }
    }

    fn dispatch(
        &mut self,
        op: &Op,
        physical: &mut Option<oneshot::Receiver<()>>,
    ) -> Result<Response, Failure> {
        match op {
            Op::Put(put) => {
                let response = self.put(put)?;
                Ok(Response::Put(PutResponse { header: None, ..response }))
            }
            Op::DeleteRange(delete) => {
                let response = self.delete_range(delete)?;
                Ok(Response::DeleteRange(DeleteRangeResponse { header: None, ..response }))
            }
            Op::Txn(txn) => {
                let response = self.txn(txn)?;
                Ok(Response::Txn(TxnResponse { header: None, ..response }))
            }
            Op::Compaction(compaction) => {
                *physical = self.compact(*compaction)?;
                Ok(Response::Compact)
            }
            Op::TrimV2(trim) => {
                self.trim_v2(trim.revision);
                Ok(Response::Done)
            }
            Op::LeaseGrant(grant) => self.lease_grant(*grant).map(Response::LeaseGrant),
            Op::LeaseRevoke(revoke) => self.lease_revoke(*revoke).map(Response::LeaseRevoke),
            Op::LeaseCheckpoint(checkpoint) => {
                self.lease_checkpoint(checkpoint);
                Ok(Response::LeaseCheckpoint)
            }
            Op::Alarm(alarm) => Ok(Response::Alarm(self.alarm(*alarm))),
            Op::MemberAttributes(attributes) => {
                if let Some(revision) = self.tables.members.auth_revision_of(attributes) {
                    Arc::make_mut(&mut self.tables.auth).set_revision(revision, self.changes);
                }
                Arc::make_mut(&mut self.tables.members).publish(attributes, self.changes);
                Ok(Response::Done)
            }
            Op::ClusterVersion(version) => {
                let members = Arc::make_mut(&mut self.tables.members);
                members.set_cluster_version(&version.version, self.changes);
                Ok(Response::Done)
            }
            Op::LimitSet(limit) => Ok(self.limit_set(limit)?),
            Op::LimitDelete(subject) => Ok(self.limit_delete(subject)?),
            Op::Authenticate(request) => Ok(self.authenticate(request)?),
            Op::AuthEnable(_)
            | Op::AuthDisable(_)
            | Op::UserAdd(_)
            | Op::UserDelete(_)
            | Op::UserChangePassword(_)
            | Op::UserGrantRole(_)
            | Op::UserRevokeRole(_)
            | Op::RoleAdd(_)
            | Op::RoleDelete(_)
            | Op::RoleGrantPermission(_)
            | Op::RoleRevokePermission(_) => Ok(self.change_auth(op)?),
        }
    }
}
