//! The lessor: keeps the deadlines of leases on the leader and has expired leases revoked.
//!
//! The replicated table of leases knows no time. Every member follows it here, so that a new leader
//! can start at once, but only the leader answers renewals and revokes. What time it is for a
//! lease, also after a pause of the process, is [`Deadlines`]' affair.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, RwLock, Semaphore, watch};

mod expiry;
mod remote;

pub use remote::LeaseService;

use super::lease_deadlines::{CHECKPOINT_EVERY, Deadlines, Renewed};
use super::metrics::Metrics;
use crate::consensus::{
    Leadership, LinearReader, Node, PeerChannel, PeerService, Proposer, ReadError,
};
use crate::failpoint::hurried;
use crate::proto::peer::lessor_server::LessorServer;
use crate::state::Reader;
use crate::state::lease::LeaseEvent;
use crate::state::v2::with_relative_ttl;
use crate::tasks::{Stage, Supervisor};
use crate::telemetry::metrics::Registry;
use crate::types::clock::Clock;
use crate::types::ids::LeaseId;

/// What the lessor needs.
pub struct LessorParts {
    /// Tells of leases.
    pub reader: Reader,
    /// Takes revocations and checkpoints.
    pub proposer: Proposer,
    /// Confirms leadership before a renewal.
    pub linear: LinearReader,
    /// Tells who leads, and the way there.
    pub node: Node,
    /// The election timeout; what a new leader adds to every lease.
    pub election: Duration,
    /// Whether remaining times are replicated.
    pub checkpoint: bool,
    /// Starts the tasks.
    pub supervisor: Supervisor,
    /// Takes the metrics.
    pub registry: Registry,
    /// Tells the time.
    pub clock: Clock,
}

/// Why the lessor does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LessorError {
    /// Only the leader knows deadlines, and this member does not lead.
    #[error("this member does not lead and keeps no lease deadlines")]
    NotLeader,
    /// Leadership could not be confirmed.
    #[error("leadership was not confirmed: {0}")]
    Unconfirmed(#[from] ReadError),
}

/// How long a lease has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeLeft {
    /// Whole seconds until it ends; zero when it has ended and its revocation is on the way.
    pub seconds: i64,
    /// Seconds it was granted.
    pub granted: i64,
}

/// Renews leases and knows their remaining time to live. Clones share it.
#[derive(Clone)]
pub struct Lessor {
    inner: Arc<Inner>,
}

struct Inner {
    deadlines: Mutex<Deadlines>,
    /// The term in which this member leads and its deadlines mean something: they are started anew for
    /// each.
    leads: watch::Sender<Option<u64>>,
    /// Told after leases are revoked.
    revoked: Notify,
    /// The last term in which this member led.
    last_term: AtomicU64,
    /// Expired leases that a renewal waits for, and with it the rest of its stream. They are revoked out of turn.
    urgent: Mutex<BTreeSet<LeaseId>>,
    urgent_added: Notify,
    /// Write-locked while checkpoints are stored, read-locked while some are cleared: neither overtakes the other.
    checkpoint_order: RwLock<()>,
    /// Limits the calls to a leader that renews only one lease in each.
    single_renewals: Semaphore,
    reader: Reader,
    proposer: Proposer,
    linear: LinearReader,
    node: Node,
    election: Duration,
    metrics: Metrics,
    clock: Clock,
}

impl Lessor {
    /// Starts following leases, and ending them while this member leads.
    pub fn start(parts: LessorParts) -> Self {
        // Subscribed before the table is read, so that nothing falls between.
        let events = parts.reader.lease_events();
        let every = parts.checkpoint.then(|| hurried(CHECKPOINT_EVERY));
        let deadlines = Deadlines::new(parts.clock.now(), every);
        let inner = Inner {
            deadlines: Mutex::new(deadlines),
            leads: watch::Sender::new(None),
            revoked: Notify::new(),
            last_term: AtomicU64::new(0),
            urgent: Mutex::default(),
            urgent_added: Notify::new(),
            checkpoint_order: RwLock::default(),
            single_renewals: Semaphore::new(remote::MAX_SINGLE_RENEWALS),
            reader: parts.reader,
            proposer: parts.proposer,
            linear: parts.linear,
            node: parts.node,
            election: parts.election,
            metrics: Metrics::new(&parts.registry),
            clock: parts.clock,
        };
        let inner = Arc::new(inner);
        inner.catch_up();
        let mut leadership = inner.node.leadership();
        inner.lead(*leadership.borrow_and_update());
        let stop = parts.supervisor.stop_token(Stage::Upkeep);
        let keeper = Arc::clone(&inner);
        parts.supervisor.spawn("lessor", Stage::Upkeep, async move {
            tokio::select! {
                () = stop.stopped() => {}
                () = keeper.run(events, leadership) => {}
            }
        });
        Self { inner }
    }

    /// Renews leases with one confirmation of leadership, and returns the TTL of each; zero if there is no such
    /// lease. If one has just expired, returns once it is revoked. Goes to the leader if another member is it.
    ///
    /// # Errors
    /// When there is no leader, or it cannot confirm its leadership.
    pub async fn renew(&self, ids: &[LeaseId]) -> Result<Vec<i64>, LessorError> {
        match self.leader_elsewhere() {
            Some(leader) => remote::renew(leader, ids, &self.inner.single_renewals).await,
            None => self.renew_here(ids).await,
        }
    }

    /// How long a lease has left; `None` if there is no such lease. Asks the leader if another member
    /// is it.
    ///
    /// # Errors
    /// When there is no leader, or it cannot confirm its leadership.
    pub async fn remaining(&self, id: LeaseId) -> Result<Option<TimeLeft>, LessorError> {
        match self.leader_elsewhere() {
            Some(leader) => remote::remaining(leader, id).await,
            None => self.remaining_here(id).await,
        }
    }

    /// How many leases this member has let expire since its start.
    pub fn expired(&self) -> u64 {
        self.inner.metrics.expired.get()
    }

    /// Answers the members that do not lead; `peers` decides which of them may ask.
    pub fn server(&self, peers: PeerService) -> LessorServer<LeaseService> {
        LessorServer::new(LeaseService { lessor: self.clone(), peers })
    }

    fn leader_elsewhere(&self) -> Option<PeerChannel> {
        let now = self.inner.node.status();
        let leader = now.leader.filter(|_| !now.is_leader)?;
        self.inner.node.peer(leader)
    }

    async fn renew_here(&self, ids: &[LeaseId]) -> Result<Vec<i64>, LessorError> {
        let inner = &self.inner;
        // A renewal that arrives in time counts, however long its confirmation takes.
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

    async fn remaining_here(&self, id: LeaseId) -> Result<Option<TimeLeft>, LessorError> {
        self.confirm().await?;
        let left = self.inner.with_deadlines(|deadlines| {
            self.inner.refresh(deadlines, id);
            deadlines.remaining(id)
        });
        Ok(left.map(|(seconds, granted)| TimeLeft { seconds, granted }))
    }

    /// All leases applied here, on the leader those that end first in front.
    pub fn list(&self) -> Vec<LeaseId> {
        let leases = self.inner.reader.leases();
        let mut ids: Vec<LeaseId> = leases.into_iter().map(|lease| lease.id).collect();
        let deadlines = self.inner.deadlines.lock();
        // Leases that were granted this very moment have no deadline yet and end last.
        ids.sort_by_cached_key(|id| deadlines.deadline(*id).unwrap_or(Duration::MAX));
        ids
    }

    /// A deposed leader must not renew: its successor decides when leases end. The confirmation
    /// also waits until a lease granted before the call is known here. Tells the term.
    async fn confirm(&self) -> Result<u64, LessorError> {
        match self.inner.linear.read_index().await {
            Err(ReadError::Timeout | ReadError::LeaderChanged)
                if self.inner.node.status().leader.is_none() =>
            {
                return Err(LessorError::NotLeader);
            }
            confirmed => confirmed?,
        }
        // After a vote in a later term it was the successor that confirmed the read, and `leads` is out of date.
        let term = self.inner.leading_term().filter(|term| *term == self.inner.linear.term());
        term.ok_or(LessorError::NotLeader)
    }
}

impl Inner {
    /// Looks at the clock, then at the deadlines.
    fn with_deadlines<T>(&self, look: impl FnOnce(&mut Deadlines) -> T) -> T {
        let mut deadlines = self.deadlines.lock();
        let lost = deadlines.look(self.clock.now());
        let result = look(&mut deadlines);
        drop(deadlines);
        if !lost.is_zero() {
            tracing::warn!(
                paused = ?lost,
                "this member did not run for a while; leases live longer by as much"
            );
        }
        result
    }

    fn leading_term(&self) -> Option<u64> {
        *self.leads.borrow()
    }

    /// Brings one lease up to date with the replicated table; events about it may still be on their way here.
    fn refresh(&self, deadlines: &mut Deadlines, id: LeaseId) {
        match self.reader.lease_table().get_with_generation(id) {
            Some((lease, generation)) => {
                deadlines.track(with_relative_ttl(lease, Clock.unix()), generation);
            }
            None => deadlines.revoke(id),
        }
    }

    /// Fills in TTLs and leaves in `pending` the leases that have expired and are not revoked yet. Returns the renewed
    /// leases that have a checkpoint.
    fn renew_unexpired(&self, pending: &mut Vec<(&LeaseId, &mut i64)>) -> Vec<LeaseId> {
        let (mut checkpointed, mut renewed) = (Vec::new(), 0);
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
        self.metrics.renewed.inc_by(renewed);
        checkpointed
    }

    /// Starts or stops to answer for deadlines.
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
                    // What this member handed out as a leader before may never have been agreed on.
                    for lease in leases {
                        deadlines.checkpointed(lease.id, lease.remaining);
                    }
                    deadlines.promote(self.election);
                });
            }
        }
        self.leads.send_replace(term);
    }

    fn follow(&self, event: LeaseEvent) {
        match event {
            LeaseEvent::Granted { id, .. } => {
                self.with_deadlines(|deadlines| self.refresh(deadlines, id));
            }
            LeaseEvent::Revoked { id } => {
                self.with_deadlines(|deadlines| self.refresh(deadlines, id));
                self.revoked.notify_waiters();
            }
            // A leader knows the checkpoints it made, and reads the others when its term begins.
            LeaseEvent::Checkpointed { .. } => {}
            LeaseEvent::Replaced => self.catch_up(),
        }
    }

    /// Takes over what the table of leases says: at the start, and after events were missed.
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

/// The shortest time to live a lease is granted, in seconds: one and a half election timeouts, as
/// a shorter one would not survive a change of leader.
pub fn min_lease_ttl(election: Duration) -> i64 {
    let timeouts = 3 * election / 2;
    timeouts.as_secs().cast_signed() + i64::from(timeouts.subsec_nanos() > 0)
}
