//! Metrics and log lines of the quotas of prefixes. Only prefixes that have a quota are labels.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;

use crate::limits::Exceeded;
use crate::published::Published;
use etcd_base::telemetry::metrics::{IntCounterVec, IntGaugeVec, Registry};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::go_formats::escape;

const REFUSED: &str = "refused";
const LOGGED: &str = "logged";
const LOG_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct QuotaMetrics {
    quota: IntGaugeVec,
    used: IntGaugeVec,
    exceeded: IntCounterVec,
    /// The prefixes that have series.
    labels: Mutex<BTreeSet<String>>,
    log: RateLimitedLog,
}

impl QuotaMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        Self {
            quota: registry.gauge_vec(
                "etcd_rs_limit_quota_bytes",
                "The quota of a prefix, in bytes.",
                &["prefix"],
            ),
            used: registry.gauge_vec(
                "etcd_rs_limit_quota_used_bytes",
                "Bytes of the keys and current values below a prefix that has a quota.",
                &["prefix"],
            ),
            exceeded: registry.counter_vec(
                "etcd_rs_limit_quota_exceeded_total",
                "Number of write requests to this member that exceeded the storage quota of a key \
                 prefix.",
                &["prefix", "action"],
            ),
            labels: Mutex::default(),
            log: RateLimitedLog::once_in(LOG_INTERVAL),
        }
    }

    /// Sets the gauges, and removes the series of deleted quotas.
    pub(crate) fn refresh(&self, state: &Published) {
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let mut labels = self.labels.lock();
        let mut current = BTreeSet::new();
        for quota in state.limits.quotas().iter() {
            let label = escape(quota.prefix());
            let prefix = label.as_str();
            self.quota.with_label_values(&[prefix]).set(signed(quota.limit.quota_bytes));
            self.used.with_label_values(&[prefix]).set(signed(state.root.live_bytes(&quota.range)));
            // Prometheus misses the first increase of a series that does not begin at zero.
            for action in [REFUSED, LOGGED] {
                self.exceeded.with_label_values(&[prefix, action]);
            }
            current.insert(label);
        }
        for prefix in labels.difference(&current).map(String::as_str) {
            // Removing fails only for a series that was never made.
            let _ = self.quota.remove_label_values(&[prefix]);
            let _ = self.used.remove_label_values(&[prefix]);
            for action in [REFUSED, LOGGED] {
                let _ = self.exceeded.remove_label_values(&[prefix, action]);
            }
        }
        *labels = current;
    }

    pub(crate) fn count(&self, exceeded: &Exceeded, user: &str) {
        let prefix = escape(&exceeded.prefix);
        let action = if exceeded.log_only { LOGGED } else { REFUSED };
        self.log.log(|suppressed| {
            tracing::warn!(
                prefix,
                action,
                user = escape(user.as_bytes()),
                "quota-bytes" = exceeded.quota_bytes,
                "needed-bytes" = exceeded.needed_bytes,
                suppressed,
                "a write exceeds the quota of its prefix"
            );
        });
        let mut labels = self.labels.lock();
        self.exceeded.with_label_values(&[prefix.as_str(), action]).inc();
        labels.insert(prefix);
    }
}
