//! The summary tables for `docs/figures.md`.

use crate::figures::{Figure, Row};
use crate::workloads::big::grouped;
use crate::workloads::{Baseline, Set};

/// A table line: part of the workload's title, the figure, and the line's label.
type Line = (&'static str, Figure, &'static str);

/// A table's corner and its lines. It has a column for each program.
type Table = (&'static str, &'static [Line]);

const SMALL: &[Table] = &[
    (
        "operations/s",
        &[
            ("put 256 B, 1 in", Figure::Rate, "put, 1 in flight"),
            ("put 256 B, 100 in", Figure::Rate, "put, 100 in flight"),
            ("linearizable get, 1 in", Figure::Rate, "get, 1 in flight"),
            ("linearizable get, 100 in", Figure::Rate, "get, 100 in flight"),
        ],
    ),
    (
        "µs, 100 in flight",
        &[
            ("put 256 B, 100 in", Figure::P99, "put: p99"),
            ("put 256 B, 100 in", Figure::Cpu, "put: server CPU"),
            ("linearizable get, 100 in", Figure::P99, "get: p99"),
            ("linearizable get, 100 in", Figure::Cpu, "get: server CPU"),
        ],
    ),
    ("operations/s, 100 in flight", &[("floor: put", Figure::Rate, "put")]),
];

const HEAVY: &[Table] = &[
    (
        "operations/s",
        &[
            ("put 10 KB", Figure::Rate, "put 10 KB"),
            ("put 100 KB", Figure::Rate, "put 100 KB"),
            ("put 1 MB", Figure::Rate, "put 1 MB"),
            ("catch-up", Figure::Rate, "catch-up"),
            ("new connection", Figure::Rate, "new connection"),
        ],
    ),
    (
        "server CPU, µs/operation",
        &[
            ("put 10 KB", Figure::Cpu, "put 10 KB"),
            ("put 100 KB", Figure::Cpu, "put 100 KB"),
            ("put 1 MB", Figure::Cpu, "put 1 MB"),
            ("keys-only", Figure::Cpu, "keys-only list"),
            ("new connection", Figure::Cpu, "new connection"),
        ],
    ),
    (
        "delays",
        &[
            ("expiry", Figure::Overdue, "expiry: last key gone, s"),
            ("expiry", Figure::Left, "expiry: keys left after 5 s"),
            ("expiry", Figure::Wait, "expiry: longest put, ms"),
            ("delete of", Figure::Wait, "delete: longest put, ms"),
        ],
    ),
    (
        "distant members, median µs",
        &[
            ("distant members: put 256 B, 1 in", Figure::RoundTrip, "round trip"),
            ("distant members: put 256 B, 1 in", Figure::Sync, "sync"),
            ("distant members: put 256 B, 1 in", Figure::P50, "put, 1 in flight"),
            ("distant members: put 256 B, 100 in", Figure::P50, "put, 100 in flight"),
        ],
    ),
];

const SNAPSHOT: &[Table] = &[(
    "snapshot",
    &[("snapshot:", Figure::FileSize, "file, MB"), ("snapshot:", Figure::DiskSpeed, "disk, MB/s")],
)];

const ARCHIVE: &[Table] = &[(
    "the agent",
    &[
        ("offered", Figure::Rate, "20,000 offered: puts/s"),
        ("offered", Figure::P99, "20,000 offered: p99, µs"),
        ("offered", Figure::Cpu, "20,000 offered: server CPU, µs/put"),
        ("offered", Figure::AgentCpu, "20,000 offered: agent CPU, µs/put"),
        ("offered", Figure::AgentPeak, "20,000 offered: agent's peak memory, MB"),
        ("put 256 B", Figure::Rate, "100 in flight: puts/s"),
    ],
)];

const RESTORE: &[Table] = &[(
    "an archive in a directory",
    &[
        ("snapshot", Figure::Duration, "snapshot: time, s"),
        ("snapshot", Figure::AgentPeak, "snapshot: agent's peak memory, MB"),
        ("snapshot", Figure::Wait, "snapshot: longest put, ms"),
        ("restore", Figure::Rate, "restore: changes/s"),
    ],
)];

const AUDIT: &[Table] = &[(
    "all writes to a file, 100 in flight",
    &[
        ("put", Figure::Rate, "puts/s"),
        ("put", Figure::Cpu, "server CPU, µs/put"),
        ("put", Figure::Dropped, "dropped lines"),
    ],
)];

const ACTIVITY: &[Table] = &[(
    "one viewer, 100 in flight",
    &[("put", Figure::Rate, "puts/s"), ("put", Figure::Cpu, "server CPU, µs/put")],
)];

const ENCRYPTION: &[Table] = &[(
    "operations/s, 100 in flight",
    &[
        ("put", Figure::Rate, "put"),
        ("linearizable get", Figure::Rate, "get"),
        ("get after a restart", Figure::Rate, "get after a restart"),
    ],
)];

const FAIRNESS: &[Table] = &[
    ("flood of puts", &beside("flood of puts")),
    ("flood of ranges", &beside("flood of ranges")),
    ("flood of watches", &beside("flood of watches")),
];

const fn beside(flood: &'static str) -> [Line; 10] {
    [
        (flood, Figure::Sync, "sync, µs"),
        (flood, Figure::QuietPutP99, "put: p99 unloaded, µs"),
        (flood, Figure::LoadedPutP99, "put: p99 loaded, µs"),
        (flood, Figure::PutOverBound, "put: ratio to the bound"),
        (flood, Figure::QuietGetP99, "get: p99 unloaded, µs"),
        (flood, Figure::LoadedGetP99, "get: p99 loaded, µs"),
        (flood, Figure::GetOverBound, "get: ratio to the bound"),
        (flood, Figure::LeasesLost, "leases lost"),
        (flood, Figure::FloodAlone, "flood alone, operations/s"),
        (flood, Figure::FloodBeside, "flood beside the client, operations/s"),
    ]
}

const FLEET: &[Table] = &[
    ("3,000 clients", &registry("of 3,000 clients")),
    ("10,000 clients", &registry("of 10,000 clients")),
];

const fn registry(size: &'static str) -> [Line; 7] {
    [
        (size, Figure::LeasesLost, "leases lost"),
        (size, Figure::EventsMissed, "events missed"),
        (size, Figure::Reconnects, "reconnects to running members"),
        (size, Figure::ClientFailures, "failed connections, registrations and watches"),
        (size, Figure::Peak, "peak memory, MB"),
        (size, Figure::Duration, "time, s"),
        (size, Figure::CpuTime, "server CPU, s"),
    ]
}

const MOVING: &[Table] = &[(
    "the reference restarts, ours converts",
    &[
        ("three members", Figure::Gap, "three members in turn: pause of writes, ms"),
        ("one member", Figure::Duration, "one member: time, s"),
        ("one member", Figure::Peak, "one member: peak memory, MB"),
    ],
)];

const OTHER: &[Table] = &[
    (
        "operations/s",
        &[
            ("range of 1,000, 16 in", Figure::Rate, "range of 1,000"),
            ("watch fan-out to 1000, 16 in", Figure::Rate, "watch fan-out to 1,000"),
            ("Kubernetes API server", Figure::Rate, "Kubernetes API server"),
            ("three members: put 256 B, 100 in", Figure::Rate, "three members: put"),
            ("proxy: cached get, 100 in", Figure::Rate, "proxy: cached get"),
            ("proxy: put 256 B, 100 in", Figure::Rate, "proxy: put"),
        ],
    ),
    (
        "memory and pauses",
        &[
            ("5,000,000 keys", Figure::Resident, "5,000,000 keys: resident, MB"),
            ("5,000,000 keys", Figure::DefragGap, "their defragmentation: pause, ms"),
            ("three members: failover", Figure::Failover, "leader killed: pause, ms"),
        ],
    ),
];

/// The columns of a table of steps.
const STEPS: [Figure; 4] = [Figure::Duration, Figure::CpuTime, Figure::Peak, Figure::Wait];

pub(crate) fn heading(set: Set) -> &'static str {
    match set {
        Set::Small => "Small requests",
        Set::Heavy => "Heavy requests",
        Set::Large => "A large store",
        Set::Record => "The largest store",
        Set::Archive => "Continuous backup",
        Set::Restore => "Snapshot and restore of an archive",
        Set::Audit => "Audit log",
        Set::Encryption => "Encryption at rest",
        Set::Fairness => "Beside a flood",
        Set::Activity => "Watched by etcdctl top",
        Set::Fleet => "A service registry through a rolling restart",
        Set::Moving => "Moving in",
        Set::Other => "Other loads",
    }
}

/// The tables of a set. What was not measured is left out.
pub(crate) fn tables(set: Set, rows: &[&Row]) -> String {
    let (steps, tables) = match set {
        Set::Small => (String::new(), SMALL),
        Set::Heavy => (String::new(), HEAVY),
        Set::Large | Set::Record => (steps(rows), SNAPSHOT),
        Set::Archive => (String::new(), ARCHIVE),
        Set::Restore => (String::new(), RESTORE),
        Set::Audit => (String::new(), AUDIT),
        Set::Encryption => (String::new(), ENCRYPTION),
        Set::Fairness => (String::new(), FAIRNESS),
        Set::Activity => (String::new(), ACTIVITY),
        Set::Fleet => (String::new(), FLEET),
        Set::Moving => (String::new(), MOVING),
        Set::Other => (String::new(), OTHER),
    };
    tables.iter().filter_map(|table| by_program(rows, table)).fold(steps, |all, one| all + &one)
}

fn by_program(rows: &[&Row], (corner, lines): &Table) -> Option<String> {
    let mut text = None;
    for (title, figure, label) in *lines {
        let has = |row: &&&Row| {
            let is_known =
                row.figures().contains(figure) || row.errors().iter().any(Option::is_some);
            row.title().contains(title) && is_known
        };
        let Some(row) = rows.iter().find(has) else { continue };
        let (mut columns, mut cells) = (row.subject.programs.clone(), cells(row, *figure));
        if row.subject.baseline == Baseline::Without {
            let ratio = row.ratios(*figure).pop().filter(|ratio| ratio.is_finite());
            columns.push("ratio".to_owned());
            cells.push(ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}")));
        }
        let table = text.get_or_insert_with(|| head(corner, &columns));
        *table += &format!("| {label} | {} |\n", cells.join(" | "));
    }
    text
}

/// For each store a table of our steps. A row's name is "step: store".
fn steps(rows: &[&Row]) -> String {
    let (mut text, mut last) = (String::new(), "");
    for row in rows {
        let Some((step, store)) = row.subject.name.split_once(": ") else { continue };
        if std::mem::replace(&mut last, store) != store {
            text += &head(store, &STEPS.map(|figure| figure.name().to_owned()));
        }
        let ours = STEPS.map(|figure| cells(row, figure).pop().unwrap_or_default());
        text += &format!("| {step} | {} |\n", ours.join(" | "));
    }
    text
}

fn head(corner: &str, columns: &[String]) -> String {
    format!("\n| {corner} | {} |\n|---|{}\n", columns.join(" | "), "--:|".repeat(columns.len()))
}

/// A cell for each program.
fn cells(row: &Row, figure: Figure) -> Vec<String> {
    let show = |(value, error): (f64, Option<&str>)| match error {
        Some(_) => "failed".to_owned(),
        None if value >= 1_000.0 => grouped(value.round() as u64),
        None => figure.show(value),
    };
    row.medians(figure).into_iter().zip(row.errors()).map(show).collect()
}
