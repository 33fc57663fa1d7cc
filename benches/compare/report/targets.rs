//! The performance targets, and their evaluation against a run.

use crate::figures::{Figure, Row, Subject};
use crate::workloads::ECHO;
use crate::workloads::ordinary::{IDLE, LOAD};
use crate::workloads::steady::STEADY;

/// The limit for a figure.
#[derive(Clone, Copy, Debug)]
enum Bound {
    /// At least this multiple of each rival's figure.
    MinRatio(f64),
    /// At most this multiple of each rival's figure.
    MaxRatio(f64),
    /// An absolute lower limit.
    Min(f64),
    /// An absolute upper limit.
    Max(f64),
    /// At most the larger of an absolute limit and a multiple of the floor server's figure for a
    /// get.
    NearEcho(f64, f64),
}

use Bound::{Max, MaxRatio, Min, MinRatio, NearEcho};

/// (prefix of the row's name, requests in flight if it matters, figure, limit).
const TARGETS: &[(&str, Option<usize>, Figure, Bound)] = &[
    (STEADY, None, Figure::Written, MaxRatio(0.8)),
    (LOAD, None, Figure::Cpu, MaxRatio(0.3)),
    (LOAD, None, Figure::ResidentMean, MaxRatio(0.5)),
    (IDLE, None, Figure::IdleCpu, MaxRatio(0.4)),
    (IDLE, None, Figure::Resident, MaxRatio(0.5)),
    ("overwrites of 100 KB", None, Figure::Rate, MinRatio(1.5)),
    ("overwrites of 100 KB", None, Figure::Cpu, MaxRatio(0.5)),
    ("overwrites of 10 KB", None, Figure::Rate, MinRatio(2.0)),
    ("overwrites of 10 KB", None, Figure::Cpu, MaxRatio(0.4)),
    ("overwrites", None, Figure::Wait, MaxRatio(1.0)),
    ("aged plain: first lists", None, Figure::Rate, MinRatio(1.0)),
    ("aged plain: lists", None, Figure::Rate, MinRatio(1.5)),
    ("aged plain: lists", None, Figure::Cpu, MaxRatio(0.5)),
    ("aged plain: gets", None, Figure::Rate, MinRatio(1.0)),
    ("aged plain: gets", None, Figure::Cpu, MaxRatio(0.3)),
    ("aged plain", None, Figure::Resident, MaxRatio(1.0)),
    ("aged encrypted", None, Figure::Rate, MinRatio(1.0)),
    ("aged tenfold: first lists", None, Figure::Rate, MinRatio(1.1)),
    ("aged tenfold: first lists", None, Figure::Cpu, MaxRatio(1.0)),
    ("aged tenfold: lists", None, Figure::Rate, MinRatio(1.5)),
    ("aged tenfold: gets", None, Figure::Rate, MinRatio(1.0)),
    ("aged small manifests: first", None, Figure::Rate, MinRatio(1.7)),
    ("aged small manifests: first", None, Figure::Cpu, MaxRatio(0.6)),
    ("aged small manifests: first", None, Figure::Disk, MaxRatio(1.0)),
    ("aged small manifests: pages", None, Figure::Rate, MinRatio(1.5)),
    ("aged large manifests: first", None, Figure::Rate, MinRatio(1.2)),
    ("aged large manifests: first", None, Figure::Cpu, MaxRatio(1.0)),
    ("aged large manifests: first", None, Figure::Disk, MaxRatio(1.0)),
    ("aged large manifests: pages", None, Figure::Rate, MinRatio(1.5)),
    ("put 256 B", Some(100), Figure::Rate, MinRatio(5.0)),
    ("put 256 B", Some(1_000), Figure::Rate, MinRatio(5.0)),
    ("put 256 B", Some(100), Figure::Cpu, NearEcho(18.0, 1.5)),
    ("put 256 B", Some(1_000), Figure::Cpu, NearEcho(18.0, 1.5)),
    ("put 256 B", Some(1), Figure::BeyondSync, Max(100.0)),
    ("put 256 B", Some(100), Figure::P99, MaxRatio(0.5)),
    ("put 256 B", Some(1_000), Figure::P99, MaxRatio(0.5)),
    ("put 256 B", Some(1), Figure::P50, MaxRatio(0.85)),
    ("put 256 B", None, Figure::Cpu, MaxRatio(0.3)),
    ("floor: put", Some(100), Figure::Rate, MinRatio(0.6)),
    ("put", Some(16), Figure::Rate, MinRatio(2.0)),
    ("put", Some(16), Figure::Cpu, MaxRatio(0.4)),
    ("mutex", None, Figure::Cpu, MaxRatio(0.4)),
    ("catch-up", None, Figure::Rate, MinRatio(3.0)),
    ("keys-only list", None, Figure::Cpu, MaxRatio(0.25)),
    ("new connection", None, Figure::Rate, MinRatio(1.0)),
    ("new connection", None, Figure::Cpu, MaxRatio(1.0)),
    ("expiry", None, Figure::Overdue, Max(2.0)),
    ("expiry", None, Figure::Left, Max(0.0)),
    ("expiry", None, Figure::Wait, Max(100.0)),
    ("delete of", None, Figure::Wait, Max(100.0)),
    ("distant members", Some(1), Figure::P50, MaxRatio(1.0)),
    ("distant members", Some(100), Figure::P50, MaxRatio(0.6)),
    ("distant members", Some(1), Figure::OverLimit, Max(1.2)),
    ("distant members", Some(100), Figure::OverLimit, Max(1.6)),
    ("restart:", None, Figure::Duration, Max(3.0)),
    ("list:", None, Figure::Cpu, Max(5.0)),
    ("usage:", None, Figure::Duration, Max(1.0)),
    ("usage:", None, Figure::Wait, Max(100.0)),
    ("snapshot:", None, Figure::OfDiskSpeed, Min(0.7)),
    ("snapshot:", None, Figure::Wait, Max(100.0)),
    ("join:", None, Figure::Wait, Max(100.0)),
    ("delete:", None, Figure::Peak, Max(2_000.0)),
    ("", None, Figure::Failed, Max(0.0)),
    ("linearizable get", None, Figure::Rate, MinRatio(3.0)),
    ("linearizable get", None, Figure::Cpu, MaxRatio(0.3)),
    ("serializable get", None, Figure::Rate, MinRatio(3.0)),
    ("serializable get", None, Figure::Cpu, MaxRatio(0.3)),
    ("get after a restart", None, Figure::Rate, MinRatio(3.0)),
    ("range of 1,000", None, Figure::Rate, MinRatio(2.0)),
    ("range of 1,000 after a restart", None, Figure::Rate, MinRatio(3.0)),
    ("Kubernetes API server", None, Figure::Cpu, MaxRatio(0.3)),
    ("count of", None, Figure::Rate, MinRatio(100.0)),
    ("watch fan-out", None, Figure::Rate, MinRatio(3.0)),
    ("250,000 puts", None, Figure::ResidentIdle, MaxRatio(0.7)),
    ("250,000 puts", None, Figure::Resident, MaxRatio(0.7)),
    ("250,000 puts", None, Figure::Disk, MaxRatio(1.0)),
    ("5,000,000 keys", None, Figure::Resident, MaxRatio(0.5)),
    ("5,000,000 keys", None, Figure::Restart, MaxRatio(0.2)),
    ("5,000,000 keys", None, Figure::RestartKilled, MaxRatio(0.2)),
    ("three members: put", Some(1), Figure::Rate, MinRatio(1.8)),
    ("three members: put", Some(100), Figure::Rate, MinRatio(3.8)),
    ("three members: put", Some(1_000), Figure::Rate, MinRatio(4.0)),
    ("three members: put", Some(1), Figure::P99, MaxRatio(1.0)),
    ("three members: put", Some(100), Figure::P99, MaxRatio(0.6)),
    ("three members: put", Some(1_000), Figure::P99, MaxRatio(0.6)),
    ("three members: put", None, Figure::Cpu, MaxRatio(0.4)),
    ("three members: linearizable get", None, Figure::Rate, MinRatio(3.0)),
    ("three members: serializable get", None, Figure::Rate, MinRatio(3.0)),
    ("three members: failover", None, Figure::Failover, MaxRatio(0.5)),
    ("three members: 1,000,000 keys", None, Figure::Resident, MaxRatio(0.5)),
    ("proxy: cached get", Some(100), Figure::Rate, MinRatio(3.0)),
    ("proxy: cached get", Some(100), Figure::Cpu, MaxRatio(0.34)),
    ("proxy: watch fan-out", None, Figure::Rate, MinRatio(3.0)),
    ("proxy: watch fan-out", None, Figure::Cpu, MaxRatio(0.34)),
    ("etcdctl", None, Figure::RunTook, MaxRatio(0.5)),
    ("etcdctl", None, Figure::RunCpu, MaxRatio(0.5)),
    ("snapshot", None, Figure::SnapshotTook, MaxRatio(1.0)),
    ("snapshot", None, Figure::SnapshotWait, Max(50.0)),
    ("snapshot", None, Figure::SnapshotGrowth, Max(67.0)),
    ("snapshot", None, Figure::SnapshotFailed, Max(0.0)),
    ("archive: 20,000", None, Figure::Rate, MinRatio(0.9)),
    ("archive:", None, Figure::AgentPeak, Max(100.0)),
    ("archive: 20,000", None, Figure::AgentLag, Max(1.0)),
    ("archive: restore", None, Figure::Rate, Min(100_000.0)),
    ("audit:", None, Figure::Rate, MinRatio(0.9)),
    ("audit:", None, Figure::Dropped, Max(0.0)),
    ("activity:", None, Figure::Cpu, MaxRatio(1.02)),
    ("encryption:", None, Figure::Rate, MinRatio(0.9)),
    ("flood of", None, Figure::PutOverBound, Max(1.0)),
    ("flood of", None, Figure::GetOverBound, Max(1.0)),
    ("flood of", None, Figure::LeasesLost, Max(0.0)),
    ("registry of", None, Figure::LeasesLost, Max(0.0)),
    ("registry of", None, Figure::EventsMissed, Max(0.0)),
    ("registry of", None, Figure::Reconnects, Max(0.0)),
    ("registry of", None, Figure::Refusals, Max(0.0)),
    ("registry of", None, Figure::ClientFailures, Max(0.0)),
    ("registry of", None, Figure::Peak, MaxRatio(0.5)),
    ("registry of", None, Figure::CpuTime, MaxRatio(0.35)),
    ("move of three members", None, Figure::Gap, Max(10_000.0)),
    ("move of one member", None, Figure::Duration, Max(20.0)),
    ("move of one member", None, Figure::Peak, Max(500.0)),
    ("", None, Figure::CompactionGap, Max(50.0)),
    ("", None, Figure::DefragGap, Max(50.0)),
    ("", None, Figure::CompactionFailed, Max(0.0)),
    ("", None, Figure::DefragFailed, Max(0.0)),
];

/// A target and the measured value.
pub(crate) struct Verdict {
    /// The row's title and the figure's name.
    pub(crate) what: String,
    pub(crate) wanted: String,
    pub(crate) measured: String,
    pub(crate) kept: bool,
}

/// Evaluates the targets that apply to `rows`; only mutual TLS counts. A figure with several bounds
/// is one target, which is missed if any bound is. A failure of ours is a missed target too.
pub(crate) fn verdicts(rows: &[Row]) -> Vec<Verdict> {
    let echo = rows.iter().find(|row| row.subject.name == ECHO && row.subject.in_flight > 1);
    let mut verdicts: Vec<Verdict> = Vec::new();
    for row in rows.iter().filter(|row| row.subject.wire == "mutual TLS") {
        let Subject { name, in_flight, .. } = &row.subject;
        if row.errors().pop().flatten().is_some() {
            let wanted = "succeeds".to_owned();
            let measured = "failed".to_owned();
            verdicts.push(Verdict { what: row.title(), wanted, measured, kept: false });
            continue;
        }
        let targets = TARGETS.iter().filter(|(prefix, count, figure, _)| {
            name.starts_with(prefix)
                && count.is_none_or(|count| count == *in_flight)
                && !row.ours(*figure).is_nan()
        });
        for verdict in targets.filter_map(|(.., figure, bound)| judge(row, *figure, *bound, echo)) {
            match verdicts.iter_mut().find(|earlier| earlier.what == verdict.what) {
                Some(earlier) if earlier.kept => *earlier = verdict,
                Some(_) => {}
                None => verdicts.push(verdict),
            }
        }
    }
    verdicts
}

/// `None` for a ratio if no rival was measured.
fn judge(row: &Row, figure: Figure, bound: Bound, echo: Option<&Row>) -> Option<Verdict> {
    let ours = row.ours(figure);
    let ratios = row.ratios(figure);
    let worse = if figure.more_is_better() { f64::min } else { f64::max };
    let shown = format!("{:.2}x", ratios.iter().copied().fold(f64::NAN, worse));
    let (wanted, measured, kept) = match bound {
        MinRatio(_) | MaxRatio(_) if ratios.iter().all(|ratio| ratio.is_nan()) => return None,
        MinRatio(times) => (format!("≥ {times}x"), shown, ratios.iter().all(|one| *one >= times)),
        MaxRatio(times) => (format!("≤ {times}x"), shown, ratios.iter().all(|one| *one <= times)),
        Min(limit) => (format!("≥ {limit}"), figure.show(ours), ours >= limit),
        Max(limit) => (format!("≤ {limit}"), figure.show(ours), ours <= limit),
        NearEcho(limit, times) => {
            let echo = echo.and_then(|echo| echo.medians(figure).first().copied());
            let limit = limit.max(times * echo.unwrap_or_default());
            (format!("≤ {}", figure.show(limit)), figure.show(ours), ours <= limit)
        }
    };
    let what = format!("{}: {}", row.title(), figure.name());
    Some(Verdict { what, wanted, measured, kept })
}
