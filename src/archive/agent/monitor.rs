//! The agent's health, metrics and messages.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::ArchiveError;
use crate::moment::display_length;
use crate::names::{Heartbeat, Time, UNCHECKED};
use etcd_base::telemetry::metrics::{IntCounter, IntCounterVec, IntGauge, Registry};

/// The interval at which a persistent failure is reported again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The minimum interval between reports of failures with different messages.
const MIN_INTERVAL: Duration = Duration::from_secs(2);
/// The agent ends once a refusal has lasted this long, and has come this often.
const MAX_REFUSAL: Duration = Duration::from_secs(10);
const MIN_REFUSALS: u32 = 3;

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

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    Cluster,
    /// The poll with this number, of those in `metadata`.
    Poll(usize),
    /// The poll for hashes, which a restore does not need.
    Hash,
    /// The poll for the trust and the policy, without which the data can still be restored.
    Attachments,
    /// The look at the members' backup keys, without which the known keys stay in use.
    Keys,
    Standby,
    /// Reading or writing the heartbeat.
    Heartbeat,
    /// Writing a segment.
    Upload,
    Store,
    Settings,
    Snapshot,
    Prune,
    Merge,
}

impl Operation {
    const LABELS: [&str; 5] = ["cluster", "store", "snapshot", "prune", "merge"];

    const fn label(self) -> &'static str {
        match self {
            Self::Cluster
            | Self::Poll(_)
            | Self::Hash
            | Self::Attachments
            | Self::Keys
            | Self::Standby => "cluster",
            Self::Heartbeat | Self::Upload | Self::Store | Self::Settings => "store",
            Self::Snapshot => "snapshot",
            Self::Prune => "prune",
            Self::Merge => "merge",
        }
    }
}

/// The last failure of an operation.
#[derive(Default)]
struct Failure {
    text: String,
    /// The text that was last reported, and when.
    reported: Option<(String, Instant)>,
    /// A warning was the last message about this operation.
    is_announced: bool,
    is_over: bool,
    /// When the first refusal since the last success came, and how many there were.
    refusals: Option<(Instant, u32)>,
}

struct State {
    /// The newest time that can be restored (initially the agent's start), and the instant at which
    /// it was noted. The lag is measured from that instant, so changes of the system clock do not
    /// affect it.
    restorable: (Time, Instant),
    /// Why no snapshot leads to the newest changes.
    obstacle: Option<String>,
    failures: BTreeMap<Operation, Failure>,
    /// The sequence number of the newest attachments, and when the cluster last had them.
    attachments: Option<(u64, Time)>,
}

impl State {
    /// Why the changes that reach the store are not enough to restore the present.
    fn obstacle(&self) -> Option<&str> {
        let mut failures = self.failures.iter().filter(|(operation, failure)| {
            !failure.is_over && matches!(operation, Operation::Poll(_) | Operation::Standby)
        });
        failures.next().map(|(_, failure)| failure.text.as_str()).or(self.obstacle.as_deref())
    }

    /// Why the last attempt at an operation failed, if it did.
    fn failure(&self, operation: Operation) -> Option<&str> {
        let failure = self.failures.get(&operation).filter(|failure| !failure.is_over);
        failure.map(|failure| failure.text.as_str())
    }

    /// Why new changes do not reach the store, or cannot be restored from it.
    fn problem(&self) -> Option<&str> {
        self.failure(Operation::Upload).or(self.obstacle())
    }

    fn lag(&self) -> Duration {
        Time::now().since(self.restorable.0).max(self.restorable.1.elapsed())
    }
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
    is_restorable: IntGauge,
    is_healthy: IntGauge,
    state: Mutex<State>,
    /// Why the agent must end.
    fatal: watch::Sender<Option<String>>,
}

impl Monitor {
    pub fn new(registry: &Registry, report: impl Fn(Event<'_>) + Send + Sync + 'static) -> Self {
        let gauge = |name, help| registry.gauge(name, help);
        let failures = registry.counter_vec(
            "etcd_rs_archive_failures_total",
            "Failed operations of the archive agent. The agent retries each operation.",
            &["operation"],
        );
        for label in Operation::LABELS {
            failures.with_label_values(&[label]);
        }
        Self {
            report: Box::new(report),
            registry: registry.clone(),
            active: gauge(
                "etcd_rs_archive_active",
                "1 if this archive agent is the active agent, which writes to the archive; \
                 otherwise 0.",
            ),
            timelines: registry.counter(
                "etcd_rs_archive_timelines_started_total",
                "Number of times that this archive agent could not continue the archived sequence \
                 of changes, and started a new sequence (timeline).",
            ),
            received: gauge(
                "etcd_rs_archive_received_revision",
                "The newest revision that this agent has read; the revision may not have been \
                 uploaded yet.",
            ),
            lag: gauge(
                "etcd_rs_archive_lag_seconds",
                "Age of the archive's latest restore point, in seconds.",
            ),
            revision: gauge("etcd_rs_archive_revision", "The newest revision in the archive."),
            last_success: gauge(
                "etcd_rs_archive_last_success_timestamp_seconds",
                "Unix time of the archive's latest restore point.",
            ),
            last_snapshot: gauge(
                "etcd_rs_archive_last_snapshot_timestamp_seconds",
                "Unix time of the newest archived snapshot of the running cluster. The value is 0 \
                 if there is no snapshot, or if another archive agent is active.",
            ),
            spool: gauge(
                "etcd_rs_archive_spool_bytes",
                "Bytes waiting to be uploaded to the archive.",
            ),
            failures,
            is_restorable: gauge(
                "etcd_rs_archive_restorable",
                "1 if the archive has a snapshot and all later changes, so that newly archived \
                 changes can be restored; otherwise 0.",
            ),
            is_healthy: gauge(
                "etcd_rs_archive_healthy",
                "1 if the agent's /health responds with 200, else 0.",
            ),
            state: Mutex::new(State {
                restorable: (Time::now(), Instant::now()),
                obstacle: Some(UNCHECKED.to_owned()),
                failures: BTreeMap::new(),
                attachments: None,
            }),
            fatal: watch::Sender::new(None),
        }
    }

    /// The metrics in Prometheus' text format.
    pub fn render(&self, max_lag: Duration) -> String {
        self.is_healthy.set(self.check_health(max_lag).is_ok().into());
        let state = self.state.lock();
        self.lag.set(state.lag().as_secs().cast_signed());
        self.is_restorable.set(state.obstacle().is_none().into());
        drop(state);
        self.registry.render()
    }

    /// Fails unless the store takes the agent's writes, and the cluster as it was `max_lag` ago, or
    /// later, can be restored.
    pub fn check_health(&self, max_lag: Duration) -> Result<(), String> {
        let state = self.state.lock();
        match (state.failure(Operation::Heartbeat).or(state.problem()), state.lag()) {
            (Some(obstacle), _) => Err(obstacle.to_owned()),
            (None, lag) if lag > max_lag => {
                Err(format!("changes from the last {} cannot be restored", display_length(lag)))
            }
            _ => Ok(()),
        }
    }

    /// Whether a stop would lose nothing: the store takes writes, and no more than the changes of
    /// the last `max_lag` wait for it.
    pub fn is_safe_to_stop(&self, max_lag: Duration) -> bool {
        let state = self.state.lock();
        let failure = state.failure(Operation::Heartbeat).or(state.failure(Operation::Upload));
        failure.is_none() && (self.spool.get() == 0 || state.lag() <= max_lag)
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

    /// Notes that the store has every change up to a revision and a time.
    pub(super) fn stored(&self, revision: i64, time: Time) {
        self.revision.set(revision);
        if self.state.lock().obstacle().is_none() {
            self.restorable_until(time);
        }
    }

    pub(super) fn restorable_until(&self, time: Time) {
        let mut state = self.state.lock();
        if time > Time(0) && time != state.restorable.0 {
            state.restorable = (time, Instant::now());
            self.last_success.set(time.0 / 1000);
        }
    }

    pub(super) fn set_obstacle(&self, obstacle: Option<String>) {
        self.state.lock().obstacle = obstacle;
    }

    /// Forgets what was known of a timeline, or of another agent's work.
    pub(super) fn reset(&self) {
        self.has_snapshot(Time(0));
        let mut state = self.state.lock();
        state.obstacle = Some(UNCHECKED.to_owned());
        state.attachments = None;
        state.failures.retain(|operation, _| {
            !matches!(operation, Operation::Poll(_) | Operation::Standby | Operation::Snapshot)
        });
    }

    /// Takes over what the active agent reports.
    pub(super) fn follow(&self, active: &Heartbeat) {
        self.revision.set(active.revision);
        self.restorable_until(active.restorable_until());
        self.set_obstacle(Some(active.obstacle.clone()).filter(|text| !text.is_empty()));
    }

    /// Writes what can be restored into a heartbeat.
    pub(super) fn describe(&self, heartbeat: &mut Heartbeat) {
        let state = self.state.lock();
        let is_known = self.last_success.get() > 0;
        heartbeat.restorable = if is_known { state.restorable.0 } else { Time(0) };
        heartbeat.obstacle = state.problem().unwrap_or_default().to_owned();
        heartbeat.snapshot_failure =
            state.failure(Operation::Snapshot).unwrap_or_default().to_owned();
        if let Some((sequence, time)) = state.attachments {
            heartbeat.attachments = sequence;
            heartbeat.attachments_time = time;
        }
    }

    pub(super) fn has_attachments(&self, sequence: u64, time: Time) {
        self.state.lock().attachments = Some((sequence, time));
    }

    pub(super) fn has_snapshot(&self, time: Time) {
        self.last_snapshot.set(time.0 / 1000);
    }

    pub(super) fn spooled(&self, bytes: u64) {
        self.spool.set(bytes.cast_signed());
    }

    /// The number of failures that a full store may have caused.
    pub(super) fn write_failures(&self) -> u64 {
        let count =
            |operation: Operation| self.failures.with_label_values(&[operation.label()]).get();
        count(Operation::Store) + count(Operation::Snapshot)
    }

    /// Waits for a refusal that lasts, and returns it.
    pub(super) async fn fatal(&self) -> String {
        let mut fatal = self.fatal.subscribe();
        let found = fatal.wait_for(Option::is_some).await;
        found.ok().and_then(|text| text.clone()).unwrap_or_default()
    }

    pub(super) fn note(&self, operation: Operation, result: Result<(), ArchiveError>) {
        match result {
            Ok(()) => self.succeeded(operation),
            Err(error) => self.failed(operation, error),
        }
    }

    pub(super) fn failed(&self, operation: Operation, error: impl Into<ArchiveError>) {
        self.failures.with_label_values(&[operation.label()]).inc();
        let error = error.into().of_agent();
        let mut state = self.state.lock();
        // While an earlier snapshot leads to the present, the agent is of use without a new one.
        let is_needed = match operation {
            Operation::Snapshot => state.obstacle.is_some(),
            operation => !matches!(
                operation,
                Operation::Hash
                    | Operation::Attachments
                    | Operation::Keys
                    | Operation::Prune
                    | Operation::Merge
            ),
        };
        let failure = state.failures.entry(operation).or_default();
        failure.text = error.to_string();
        let is_recent = |(text, at): &(String, Instant)| {
            at.elapsed() < if *text == failure.text { REPEAT_INTERVAL } else { MIN_INTERVAL }
        };
        if !failure.reported.as_ref().is_some_and(is_recent) {
            self.warn(&failure.text);
            failure.reported = Some((failure.text.clone(), Instant::now()));
            failure.is_announced = true;
        }
        failure.is_over = false;
        if is_needed && error.is_refusal() {
            let (since, count) = failure.refusals.get_or_insert((Instant::now(), 0));
            *count += 1;
            let lasts = *count >= MIN_REFUSALS && since.elapsed() >= MAX_REFUSAL;
            if lasts || matches!(error, ArchiveError::Mismatch(_)) {
                self.fatal.send_replace(Some(failure.text.clone()));
            }
        }
    }

    pub(super) fn succeeded(&self, operation: Operation) {
        let mut state = self.state.lock();
        let Some(failure) = state.failures.get_mut(&operation) else { return };
        failure.refusals = None;
        failure.is_over = true;
        if std::mem::take(&mut failure.is_announced) {
            self.info(&format!("{} requests succeed again", operation.label()));
        }
    }
}
