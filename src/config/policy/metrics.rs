//! Reads a policy from a member's `/metrics`, where older releases show a part of it too.

use super::{Item, Policy};
use etcd_base::types::go_formats::scan_quoted;

/// A member without a quota shows the largest integer.
const NO_QUOTA: f64 = 9e18;

impl Policy {
    /// Empty unless the page is that of a member that has started.
    pub fn of_metrics(page: &str) -> Self {
        let number = |name: &str| -> Option<f64> {
            let line = page.lines().find(|line| line.split(['{', ' ']).next() == Some(name))?;
            line.rsplit_once(' ')?.1.parse().ok()
        };
        let Some(quota) = number("etcd_server_quota_backend_bytes") else { return Self::default() };
        let is_encrypted = number("etcd_rs_encryption_at_rest").is_some_and(|value| value > 0.0);
        let mut policy = Self::default().with_encryption(is_encrypted);
        let quota = if quota < NO_QUOTA { quota } else { -1.0 };
        policy.set(Item::Quota, &quota.to_string());
        // Releases before 0.18.0 show only whether there is an audit log.
        let audits = number("etcd_rs_audit_lines_total").is_some();
        policy.set(Item::AuditOutput, if audits { Self::FILE } else { Self::UNSET });
        for (item, value) in page.lines().filter_map(setting) {
            policy.set(item, &value);
        }
        policy
    }
}

fn setting(line: &str) -> Option<(Item, String)> {
    let (metric, labels) = line.split_once("{setting=\"")?;
    if !["etcd_rs_setting_info", "etcd_rs_backup_setting_info"].contains(&metric) {
        return None;
    }
    let (name, quoted) = labels.split_once("\",value=")?;
    let (value, _) = scan_quoted(quoted.as_bytes())?;
    Some((Item::named(name)?, String::from_utf8(value).ok()?))
}
