//! Gathers the facts for the rule, and carries out its action. The leader does so regularly. Any
//! other member does while a write waits there, since the leader knows nothing of that write.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::rule::{Action, Facts, decide, threshold};
use super::{Demand, LiveData, NearQuotaParts, watchers};
use crate::maintenance::alarm::{end_no_space, raise_no_space};
use crate::maintenance::compaction::propose_compaction;
use etcd_base::tasks::until_tick;
use etcd_base::telemetry::metrics::IntCounter;
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_consensus::Node;
use etcd_proto::etcdserverpb::AlarmType;
use etcd_state::Reader;
use etcd_state::reader::Occupancy;
use etcd_watch::Hub;

/// The pause between two rounds, and the one while writes wait.
const INTERVAL: Duration = Duration::from_millis(250);
const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// Unless a write waits, a walk through the index is followed by a pause this many times as long.
const PAUSE_FACTOR: u32 = 20;

pub(super) struct Task {
    node: Node,
    reader: Reader,
    hub: Hub,
    max_request_bytes: u64,
    compactions: IntCounter,
    failures: RateLimitedLog,
    /// The last measurement, which holds until the store changes.
    measured: Option<Arc<Occupancy>>,
    next_walk: Instant,
}

impl Task {
    pub(super) fn new(parts: NearQuotaParts) -> Self {
        let NearQuotaParts { node, reader, hub, max_request_bytes, registry, .. } = parts;
        let compactions = registry.counter(
            "etcd_rs_quota_compactions_total",
            "The total number of compactions that this member has run to stay within the quota.",
        );
        Self {
            node,
            reader,
            hub,
            max_request_bytes,
            compactions,
            failures: RateLimitedLog::default(),
            measured: None,
            next_walk: Instant::now(),
        }
    }

    pub(super) async fn run(
        mut self,
        demand: Arc<Demand>,
        rounds: watch::Sender<Option<LiveData>>,
    ) {
        loop {
            let waiting = demand.largest_cost.swap(0, Ordering::Relaxed);
            rounds.send_replace(self.round(waiting).await);
            if waiting > 0 {
                sleep(MIN_INTERVAL).await;
            }
            let _ = timeout(until_tick(INTERVAL), demand.stated.notified()).await;
        }
    }

    async fn round(&mut self, waiting: u64) -> Option<LiveData> {
        let quota = self.reader.quota();
        let alarms = self.reader.alarms();
        let has_alarm = alarms.any(AlarmType::Nospace);
        let is_near = has_alarm || self.reader.quota_used() > threshold(quota);
        let is_due = waiting > 0 || (is_near && self.node.leadership().borrow().is_leader);
        // CORRUPT, which `etcdctl freeze` raises too, forbids compactions.
        if !is_due || alarms.any(AlarmType::Corrupt) {
            return None;
        }
        let occupancy = self.measure(waiting > 0).await?;
        let mut facts = Facts {
            quota,
            occupancy: &occupancy,
            waiting,
            max_request_bytes: self.max_request_bytes,
            has_alarm,
            spared: None,
        };
        if matches!(decide(&facts), Action::Compact(_)) {
            facts.spared = watchers::sent_to_all(&self.node, &self.hub).await;
        }
        let proposer = self.node.proposer();
        match decide(&facts) {
            Action::Nothing => {}
            Action::Compact(revision) => self.compact(revision, &facts).await,
            Action::RaiseAlarm => raise_no_space(&self.reader, &proposer, self.node.id()).await,
            Action::EndAlarm => end_no_space(&self.reader, &proposer).await,
        }
        Some(LiveData { revision: occupancy.revision, bytes: occupancy.live() })
    }

    async fn measure(&mut self, is_urgent: bool) -> Option<Arc<Occupancy>> {
        let reader = self.reader.clone();
        if reader.is_compacting() {
            self.measured = None;
            return None;
        }
        self.measured
            .take_if(|last| last.revision != reader.revision() || last.used != reader.quota_used());
        let began = Instant::now();
        if self.measured.is_none() && (is_urgent || began >= self.next_walk) {
            self.measured = spawn_blocking(move || reader.occupancy()).await.ok()?.map(Arc::new);
            let now = Instant::now();
            self.next_walk = now + (now - began) * PAUSE_FACTOR;
        }
        self.measured.clone()
    }

    async fn compact(&mut self, revision: i64, facts: &Facts<'_>) {
        self.measured = None;
        if let Err(error) = propose_compaction(&self.node.proposer(), revision).await {
            self.failures.log(|hidden| {
                tracing::warn!(
                    revision,
                    error,
                    hidden,
                    "the space quota is nearly used up, and the automatic compaction to free \
                     space failed"
                );
            });
            return;
        }
        self.compactions.inc();
        tracing::info!(
            revision,
            "used-bytes" = facts.occupancy.used,
            "quota-bytes" = facts.quota,
            "compacted the oldest history to stay within the space quota"
        );
        if let Some(sent) = facts.spared.filter(|sent| *sent < revision) {
            tracing::warn!(
                revision,
                "sent-revision" = sent,
                "to stay within the space quota, etcd compacted revisions before sending them to \
                 a client that watches all keys; if that client is the archive agent, the \
                 continuous backup may have a gap"
            );
        }
    }
}
