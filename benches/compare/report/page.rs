//! The summary tables for `docs/reference/benchmarks.md`.

use crate::figures::{Figure, Row};
use crate::report::estimate;
use crate::workloads::Set;
use crate::workloads::big::grouped;
use crate::workloads::ordinary::{IDLE, LOAD};
use crate::workloads::steady::STEADY;

/// A table line: the start of the workload's title, the figure, and the line's label.
type Line = (&'static str, Figure, &'static str);

/// A table's corner and its lines. It has a column for each program.
type Table = (&'static str, &'static [Line]);

/// The page's sections: a set, its heading and its tables.
pub(crate) const SECTIONS: [(Set, &str, &[Table]); 11] = [
    (Set::Ordinary, "Ordinary load", ORDINARY),
    (Set::Steady, "Bytes written", WRITTEN),
    (Set::Production, "Three members and large values", PRODUCTION),
    (Set::Aged, "Reads after a restart", AGED),
    (Set::Fleet, "A service registry through a rolling restart", FLEET),
    (Set::Stages, "With more cores", &[]),
    (Set::Small, "Small requests", SMALL),
    (Set::Heavy, "Heavy requests", HEAVY),
    (Set::Large, "A large store", SNAPSHOT),
    (Set::Moving, "Migration", MOVING),
    (Set::Other, "Other loads", OTHER),
];

const ORDINARY: &[Table] = &[
    (
        "three members",
        &[
            (LOAD, Figure::Rate, "puts/s"),
            (LOAD, Figure::Cpu, "server CPU, µs/put"),
            (LOAD, Figure::ResidentMean, "resident memory, MB"),
        ],
    ),
    (
        "idle afterwards",
        &[
            (IDLE, Figure::IdleCpu, "server CPU, ms/s"),
            (IDLE, Figure::Wakeups, "wake-ups of a member/s"),
            (IDLE, Figure::Resident, "resident memory, MB"),
        ],
    ),
    ("overwrites of 100 KB, one member", &overwrites("overwrites of 100 KB")),
    ("overwrites of 10 KB, one member", &overwrites("overwrites of 10 KB")),
];

const fn overwrites(size: &'static str) -> [Line; 4] {
    [
        (size, Figure::Rate, "puts/s"),
        (size, Figure::Cpu, "server CPU, µs/put"),
        (size, Figure::Written, "bytes to disk for each put"),
        (size, Figure::Wait, "longest small put, ms"),
    ]
}

const WRITTEN: &[Table] = &[(
    "six minutes on three members",
    &[
        (STEADY, Figure::Rate, "puts/s"),
        (STEADY, Figure::Written, "bytes to a member's disk for each put"),
    ],
)];

const PRODUCTION: &[Table] = &[
    (
        "three members on loopback",
        &[
            ("three members: put 256 B, 100 in", Figure::Rate, "puts/s, 100 in flight"),
            ("three members: put 256 B, 100 in", Figure::P99, "p99 latency, µs"),
            ("three members: put 256 B, 100 in", Figure::Cpu, "server CPU, µs/put"),
            ("three members: put 256 B, 1 in", Figure::Rate, "puts/s, 1 in flight"),
            ("three members: put 256 B, 1 in", Figure::Cpu, "server CPU, µs/put"),
            ("three members: linearizable get", Figure::Rate, "gets/s, 100 in flight"),
        ],
    ),
    (
        "three members, release build",
        &[
            (
                "release build: three members: put 256 B, 100 in",
                Figure::Rate,
                "puts/s, 100 in flight",
            ),
            ("release build: three members: put 256 B, 100 in", Figure::Cpu, "server CPU, µs/put"),
            ("release build: three members: put 256 B, 1 in", Figure::Rate, "puts/s, 1 in flight"),
            ("release build: three members: put 256 B, 1 in", Figure::Cpu, "server CPU, µs/put"),
        ],
    ),
    (
        "three distant members, median µs",
        &[
            ("distant members", Figure::RoundTrip, "round trip"),
            ("distant members", Figure::Sync, "sync"),
            ("distant members: put at a follower", Figure::P50, "one put at a follower"),
            ("distant members: put at the leader, 1 in", Figure::P50, "one put at the leader"),
            (
                "distant members: put at the leader, 100 in",
                Figure::P50,
                "100 in flight at the leader",
            ),
        ],
    ),
    (
        "50 sessions and one mutex, three members",
        &[
            ("mutex", Figure::Rate, "locks/s"),
            ("mutex", Figure::Cpu, "server CPU, µs/lock"),
            ("mutex", Figure::ClientBusy, "cores that the clients use"),
        ],
    ),
    ("a burst of puts of 1 MB, one member", &values("put 1 MB")),
];

const fn values(size: &'static str) -> [Line; 6] {
    [
        (size, Figure::Rate, "puts/s"),
        (size, Figure::Cpu, "server CPU, µs/put"),
        (size, Figure::ServerBusy, "cores that the server uses"),
        (size, Figure::ClientBusy, "cores that the client uses"),
        (size, Figure::DiskSpeed, "disk bandwidth, MB/s"),
        (size, Figure::OfDiskSpeed, "share of that bandwidth used by values"),
    ]
}

const AGED: &[Table] = &[
    ("default settings", &aged("aged plain: first", "aged plain: lists", "aged plain: gets")),
    (
        "with our encryption at rest",
        &aged("aged encrypted: first", "aged encrypted: lists", "aged encrypted: gets"),
    ),
    (
        "ten times as many keys",
        &aged("aged tenfold: first", "aged tenfold: lists", "aged tenfold: gets"),
    ),
    (
        "200,000 manifests of 1 KiB",
        &paged("aged small manifests: first", "aged small manifests: pages"),
    ),
    (
        "60,000 manifests of 6 KB",
        &paged("aged large manifests: first", "aged large manifests: pages"),
    ),
];

const fn paged(first: &'static str, later: &'static str) -> [Line; 5] {
    [
        (first, Figure::Rate, "first list, keys/s"),
        (first, Figure::Cpu, "server CPU, µs/key"),
        (first, Figure::Disk, "database size, MB"),
        (later, Figure::Rate, "later lists, keys/s"),
        (later, Figure::Cpu, "server CPU, µs/key"),
    ]
}

const fn aged(first: &'static str, lists: &'static str, gets: &'static str) -> [Line; 8] {
    [
        (first, Figure::Rate, "first lists, keys/s"),
        (first, Figure::Cpu, "server CPU, µs/key"),
        (lists, Figure::Rate, "later lists, keys/s"),
        (lists, Figure::Cpu, "server CPU, µs/key"),
        (lists, Figure::Resident, "resident memory, MB"),
        (gets, Figure::Rate, "gets/s"),
        (gets, Figure::Cpu, "server CPU, µs/get"),
        (gets, Figure::Resident, "resident memory, MB"),
    ]
}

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
    (
        "the release build",
        &[
            ("release build: put 256 B, 1 in", Figure::Rate, "puts/s, 1 in flight"),
            ("release build: put 256 B, 100 in", Figure::Rate, "puts/s, 100 in flight"),
            ("release build: put 256 B, 100 in", Figure::Cpu, "server CPU, µs/put"),
        ],
    ),
    ("operations/s, 100 in flight", &[("floor: put", Figure::Rate, "put")]),
];

const HEAVY: &[Table] = &[
    (
        "operations/s",
        &[
            ("catch-up", Figure::Rate, "catch-up"),
            ("new connection", Figure::Rate, "new connection"),
        ],
    ),
    (
        "server CPU, µs/operation",
        &[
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
];

const SNAPSHOT: &[Table] = &[(
    "snapshot",
    &[("snapshot:", Figure::FileSize, "file, MB"), ("snapshot:", Figure::DiskSpeed, "disk, MB/s")],
)];

const FLEET: &[Table] = &[(
    "3,000 clients",
    &[
        (REGISTRY, Figure::LeasesLost, "leases lost"),
        (REGISTRY, Figure::EventsMissed, "events missed"),
        (REGISTRY, Figure::Reconnects, "reconnects to running members"),
        (REGISTRY, Figure::ClientFailures, "failed connections, registrations and watches"),
        (REGISTRY, Figure::Peak, "peak memory, MB"),
        (REGISTRY, Figure::Duration, "time, s"),
        (REGISTRY, Figure::CpuTime, "server CPU, s"),
    ],
)];
const REGISTRY: &str = "registry of 3,000 clients";

const MOVING: &[Table] = &[(
    "restart or migration",
    &[
        ("move of three members", Figure::Gap, "three members, 100 MB: longest pause, ms"),
        ("move of three large", Figure::Gap, "three members, 2 GB: longest pause, ms"),
        ("move of one", Figure::Duration, "one member: time, s"),
        ("move of one", Figure::Peak, "one member: peak memory, MB"),
    ],
)];

const OTHER: &[Table] = &[
    (
        "operations/s",
        &[
            ("range of 1,000, 16 in", Figure::Rate, "range of 1,000"),
            ("watch fan-out to 1000, 16 in", Figure::Rate, "watch fan-out to 1,000"),
            ("Kubernetes API server", Figure::Rate, "Kubernetes API server"),
            ("proxy: cached get, 100 in", Figure::Rate, "proxy: cached get"),
            ("proxy: put 256 B, 100 in", Figure::Rate, "proxy: put"),
        ],
    ),
    (
        "memory and pauses",
        &[
            ("500,000 keys", Figure::Resident, "500,000 keys: resident, MB"),
            ("500,000 keys", Figure::DefragGap, "500,000 keys: defragmentation: pause, ms"),
            ("three members: failover", Figure::Failover, "leader killed: pause, ms"),
        ],
    ),
];

/// The columns of a table of steps.
const STEPS: [Figure; 4] = [Figure::Duration, Figure::CpuTime, Figure::Peak, Figure::Wait];

/// The tables of a set. What was not measured is left out.
pub(crate) fn tables(set: Set, tables: &[Table], rows: &[&Row]) -> String {
    let steps = match set {
        Set::Large => steps(rows),
        Set::Stages => estimate::bottlenecks(rows),
        _ => String::new(),
    };
    tables.iter().filter_map(|table| by_program(rows, table)).fold(steps, |all, one| all + &one)
}

fn by_program(rows: &[&Row], (corner, lines): &Table) -> Option<String> {
    let mut text = None;
    for (title, figure, label) in *lines {
        let has = |row: &&&Row| {
            let is_known =
                row.figures().contains(figure) || row.errors().iter().any(Option::is_some);
            row.title().starts_with(title) && is_known
        };
        let Some(row) = rows.iter().find(has) else { continue };
        let mut columns = row.subject.programs.clone();
        let mut cells = cells(row, *figure);
        if columns.len() == 2 {
            let ratio =
                row.ratios(*figure).pop().filter(|ratio| ratio.is_finite() && figure.compares());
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
    let mut text = String::new();
    let mut last = "";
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
