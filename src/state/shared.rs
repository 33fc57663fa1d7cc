//! What the state machine shares with its readers.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use arc_swap::ArcSwap;
use tokio::sync::{broadcast, watch};

use super::hash::baseline::Comparable;
use super::hash::recent::RecentHashes;
use super::hash::reported::ReportedHashes;
use super::lease::{LeaseEvent, Leases};
use super::metrics::Metrics;
use super::mvcc::holds::Holds;
use super::mvcc::recent_events::RecentEvents;
use super::published::Published;
use crate::logins::SimpleTokens;

pub(crate) struct Shared {
    /// The current state; swapping this pointer is the only way a new state becomes visible.
    pub(super) published: ArcSwap<Published>,
    /// The rolling hash after each of the newest Raft entries.
    pub(super) recent_hashes: RecentHashes,
    pub(super) comparable: Comparable,
    /// Cached `HashKV` results for explicitly requested revisions.
    pub(super) reported_hashes: ReportedHashes,
    pub(super) leases: Arc<Leases>,
    pub(super) lease_events: broadcast::Sender<LeaseEvent>,
    pub(super) auth_changes: watch::Sender<()>,
    pub(super) recent: RecentEvents,
    pub(super) holds: Holds,
    pub(super) tokens: Arc<SimpleTokens>,
    pub(super) quota: u64,
    /// Whether the published limits include a rate.
    pub(super) has_rates: AtomicBool,
    pub(super) metrics: Metrics,
}
