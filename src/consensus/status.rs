//! This member's Raft status, readable without calling openraft.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use tokio::sync::watch;

use etcd_base::types::ids::MemberId;

/// This member's leader, term, role and indexes at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The leader, as far as this member knows.
    pub leader: Option<MemberId>,
    pub term: u64,
    pub is_leader: bool,
    pub is_learner: bool,
    /// The highest 1-based index known to be committed.
    pub committed: u64,
    pub applied: u64,
}

impl Status {
    /// This status with the indexes that clients see when the store is at `revision`.
    ///
    /// In etcd every write is a log entry, so tools take the index as a bound on the revisions that
    /// were used. Here one entry holds many writes. Adding the revision restores the bound, needs
    /// nothing stored, and gives the same number on all members that have applied the same entry.
    pub fn reported_at(self, revision: i64) -> Self {
        Self {
            committed: self.committed.max(self.applied).saturating_add_signed(revision),
            applied: self.applied.saturating_add_signed(revision),
            ..self
        }
    }
}

/// How many voters this member is connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reach {
    /// Connected voters, including this member.
    pub reached: usize,
    pub voters: usize,
    /// The number of voters that form a quorum.
    pub needed: usize,
}

/// The current leader and this member's role; [`super::Node::leadership`] reports changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub leader: Option<MemberId>,
    pub term: u64,
    /// Whether this member leads and has applied an entry of its own term, so that it knows
    /// everything that was committed before.
    pub is_leader: bool,
    pub is_learner: bool,
    /// When this member last learned of a newly elected leader.
    pub since: Option<Instant>,
}

/// The commit and applied indexes (1-based), and the number of requests up to each.
#[derive(Debug)]
pub(crate) struct Progress {
    committed: AtomicU64,
    /// The last applied index and the term of that entry.
    applied: watch::Sender<(u64, u64)>,
    committed_requests: AtomicU64,
    applied_requests: AtomicU64,
}

impl Progress {
    pub(crate) fn new(applied: u64) -> Self {
        Self {
            committed: AtomicU64::new(applied),
            applied: watch::Sender::new((applied, 0)),
            committed_requests: AtomicU64::new(0),
            applied_requests: AtomicU64::new(0),
        }
    }

    /// Records that the entries up to `index`, with `requests` new requests, are committed.
    pub(crate) fn commit(&self, index: u64, requests: u64) {
        self.committed_requests.fetch_add(requests, Ordering::Relaxed);
        self.committed.fetch_max(index, Ordering::Release);
    }

    /// Records that the entries up to `index`, with `requests` new requests, are applied and
    /// readable.
    pub(crate) fn apply(&self, index: u64, term: u64, requests: u64) {
        self.applied_requests.fetch_add(requests, Ordering::Relaxed);
        self.applied.send_replace((index, term));
    }

    pub(crate) fn committed(&self) -> u64 {
        self.committed.load(Ordering::Acquire)
    }

    /// The last applied index and its term; the term is 0 until an entry is applied after the
    /// start.
    pub(crate) fn applied(&self) -> (u64, u64) {
        *self.applied.borrow()
    }

    /// Subscribes to changes of [`Self::applied`].
    pub(crate) fn watch_applied(&self) -> watch::Receiver<(u64, u64)> {
        self.applied.subscribe()
    }

    /// Requests that are committed and not applied yet.
    pub(crate) fn backlog(&self) -> u64 {
        let applied = self.applied_requests.load(Ordering::Relaxed);
        self.committed_requests.load(Ordering::Relaxed).saturating_sub(applied)
    }
}
