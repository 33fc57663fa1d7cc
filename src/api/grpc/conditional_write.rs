//! Writes to the key of a lock or an election that hold only for the key as this member last saw it, so that a
//! delayed proposal cannot change what a later call was granted.

use std::sync::Arc;

use bytes::Bytes;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tonic::Status;

use super::Shared;
use super::identity::CallCredentials;
use super::propose::{mismatch, propose};
use crate::api::backend::Backend;
use crate::api::status;
use crate::consensus::ProposeError;
use crate::proto::internal::request::Op;
use crate::state::Outcome;
use crate::state::lock_queue::{Attempt, Revisions};

/// When a call arrived, and what this member knew of its key then.
pub(super) struct Arrival {
    time: Instant,
    seen: Revisions,
}

impl Arrival {
    pub(super) fn now(backend: &Backend, key: &Bytes) -> Self {
        Self { time: Instant::now(), seen: Revisions::read(&backend.reader, key) }
    }

    /// Lets the call go on with the key as it is now. A key that changed means that this member lagged, or that the
    /// client has retried elsewhere and its cancellation has not arrived. After an election timeout the second is
    /// assumed: a client that is still there can retry.
    pub(super) fn check(&self, backend: &Backend, current: Revisions) -> Result<(), Status> {
        let is_late = self.time.elapsed() > backend.limits.election_timeout;
        if is_late && current != self.seen {
            return Err(status::of_propose(ProposeError::Timeout));
        }
        Ok(())
    }
}

/// Proposes a transaction of [`crate::state::lock_queue`]. Returns the revision of the response and the result.
pub(super) async fn attempt(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    op: Op,
) -> Result<(i64, Attempt), Status> {
    let outcome = propose(&shared.backend, &credentials, op).await?;
    let Outcome { revision, result, late, .. } = outcome;
    let mut response = result.map_err(status::of_apply)?;
    if !late.is_empty() {
        // Left out, the key would pass for deleted. It is one key, no larger than the request that wrote it.
        let reader = shared.backend.reader.clone();
        let read = spawn_blocking(move || reader.complete(&response, &late, usize::MAX)).await;
        let read = read.map_err(|error| status::internal(&error))?;
        response = read.map_err(|error| status::of_read(&error))?;
    }
    Ok((revision, Attempt::of(response).ok_or_else(mismatch)?))
}

/// A mod revision that no key has: a write that expects it only reads the key.
const NEVER: i64 = -1;

/// Applies `op`, made for a mod revision, to a key if `is_meant` accepts its create revision. Returns the revision of
/// the response and whether it was applied.
pub(super) async fn change(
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
