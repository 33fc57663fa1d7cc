//! The table of lease deadlines: pure logic, with the time passed in.
//!
//! Deadlines are in "lease time", which follows the monotonic clock but advances by at most
//! [`MAX_STEP`] per reading. A member that was suspended or starved could not receive renewals
//! meanwhile, and must not expire every lease when it resumes.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::time::{Duration, Instant};

use etcd_base::types::ids::LeaseId;
use etcd_state::lease::Lease;

/// The maximum by which lease time advances per clock reading; readings come every half second.
pub(super) const MAX_STEP: Duration = Duration::from_secs(2);
/// How long a revocation may take before it is proposed again.
const RETRY: Duration = Duration::from_secs(3);
/// Maximum lease expiries per second after a leader change; three quarters of the revocation rate.
const SPREAD_PER_SECOND: u32 = 96_000;
/// A new leader spreads out the expiries if it has at least this many leases.
const SPREAD_FROM: usize = 1000;
/// Interval between checkpoints of a lease; leases with a shorter TTL get none.
pub(super) const CHECKPOINT_EVERY: Duration = Duration::from_secs(300);

/// The expiry state of one lease.
#[derive(Clone, Copy, Debug)]
struct Tracked {
    /// The granted TTL in seconds.
    ttl: i64,
    /// The remaining TTL in the latest checkpoint; 0 if there is none.
    checkpointed: i64,
    /// When the lease expires, in lease time.
    deadline: Duration,
    /// Whether a revocation of this lease may be in the Raft log of the current term.
    revoking: bool,
    /// Distinguishes successive grants of the same lease ID.
    generation: u64,
    /// The time of this lease's valid entry in the expiry heap; its other entries there are stale.
    next_check: Duration,
}

impl Tracked {
    /// The TTL that a new leader gives the lease: the checkpointed rest, or else the full TTL.
    fn remaining_or_full(&self) -> Duration {
        seconds(if self.checkpointed > 0 { self.checkpointed } else { self.ttl })
    }
}

/// The result of renewing a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewed {
    /// The lease was renewed for this TTL in seconds; if `true`, its checkpoint must be cleared.
    Alive(i64, bool),
    /// The lease has expired and is about to be revoked.
    Ending,
    Unknown,
}

#[derive(Debug)]
pub(super) struct Deadlines {
    leases: HashMap<LeaseId, Tracked>,
    /// When to check each lease for expiry, possibly early. Revoked leases leave stale entries.
    expiry: BinaryHeap<Reverse<(Duration, LeaseId)>>,
    checkpoints: BinaryHeap<Reverse<(Duration, LeaseId)>>,
    /// Interval between checkpoints of a lease; `None` if checkpoints are off.
    every: Option<Duration>,
    /// The lease clock, which skips long process stalls; `last_tick` is when it last advanced.
    elapsed: Duration,
    last_tick: Instant,
    /// Whether an election or a pause has extended all leases since [`Self::take_extended`].
    is_extended: bool,
}

impl Deadlines {
    pub(super) fn new(now: Instant, every: Option<Duration>) -> Self {
        Self {
            leases: HashMap::new(),
            expiry: BinaryHeap::new(),
            checkpoints: BinaryHeap::new(),
            every,
            elapsed: Duration::ZERO,
            last_tick: now,
            is_extended: false,
        }
    }

    /// Advances lease time to `now`. Returns the time that was skipped because of [`MAX_STEP`].
    pub(super) fn advance(&mut self, now: Instant) -> Duration {
        let passed = now.saturating_duration_since(self.last_tick);
        self.last_tick = now;
        self.elapsed += passed.min(MAX_STEP);
        self.is_extended |= passed > MAX_STEP;
        passed.saturating_sub(MAX_STEP)
    }

    /// Whether all leases were extended since the last call.
    pub(super) fn take_extended(&mut self) -> bool {
        std::mem::take(&mut self.is_extended)
    }

    /// Lets a lease expire after `left`, unless it expires sooner.
    pub(super) fn shorten(&mut self, id: LeaseId, left: Duration) {
        let deadline = self.elapsed.saturating_add(left);
        if let Some(tracked) = self.leases.get_mut(&id).filter(|it| deadline < it.deadline) {
            tracked.deadline = deadline;
            tracked.next_check = deadline;
            self.expiry.push(Reverse((deadline, id)));
        }
    }

    /// Adds a lease of the replicated table, unless this grant of its ID is known already.
    pub(super) fn track(&mut self, lease: Lease, generation: u64) {
        if self.leases.get(&lease.id).is_some_and(|tracked| tracked.generation == generation) {
            return;
        }
        self.grant(lease.id, lease.ttl, lease.remaining);
        self.leases.entry(lease.id).and_modify(|tracked| tracked.generation = generation);
    }

    /// Adds a lease with its full TTL from now.
    fn grant(&mut self, id: LeaseId, ttl: i64, checkpointed: i64) {
        let deadline = self.elapsed + seconds(ttl);
        let tracked = Tracked {
            ttl,
            checkpointed,
            deadline,
            revoking: false,
            generation: 0,
            next_check: deadline,
        };
        self.leases.insert(id, tracked);
        self.schedule(id, deadline);
    }

    pub(super) fn revoke(&mut self, id: LeaseId) {
        if self.leases.remove(&id).is_some() {
            self.drop_stale_entries();
        }
    }

    /// Records the remaining TTL that a checkpoint stored; 0 clears the checkpoint.
    pub(super) fn checkpointed(&mut self, id: LeaseId, remaining: i64) {
        if let Some(tracked) = self.leases.get_mut(&id) {
            tracked.checkpointed = remaining;
        }
    }

    /// Resets a lease to its full TTL, unless it has expired.
    pub(super) fn renew(&mut self, id: LeaseId) -> Renewed {
        let Some(tracked) = self.leases.get_mut(&id) else { return Renewed::Unknown };
        if tracked.revoking || tracked.deadline <= self.elapsed {
            return Renewed::Ending;
        }
        // The expiry heap keeps the old deadline; `due` reschedules the lease when it finds the
        // later one.
        tracked.deadline = self.elapsed + seconds(tracked.ttl);
        Renewed::Alive(tracked.ttl, tracked.checkpointed > 0)
    }

    /// Whether a lease has expired. If so, nothing renews it for the rest of the term.
    pub(super) fn begin_revoke(&mut self, id: LeaseId) -> bool {
        let Some(tracked) = self.leases.get_mut(&id) else { return false };
        tracked.revoking |= tracked.deadline <= self.elapsed;
        tracked.revoking
    }

    /// Whether a checkpoint of the lease is stored or about to be.
    pub(super) fn has_checkpoint(&self, id: LeaseId) -> bool {
        self.leases.get(&id).is_some_and(|tracked| tracked.checkpointed > 0)
    }

    /// A lease's remaining TTL in whole seconds (at least 0) and its granted TTL.
    pub(super) fn remaining(&self, id: LeaseId) -> Option<(i64, i64)> {
        let tracked = self.leases.get(&id)?;
        let left = tracked.deadline.saturating_sub(self.elapsed).as_secs();
        Some((left.cast_signed(), tracked.ttl))
    }

    pub(super) fn deadline(&self, id: LeaseId) -> Option<Duration> {
        self.leases.get(&id).map(|tracked| tracked.deadline)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.keys().copied()
    }

    /// Restarts every lease after this member became the leader, since it does not know the
    /// renewals that the previous leader received. `extend` is added to give clients time to find
    /// the new leader.
    pub(super) fn promote(&mut self, extend: Duration) {
        for tracked in self.leases.values_mut() {
            // Entries of earlier terms are applied, so no revocation of this lease is pending.
            tracked.revoking = false;
            tracked.deadline = self.elapsed;
        }
        self.resume(extend);
    }

    /// Like [`Self::promote`], for a leader that regains its quorum within its term. Its
    /// revocations may still commit, so those leases stay expired.
    pub(super) fn resume(&mut self, extend: Duration) {
        self.is_extended = true;
        self.expiry.clear();
        self.checkpoints.clear();
        let deadline = |tracked: &Tracked| {
            let restarted = self.elapsed + tracked.remaining_or_full() + extend;
            if tracked.revoking { tracked.deadline } else { tracked.deadline.max(restarted) }
        };
        let mut order: Vec<(Duration, LeaseId)> =
            self.leases.iter().map(|(id, tracked)| (deadline(tracked), *id)).collect();
        if order.len() >= SPREAD_FROM {
            order.sort_unstable();
            spread(&mut order);
        }
        for (deadline, id) in order {
            if let Some(tracked) = self.leases.get_mut(&id) {
                tracked.deadline = deadline;
                tracked.next_check = deadline;
            }
            self.schedule(id, deadline);
        }
    }

    /// Up to `limit` expired leases. Each is returned again after [`RETRY`] if it has not been
    /// revoked.
    pub(super) fn due(&mut self, limit: usize) -> Vec<LeaseId> {
        let mut due = Vec::new();
        while due.len() < limit {
            let Some((at, id)) = pop(&mut self.expiry, self.elapsed) else { break };
            let Some(tracked) = self.leases.get_mut(&id).filter(|tracked| tracked.next_check == at)
            else {
                continue;
            };
            if tracked.deadline > self.elapsed {
                // The lease was renewed after this expiry check was scheduled.
                tracked.next_check = tracked.deadline;
            } else {
                tracked.next_check = self.elapsed + RETRY;
                due.push(id);
            }
            self.expiry.push(Reverse((tracked.next_check, id)));
        }
        due
    }

    /// Whether a checkpoint of some lease's remaining TTL may be due.
    pub(super) fn is_checkpoint_due(&self) -> bool {
        self.checkpoints.peek().is_some_and(|Reverse((at, _))| *at <= self.elapsed)
    }

    /// Up to `limit` leases whose remaining seconds should be stored now.
    pub(super) fn due_checkpoints(&mut self, limit: usize) -> Vec<(LeaseId, i64)> {
        let mut due = Vec::new();
        while due.len() < limit {
            let Some((_, id)) = pop(&mut self.checkpoints, self.elapsed) else { break };
            let Some(tracked) = self.leases.get_mut(&id) else { continue };
            let left = tracked.deadline.saturating_sub(self.elapsed);
            if left.is_zero() {
                continue;
            }
            if let Some(every) = self.every {
                self.checkpoints.push(Reverse((self.elapsed + every, id)));
            }
            // Round the remaining TTL up: a lease checkpoint of zero means "no checkpoint".
            let left = left.as_secs().cast_signed() + i64::from(left.subsec_nanos() > 0);
            // Record the checkpoint before it commits, so that a renewal that overtakes it still
            // clears it.
            tracked.checkpointed = left;
            due.push((id, left));
        }
        due
    }

    fn schedule(&mut self, id: LeaseId, deadline: Duration) {
        self.expiry.push(Reverse((deadline, id)));
        // The granted TTL, which a renewal restores, decides whether a lease gets checkpoints.
        if let Some(every) = self.every
            && self.leases.get(&id).is_some_and(|tracked| seconds(tracked.ttl) > every)
        {
            self.checkpoints.push(Reverse((self.elapsed + every, id)));
        }
    }

    /// Removes the heap entries of revoked leases once they outnumber the live ones.
    fn drop_stale_entries(&mut self) {
        let limit = 2 * self.leases.len() + SPREAD_FROM;
        for heap in [&mut self.expiry, &mut self.checkpoints] {
            if heap.len() > limit {
                heap.retain(|Reverse((_, id))| self.leases.contains_key(id));
            }
        }
    }
}

/// Pops the lease with the earliest time from the heap, if that time has come.
fn pop(
    heap: &mut BinaryHeap<Reverse<(Duration, LeaseId)>>,
    now: Duration,
) -> Option<(Duration, LeaseId)> {
    let Reverse((at, id)) = *heap.peek()?;
    if at > now {
        return None;
    }
    heap.pop();
    Some((at, id))
}

/// Postpones sorted deadlines so that no more than [`SPREAD_PER_SECOND`] fall in any second.
fn spread(order: &mut [(Duration, LeaseId)]) {
    let gap = Duration::from_secs(1) / SPREAD_PER_SECOND;
    let mut free = Duration::ZERO;
    for (deadline, _) in order {
        *deadline = (*deadline).max(free);
        free = *deadline + gap;
    }
}

fn seconds(count: i64) -> Duration {
    Duration::from_secs(u64::try_from(count).unwrap_or(0))
}

#[cfg(test)]
mod tests;
