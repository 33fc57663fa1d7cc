//! Metrics of the state machine, under etcd's names.

mod disk;
mod last_backup;
mod quotas;
mod work;

use std::sync::Arc;
use std::time::Duration;

pub(super) use disk::DiskMetrics;
use last_backup::BackupMetric;
use quotas::QuotaMetrics;
use work::OperationCounters;
pub use work::Ranges;
pub(super) use work::{OpCounts, OpTotals};

use super::alarm::Alarms;
use super::mvcc::recent_events::RevisionEvents;
use super::outcome::Outcome;
use super::published::Published;
use super::request_text::{KINDS, kind};
use super::response::Response;
use etcd_base::telemetry::metrics::{
    Histogram, IntCounter, IntGauge, IntGaugeVec, Registry, Timed, buckets,
};
use etcd_base::types::ids::MemberId;
use etcd_proto::etcdserverpb::AlarmType;
use etcd_proto::internal::Request;
use etcd_proto::mvccpb::event::EventType;

pub(super) struct Metrics {
    applies: Timed<KINDS>,

    alarms: IntGaugeVec,
    pub(super) disk: DiskMetrics,
    pub(super) last_backup: BackupMetric,
    pub(super) quotas: QuotaMetrics,
    puts: IntCounter,
    put_bytes: IntGauge,
    works: OperationCounters,
    ranges: Timed<1>,
    keys: IntGauge,
    revision: IntGauge,
    auth_revision: IntGauge,
    compact_revision: IntGauge,
    compaction: Compaction,
    leases: Leases,
    hash: Histogram,
    hash_revision: Histogram,
}

struct Compaction {
    index_step: Histogram,
    total: Histogram,
    last: IntGauge,
}

struct Leases {
    granted: IntCounter,
    revoked: IntCounter,
    ttl: Histogram,
}

impl Metrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let counter = |name: &str, help: &str| registry.counter(name, help);
        let gauge = |name: &str, help: &str| registry.gauge(name, help);
        Self {
            applies: Timed::new(registry.histogram_vec(
                "etcd_server_apply_duration_seconds",
                "How long applying a request took, in seconds, without the commit.",
                buckets::apply(),
                &["version", "op", "success"],
            )),

            alarms: registry.gauge_vec(
                "etcd_debugging_server_alarms",
                "1 while a member has an alarm of this type raised, 0 once it is disarmed.",
                &["server_id", "alarm_type"],
            ),
            disk: DiskMetrics::new(registry),
            last_backup: BackupMetric::new(registry),
            quotas: QuotaMetrics::new(registry),
            puts: counter("etcd_mvcc_put_total", "Keys put by this member."),
            put_bytes: gauge(
                "etcd_debugging_mvcc_total_put_size_in_bytes",
                "Bytes of keys and values put by this member.",
            ),
            works: OperationCounters::new(registry),
            ranges: Timed::new(registry.histogram_vec(
                "etcd_server_range_duration_seconds",
                "How long reading a range took, in seconds.",
                buckets::apply(),
                &["success"],
            )),
            keys: gauge("etcd_debugging_mvcc_keys_total", "Keys that exist now."),
            revision: gauge("etcd_debugging_mvcc_current_revision", "The store's revision."),
            auth_revision: gauge(
                "etcd_debugging_auth_revision",
                "Counts the changes of users and roles.",
            ),
            compact_revision: gauge(
                "etcd_debugging_mvcc_compact_revision",
                "The compacted revision.",
            ),
            compaction: Compaction::new(registry),
            leases: Leases::new(registry),
            hash: registry.histogram(
                "etcd_mvcc_hash_duration_seconds",
                "How long hashes over the whole store took, in seconds.",
                buckets::hash(),
            ),
            hash_revision: registry.histogram(
                "etcd_mvcc_hash_rev_duration_seconds",
                "How long hashes over the store up to a revision took, in seconds.",
                buckets::hash(),
            ),
        }
    }

    /// Records a request's outcome and its apply time, excluding the commit.
    pub(super) fn applied(&self, request: &Request, outcome: &Outcome, took: Duration) {
        if let Some(op) = &request.op {
            let (position, name) = kind(op);
            self.applies.observe(position, &["v3", name], outcome.result.is_ok(), took);
        }
        match &outcome.result {
            Ok(Response::LeaseGrant(grant)) => {
                self.leases.granted.inc();
                self.leases.ttl.observe(grant.ttl as f64);
            }
            Ok(Response::LeaseRevoke(_)) => self.leases.revoked.inc(),
            _ => {}
        }
    }

    /// Counts the puts, bytes and other operations of a committed batch.
    pub(super) fn events(&self, batches: &[Arc<RevisionEvents>], op_totals: &OpTotals) {
        let mut puts = 0;
        let mut bytes = 0;
        for event in batches.iter().flat_map(|batch| &batch.events) {
            if event.r#type != EventType::Delete as i32 {
                puts += 1;
                bytes += event.kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
            }
        }
        self.puts.inc_by(puts);
        self.put_bytes.add(bytes.cast_signed() as i64);
        self.works.count(op_totals);
    }

    /// Updates the alarm gauges after the set of alarms has changed from `before` to `now`.
    pub(super) fn alarms(&self, before: &Alarms, now: &Alarms) {
        let all = |alarms: &Alarms| alarms.list(AlarmType::None);
        for alarm in all(before).into_iter().chain(all(now)) {
            let labels = [&MemberId(alarm.member_id).to_string(), alarm.alarm().as_str_name()];
            let is_raised = now.is_raised(alarm.member_id, alarm.alarm());
            self.alarms.with_label_values(&labels).set(i64::from(is_raised));
        }
    }

    /// Updates the gauges from a newly published state.
    pub(super) fn published(&self, state: &Published) {
        self.keys.set(state.root.len().cast_signed());
        self.revision.set(state.revision);
        self.auth_revision.set(state.auth.revision().cast_signed());
        self.compact_revision.set(state.compacted.max(0));
        self.disk.in_use(state.live);
    }

    pub(super) fn read(&self, work: OpCounts) {
        let mut op_totals = OpTotals::default();
        op_totals.add(work);
        self.works.count(&op_totals);
    }

    /// Counts a Range request and records its duration.
    pub(super) fn range(&self, success: bool, took: Duration) {
        self.read(OpCounts { ranges: 1, ..OpCounts::default() });
        self.ranges.observe(0, &[], success, took);
    }

    pub(super) fn compaction_index_step(&self, took: Duration) {
        self.compaction.index_step.observe(took.as_secs_f64() * 1000.0);
    }

    /// Records a finished compaction; `now` is its end as Unix time.
    pub(super) fn compaction(&self, took: Duration, now: Duration) {
        self.compaction.total.observe(took.as_secs_f64() * 1000.0);
        self.compaction.last.set(now.as_secs().cast_signed());
    }

    pub(super) fn hashed(&self, took: Duration) {
        self.hash.observe(took.as_secs_f64());
    }

    pub(super) fn hashed_revision(&self, took: Duration) {
        self.hash_revision.observe(took.as_secs_f64());
    }
}

impl Compaction {
    fn new(registry: &Registry) -> Self {
        Self {
            index_step: registry.histogram(
                "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
                "How long each step of an index compaction took, in milliseconds.",
                buckets::compaction_pause_ms(0.5, 14),
            ),
            total: registry.histogram(
                "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                "How long compactions took from first to last step, in milliseconds.",
                buckets::compaction_total_ms(),
            ),
            last: registry.gauge(
                "etcd_debugging_mvcc_db_compaction_last",
                "When the last compaction ended, in Unix seconds; 0 if no compaction has run \
                 since startup.",
            ),
        }
    }
}

impl Leases {
    fn new(registry: &Registry) -> Self {
        Self {
            granted: registry.counter("etcd_debugging_lease_granted_total", "Leases granted."),
            revoked: registry.counter("etcd_debugging_lease_revoked_total", "Leases revoked."),
            ttl: registry.histogram(
                "etcd_debugging_lease_ttl_total",
                "Times to live of granted leases, in seconds.",
                buckets::lease_ttl(),
            ),
        }
    }
}
