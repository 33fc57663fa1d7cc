//! The agent's metrics and messages.

use std::fmt::Display;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::archive::names::Time;
use crate::telemetry::metrics::{IntCounter, IntCounterVec, IntGauge, Registry};

/// The interval at which a persistent failure is reported again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The minimum interval between reports of failures with different messages.
const MIN_INTERVAL: Duration = Duration::from_secs(2);

/// A log message or progress report of an agent.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    Info(&'a str),
    Warning(&'a str),
    /// The archive restores every revision from this one up to the present.
    Restorable(i64),
    /// A snapshot is being downloaded from the cluster.
    Receives {
        bytes: u64,
        all: u64,
    },
    /// A snapshot is being uploaded to the store.
    Uploads {
        bytes: u64,
        all: u64,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    Cluster,
    Store,
    Snapshot,
    Prune,
}

impl Operation {
    const ALL: [Self; 4] = [Self::Cluster, Self::Store, Self::Snapshot, Self::Prune];

    const fn label(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Store => "store",
            Self::Snapshot => "snapshot",
            Self::Prune => "prune",
        }
    }
}

/// The last reported failure of an operation.
struct Failure {
    text: String,
    reported: Instant,
    is_over: bool,
}

pub struct Monitor {
    report: Box<dyn Fn(Event<'_>) + Send + Sync>,
    registry: Registry,
    pub(super) active: IntGauge,
    pub(super) timelines: IntCounter,
    pub(super) received: IntGauge,
    lag: IntGauge,
    revision: IntGauge,
    last_success: IntGauge,
    last_snapshot: IntGauge,
    spool: IntGauge,
    failures: IntCounterVec,
    /// The time up to which all changes are uploaded (initially the agent's start), and the instant
    /// at which it was noted. The lag is measured from that instant, so changes of the system clock
    /// do not affect it.
    stored: Mutex<(Time, Instant)>,
    failed: Mutex<[Option<Failure>; 4]>,
}

impl Monitor {
    pub fn new(registry: &Registry, report: impl Fn(Event<'_>) + Send + Sync + 'static) -> Self {
        let gauge = |name, help| registry.gauge(name, help);
        let failures = registry.counter_vec(
            "etcd_rs_archive_failures_total",
            "Failed attempts of the archive agent, which it repeats.",
            &["operation"],
        );
        for operation in Operation::ALL {
            failures.with_label_values(&[operation.label()]);
        }
        Self {
            report: Box::new(report),
            registry: registry.clone(),
            active: gauge("etcd_rs_archive_active", "1 if this agent writes the archive, else 0."),
            timelines: registry.counter(
                "etcd_rs_archive_timelines_started_total",
                "Timelines that this agent began because the last one could not go on.",
            ),
            received: gauge(
                "etcd_rs_archive_received_revision",
                "The newest revision that this agent has read; the spool holds what the store lacks.",
            ),
            lag: gauge(
                "etcd_rs_archive_lag_seconds",
                "Seconds since the time up to which the archive has every change.",
            ),
            revision: gauge("etcd_rs_archive_revision", "The newest revision in the archive."),
            last_success: gauge(
                "etcd_rs_archive_last_success_timestamp_seconds",
                "The time up to which the archive has every change.",
            ),
            last_snapshot: gauge(
                "etcd_rs_archive_last_snapshot_timestamp_seconds",
                "The time of the timeline's newest snapshot; 0 without one, and on standby.",
            ),
            spool: gauge("etcd_rs_archive_spool_bytes", "Bytes that wait for the store."),
            failures,
            stored: Mutex::new((Time::now(), Instant::now())),
            failed: Mutex::default(),
        }
    }

    /// The metrics in Prometheus' text format.
    pub fn render(&self) -> String {
        let (time, noted) = *self.stored.lock();
        let lag = Time::now().since(time).max(noted.elapsed());
        self.lag.set(lag.as_secs().cast_signed());
        self.registry.render()
    }

    pub(super) fn report(&self, event: Event<'_>) {
        (self.report)(event);
    }

    pub(super) fn info(&self, text: &str) {
        self.report(Event::Info(text));
    }

    pub(super) fn warn(&self, text: &str) {
        self.report(Event::Warning(text));
    }

    pub(super) fn stored(&self, revision: i64, time: Time) {
        self.revision.set(revision);
        let mut stored = self.stored.lock();
        if time > Time(0) && time != stored.0 {
            *stored = (time, Instant::now());
            self.last_success.set(time.0 / 1000);
        }
    }

    pub(super) fn has_snapshot(&self, time: Time) {
        self.last_snapshot.set(time.0 / 1000);
    }

    pub(super) fn spooled(&self, bytes: u64) {
        self.spool.set(bytes.cast_signed());
    }

    pub(super) fn failed(&self, operation: Operation, error: &dyn Display) {
        self.failures.with_label_values(&[operation.label()]).inc();
        let (text, mut failed) = (error.to_string(), self.failed.lock());
        let last = &mut failed[operation as usize];
        let is_recent = |last: &Failure| {
            last.reported.elapsed() < if last.text == text { REPEAT_INTERVAL } else { MIN_INTERVAL }
        };
        if !last.as_ref().is_some_and(is_recent) {
            self.warn(&text);
            *last = Some(Failure { text, reported: Instant::now(), is_over: false });
        }
    }

    pub(super) fn succeeded(&self, operation: Operation) {
        if let Some(last) = &mut self.failed.lock()[operation as usize]
            && !std::mem::replace(&mut last.is_over, true)
        {
            self.info(&format!("{} requests succeed again", operation.label()));
        }
    }
}
