//! What we promise ourselves, and whether a run keeps it.

use crate::figures::{Figure, Row};
use crate::workloads::{Beside, ECHO};

/// How far a figure may go.
#[derive(Clone, Copy, Debug)]
enum Bound {
    /// At least so many times each rival's.
    AtLeast(f64),
    /// At most so many times each rival's.
    AtMost(f64),
    /// At most this, whatever the rivals' are.
    Never(f64),
    /// At most this, or so many times that of the floor's bare echo.
    NearEcho(f64, f64),
}

use Bound::{AtLeast, AtMost, NearEcho, Never};

/// Rows by the beginning of their names, in flight where it matters, and what is promised of them.
const TARGETS: &[(&str, Option<usize>, Figure, Bound)] = &[
    ("put", Some(100), Figure::Rate, AtLeast(5.0)),
    ("put", Some(1_000), Figure::Rate, AtLeast(5.0)),
    ("put", Some(100), Figure::Cpu, NearEcho(18.0, 1.5)),
    ("put", Some(1_000), Figure::Cpu, NearEcho(18.0, 1.5)),
    ("put", Some(1), Figure::BeyondSync, Never(100.0)),
    ("put", Some(100), Figure::P99, AtMost(0.5)),
    ("put", Some(1_000), Figure::P99, AtMost(0.5)),
    ("put", Some(1), Figure::P50, AtMost(0.85)),
    ("put", None, Figure::Cpu, AtMost(0.3)),
    ("linearizable get", None, Figure::Rate, AtLeast(3.0)),
    ("linearizable get", None, Figure::Cpu, AtMost(0.3)),
    ("serializable get", None, Figure::Rate, AtLeast(3.0)),
    ("serializable get", None, Figure::Cpu, AtMost(0.3)),
    ("get after a restart", None, Figure::Rate, AtLeast(3.0)),
    ("range of 1,000", None, Figure::Rate, AtLeast(2.0)),
    ("range of 1,000 after a restart", None, Figure::Rate, AtLeast(3.0)),
    ("Kubernetes API server", None, Figure::Cpu, AtMost(0.3)),
    ("count of", None, Figure::Rate, AtLeast(100.0)),
    ("watch fan-out", None, Figure::Rate, AtLeast(3.0)),
    ("250,000 puts", None, Figure::ResidentIdle, AtMost(0.7)),
    ("250,000 puts", None, Figure::Resident, AtMost(0.7)),
    ("250,000 puts", None, Figure::Disk, AtMost(1.0)),
    ("5,000,000 keys", None, Figure::Resident, AtMost(0.5)),
    ("5,000,000 keys", None, Figure::Restart, AtMost(0.2)),
    ("5,000,000 keys", None, Figure::RestartKilled, AtMost(0.2)),
    ("three members: put", Some(1), Figure::Rate, AtLeast(1.0)),
    ("three members: put", Some(100), Figure::Rate, AtLeast(4.0)),
    ("three members: put", Some(1_000), Figure::Rate, AtLeast(4.0)),
    ("three members: put", Some(1), Figure::P99, AtMost(1.0)),
    ("three members: put", Some(100), Figure::P99, AtMost(0.6)),
    ("three members: put", Some(1_000), Figure::P99, AtMost(0.6)),
    ("three members: put", None, Figure::Cpu, AtMost(0.4)),
    ("three members: linearizable get", None, Figure::Rate, AtLeast(3.0)),
    ("three members: serializable get", None, Figure::Rate, AtLeast(3.0)),
    ("three members: failover", None, Figure::Failover, AtMost(0.5)),
    ("three members: 1,000,000 keys", None, Figure::Resident, AtMost(0.5)),
    ("proxy: cached get", None, Figure::Rate, AtLeast(3.0)),
    ("proxy: cached get", None, Figure::Cpu, AtMost(0.34)),
    ("proxy: watch fan-out", None, Figure::Rate, AtLeast(3.0)),
    ("proxy: watch fan-out", None, Figure::Cpu, AtMost(0.34)),
    ("etcdctl", None, Figure::RunTook, AtMost(0.5)),
    ("etcdctl", None, Figure::RunCpu, AtMost(0.5)),
    ("etcdctl get", None, Figure::ProgramSize, AtMost(0.5)),
    ("snapshot", None, Figure::SnapshotTook, AtMost(1.0)),
    ("snapshot", None, Figure::SnapshotWait, Never(50.0)),
    ("snapshot", None, Figure::SnapshotGrowth, Never(67.0)),
    ("snapshot", None, Figure::SnapshotFailed, Never(0.0)),
    ("", None, Figure::CompactionGap, Never(50.0)),
    ("", None, Figure::DefragGap, Never(50.0)),
    ("", None, Figure::CompactionFailed, Never(0.0)),
    ("", None, Figure::DefragFailed, Never(0.0)),
];

/// A promise beside what was measured.
pub(crate) struct Verdict {
    /// Of which row and figure.
    pub(crate) what: String,
    pub(crate) wanted: String,
    pub(crate) measured: String,
    pub(crate) kept: bool,
}

/// Every promise that these rows speak of; only those with mutual TLS do. A figure with several bounds is one
/// target, which is missed if any of them is.
pub(crate) fn verdicts(rows: &[Row]) -> Vec<Verdict> {
    let echo = rows.iter().find(|row| row.name == ECHO && row.in_flight > 1);
    let mut verdicts: Vec<Verdict> = Vec::new();
    for (name, in_flight, figure, bound) in TARGETS {
        let of = |row: &&Row| {
            row.wire == "mutual TLS"
                && row.beside == Beside::Rivals
                && row.name.starts_with(name)
                && in_flight.is_none_or(|many| many == row.in_flight)
                && row.figures().contains(figure)
        };
        for verdict in rows.iter().filter(of).map(|row| judge(row, *figure, *bound, echo)) {
            match verdicts.iter_mut().find(|earlier| earlier.what == verdict.what) {
                Some(earlier) if earlier.kept => *earlier = verdict,
                Some(_) => {}
                None => verdicts.push(verdict),
            }
        }
    }
    verdicts
}

fn judge(row: &Row, figure: Figure, bound: Bound, echo: Option<&Row>) -> Verdict {
    let (ours, ratios) = (row.ours(figure), row.ratios(figure));
    let worse = if figure.more_is_better() { f64::min } else { f64::max };
    let shown = format!("{:.2}x", ratios.iter().copied().fold(f64::NAN, worse));
    let (wanted, measured, kept) = match bound {
        AtLeast(times) => (format!("≥ {times}x"), shown, ratios.iter().all(|one| *one >= times)),
        AtMost(times) => (format!("≤ {times}x"), shown, ratios.iter().all(|one| *one <= times)),
        Never(most) => (format!("≤ {most}"), figure.show(ours), ours <= most),
        NearEcho(most, times) => {
            let echo = echo.and_then(|echo| echo.medians(figure).first().copied());
            let most = most.max(times * echo.unwrap_or_default());
            (format!("≤ {}", figure.show(most)), figure.show(ours), ours <= most)
        }
    };
    Verdict { what: format!("{}: {}", row.title(), figure.name()), wanted, measured, kept }
}
