//! The path of a write: quota, validation, Raft proposal.

use std::sync::Arc;

use tonic::Status;

use super::Shared;
use super::identity::{CallCredentials, user_of};
use crate::backend::Backend;
use crate::{check, errors};
use etcd_cluster::maintenance::raise_no_space;
use etcd_proto::internal::request::Op;
use etcd_state::{Outcome, Response, quota};
use etcd_storage::disk_space::FreeSpace;

/// Validates an operation, proposes it, and waits until this member has applied it.
pub(super) async fn propose(
    backend: &Backend,
    credentials: &CallCredentials,
    op: Op,
) -> Result<Outcome, Status> {
    check_write(backend, &op).await?;
    let caller = credentials.resolve(backend).await?;
    if let Some(trace) = credentials.trace() {
        trace.event("Send raft proposal");
    }
    let outcome = backend.proposer.propose_for(&caller, op).await.map_err(errors::of_propose)?;
    if let Some(trace) = credentials.trace() {
        trace.event("Receive raft result");
    }
    if !outcome.exceeded.is_empty() {
        let user = user_of(&caller, backend);
        check_prefix_quotas(backend, &outcome, user.as_deref().unwrap_or_default())?;
    }
    Ok(outcome)
}

/// Counts the quotas that an applied write of `user` exceeded, and fails if one has refused it.
pub(crate) fn check_prefix_quotas(
    backend: &Backend,
    outcome: &Outcome,
    user: &str,
) -> Result<(), Status> {
    outcome.exceeded.iter().try_for_each(|exceeded| {
        backend.reader.count_exceeded(exceeded, user);
        if exceeded.log_only { Ok(()) } else { Err(errors::prefix_quota(exceeded)) }
    })
}

/// Checks disk space, the quota and the request itself, in etcd's order.
pub(crate) async fn check_write(backend: &Backend, op: &Op) -> Result<(), Status> {
    match backend.disk.room_for_requests() {
        FreeSpace::Ample => {}
        FreeSpace::Low if quota::cost(op) == 0 => {}
        FreeSpace::Low | FreeSpace::Full => return Err(errors::no_space()),
    }
    // Boxed, so that the rare wait does not enlarge the future of every write.
    if !backend.reader.has_room(op) && !Box::pin(wait_for_room(backend, op)).await? {
        raise_no_space(&backend.reader, &backend.proposer, backend.member).await;
        return Err(errors::no_space());
    }
    check_request(backend, op)
}

/// Whether a compaction has made room for a write. None is made for an invalid request.
async fn wait_for_room(backend: &Backend, op: &Op) -> Result<bool, Status> {
    let Some(near_quota) = &backend.near_quota else { return Ok(false) };
    check_request(backend, op)?;
    near_quota.wait_for_room(op).await.map_err(errors::of_propose)
}

fn check_request(backend: &Backend, op: &Op) -> Result<(), Status> {
    match op {
        Op::Put(request) => check::put(request)?,
        Op::DeleteRange(request) => check::delete_range(request)?,
        Op::Txn(request) => check::txn(request, backend.settings.max_txn_ops)?,
        _ => {}
    }
    Ok(())
}

/// Like [`propose`], but returns only the revision and the result.
pub(super) async fn decide(
    shared: &Arc<Shared>,
    credentials: &CallCredentials,
    op: Op,
) -> Result<(i64, Response), Status> {
    let outcome = propose(&shared.backend, credentials, op).await?;
    Ok((outcome.revision, outcome.result.map_err(errors::of_apply)?))
}

/// The error for a result of another type than its request, which would be a bug.
pub(super) fn mismatch() -> Status {
    errors::internal(&"the outcome of the request is of another kind than the request")
}
