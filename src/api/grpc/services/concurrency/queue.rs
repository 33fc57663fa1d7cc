//! The queue behind locks and elections, laid out as by etcd's `clientv3/concurrency`: each caller
//! puts a leased key under a common prefix, and the owner of the oldest key is first.
//!
//! A waiter watches two keys: its immediate predecessor, so that a release wakes few waiters, and
//! its own, which is deleted when its lease expires. It runs as a future in its connection's task.
//! [`etcd_state::lock_queue`] has the transactions, and explains why they are safe even when
//! applied late.

use std::sync::Arc;

use bytes::Bytes;
use tokio::task::spawn_blocking;
use tonic::Status;

use super::abandoned_waits::{AbandonedWait, KeyUse, PendingWrite};
use super::conditional_write::{Arrival, attempt};
use crate::errors;
use crate::grpc::Shared;
use crate::grpc::call::WaitingCaller;
use crate::grpc::identity::{CallCredentials, LongLivedCaller};
use crate::grpc::services::lease;
use etcd_base::types::range::KeyRange;
use etcd_net::transport::Charge;
use etcd_proto::etcdserverpb::watch_create_request::FilterType;
use etcd_proto::etcdserverpb::{LeaseGrantRequest, WatchCreateRequest};
use etcd_state::Demand;
use etcd_state::lock_queue::{Attempt, Claim, Position, bounds, keys_of};

/// The TTL, in seconds, of the lease granted to a caller without one. As in etcd it is not renewed.
const DEFAULT_TTL: i64 = 60;
/// Lock and election queues of up to this many keys are scanned on the connection's thread, longer
/// ones on the blocking pool.
pub(crate) const MAX_INLINE_KEYS: u64 = 1_000;
/// The memory of a waiter's watch stream, beyond its call and the watched keys.
pub(crate) const WAITER_BYTES: usize = 1 << 10;
/// A lock waiter holds three copies of the name: its key, the queue's prefix and its range end.
const COPIES: usize = 3;

pub(crate) fn reading(range: &KeyRange) -> Demand<'_> {
    let (key, range_end) = bounds(range);
    Demand::Read { key, range_end }
}

/// Returns `lease`, or grants a new one if it is zero.
pub(crate) async fn lease_or_new(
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

/// A caller in a lock or election queue. If it is dropped before it is first, its key is deleted,
/// unless another call uses the same key.
pub(crate) struct Waiter {
    shared: Arc<Shared>,
    caller: LongLivedCaller,
    pub(crate) claim: Claim,
    /// The revision of the transaction that created or found the caller's key.
    pub(crate) entered: i64,
    /// The lock key's write in flight, kept so that the cleanup learns its result if the call is
    /// cancelled.
    pending: Option<PendingWrite>,
    key_use: Arc<KeyUse>,
    is_settled: bool,
    charge: Charge,
}

impl Waiter {
    /// Joins the queue by putting a key with this lease, or by taking over the existing one. Only a
    /// campaign has a value.
    pub(crate) async fn take(
        caller: WaitingCaller,
        name: &[u8],
        value: Option<Bytes>,
        lease: i64,
    ) -> Result<Self, Status> {
        let WaitingCaller { shared, credentials, account } = caller;
        let queue = keys_of(name);
        let mut caller = LongLivedCaller::new(credentials);
        caller.admit(&shared.backend, reading(&queue)).await?;
        let claim = Claim::new(queue, lease_or_new(&shared, caller.credentials(), lease).await?);
        let charge = account.charge(WAITER_BYTES + COPIES * claim.key.len());
        let charge = charge.map_err(errors::memory_full)?;
        let mut waiter = Self {
            key_use: Arc::new(shared.abandoned.use_key(claim.key.clone())),
            shared,
            caller,
            claim,
            entered: 0,
            pending: None,
            is_settled: false,
            charge,
        };
        waiter.enter(value).await?;
        Ok(waiter)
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
            // A single-member cluster applies its proposals in order, so a call can take over the
            // existing lock key without a write, as in etcd.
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
        let shared = Arc::clone(&self.shared);
        let credentials = self.caller.credentials().clone();
        let pending = Box::pin(attempt(shared, credentials, self.claim.write(value)));
        let written = self.pending.insert(pending).await;
        self.pending = None;
        written.inspect(|(revision, result)| self.claim.record(*revision, result))
    }

    /// Waits until all older keys are deleted. Returns a revision at which the caller was first;
    /// `None` if its own key was deleted.
    pub(crate) async fn first(&mut self) -> Result<Option<i64>, Status> {
        // This member's copy of the lock queue is current: it has just applied the caller's write.
        let mut is_current = true;
        loop {
            let (position, revision) = self.position().await?;
            match position {
                Position::Behind(predecessor) => {
                    self.wait_for_deletion(predecessor, revision).await?;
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
                    // This member may not have applied the expiry of the caller's lease yet.
                    self.shared.backend.linear.read_index().await.map_err(errors::of_linear)?;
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
        if backend.reader.count(&self.claim.queue) <= MAX_INLINE_KEYS {
            return Ok(self.claim.position(&backend.reader));
        }
        let reader = backend.reader.clone();
        let mut claim = self.claim.clone();
        let found = spawn_blocking(move || (claim.position(&reader), claim)).await;
        let (position, claim) = found.map_err(|error| errors::internal(&error))?;
        self.claim = claim;
        Ok(position)
    }

    /// Waits until the predecessor's or the caller's key is deleted after `revision`, or may have
    /// been.
    async fn wait_for_deletion(&mut self, predecessor: Bytes, revision: i64) -> Result<(), Status> {
        let mut stream = self.caller.watch_stream(&self.shared.backend);
        for key in [predecessor, self.claim.key.clone()] {
            stream.create(&WatchCreateRequest {
                key,
                start_revision: revision + 1,
                filters: vec![FilterType::Noput.into()],
                ..WatchCreateRequest::default()
            });
        }
        let bytes = WAITER_BYTES + COPIES * self.claim.key.len() + stream.bytes();
        self.charge.resize(bytes).map_err(errors::memory_full)?;
        loop {
            let response = stream.next().await.ok_or_else(errors::stopped)?;
            // A watcher is cancelled when its revision is compacted, so a deletion may have been
            // missed, or when its permission is revoked.
            if response.canceled || !response.events.is_empty() {
                return Ok(());
            }
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.key_use.end_call();
        if !self.is_settled {
            self.shared.abandoned.submit(AbandonedWait {
                claim: self.claim.clone(),
                pending: self.pending.take(),
                key_use: Arc::clone(&self.key_use),
            });
        }
    }
}
