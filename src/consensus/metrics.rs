//! Raft and proposal metrics, under etcd's names.

use std::time::Duration;

use super::members::ChangeError;
use super::peers::PeerMetrics;
use etcd_base::telemetry::metrics::{IntCounter, IntCounterVec, IntGauge, Registry, Timed};
use etcd_state::KINDS;

#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    pub(crate) has_leader: IntGauge,
    pub(crate) is_leader: IntGauge,
    pub(crate) is_learner: IntGauge,
    pub(crate) leader_changes: IntCounter,
    pub(crate) committed: IntGauge,
    pub(crate) applied: IntGauge,
    pub(crate) failed: IntCounter,
    pub(crate) slow_applies: IntCounter,
    pub(crate) slow_reads: IntCounter,
    pub(crate) failed_reads: IntCounter,
    pub(crate) late_heartbeats: IntCounter,
    promoted: IntCounter,
    not_promoted: IntCounterVec,
    pending: IntGauge,
    requests: Timed<KINDS>,
    installing: IntGauge,
    pub(crate) peers: PeerMetrics,
}

/// Decrements a gauge of pending proposals or snapshot installations when dropped.
pub(crate) struct Pending<'a>(&'a IntGauge);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            has_leader: registry.gauge("etcd_server_has_leader", "1 if a leader is known."),
            is_leader: registry.gauge("etcd_server_is_leader", "1 if this member is the leader."),
            is_learner: registry.gauge("etcd_server_is_learner", "1 if this member is a learner."),
            leader_changes: registry
                .counter("etcd_server_leader_changes_seen_total", "Changes of leader seen."),
            committed: registry
                .gauge("etcd_server_proposals_committed_total", "Newest committed log entry."),
            applied: registry
                .gauge("etcd_server_proposals_applied_total", "Newest applied log entry."),
            failed: registry.counter("etcd_server_proposals_failed_total", "Failed proposals."),
            slow_applies: registry.slow_applies(),
            slow_reads: registry.counter(
                "etcd_server_slow_read_indexes_total",
                "Linearizable reads that were not confirmed in time.",
            ),
            failed_reads: registry.counter(
                "etcd_server_read_indexes_failed_total",
                "Linearizable reads that failed.",
            ),
            late_heartbeats: registry.counter(
                "etcd_server_heartbeat_send_failures_total",
                "Heartbeats of the leader that were not sent in time.",
            ),
            promoted: registry.counter(
                "etcd_server_learner_promote_successes",
                "Number of learner promotion requests that succeeded while this member was the \
                 leader.",
            ),
            not_promoted: registry.counter_vec(
                "etcd_server_learner_promote_failures",
                "Number of learner promotions that failed while this member was the leader.",
                &["Reason"],
            ),
            peers: PeerMetrics::new(registry),
            installing: registry.gauge(
                "etcd_server_snapshot_apply_in_progress_total",
                "1 while a snapshot from the leader is being applied.",
            ),
            pending: registry
                .gauge("etcd_server_proposals_pending", "Proposals that are still pending."),
            requests: Timed::new(registry.request_durations()),
        }
    }

    /// Counts the result of a learner promotion, unless this member is not the leader.
    pub(crate) fn promotion<T>(&self, decided: &Result<T, ChangeError>) {
        match decided {
            Ok(_) => self.promoted.inc(),
            Err(ChangeError::NotLeader) => {}
            Err(error) => self.not_promoted.with_label_values(&[&error.to_string()]).inc(),
        }
    }

    /// Counts a snapshot as being installed for as long as the guard lives.
    pub(crate) fn installing(&self) -> Pending<'_> {
        self.installing.inc();
        Pending(&self.installing)
    }

    /// Records the duration of a proposal. As in etcd, a request that the state machine refused
    /// counts as a success.
    pub(crate) fn requested(&self, kind: usize, name: &str, success: bool, took: Duration) {
        self.requests.observe(kind, &[name], success, took);
    }

    /// Counts one more pending proposal for as long as the guard lives.
    pub(crate) fn pending(&self) -> Pending<'_> {
        self.pending.inc();
        Pending(&self.pending)
    }
}
