//! The metric of the cluster's newest backup, from which doctor reads it.

use parking_lot::Mutex;

use crate::membership::LastBackup;
use etcd_base::telemetry::metrics::{IntGaugeVec, Registry};

pub(crate) struct BackupMetric {
    time: IntGaugeVec,
    shown: Mutex<Option<LastBackup>>,
}

impl BackupMetric {
    pub(super) fn new(registry: &Registry) -> Self {
        let time = registry.gauge_vec(
            "etcd_rs_last_backup_timestamp_seconds",
            "Unix time of the cluster's newest backup. The labels show the source member and the \
             backup's location.",
            &["member", "location"],
        );
        Self { time, shown: Mutex::default() }
    }

    pub(crate) fn show(&self, backup: Option<LastBackup>) {
        let mut shown = self.shown.lock();
        if *shown == backup {
            return;
        }
        self.time.reset();
        if let Some(LastBackup { time, member, location }) = &backup {
            self.time.with_label_values(&[member.to_string().as_str(), location]).set(*time);
        }
        *shown = backup;
    }
}
