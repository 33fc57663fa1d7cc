//! Reads a policy from a member's `/metrics`.

use super::{Item, Policy};
use etcd_base::telemetry::metrics::Metrics;

/// A member without a quota shows the largest integer.
const NO_QUOTA: f64 = 9e18;
const SETTINGS: [&str; 2] = ["etcd_rs_setting_info", "etcd_rs_backup_setting_info"];

impl Policy {
    /// Empty unless the page is that of a member that has started.
    pub fn of_metrics(page: &str) -> Self {
        let metrics = Metrics::parse(page);
        let Some(quota) = metrics.value("etcd_server_quota_backend_bytes") else {
            return Self::default();
        };
        let is_encrypted = metrics.is_set("etcd_rs_encryption_at_rest");
        let mut policy = Self::default().with_encryption(is_encrypted);
        let quota = if quota < NO_QUOTA { quota } else { -1.0 };
        policy.set(Item::Quota, &quota.to_string());
        let is_go_etcd = !metrics.0.iter().any(|sample| sample.name.starts_with("etcd_rs_"));
        if is_go_etcd {
            policy.set(Item::AuditOutput, Self::UNSET);
        }
        for sample in metrics.0.iter().filter(|sample| SETTINGS.contains(&sample.name.as_str())) {
            if let Some(item) = Item::named(sample.label("setting")) {
                policy.set(item, sample.label("value"));
            }
        }
        policy
    }
}
