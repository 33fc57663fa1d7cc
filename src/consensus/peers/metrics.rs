//! Peer network metrics, under etcd's names. A peer's series appear when they are first used.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::statistics::RaftStatistics;
use etcd_base::telemetry::metrics::{
    HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry, buckets,
};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::ids::MemberId;
use etcd_state::membership::Members;

/// The lines a minute about one peer. A Go etcd accepts each connection, and closes it at once.
const PRESENCE_LINES: u32 = 20;

#[derive(Clone, Debug)]
pub(crate) struct PeerMetrics {
    sent: IntCounterVec,
    received: IntCounterVec,
    sent_failures: IntCounterVec,
    received_failures: IntCounterVec,
    round_trip: HistogramVec,
    active: IntGaugeVec,
    known: IntGaugeVec,
    disconnected: IntCounterVec,
    /// Signals that a peer has become inactive.
    pub(super) disconnection: Arc<Notify>,
    statistics: Arc<Mutex<RaftStatistics>>,
    pub(super) sending: Transfers,
    pub(super) receiving: Transfers,
}

impl PeerMetrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        let counter = |name, help, label| registry.counter_vec(name, help, &[label]);
        Self {
            sent: counter("etcd_network_peer_sent_bytes_total", "Bytes sent to members.", "To"),
            received: counter(
                "etcd_network_peer_received_bytes_total",
                "Bytes received from members.",
                "From",
            ),
            sent_failures: counter(
                "etcd_network_peer_sent_failures_total",
                "Messages to peers that were lost or timed out.",
                "To",
            ),
            received_failures: counter(
                "etcd_network_peer_received_failures_total",
                "Messages from peers that could not be read.",
                "From",
            ),
            round_trip: registry.histogram_vec(
                "etcd_network_peer_round_trip_time_seconds",
                "Round-trip time of probes to peers.",
                buckets::round_trip(),
                &["To"],
            ),
            active: registry.gauge_vec(
                "etcd_network_active_peers",
                "1 while a member is connected.",
                &["Local", "Remote"],
            ),
            known: registry.gauge_vec(
                "etcd_network_known_peers",
                "1 for each member of the cluster, 0 for one that was removed.",
                &["Local", "Remote"],
            ),
            disconnected: registry.counter_vec(
                "etcd_network_disconnected_peers_total",
                "How often all connections to a member were lost.",
                &["Local", "Remote"],
            ),
            disconnection: Arc::default(),
            statistics: Arc::default(),
            sending: Transfers::new(registry, "send", "To"),
            receiving: Transfers::new(registry, "receive", "From"),
        }
    }

    /// Sets `etcd_network_known_peers` to 1 for every current member and to 0 for removed ones.
    pub(crate) fn known(&self, local: MemberId, members: &Members) {
        let present = members.present().map(|member| (member, 1));
        for (member, known) in present.chain(members.removed().map(|member| (member, 0))) {
            self.known.with_label_values(&[local.to_string(), member.to_string()]).set(known);
        }
    }

    /// The byte counters of one peer. Outgoing connections count every byte; incoming ones count
    /// only message sizes, because only a request identifies its sender.
    pub(super) fn traffic(&self, member: MemberId) -> Traffic {
        let labels = [member.to_string()];
        Traffic {
            sent: self.sent.with_label_values(&labels),
            received: self.received.with_label_values(&labels),
        }
    }

    pub(super) fn message_received(&self, from: MemberId, bytes: usize) {
        self.received.with_label_values(&[&from.to_string()]).inc_by(bytes as u64);
    }

    /// Counts a message to a peer that was lost or timed out.
    pub(super) fn send_failed(&self, to: MemberId) {
        self.statistics.lock().peers.entry(to).or_default().failures += 1;
        self.sent_failures.with_label_values(&[&to.to_string()]).inc();
    }

    /// Counts a malformed message from a peer.
    pub(super) fn receive_failed(&self, from: MemberId) {
        self.received_failures.with_label_values(&[&from.to_string()]).inc();
    }

    /// Records the round-trip time of a probe.
    pub(super) fn round_trip_took(&self, to: MemberId, took: Duration) {
        self.statistics.lock().peers.entry(to).or_default().latency.add(took);
        self.round_trip.with_label_values(&[&to.to_string()]).observe(took.as_secs_f64());
    }

    /// Counts an append request with entries sent to a peer.
    pub(super) fn append_sent(&self, to: MemberId) {
        self.statistics.lock().peers.entry(to).or_default().appends_sent += 1;
    }

    /// Counts an append request with entries received from a leader.
    pub(super) fn append_received(&self) {
        self.statistics.lock().appends_received += 1;
    }

    pub(crate) fn statistics(&self) -> RaftStatistics {
        self.statistics.lock().clone()
    }

    /// Creates the tracker of connections from `local` to `remote`.
    pub(super) fn presence(&self, local: MemberId, remote: MemberId) -> Presence {
        let labels = [local.to_string(), remote.to_string()];
        let active = self.active.with_label_values(&labels);
        Presence {
            contact: Arc::default(),
            quiet: Arc::new(RateLimitedLog::new(PRESENCE_LINES, Duration::from_secs(60))),
            active,
            disconnected: self.disconnected.clone(),
            disconnection: Arc::clone(&self.disconnection),
            labels: Arc::new(labels),
        }
    }
}

/// Counters of the bytes sent to and received from one peer.
#[derive(Clone, Debug)]
pub(super) struct Traffic {
    sent: IntCounter,
    received: IntCounter,
}

impl Traffic {
    pub(super) fn sent(&self, bytes: usize) {
        self.sent.inc_by(bytes as u64);
    }

    pub(super) fn received(&self, bytes: usize) {
        self.received.inc_by(bytes as u64);
    }
}

/// Tracks whether a peer is active, which it is while any connection to it is open.
#[derive(Clone, Debug)]
pub(super) struct Presence {
    contact: Arc<Mutex<Contact>>,
    quiet: Arc<RateLimitedLog>,
    active: IntGauge,
    disconnected: IntCounterVec,
    disconnection: Arc<Notify>,
    labels: Arc<[String; 2]>,
}

#[derive(Debug, Default)]
struct Contact {
    connections: usize,
    /// Since when at least one connection has been open; `None` while there is none.
    since: Option<Instant>,
}

/// Marks one connection to a peer as open until dropped.
#[derive(Debug)]
pub(super) struct Connected(Presence);

impl Presence {
    pub(super) fn connected(&self) -> Connected {
        let mut contact = self.contact.lock();
        contact.connections += 1;
        if contact.since.is_none() {
            contact.since = Some(Instant::now());
            self.active.set(1);
            self.quiet.log(|hidden| {
                tracing::info!("peer-id" = self.remote(), hidden, "peer became active");
            });
        }
        Connected(self.clone())
    }

    /// Since when the peer has been connected without interruption.
    pub(super) fn since(&self) -> Option<Instant> {
        self.contact.lock().since
    }

    pub(super) fn remote(&self) -> &str {
        let [_, remote] = &*self.labels;
        remote
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        let mut contact = self.0.contact.lock();
        contact.connections = contact.connections.saturating_sub(1);
        if contact.connections == 0 {
            contact.since = None;
            self.0.active.set(0);
            self.0.disconnection.notify_one();
            self.0.disconnected.with_label_values(&*self.0.labels).inc();
            self.0.quiet.log(|hidden| {
                tracing::warn!(
                    "peer-id" = self.0.remote(),
                    hidden,
                    "peer became inactive (message send to peer failed)"
                );
            });
        }
    }
}

/// Metrics of snapshot transfers in one direction.
#[derive(Clone, Debug)]
pub(super) struct Transfers {
    running: IntGaugeVec,
    succeeded: IntCounterVec,
    failed: IntCounterVec,
    seconds: HistogramVec,
}

/// A snapshot transfer in progress. Counts as failed if dropped before [`Self::succeeded`].
pub(super) struct Transferring<'a> {
    transfers: &'a Transfers,
    member: String,
    succeeded: bool,
}

impl Transfers {
    fn new(registry: &Registry, direction: &str, label: &str) -> Self {
        let name = |what: &str| format!("etcd_network_snapshot_{direction}_{what}");
        let help = |what: &str| format!("Snapshots, by peer: {what}.");
        Self {
            running: registry.gauge_vec(&name("inflights_total"), &help("in flight"), &[label]),
            succeeded: registry.counter_vec(&name("success"), &help("transferred"), &[label]),
            failed: registry.counter_vec(&name("failures"), &help("failed"), &[label]),
            seconds: registry.histogram_vec(
                &name("total_duration_seconds"),
                &help("duration of the transfer"),
                buckets::defrag(),
                &[label],
            ),
        }
    }

    /// Counts a snapshot transfer as in flight until the guard is dropped.
    pub(super) fn begin(&self, member: MemberId) -> Transferring<'_> {
        let member = member.to_string();
        self.running.with_label_values(&[&member]).inc();
        Transferring { transfers: self, member, succeeded: false }
    }
}

impl Transferring<'_> {
    pub(super) fn succeeded(mut self, took: Duration) {
        self.succeeded = true;
        let labels = [self.member.as_str()];
        self.transfers.succeeded.with_label_values(&labels).inc();
        self.transfers.seconds.with_label_values(&labels).observe(took.as_secs_f64());
    }
}

impl Drop for Transferring<'_> {
    fn drop(&mut self) {
        let labels = [self.member.as_str()];
        self.transfers.running.with_label_values(&labels).dec();
        if !self.succeeded {
            self.transfers.failed.with_label_values(&labels).inc();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: MemberId = MemberId(0xa);
    const TWO: MemberId = MemberId(0xb);

    fn has_line(registry: &Registry, line: &str) -> bool {
        registry.render().lines().any(|shown| shown == line)
    }

    #[test]
    fn peer_series_appear_on_first_use() {
        let registry = Registry::new();
        let metrics = PeerMetrics::new(&registry);
        assert_eq!(registry.render(), "");
        metrics.traffic(TWO).sent(7);
        metrics.receive_failed(TWO);
        assert!(has_line(&registry, "etcd_network_peer_sent_bytes_total{To=\"b\"} 7"));
        assert!(has_line(&registry, "etcd_network_peer_received_failures_total{From=\"b\"} 1"));
        assert!(!registry.render().contains("round_trip"));
        metrics.round_trip_took(TWO, Duration::from_micros(150));
        let bucket = "etcd_network_peer_round_trip_time_seconds_bucket{To=\"b\",le=\"0.0002\"} 1";
        assert!(has_line(&registry, bucket), "{}", registry.render());
    }

    #[test]
    fn a_peer_is_active_while_any_connection_is_open() {
        let registry = Registry::new();
        let presence = PeerMetrics::new(&registry).presence(ONE, TWO);
        let active =
            |now: u32| format!("etcd_network_active_peers{{Local=\"a\",Remote=\"b\"}} {now}");
        let first = presence.connected();
        let second = presence.connected();
        drop(first);
        assert!(has_line(&registry, &active(1)));
        assert!(!registry.render().contains("disconnected"));
        drop(second);
        assert!(has_line(&registry, &active(0)));
        let lost = "etcd_network_disconnected_peers_total{Local=\"a\",Remote=\"b\"} 1";
        assert!(has_line(&registry, lost));
    }

    #[test]
    fn a_dropped_snapshot_transfer_counts_as_failed() {
        let registry = Registry::new();
        let metrics = PeerMetrics::new(&registry);
        let first = metrics.sending.begin(TWO);
        assert!(has_line(&registry, "etcd_network_snapshot_send_inflights_total{To=\"b\"} 1"));
        drop(first);
        metrics.sending.begin(TWO).succeeded(Duration::from_secs(1));
        assert!(has_line(&registry, "etcd_network_snapshot_send_inflights_total{To=\"b\"} 0"));
        assert!(has_line(&registry, "etcd_network_snapshot_send_failures{To=\"b\"} 1"));
        assert!(has_line(&registry, "etcd_network_snapshot_send_success{To=\"b\"} 1"));
    }
}
