//! Automatic compaction, by age or by number of revisions. The leader proposes ordinary
//! compactions.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use etcd_base::tasks::{Stage, Supervisor};
use etcd_config::Retention;
use etcd_consensus::{Leadership, Proposer};
use etcd_proto::etcdserverpb::CompactionRequest;
use etcd_proto::internal::request::Op;
use etcd_state::{ApplyError, Reader};

/// Maximum interval between periodic compactions, however long the history is kept.
const LONGEST_INTERVAL: Duration = Duration::from_secs(3600);
/// Minimum sampling interval, so that a mistakenly tiny retention does not keep a CPU busy.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(10);
/// How often the revision is sampled per compaction interval.
const SAMPLES: u32 = 10;
/// Interval between compactions in `revision` mode.
const REVISION_INTERVAL: Duration = Duration::from_secs(300);

pub struct AutoCompaction {
    /// How much MVCC history automatic compaction keeps.
    pub retention: Retention,
    pub reader: Reader,
    pub proposer: Proposer,
    pub leadership: watch::Receiver<Leadership>,
}

impl AutoCompaction {
    /// Starts the compaction task, unless the retention is zero.
    pub fn start(self, supervisor: &Supervisor) {
        let plan: Plan = match self.retention {
            Retention::Periodic(period) if !period.is_zero() => {
                Plan::Age(ByAge::new(period, Instant::now()))
            }
            Retention::Revision(keep) if keep > 0 => Plan::Number(ByNumber { keep, last: 0 }),
            Retention::Periodic(_) | Retention::Revision(_) => return,
        };
        supervisor.spawn_until_stop("auto-compaction", Stage::Maintenance, async move {
            self.run(plan).await;
        });
    }

    async fn run(&self, mut plan: Plan) {
        loop {
            plan.sample(self.reader.revision());
            tokio::time::sleep(plan.interval()).await;
            if !self.leadership.borrow().is_leader {
                continue;
            }
            let revision = plan.due(Instant::now(), self.reader.revision());
            if let Some(revision) = revision.filter(|revision| *revision > 0) {
                let done = self.compact(&plan, revision).await;
                plan.finished(Instant::now(), revision, done);
            }
        }
    }

    async fn compact(&self, plan: &Plan, revision: i64) -> bool {
        let kind = plan.name();
        tracing::info!(revision, "starting auto {kind} compaction");
        let began = Instant::now();
        let failure = propose_compaction(&self.proposer, revision).await.err();
        let took = Instant::now().duration_since(began);
        match &failure {
            None => tracing::info!(revision, took = ?took, "completed auto {kind} compaction"),
            Some(error) => tracing::warn!(
                revision,
                "retry-interval" = ?plan.interval(),
                error,
                "failed auto {kind} compaction"
            ),
        }
        failure.is_none()
    }
}

/// Returns once this member has applied the compaction, which deletes its records later.
pub(super) async fn propose_compaction(proposer: &Proposer, revision: i64) -> Result<(), String> {
    let request = CompactionRequest { revision, physical: false };
    let outcome = proposer.propose(Op::Compaction(request)).await;
    match outcome.map_err(|error| error.to_string())?.result {
        // `Compacted` means that somebody else has already compacted at least as far.
        Ok(_) | Err(ApplyError::Compacted) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

enum Plan {
    Age(ByAge),
    Number(ByNumber),
}

impl Plan {
    fn name(&self) -> &'static str {
        match self {
            Self::Age(_) => "periodic",
            Self::Number(_) => "revision",
        }
    }

    fn interval(&self) -> Duration {
        match self {
            Self::Age(plan) => plan.interval,
            Self::Number(_) => REVISION_INTERVAL,
        }
    }

    fn sample(&mut self, revision: i64) {
        if let Self::Age(plan) = self {
            plan.sample(revision);
        }
    }

    fn due(&self, now: Instant, revision: i64) -> Option<i64> {
        match self {
            Self::Age(plan) => plan.due(now),
            Self::Number(plan) => plan.due(revision),
        }
    }

    fn finished(&mut self, now: Instant, revision: i64, done: bool) {
        match self {
            Self::Age(plan) => plan.finished(now, revision, done),
            Self::Number(plan) if done => plan.last = revision,
            Self::Number(_) => {}
        }
    }
}

/// Periodic mode: samples the revision and compacts to its value one period ago. The first
/// compaction comes after a whole period, later ones every period or hour, whichever is shorter.
struct ByAge {
    /// The store's revision at regular intervals; the oldest sample is one retention period old.
    samples: VecDeque<i64>,
    keep: usize,
    interval: Duration,
    /// Time until the next compaction is due.
    wait: Duration,
    /// Time between compactions after the first one.
    later_wait: Duration,
    last_done: Instant,
    last: i64,
}

impl ByAge {
    fn new(period: Duration, now: Instant) -> Self {
        let later_wait = period.min(LONGEST_INTERVAL);
        let interval = (later_wait / SAMPLES).max(SHORTEST_INTERVAL);
        let per_period = period.as_nanos() / interval.as_nanos();
        Self {
            samples: VecDeque::new(),
            keep: usize::try_from(per_period).unwrap_or(usize::MAX).saturating_add(1),
            interval,
            wait: period,
            later_wait,
            last_done: now,
            last: 0,
        }
    }

    fn sample(&mut self, revision: i64) {
        self.samples.push_back(revision);
        if self.samples.len() > self.keep {
            self.samples.pop_front();
        }
    }

    fn due(&self, now: Instant) -> Option<i64> {
        let revision = *self.samples.front()?;
        let waited = now.saturating_duration_since(self.last_done) >= self.wait;
        (waited && revision != self.last).then_some(revision)
    }

    fn finished(&mut self, now: Instant, revision: i64, done: bool) {
        self.wait = self.later_wait;
        if done {
            self.last_done = now;
            self.last = revision;
        }
    }
}

/// Revision mode: keeps the last `keep` revisions.
struct ByNumber {
    keep: i64,
    last: i64,
}

impl ByNumber {
    fn due(&self, revision: i64) -> Option<i64> {
        let target = revision - self.keep;
        (target > 0 && target != self.last).then_some(target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const HOUR: Duration = Duration::from_secs(3600);

    /// Runs periodic compaction for `time` with one revision per minute; returns (minute, revision)
    /// pairs.
    fn simulate(period: Duration, time: Duration) -> Vec<(u64, i64)> {
        let start = Instant::now();
        let mut plan = ByAge::new(period, start);
        let mut now = start;
        let mut compactions = Vec::new();
        while now - start < time {
            let minute = (now - start).as_secs() / 60;
            plan.sample(minute.cast_signed() + 1);
            now += plan.interval;
            if let Some(revision) = plan.due(now) {
                compactions.push(((now - start).as_secs() / 60, revision));
                plan.finished(now, revision, true);
            }
        }
        compactions
    }

    #[test]
    fn a_period_below_an_hour_compacts_once_per_period() {
        assert_eq!(simulate(30 * MINUTE, 2 * HOUR), [(30, 1), (60, 28), (90, 58), (120, 88)]);
    }

    #[test]
    fn a_longer_period_compacts_every_hour_once_it_is_over() {
        let compactions = simulate(5 * HOUR, 8 * HOUR);
        assert_eq!(compactions, [(300, 1), (360, 55), (420, 115), (480, 175)]);
    }

    #[test]
    fn nothing_new_is_not_compacted_again_and_failures_are_retried() {
        let start = Instant::now();
        let mut plan = ByAge::new(10 * MINUTE, start);
        plan.sample(5);
        let now = start + 10 * MINUTE;
        assert_eq!(plan.due(now), Some(5));
        plan.finished(now, 5, false);
        assert_eq!(plan.due(now + MINUTE), Some(5));
        plan.finished(now + MINUTE, 5, true);
        assert_eq!(plan.due(now + HOUR), None);
    }

    #[test]
    fn a_number_of_revisions_stays() {
        let mut plan = ByNumber { keep: 100, last: 0 };
        assert_eq!(plan.due(100), None);
        assert_eq!(plan.due(150), Some(50));
        plan.last = 50;
        assert_eq!(plan.due(150), None);
        assert_eq!(plan.due(151), Some(51));
    }
}
