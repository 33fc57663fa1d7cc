//! The queue behind locks and elections, as etcd's concurrency recipes make it: each caller puts a key with a
//! lease below a common prefix, and the owner of the oldest key is first.
//!
//! Who is not first watches two keys: the youngest of the older ones, so that few wake when one leaves, and
//! the caller's own, which ends with its lease. All of that is a future in the task of the connection.
//! [`crate::state::lock_queue`] has the transactions, and why they are safe however late they are applied.

use std::sync::Arc;

use bytes::Bytes;
use tokio::task::spawn_blocking;
use tonic::Status;

use super::Shared;
use super::abandoned_waits::{AbandonedWait, KeyUse, PendingWrite};
use super::call::Patient;
use super::conditional_write::{Arrival, attempt};
use super::identity::{CallCredentials, Lasting};
use super::lease;
use crate::api::status;
use crate::proto::etcdserverpb::watch_create_request::FilterType;
use crate::proto::etcdserverpb::{LeaseGrantRequest, WatchCreateRequest};
use crate::state::Demand;
use crate::state::lock_queue::{Attempt, Claim, Position, bounds, keys_of};
use crate::transport::Charge;
use crate::types::range::KeyRange;
use crate::watch::{StreamOptions, WatchStream};

/// Seconds that a key lasts whose caller brings no lease; its lease is not renewed, as in etcd.
const DEFAULT_TTL: i64 = 60;
/// Keys of a queue that are looked through where the request is; more are on a thread that may block.
pub(super) const FEW: u64 = 1_000;
/// What a waiter takes beside its call and the keys it watches: the stream of its events.
pub(super) const WAITER_BYTES: usize = 1 << 10;
/// The copies of its key that a place holds: the key, and the prefix with its end.
const COPIES: usize = 3;

/// To read a range.
pub(super) fn reading(range: &KeyRange) -> Demand<'_> {
    let (key, range_end) = bounds(range);
    Demand::Read { key, range_end }
}

/// The lease of a request; a new one where it names none.
pub(super) async fn lease_or_new(
    shared: &Arc<Shared>,
    credentials: &CallCredentials,
    lease: i64,
) -> Result<i64, Status> {
    if lease != 0 {
        return Ok(lease);
    }
    let request = LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 };
    Ok(lease::grant(Arc::clone(shared), credentials.clone(), request).await?.id)
}

/// A caller's place in a queue. Dropped before the caller has its answer that it is first, it is given up, and
/// its key deleted unless another call relies on it.
pub(super) struct Place {
    shared: Arc<Shared>,
    caller: Lasting,
    pub(super) claim: Claim,
    /// The revision of the transaction that found or made the key.
    pub(super) entered: i64,
    /// Kept here so that the cleanup learns its result if the caller goes away.
    pending: Option<PendingWrite>,
    key_use: Arc<KeyUse>,
    is_settled: bool,
    charge: Charge,
}

impl Place {
    /// Puts a key with this lease, or takes over the one that is there. Only a campaign has a value.
    pub(super) async fn take(
        caller: Patient,
        name: &[u8],
        value: Option<Bytes>,
        lease: i64,
    ) -> Result<Self, Status> {
        let Patient { shared, credentials, account } = caller;
        let queue = keys_of(name);
        let mut caller = Lasting::new(credentials);
        caller.admit(&shared.backend, reading(&queue)).await?;
        let claim = Claim::new(queue, lease_or_new(&shared, caller.credentials(), lease).await?);
        let charge = account.charge(WAITER_BYTES + COPIES * claim.key.len());
        let charge = charge.map_err(status::memory_full)?;
        let mut place = Self {
            key_use: Arc::new(shared.abandoned.use_key(claim.key.clone())),
            shared,
            caller,
            claim,
            entered: 0,
            pending: None,
            is_settled: false,
            charge,
        };
        place.enter(value).await?;
        Ok(place)
    }

    async fn enter(&mut self, value: Option<Bytes>) -> Result<(), Status> {
        let arrival = Arrival::now(&self.shared.backend, &self.claim.key);
        loop {
            let creates = self.claim.seen.created == 0;
            let (revision, result) = self.write(value.clone()).await?;
            if creates {
                self.entered = revision;
            }
            let Attempt::Conflict(found) = result else { return Ok(()) };
            if found.create_revision == 0 {
                continue;
            }
            // The proposals of a lone member are applied in order, so there it need not write, like etcd.
            let is_alone = self.shared.backend.node.members().len() == 1;
            let has_value = value.as_ref().is_none_or(|value| *value == found.value);
            if is_alone && has_value && self.key_use.is_only_user() {
                self.claim.adopt();
                return Ok(());
            }
            arrival.check(&self.shared.backend, self.claim.seen)?;
        }
    }

    async fn write(&mut self, value: Option<Bytes>) -> Result<(i64, Attempt), Status> {
        let (shared, credentials) = (Arc::clone(&self.shared), self.caller.credentials().clone());
        let pending = Box::pin(attempt(shared, credentials, self.claim.write(value)));
        let written = self.pending.insert(pending).await;
        self.pending = None;
        written.inspect(|(revision, result)| self.claim.record(*revision, result))
    }

    /// Waits until all older keys are gone. Returns a revision at which the caller's own was the first; `None` if
    /// it is gone, too.
    pub(super) async fn first(&mut self) -> Result<Option<i64>, Status> {
        // By the transaction, which was applied here.
        let mut is_current = true;
        loop {
            let (position, revision) = self.position().await?;
            match position {
                Position::Behind(predecessor) => {
                    self.outlast(predecessor, revision).await?;
                    is_current = false;
                }
                Position::Contested => {
                    let created = self.claim.seen.created;
                    self.write(None).await?;
                    if self.claim.seen.created != created {
                        return Ok(None);
                    }
                    is_current = true;
                }
                Position::First if !is_current => {
                    // This member may not know yet that the caller's lease has ended.
                    self.shared.backend.linear.read_index().await.map_err(status::of_linear)?;
                    is_current = true;
                }
                Position::First | Position::Gone => {
                    self.is_settled = true;
                    return Ok((position == Position::First).then_some(revision));
                }
            }
        }
    }

    async fn position(&mut self) -> Result<(Position, i64), Status> {
        let backend = &self.shared.backend;
        self.caller.admit(backend, reading(&self.claim.queue)).await?;
        if backend.reader.count(&self.claim.queue) <= FEW {
            return Ok(self.claim.position(&backend.reader));
        }
        let (reader, mut claim) = (backend.reader.clone(), self.claim.clone());
        let found = spawn_blocking(move || (claim.position(&reader), claim)).await;
        let (position, claim) = found.map_err(|error| status::internal(&error))?;
        self.claim = claim;
        Ok(position)
    }

    /// Waits until an older key, or the caller's own, has been deleted after `revision`, or may have been.
    async fn outlast(&mut self, elder: Bytes, revision: i64) -> Result<(), Status> {
        let mut stream = watch(&self.shared);
        for key in [elder, self.claim.key.clone()] {
            stream.create(&WatchCreateRequest {
                key,
                start_revision: revision + 1,
                filters: vec![FilterType::Noput.into()],
                ..WatchCreateRequest::default()
            });
        }
        let bytes = WAITER_BYTES + COPIES * self.claim.key.len() + stream.bytes();
        self.charge.resize(bytes).map_err(status::memory_full)?;
        loop {
            let answer = stream.next().await.ok_or_else(status::stopped)?;
            // It is canceled when its revision is compacted.
            if answer.canceled || !answer.events.is_empty() {
                return Ok(());
            }
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.key_use.end_call();
        if !self.is_settled {
            self.shared.abandoned.hand_in(AbandonedWait {
                claim: self.claim.clone(),
                pending: self.pending.take(),
                key_use: Arc::clone(&self.key_use),
            });
        }
    }
}

/// A stream of events for the server's own use.
pub(super) fn watch(shared: &Shared) -> WatchStream {
    let limits = &shared.backend.limits;
    shared.backend.hub.stream(StreamOptions {
        fragment_bytes: limits.max_message_bytes(),
        progress_interval: limits.watch_progress_interval,
    })
}
