//! The lessor: keeps lease deadlines on the leader and proposes the revocation of expired leases.
//!
//! The replicated lease table has no clock. Every member mirrors it here so that a new leader can
//! start at once, but only the leader renews and expires leases. `Deadlines` does the
//! timekeeping.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Notify, RwLock, watch};

mod deadlines;
mod expiry;
mod gathering;
mod remote;
mod revocation;
#[cfg(test)]
mod tests;
mod v2_expiry;

pub use remote::LeaseService;

use crate::{Leadership, LinearReader, Node, PeerChannel, PeerService, Proposer, ReadError};
use deadlines::{CHECKPOINT_EVERY, Deadlines, Renewed};
use etcd_audit::AuditLog;
use etcd_base::failpoint::scaled_interval;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::metrics::{IntCounter, Registry};
use etcd_base::types::clock::unix_time;
use etcd_base::types::ids::LeaseId;
use etcd_proto::peer::lessor_server::LessorServer;
use etcd_state::Reader;
use etcd_state::lease::LeaseEvent;
use etcd_state::v2::with_relative_ttl;
use gathering::Gathered;

pub struct LessorParts {
    pub reader: Reader,
    pub proposer: Proposer,
    pub linear: LinearReader,
    pub node: Node,
    /// The election timeout, which a new leader adds to every lease.
    pub election: Duration,
    /// Whether remaining TTLs are checkpointed (feature gate `LeaseCheckpoint`).
    pub checkpoint: bool,
    pub audit: Option<AuditLog>,
    pub supervisor: Supervisor,
    pub registry: Registry,
}

/// Why a lease could not be renewed or queried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LessorError {
    /// Only the leader knows lease deadlines, and it is unknown or unreachable.
    #[error("this member is not the leader, so it does not track lease expiry")]
    NotLeader,
    #[error("leadership was not confirmed: {0}")]
    Unconfirmed(#[from] ReadError),
}

/// The remaining and the granted TTL of a lease, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeLeft {
    /// Whole seconds until the lease expires; 0 if it has expired but is not revoked yet.
    pub seconds: i64,
    pub granted: i64,
}

/// A handle that renews leases and knows their remaining TTL. Clones share the deadlines.
#[derive(Clone)]
pub struct Lessor {
    inner: Arc<Inner>,
}

struct Inner {
    deadlines: Mutex<Deadlines>,
    /// The term in which this member leads, if it does. Deadlines are valid only within that term.
    leads: watch::Sender<Option<u64>>,
    /// Notified after leases are revoked.
    revoked: Notify,
    /// The last term in which this member led.
    last_term: AtomicU64,
    /// Expired leases whose renewal, and with it a keep-alive stream, waits for their revocation.
    /// They are revoked before other expired leases.
    urgent: Mutex<BTreeSet<LeaseId>>,
    urgent_added: Notify,
    /// Keeps proposals that store (write lock) and clear (read lock) lease checkpoints in order.
    checkpoint_order: RwLock<()>,
    gathered: Mutex<Gathered>,
    supervisor: Supervisor,
    reader: Reader,
    proposer: Proposer,
    linear: LinearReader,
    node: Node,
    election: Duration,
    renewed: IntCounter,
    expired: IntCounter,
    expired_keys: IntCounter,
    audit: Option<AuditLog>,
}

impl Lessor {
    /// Starts the task that tracks leases and expires them while this member leads.
    pub fn start(parts: LessorParts) -> Self {
        // Subscribe before reading the lease table, so that no event falls between the two.
        let events = parts.reader.lease_events();
        let every = parts.checkpoint.then(|| scaled_interval(CHECKPOINT_EVERY));
        let deadlines = Deadlines::new(Instant::now(), every);
        let registry = &parts.registry;
        let inner = Inner {
            deadlines: Mutex::new(deadlines),
            leads: watch::Sender::new(None),
            revoked: Notify::new(),
            last_term: AtomicU64::new(0),
            urgent: Mutex::default(),
            urgent_added: Notify::new(),
            checkpoint_order: RwLock::default(),
            gathered: Mutex::default(),
            supervisor: parts.supervisor.clone(),
            reader: parts.reader,
            proposer: parts.proposer,
            linear: parts.linear,
            node: parts.node,
            election: parts.election,
            audit: parts.audit,
            renewed: registry.counter("etcd_debugging_lease_renewed_total", "Renewals of leases."),
            expired: registry
                .counter("etcd_debugging_server_lease_expired_total", "Expired leases."),
            expired_keys: registry.counter(
                "etcd_debugging_store_expires_total",
                "Keys deleted because their leases expired.",
            ),
        };
        let inner = Arc::new(inner);
        inner.catch_up();
        let mut leadership = inner.node.leadership();
        inner.lead(*leadership.borrow_and_update());
        let keeper = Arc::clone(&inner);
        parts.supervisor.spawn_until_stop("lessor", Stage::Maintenance, async move {
            keeper.run(events, leadership).await;
        });
        Self { inner }
    }

    /// Renews leases with one confirmation of leadership, and returns the TTL of each; 0 if there
    /// is no such lease. If one has just expired, waits until it is revoked. A follower forwards to
    /// the leader.
    pub async fn renew(&self, ids: &[LeaseId]) -> Result<Vec<i64>, LessorError> {
        match self.remote_leader() {
            Some(leader) => remote::renew(leader, ids).await,
            None => self.renew_as_leader(ids).await,
        }
    }

    /// The remaining TTL of a lease; `None` if there is no such lease. A follower queries the
    /// leader.
    pub async fn remaining(&self, id: LeaseId) -> Result<Option<TimeLeft>, LessorError> {
        match self.remote_leader() {
            Some(leader) => remote::remaining(leader, id).await,
            None => self.remaining_as_leader(id).await,
        }
    }

    /// How many renewals this member has made as the leader since its start.
    pub fn renewed(&self) -> u64 {
        self.inner.renewed.get()
    }

    /// How many leases this member has expired since its start.
    pub fn expired(&self) -> u64 {
        self.inner.expired.get()
    }

    /// The peer service through which followers forward lease requests; `peers` admits the callers.
    pub fn server(&self, peers: PeerService) -> LessorServer<LeaseService> {
        LessorServer::new(LeaseService { lessor: self.clone(), peers })
    }

    fn remote_leader(&self) -> Option<PeerChannel> {
        let now = self.inner.node.status();
        let leader = now.leader.filter(|_| !now.is_leader)?;
        self.inner.node.peer(leader)
    }

    async fn renew_as_leader(&self, ids: &[LeaseId]) -> Result<Vec<i64>, LessorError> {
        let inner = &self.inner;
        // Renew leases before confirming leadership: a timely renewal counts, however slow that is.
        inner.with_deadlines(|deadlines| {
            for id in ids {
                deadlines.renew(*id);
            }
        });
        let term = self.confirm().await?;
        let mut ttls = vec![0; ids.len()];
        let mut pending: Vec<(&LeaseId, &mut i64)> = ids.iter().zip(&mut ttls).collect();
        let mut is_first_pass = true;
        loop {
            // Subscribe before checking, so that no revocation falls between the two.
            let revoked = inner.revoked.notified();
            let checkpointed = inner.renew_unexpired(&mut pending);
            if std::mem::take(&mut is_first_pass) && !pending.is_empty() {
                inner.urgent.lock().extend(pending.iter().map(|(id, _)| **id));
                inner.urgent_added.notify_one();
            }
            inner.clear_checkpoints(&checkpointed, term).await?;
            if pending.is_empty() {
                return Ok(ttls);
            }
            let mut leads = inner.leads.subscribe();
            tokio::select! {
                () = revoked => {}
                _ = leads.wait_for(|now| *now != Some(term)) => return Err(LessorError::NotLeader),
            }
        }
    }

    async fn remaining_as_leader(&self, id: LeaseId) -> Result<Option<TimeLeft>, LessorError> {
        self.confirm().await?;
        let left = self.inner.with_deadlines(|deadlines| {
            self.inner.refresh(deadlines, id);
            deadlines.remaining(id)
        });
        Ok(left.map(|(seconds, granted)| TimeLeft { seconds, granted }))
    }

    /// All locally applied leases; on the leader, sorted by expiry.
    pub fn list(&self) -> Vec<LeaseId> {
        let leases = self.inner.reader.leases();
        let mut ids: Vec<LeaseId> = leases.into_iter().map(|lease| lease.id).collect();
        let deadlines = self.inner.deadlines.lock();
        // A lease that was just granted has no deadline yet, and sorts last.
        ids.sort_by_cached_key(|id| deadlines.deadline(*id).unwrap_or(Duration::MAX));
        ids
    }

    /// Confirms leadership and returns the term; a deposed leader must not renew leases. The read
    /// index also ensures that a lease granted before the call is applied locally.
    async fn confirm(&self) -> Result<u64, LessorError> {
        match self.inner.linear.read_index().await {
            Err(ReadError::Timeout | ReadError::LeaderChanged)
                if self.inner.node.status().leader.is_none() =>
            {
                return Err(LessorError::NotLeader);
            }
            confirmed => confirmed?,
        }
        // After a vote in a later term, a new leader confirmed the read: this one is deposed.
        let term = self.inner.leading_term().filter(|term| *term == self.inner.linear.term());
        term.ok_or(LessorError::NotLeader)
    }
}

impl Inner {
    /// Advances the clock of the lease deadlines, then runs `action` on them.
    fn with_deadlines<T>(&self, action: impl FnOnce(&mut Deadlines) -> T) -> T {
        let mut deadlines = self.deadlines.lock();
        let lost = deadlines.advance(Instant::now());
        let result = action(&mut deadlines);
        drop(deadlines);
        if !lost.is_zero() {
            tracing::warn!(
                paused = ?lost,
                "this member was paused; leases are extended by the length of the pause"
            );
        }
        result
    }

    fn leading_term(&self) -> Option<u64> {
        *self.leads.borrow()
    }

    /// Updates one lease from the replicated table, since its events may not have arrived yet.
    fn refresh(&self, deadlines: &mut Deadlines, id: LeaseId) {
        match self.reader.lease_table().get_with_generation(id) {
            Some((lease, generation)) => {
                deadlines.track(with_relative_ttl(lease, unix_time()), generation);
            }
            None => deadlines.revoke(id),
        }
    }

    /// Renews the leases in `pending` and fills in their TTLs; only those that have expired but are
    /// not revoked yet stay in it. Returns the renewed leases that have a checkpoint.
    fn renew_unexpired(&self, pending: &mut Vec<(&LeaseId, &mut i64)>) -> Vec<LeaseId> {
        let mut checkpointed = Vec::new();
        let mut renewed = 0;
        self.with_deadlines(|deadlines| {
            pending.retain_mut(|(id, ttl)| {
                self.refresh(deadlines, **id);
                let result = deadlines.renew(**id);
                if let Renewed::Alive(granted, has_checkpoint) = result {
                    **ttl = granted;
                    renewed += 1;
                    checkpointed.extend(has_checkpoint.then_some(**id));
                }
                result == Renewed::Ending
            });
        });
        self.renewed.inc_by(renewed);
        checkpointed
    }

    /// Starts or stops keeping lease deadlines when this member gains or loses leadership.
    fn lead(&self, now: Leadership) {
        let term = now.is_leader.then_some(now.term);
        if term == self.leading_term() {
            return;
        }
        if let Some(term) = term {
            self.catch_up();
            if self.last_term.swap(term, Ordering::Relaxed) == term {
                self.with_deadlines(|deadlines| deadlines.resume(self.election));
            } else {
                let leases = self.reader.leases();
                self.with_deadlines(|deadlines| {
                    // Reload the lease TTL checkpoints: those this member proposed in an earlier
                    // term may never have committed.
                    for lease in leases {
                        deadlines.checkpointed(lease.id, lease.remaining);
                    }
                    deadlines.promote(self.election);
                });
            }
        }
        self.leads.send_replace(term);
    }

    fn follow(&self, events: &[LeaseEvent]) {
        self.with_deadlines(|deadlines| {
            for event in events {
                // A leader knows the TTL checkpoints it made, and loads the rest when elected.
                if let LeaseEvent::Granted { id, .. } | LeaseEvent::Revoked { id } = *event {
                    self.refresh(deadlines, id);
                }
            }
        });
        if events.iter().any(|event| matches!(event, LeaseEvent::Revoked { .. })) {
            self.revoked.notify_waiters();
        }
    }

    /// Reloads all leases from the replicated table: at the start, and after events were missed.
    fn catch_up(&self) {
        let leases = self.reader.leases();
        self.with_deadlines(|deadlines| {
            let known: Vec<LeaseId> = deadlines.ids().collect();
            for id in known.into_iter().chain(leases.iter().map(|lease| lease.id)) {
                self.refresh(deadlines, id);
            }
        });
        self.revoked.notify_waiters();
    }
}

/// The minimum lease TTL in seconds: 1.5 election timeouts, as a shorter lease would not survive a
/// leader change.
pub fn min_lease_ttl(election: Duration) -> i64 {
    let timeouts = 3 * election / 2;
    timeouts.as_secs().cast_signed() + i64::from(timeouts.subsec_nanos() > 0)
}
