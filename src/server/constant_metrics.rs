//! The metrics that say what a member runs, and with which settings.

use std::path::Path;

use etcd_base::memory;
use etcd_base::telemetry::logging::is_reopen_failing;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::version::{OURS, commit};
use etcd_config::policy::Item;
use etcd_config::{Config, Policy, Service};

/// The metrics registry, with the constant metrics for version and feature gates.
pub(super) fn registry(config: &Config) -> Registry {
    let registry = Registry::new();
    registry.watch_process();
    memory::register_metrics(&registry);
    let help = "1 if the last reload could not reopen a log file; otherwise 0.";
    registry.refreshed_gauge_vec("etcd_rs_log_reopen_failing", help, &[], |failing| {
        failing.with_label_values::<&str>(&[]).set(is_reopen_failing().into());
    });
    let version = config.member.emulated_version.release();
    registry.fact("etcd_server_version", "Which version is running.", "server_version", version);
    let help = "The version and commit of this implementation. Always 1.";
    let build = registry.gauge_vec("etcd_rs_build_info", help, &["version", "commit"]);
    build.with_label_values(&[OURS, commit()]).set(1);
    let help = "Whether or not a feature is enabled. 1 is enabled, 0 is not.";
    let enabled = registry.gauge_vec("etcd_server_feature_enabled", help, &["name", "stage"]);
    for gate in &config.features.gates {
        enabled.with_label_values(&[gate.name, gate.stage]).set(i64::from(gate.on));
    }
    registry
}

pub(super) fn register_settings(config: &Config, compacts_near_quota: bool, registry: &Registry) {
    let help = "The settings that should be the same on all members. Always 1.";
    let settings = registry.gauge_vec("etcd_rs_setting_info", help, &["setting", "value"]);
    for (name, value) in shared_settings(config, compacts_near_quota) {
        settings.with_label_values(&[name, &value]).set(1);
    }
    // The master key and the quota have metrics of their own.
    for (item, value) in Policy::of_config(config).values() {
        if item == Item::Retention || Item::AUDIT.contains(&item) {
            settings.with_label_values(&[item.name(), value]).set(1);
        }
    }
    register_backup_settings(registry);
    if config.cluster.standby {
        registry.gauge("etcd_rs_standby", "1 on a member with --standby.").set(1);
    }
    if config.cluster.force_new {
        let help = "1 on a member that was started with --force-new-cluster.";
        registry.gauge("etcd_rs_force_new_cluster", help).set(1);
    }
    if config.statefulset.is_on() {
        settings.with_label_values(&["statefulset", &config.statefulset.name]).set(1);
    }
}

/// These change without a restart of the member.
fn register_backup_settings(registry: &Registry) {
    let unit_path = std::env::var("SYSTEMD_UNIT_PATH").ok();
    let Some(unit) = Service::find_unit(Policy::BACKUP_UNIT, unit_path.as_deref()) else { return };
    let name = "etcd_rs_backup_setting_info";
    let help = "The settings of this machine's etcd-backup.service. Always 1.";
    registry.refreshed_gauge_vec(name, help, &["setting", "value"], move |settings| {
        let policy = Policy::of_backup_unit(&unit, Path::new(Policy::BACKUP_NOTE));
        for (item, value) in policy.values() {
            settings.with_label_values(&[item.name(), value]).set(1);
        }
    });
}

/// Further settings that `etcdctl doctor` compares between members.
fn shared_settings(config: &Config, compacts_near_quota: bool) -> [(&'static str, String); 8] {
    let member = &config.member;
    [
        ("client-cert-auth", config.client_tls.verifies_callers().to_string()),
        ("compact-near-quota", compacts_near_quota.to_string()),
        ("election-timeout", member.election_timeout.as_millis().to_string()),
        ("enable-v2", member.enable_v2.to_string()),
        ("heartbeat-interval", member.heartbeat_interval.as_millis().to_string()),
        ("max-request-bytes", member.max_request_bytes.to_string()),
        ("max-txn-ops", member.max_txn_ops.to_string()),
        ("peer-client-cert-auth", config.peer_tls.verifies_callers().to_string()),
    ]
}
