//! The measured quantities, and report rows that aggregate them over rounds.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::workloads::{Baseline, Set};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Figure {
    Rate,
    P50,
    P99,
    P999,
    Cpu,
    Peak,
    ServerBusy,
    ClientBusy,
    LoadRate,
    LoadCpu,
    ResidentIdle,
    Resident,
    Anonymous,
    ResidentAgain,
    Restart,
    RestartKilled,
    QuietGap,
    CompactionTook,
    CompactionGap,
    CompactionFailed,
    DefragTook,
    DefragGap,
    DefragFailed,
    SnapshotTook,
    QuietWait,
    SnapshotWait,
    SnapshotGrowth,
    SnapshotFailed,
    PerWatcher,
    Failover,
    FailoverWorst,
    RunTook,
    RunCpu,
    Disk,
    BeyondSync,
    Size,
    Duration,
    CpuTime,
    ToolCpuTime,
    Wait,
    Failed,
    Overdue,
    Left,
    Freed,
    FileSize,
    DiskSpeed,
    OfDiskSpeed,
    RoundTrip,
    Sync,
    OverLimit,
    AgentCpu,
    AgentPeak,
    AgentLag,
    Dropped,
    QuietPutP99,
    LoadedPutP99,
    PutOverBound,
    QuietGetP99,
    LoadedGetP99,
    GetOverBound,
    LeasesLost,
    EventsMissed,
    Reconnects,
    Refusals,
    ClientFailures,
    FloodAlone,
    FloodBeside,
    Gap,
    ClientCpu,
    Threads,
    Written,
    ResidentMean,
    IdleCpu,
    Wakeups,
}

/// The figures of one run of one server.
pub(crate) type Sample = BTreeMap<Figure, f64>;

impl Figure {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Rate => "operations/s",
            Self::P50 => "p50 µs",
            Self::P99 => "p99 µs",
            Self::P999 => "p99.9 µs",
            Self::Cpu => "server CPU µs/op",
            Self::Peak => "peak memory MB",
            Self::ServerBusy => "server cores",
            Self::ClientBusy => "client cores",
            Self::ClientCpu => "client CPU µs/op",
            Self::Threads => "threads",
            Self::Written => "bytes to a member's disk for each put",
            Self::ResidentMean => "mean resident memory, MB",
            Self::IdleCpu => "server CPU, ms/s",
            Self::Wakeups => "wake-ups of a member/s",
            Self::LoadRate => "loading, keys/s",
            Self::LoadCpu => "loading, server CPU µs/key",
            Self::ResidentIdle => "resident memory before, MB",
            Self::Resident => "resident memory afterwards, MB",
            Self::Anonymous => "of it not pages of files, MB",
            Self::ResidentAgain => "resident memory after a restart, MB",
            Self::Restart => "restart after SIGTERM, ms",
            Self::RestartKilled => "restart after SIGKILL, ms",
            Self::QuietGap => "longest gap between acknowledgements, nothing else going on, ms",
            Self::CompactionTook => "compaction of half the history, s",
            Self::CompactionGap => "longest gap between acknowledgements during it, ms",
            Self::CompactionFailed => "failed puts during it",
            Self::DefragTook => "defragmentation, s",
            Self::DefragGap => "longest gap between acknowledgements during defragmentation, ms",
            Self::DefragFailed => "failed puts during defragmentation",
            Self::SnapshotTook => "from the request to the last byte, s",
            Self::QuietWait => "longest wait of a put before it, ms",
            Self::SnapshotWait => "longest wait of a put during it, ms",
            Self::SnapshotGrowth => "memory that it takes, MB",
            Self::SnapshotFailed => "failed puts during it",
            Self::PerWatcher => "resident memory per watcher, bytes",
            Self::Failover => "from the leader's death to the next acknowledged put, median, ms",
            Self::FailoverWorst => {
                "from the leader's death to the next acknowledged put, longest, ms"
            }
            Self::RunTook => "a run from start to end, median, ms",
            Self::RunCpu => "CPU of a run, ms",
            Self::Disk => "disk afterwards, MB",
            Self::BeyondSync => "p50 beyond the disk's sync, µs",
            Self::Size => "connections or keys",
            Self::Duration => "time, s",
            Self::CpuTime => "server CPU, s",
            Self::ToolCpuTime => "CPU of etcdctl, s",
            Self::Wait => "longest put, ms",
            Self::Failed => "failed puts",
            Self::Overdue => "last key gone after, s",
            Self::Left => "keys left after 5 s",
            Self::Freed => "freed, MB",
            Self::FileSize => "file, MB",
            Self::DiskSpeed => "the disk writes, MB/s",
            Self::OfDiskSpeed => "share of the disk's speed",
            Self::RoundTrip => "round trip, µs",
            Self::Sync => "sync, µs",
            Self::OverLimit => "p50 / (round trip + sync)",
            Self::AgentCpu => "agent CPU µs/op",
            Self::AgentPeak => "agent's peak memory, MB",
            Self::AgentLag => "from the last put until the archive has it, s",
            Self::Dropped => "dropped audit lines",
            Self::QuietPutP99 => "put p99 unloaded, µs",
            Self::LoadedPutP99 => "put p99 loaded, µs",
            Self::PutOverBound => "put p99 / (2 × unloaded + sync)",
            Self::QuietGetP99 => "get p99 unloaded, µs",
            Self::LoadedGetP99 => "get p99 loaded, µs",
            Self::GetOverBound => "get p99 / (2 × unloaded + sync)",
            Self::LeasesLost => "leases lost",
            Self::EventsMissed => "events missed",
            Self::Reconnects => "reconnects to running members",
            Self::Refusals => "refusals and closed connections in the metrics",
            Self::ClientFailures => "failed connections, registrations and watches",
            Self::Gap => "longest gap between acknowledgements, ms",
            Self::FloodAlone => "flood alone, operations/s",
            Self::FloodBeside => "flood beside the client, operations/s",
        }
    }

    pub(crate) fn more_is_better(self) -> bool {
        matches!(
            self,
            Self::Rate | Self::LoadRate | Self::OfDiskSpeed | Self::FloodAlone | Self::FloodBeside
        )
    }

    /// Whether the ratio of this figure between two servers is meaningful.
    pub(crate) fn compares(self) -> bool {
        !matches!(
            self,
            Self::ServerBusy
                | Self::ClientBusy
                | Self::ClientCpu
                | Self::CompactionFailed
                | Self::DefragFailed
                | Self::SnapshotGrowth
                | Self::SnapshotFailed
                | Self::Failed
                | Self::Left
                | Self::LeasesLost
                | Self::EventsMissed
                | Self::Reconnects
                | Self::Refusals
                | Self::ClientFailures
                | Self::DiskSpeed
                | Self::OfDiskSpeed
                | Self::RoundTrip
                | Self::Sync
        )
    }

    /// Formats a value with about three significant digits.
    pub(crate) fn show(self, value: f64) -> String {
        match value.abs() {
            _ if value.is_nan() => "-".to_owned(),
            size if size >= 100.0 || value.fract() == 0.0 => format!("{value:.0}"),
            size if size >= 10.0 => format!("{value:.1}"),
            _ => format!("{value:.2}"),
        }
    }
}

/// One round of one program. A round that has failed keeps the figures that are known.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) sample: Sample,
    pub(crate) error: Option<String>,
}

impl Outcome {
    /// Adds the rate and the CPU of each operation, if all were done.
    pub(crate) fn per_operation(mut self, operations: u64) -> Self {
        let of = |figure| self.sample.get(&figure).copied().filter(|_| self.error.is_none());
        if let (Some(seconds), Some(cpu)) = (of(Figure::Duration), of(Figure::CpuTime)) {
            self.sample.insert(Figure::Rate, operations as f64 / seconds);
            self.sample.insert(Figure::Cpu, cpu * 1e6 / operations as f64);
        }
        self
    }
}

impl From<Sample> for Outcome {
    fn from(sample: Sample) -> Self {
        Self { sample, error: None }
    }
}

impl From<Error> for Outcome {
    fn from(error: Error) -> Self {
        Self { sample: Sample::new(), error: Some(error.to_string()) }
    }
}

/// What a row measures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Subject {
    pub(crate) set: Set,
    pub(crate) name: String,
    /// Concurrent requests; 0 for workloads to which that does not apply.
    pub(crate) in_flight: usize,
    /// "mutual TLS" or "plaintext".
    pub(crate) wire: String,
    pub(crate) baseline: Baseline,
    /// Ours is the last.
    pub(crate) programs: Vec<String>,
}

/// A workload over all its rounds.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) subject: Subject,
    /// The rounds of each program.
    pub(crate) rounds: Vec<Vec<Outcome>>,
}

impl Row {
    pub(crate) fn new(subject: Subject) -> Self {
        Self { rounds: vec![Vec::new(); subject.programs.len()], subject }
    }

    /// For each program the error of a round that has failed.
    pub(crate) fn errors(&self) -> Vec<Option<&str>> {
        let programs = self.rounds.iter();
        programs.map(|rounds| rounds.iter().find_map(|round| round.error.as_deref())).collect()
    }

    /// The median of a figure for each program.
    pub(crate) fn medians(&self, figure: Figure) -> Vec<f64> {
        let of = |rounds: &Vec<Outcome>| {
            median(rounds.iter().filter_map(|round| round.sample.get(&figure)).copied().collect())
        };
        self.rounds.iter().map(of).collect()
    }

    /// The median of a figure of ours.
    pub(crate) fn ours(&self, figure: Figure) -> f64 {
        self.medians(figure).pop().unwrap_or(f64::NAN)
    }

    /// For each rival the median of the rounds' ratios, ours to its.
    pub(crate) fn ratios(&self, figure: Figure) -> Vec<f64> {
        let Some((ours, rivals)) = self.rounds.split_last() else { return Vec::new() };
        let ratio = |(ours, rival): (&Outcome, &Outcome)| {
            Some(ours.sample.get(&figure)? / rival.sample.get(&figure)?)
                .filter(|ratio| !ratio.is_nan())
        };
        let to = |rival| median(ours.iter().zip(rival).filter_map(ratio).collect());
        rivals.iter().map(to).collect()
    }

    /// Whether this row measures requests, and so has a rate and latencies.
    pub(crate) fn has_latencies(&self) -> bool {
        self.figures().contains(&Figure::P50)
    }

    pub(crate) fn figures(&self) -> Vec<Figure> {
        let all = self.rounds.iter().flatten().flat_map(|round| round.sample.keys());
        all.copied().collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The workload's name and, if any, its number of requests in flight.
    pub(crate) fn title(&self) -> String {
        match self.subject.in_flight {
            0 => self.subject.name.clone(),
            count => format!("{}, {count} in flight", self.subject.name),
        }
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}
