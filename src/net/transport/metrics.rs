//! Prometheus metrics of connections, TLS handshakes and certificates.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use super::events::CertificateEvents;
use super::refusals::Counters;
use super::tls::client_expiry::ClientExpiries;
use etcd_base::telemetry::metrics::{
    HistogramVec, IntCounterVec, IntGauge, IntGaugeVec, Registry, buckets,
};
use etcd_base::types::clock::unix_time;
use etcd_base::types::transition::OldExpiry;
use etcd_base::types::url::Url;

/// The metrics of all listeners of a member; clones share them.
#[derive(Clone)]
pub struct Metrics {
    pub(super) connections: IntGaugeVec,
    pub(super) handshakes: IntCounterVec,
    pub(super) handshake_failures: IntCounterVec,
    pub(super) handshake_seconds: HistogramVec,
    pub(super) reloads: IntCounterVec,
    pub(super) generation: IntGauge,
    pub(super) not_after: IntGaugeVec,
    pub(super) overdue: IntGaugeVec,
    pub(super) exposed: IntGaugeVec,
    pub(super) revoked: IntCounterVec,
    pub(super) clients: ClientExpiries,
    pub(super) refusals: Arc<Counters>,
    plaintext: IntGaugeVec,
    /// What is counted about certificates is also reported here, one event at a time.
    pub events: CertificateEvents,
}

impl Metrics {
    /// Registers the metrics, or reuses them if the registry has them already.
    pub fn new(registry: &Registry) -> Self {
        let reloads = registry.counter_vec(
            "etcd_rs_tls_reload_total",
            "The total number of times TLS files were read again, by result.",
            &["result"],
        );
        // Start the success and failure series at zero: Prometheus sees no increase in a counter
        // that first appears as 1.
        for result in ["success", "failure"] {
            reloads.with_label_values(&[result]);
        }
        Self {
            connections: registry.gauge_vec(
                "etcd_rs_network_connections",
                "The number of open connections by listener.",
                &["listener"],
            ),
            handshakes: registry.counter_vec(
                "etcd_rs_tls_handshakes_total",
                "The total number of successful TLS handshakes, by listener and key exchange group.",
                &["listener", "group"],
            ),
            handshake_failures: registry.counter_vec(
                "etcd_rs_tls_handshake_failures_total",
                "The total number of TLS handshakes that failed, by listener and reason.",
                &["listener", "reason"],
            ),
            handshake_seconds: registry.histogram_vec(
                "etcd_rs_tls_handshake_seconds",
                "The duration of successful TLS handshakes in seconds, by listener.",
                buckets::disk(),
                &["listener"],
            ),
            reloads,
            refusals: Counters::new(registry),
            events: CertificateEvents::default(),
            generation: registry.gauge(
                "etcd_rs_tls_generation",
                "The number of TLS credential sets loaded since start.",
            ),
            overdue: registry.gauge_vec(
                "etcd_rs_tls_certificate_overdue_timestamp_seconds",
                "The Unix time after which a certificate or CA in use is overdue for renewal.",
                &["file", "kind"],
            ),
            not_after: registry.gauge_vec(
                "etcd_rs_tls_certificate_not_after_timestamp_seconds",
                "The Unix time at which a certificate, CA or revocation list in use expires.",
                &["file", "kind"],
            ),
            exposed: registry.exposed_keys(),
            revoked: registry.counter_vec(
                "etcd_rs_tls_revoked_connections_total",
                "The total number of connections closed because their certificate was revoked, by \
                 listener.",
                &["listener"],
            ),
            clients: ClientExpiries::new(registry),
            plaintext: registry.gauge_vec(
                "etcd_rs_network_plaintext_listeners",
                "The number of unencrypted listeners that other machines can reach, by listener.",
                &["listener"],
            ),
        }
    }

    /// Recomputes the gauges for the expiry of client certificates; call it periodically.
    pub fn update_client_expiry(&self) {
        self.clients.update(Instant::now(), unix_time());
    }

    /// Shows the expiries `now` of a transition's old files, in place of those from `before`.
    pub fn replace_old_expiries(&self, before: &BTreeSet<OldExpiry>, now: &BTreeSet<OldExpiry>) {
        for expiry in before.difference(now) {
            let file = expiry.file.display().to_string();
            for gauge in [&self.not_after, &self.overdue] {
                let _absent = gauge.remove_label_values(&[file.as_str(), expiry.kind()]);
            }
        }
        for expiry in now {
            let file = expiry.file.display().to_string();
            let labels = [file.as_str(), expiry.kind()];
            self.not_after.with_label_values(&labels).set(expiry.not_after);
            self.overdue.with_label_values(&labels).set(expiry.schedule().overdue_at());
        }
    }

    /// Sets the gauge of a listener's plaintext URLs that other machines can reach.
    pub fn set_plaintext(&self, listener: &str, urls: &[Url]) {
        let open = urls.iter().filter(|url| !url.scheme.is_tls() && !url.is_local()).count();
        let gauge = self.plaintext.with_label_values(&[listener]);
        gauge.set(i64::try_from(open).unwrap_or(i64::MAX));
    }
}
