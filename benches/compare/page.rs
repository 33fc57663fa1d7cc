//! The few figures that the manual shows: a table for each subject, a number in each cell.

use crate::big::grouped;
use crate::figures::{Figure, Row};

/// A line of a table: the title of a workload, its figure, and what the heading leaves unsaid of that figure.
type Line = (&'static str, Figure, &'static str);

const THROUGHPUT: &[Line] = &[
    ("put 256 B, 1 in flight", Figure::Rate, ""),
    ("put 256 B, 100 in flight", Figure::Rate, ""),
    ("put 256 B, 1000 in flight", Figure::Rate, ""),
    ("linearizable get, 1 in flight", Figure::Rate, ""),
    ("linearizable get, 100 in flight", Figure::Rate, ""),
    ("range of 1,000, 16 in flight", Figure::Rate, ""),
    ("watch fan-out to 1000, 16 in flight", Figure::Rate, ""),
    ("Kubernetes API server, 20,000 objects", Figure::Rate, ""),
    ("three members: put 256 B, 1 in flight", Figure::Rate, ""),
    ("three members: put 256 B, 100 in flight", Figure::Rate, ""),
    ("three members: linearizable get, 100 in flight", Figure::Rate, ""),
    ("proxy: cached get, 100 in flight", Figure::Rate, ""),
    ("proxy: put 256 B, 100 in flight", Figure::Rate, ""),
];

const LATENCY: &[Line] = &[
    ("put 256 B, 1 in flight", Figure::P50, "median"),
    ("put 256 B, 100 in flight", Figure::P99, "p99"),
    ("linearizable get, 1 in flight", Figure::P50, "median"),
    ("linearizable get, 100 in flight", Figure::P99, "p99"),
    ("three members: put 256 B, 100 in flight", Figure::P99, "p99"),
];

const CPU: &[Line] = &[
    ("put 256 B, 1 in flight", Figure::Cpu, ""),
    ("put 256 B, 100 in flight", Figure::Cpu, ""),
    ("linearizable get, 100 in flight", Figure::Cpu, ""),
    ("Kubernetes API server, 20,000 objects", Figure::Cpu, ""),
    ("three members: put 256 B, 100 in flight", Figure::Cpu, ""),
];

const SPACE: &[Line] = &[
    ("250,000 puts", Figure::ResidentIdle, "resident before"),
    ("250,000 puts", Figure::Resident, "resident after"),
    ("250,000 puts", Figure::Disk, "disk"),
    ("1,000,000 keys", Figure::Resident, "resident"),
    ("5,000,000 keys", Figure::Resident, "resident"),
];

const PAUSES: &[Line] = &[
    ("three members: failover", Figure::Failover, "leader killed"),
    ("5,000,000 keys", Figure::Restart, "restart after SIGTERM"),
    ("5,000,000 keys", Figure::RestartKilled, "restart after SIGKILL"),
    ("5,000,000 keys", Figure::CompactionGap, "longest during compaction"),
    ("5,000,000 keys", Figure::DefragGap, "longest during defragmentation"),
    ("snapshot of 5,000,000 keys", Figure::SnapshotWait, "longest"),
];

const MAINTENANCE: &[Line] = &[
    ("5,000,000 keys", Figure::CompactionTook, "compacting half the history"),
    ("5,000,000 keys", Figure::DefragTook, "defragmentation"),
    ("snapshot of 5,000,000 keys", Figure::SnapshotTook, ""),
];

/// Heading, unit and lines of each table.
const SUBJECTS: [(&str, &str, &[Line]); 6] = [
    ("Throughput", "operations/s", THROUGHPUT),
    ("Latency", "µs", LATENCY),
    ("Server CPU", "µs/operation", CPU),
    ("Memory and disk", "MB", SPACE),
    ("Pauses of writes", "ms", PAUSES),
    ("Maintenance", "s", MAINTENANCE),
];

/// The tables, with a column for each rival and one for ours. What was not measured is left out.
pub(crate) fn tables(rows: &[&Row], rivals: &[&str]) -> String {
    let (names, rule) = (rivals.join(" | "), "--:|".repeat(rivals.len() + 1));
    let mut text = String::new();
    for (heading, unit, lines) in SUBJECTS {
        let lines: String = lines.iter().filter_map(|wanted| line(rows, wanted)).collect();
        if !lines.is_empty() {
            text +=
                &format!("\n### {heading}\n\n| {unit} | {names} | ours |\n|---|{rule}\n{lines}");
        }
    }
    text
}

fn line(rows: &[&Row], &(title, figure, detail): &Line) -> Option<String> {
    let row = rows.iter().find(|row| row.title() == title && row.figures().contains(&figure))?;
    let show = |value: f64| {
        if value >= 1_000.0 { grouped(value.round() as u64) } else { figure.show(value) }
    };
    let cells: Vec<_> = row.medians(figure).into_iter().map(show).collect();
    let colon = if detail.is_empty() { "" } else { ": " };
    Some(format!("| {title}{colon}{detail} | {} |\n", cells.join(" | ")))
}
