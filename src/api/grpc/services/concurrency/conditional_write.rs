//! Writes to a lock or election key that are conditional on its mod revision, so that a delayed
//! proposal cannot change what a later call was granted.

use std::sync::Arc;

use bytes::Bytes;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tonic::Status;

use crate::backend::Backend;
use crate::errors;
use crate::grpc::Shared;
use crate::grpc::identity::CallCredentials;
use crate::grpc::propose::{mismatch, propose};
use etcd_consensus::ProposeError;
use etcd_proto::internal::request::Op;
use etcd_state::Outcome;
use etcd_state::lock_queue::{Attempt, Revisions};

/// When a lock or election call arrived, and its key's revisions on this member at that time.
pub(crate) struct Arrival {
    time: Instant,
    seen: Revisions,
}

impl Arrival {
    pub(crate) fn now(backend: &Backend, key: &Bytes) -> Self {
        Self { time: Instant::now(), seen: Revisions::read(&backend.reader, key) }
    }

    /// Whether a lock or election call may retry after its key changed. Either this member lagged,
    /// or the client retried on another member and its cancellation has not arrived. After an
    /// election timeout the latter is assumed; a client that is still connected can retry.
    pub(crate) fn check(&self, backend: &Backend, current: Revisions) -> Result<(), Status> {
        let is_late = self.time.elapsed() > backend.settings.election_timeout;
        if is_late && current != self.seen {
            return Err(errors::of_propose(ProposeError::Timeout));
        }
        Ok(())
    }
}

/// Proposes a transaction of [`etcd_state::lock_queue`]. Returns the revision of the response and the result.
pub(crate) async fn attempt(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    op: Op,
) -> Result<(i64, Attempt), Status> {
    let outcome = propose(&shared.backend, &credentials, op).await?;
    let Outcome { revision, result, late, .. } = outcome;
    let mut response = result.map_err(errors::of_apply)?;
    if !late.is_empty() {
        // The transaction's result omitted a large value, which would make the lock key appear
        // deleted. Reading that value now is bounded by the request size limit.
        let reader = shared.backend.reader.clone();
        let read = spawn_blocking(move || reader.complete(&response, &late, usize::MAX)).await;
        let read = read.map_err(|error| errors::internal(&error))?;
        response = read.map_err(|error| errors::of_read(&error))?;
    }
    Ok((revision, Attempt::of(response).ok_or_else(mismatch)?))
}

/// A mod revision that no key has, so a write that expects it only reads the key.
const NEVER: i64 = -1;

/// Proposes the write `op(mod_revision)` to a lock or election key if `is_meant` accepts its create
/// revision. Returns the response revision and whether the write was applied.
pub(crate) async fn change(
    shared: &Arc<Shared>,
    credentials: &CallCredentials,
    key: &Bytes,
    is_meant: impl Fn(i64) -> bool,
    op: impl Fn(i64) -> Op,
) -> Result<(i64, bool), Status> {
    let arrival = Arrival::now(&shared.backend, key);
    let mut expected = if is_meant(arrival.seen.created) { arrival.seen.modified } else { NEVER };
    loop {
        let proposed = attempt(Arc::clone(shared), credentials.clone(), op(expected));
        let (revision, result) = proposed.await?;
        let Attempt::Conflict(current) = result else { return Ok((revision, true)) };
        if !is_meant(current.create_revision) {
            return Ok((revision, false));
        }
        arrival.check(&shared.backend, Revisions::of(&current))?;
        expected = current.mod_revision;
    }
}
