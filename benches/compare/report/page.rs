//! The summary tables for `docs/reference/benchmarks.md`.

use crate::figures::{Figure, Row};
use crate::workloads::Set;
use crate::workloads::big::grouped;
use crate::workloads::ordinary::{IDLE, LOAD};
use crate::workloads::steady::STEADY;

/// A table line: the start of the workload's title, the figure, and the line's label.
pub(crate) type Line = (&'static str, Figure, &'static str);

/// A table's corner and its lines. It has a column for each program.
pub(crate) type Table = (&'static str, &'static [Line]);

/// The page's sections: a set, its heading and its tables.
pub(crate) const SECTIONS: [(Set, &str, &[Table]); 10] = [
    (Set::Ordinary, "Ordinary load", ORDINARY),
    (Set::Steady, "Bytes written", WRITTEN),
    (Set::Production, "Three members and large values", PRODUCTION),
    (Set::Aged, "Reads after a restart", AGED),
    (Set::Fleet, "A service registry through a rolling restart", FLEET),
    (Set::Small, "Small requests", SMALL),
    (Set::Heavy, "Heavy requests", HEAVY),
    (Set::Large, "A large store", &[]),
    (Set::Moving, "Migration", MOVING),
    (Set::Other, "Other loads", OTHER),
];

const ORDINARY: &[Table] = &[
    (
        "100 puts/s, three members",
        &[
            (LOAD, Figure::Cpu, "server CPU, µs/put"),
            (LOAD, Figure::ResidentMean, "resident memory, MB"),
        ],
    ),
    (
        "idle afterwards",
        &[
            (IDLE, Figure::IdleCpu, "server CPU, ms/s"),
            (IDLE, Figure::Resident, "resident memory, MB"),
        ],
    ),
    (
        "overwrites of 100 KB",
        &[
            (OVERWRITES, Figure::Rate, "puts/s"),
            (OVERWRITES, Figure::Cpu, "server CPU, µs/put"),
            (OVERWRITES, Figure::Written, "bytes to disk for each put"),
            (OVERWRITES, Figure::Wait, "longest small put, ms"),
        ],
    ),
];
const OVERWRITES: &str = "overwrites of 100 KB";

const WRITTEN: &[Table] = &[(
    "six minutes on three members",
    &[(STEADY, Figure::Written, "bytes to a member's disk for each put")],
)];

const PRODUCTION: &[Table] = &[
    (
        "three members",
        &[
            ("three members: put 256 B, 100 in", Figure::Rate, "puts/s, 100 in flight"),
            ("three members: put 256 B, 100 in", Figure::P99, "p99 latency, µs"),
            ("three members: put 256 B, 100 in", Figure::Cpu, "server CPU, µs/put, 100 in flight"),
            ("three members: put 256 B, 1 in", Figure::Rate, "puts/s, 1 in flight"),
            ("three members: put 256 B, 1 in", Figure::Cpu, "server CPU, µs/put, 1 in flight"),
            ("three members: linearizable get", Figure::Rate, "gets/s, 100 in flight"),
            ("mutex", Figure::Rate, "locks/s"),
            ("mutex", Figure::Cpu, "server CPU, µs/lock"),
        ],
    ),
    (
        "three distant members",
        &[
            ("distant members: put at a follower", Figure::P50, "one put at a follower, µs"),
            ("distant members: put at the leader, 1 in", Figure::P50, "one put at the leader, µs"),
            (
                "distant members: put at the leader, 100 in",
                Figure::P50,
                "100 in flight at the leader, µs",
            ),
        ],
    ),
    (
        "a burst of puts of 1 MB",
        &[("put 1 MB", Figure::Rate, "puts/s"), ("put 1 MB", Figure::Cpu, "server CPU, µs/put")],
    ),
];

const AGED: &[Table] = &[
    (
        "200 MB",
        &[
            ("aged plain: first", Figure::Rate, "first lists, keys/s"),
            ("aged plain: first", Figure::Cpu, "first lists, server CPU, µs/key"),
            ("aged plain: lists", Figure::Rate, "later lists, keys/s"),
            ("aged plain: gets", Figure::Rate, "gets/s"),
            ("aged plain: gets", Figure::Cpu, "server CPU, µs/get"),
            ("aged plain: gets", Figure::Resident, "resident memory, MB"),
        ],
    ),
    (
        "200 MB, ours encrypted",
        &[
            ("aged encrypted: first", Figure::Rate, "first lists, keys/s"),
            ("aged encrypted: gets", Figure::Rate, "gets/s"),
        ],
    ),
    (
        "2 GB",
        &[
            ("aged tenfold: first", Figure::Rate, "first lists, keys/s"),
            ("aged tenfold: first", Figure::Cpu, "first lists, server CPU, µs/key"),
            ("aged tenfold: lists", Figure::Rate, "later lists, keys/s"),
            ("aged tenfold: gets", Figure::Resident, "resident memory, MB"),
        ],
    ),
    (
        "manifests",
        &[
            ("aged small manifests: first", Figure::Rate, "200,000 of 1 KiB: first list, keys/s"),
            ("aged large manifests: first", Figure::Rate, "60,000 of 6 KB: first list, keys/s"),
            ("aged large manifests: pages", Figure::Rate, "60,000 of 6 KB: later lists, keys/s"),
        ],
    ),
];

const SMALL: &[Table] = &[(
    "one member",
    &[
        ("put 256 B, 1 in", Figure::Rate, "puts/s, 1 in flight"),
        ("put 256 B, 100 in", Figure::Rate, "puts/s, 100 in flight"),
        ("put 256 B, 100 in", Figure::Cpu, "server CPU, µs/put, 100 in flight"),
        ("linearizable get, 1 in", Figure::Rate, "gets/s, 1 in flight"),
        ("linearizable get, 100 in", Figure::Rate, "gets/s, 100 in flight"),
        ("linearizable get, 100 in", Figure::Cpu, "server CPU, µs/get, 100 in flight"),
    ],
)];

const HEAVY: &[Table] = &[(
    "heavy requests",
    &[
        ("catch-up", Figure::Rate, "catch-up, events/s"),
        ("new connection", Figure::Rate, "new connections/s"),
        ("keys-only", Figure::Cpu, "keys-only list, server CPU, µs"),
        ("expiry", Figure::Left, "expiry, keys left after 5 s"),
        ("delete of", Figure::Wait, "delete, longest put, ms"),
    ],
)];

const FLEET: &[Table] = &[(
    "3,000 clients",
    &[
        (REGISTRY, Figure::LeasesLost, "leases lost"),
        (REGISTRY, Figure::EventsMissed, "events missed"),
        (REGISTRY, Figure::Peak, "peak memory, MB"),
        (REGISTRY, Figure::CpuTime, "server CPU, s"),
    ],
)];
const REGISTRY: &str = "registry of 3,000 clients";

const MOVING: &[Table] = &[(
    "migration against a restart",
    &[
        ("move of three members", Figure::Gap, "three members, 100 MB, pause, ms"),
        ("move of three large", Figure::Gap, "three members, 2 GB, pause, ms"),
        ("move of one", Figure::Duration, "one member, 1 GB, time, s"),
    ],
)];

const OTHER: &[Table] = &[
    (
        "other loads",
        &[
            ("range of 1,000, 16 in", Figure::Rate, "ranges of 1,000 keys/s"),
            ("watch fan-out to 1000, 16 in", Figure::Rate, "events/s to 1,000 watchers"),
            ("Kubernetes API server", Figure::Rate, "Kubernetes API server, writes/s"),
            ("proxy: cached get, 100 in", Figure::Rate, "gRPC proxy, cached gets/s"),
            ("proxy: put 256 B, 100 in", Figure::Rate, "gRPC proxy, puts/s"),
            ("three members: failover", Figure::Failover, "leader killed, pause, ms"),
        ],
    ),
    (
        "500,000 keys",
        &[
            ("500,000 keys", Figure::Resident, "resident memory, MB"),
            ("500,000 keys", Figure::DefragGap, "defragmentation, pause, ms"),
            ("range of 1,000 after a restart", Figure::Rate, "ranges/s after a restart"),
            ("range of 1,000 after a restart", Figure::P99, "ranges after a restart, p99, µs"),
        ],
    ),
];

/// The columns of a table of steps.
const STEPS: [Figure; 4] = [Figure::Duration, Figure::CpuTime, Figure::Peak, Figure::Wait];

/// The tables of a set. What was not measured is left out.
pub(crate) fn tables(set: Set, tables: &[Table], rows: &[&Row]) -> String {
    let steps = if set == Set::Large { steps(rows) } else { String::new() };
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
            cells.push(ratio.map_or_else(|| "-".to_owned(), show_ratio));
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

/// With two decimals, or with two significant digits if that needs more decimals.
fn show_ratio(ratio: f64) -> String {
    let decimals = if ratio > 0.0 { (1.0 - ratio.log10().floor()).max(2.0) as usize } else { 2 };
    format!("{ratio:.decimals$}")
}

/// The ratio that `page` shows in the line `label` of the table `corner`.
pub(crate) fn shown_ratio(page: &str, corner: &str, label: &str) -> Option<f64> {
    let (_, rest) = page.split_once(&format!("\n\n| {corner} |"))?;
    let mut lines = rest.lines().skip(1).take_while(|line| line.starts_with('|'));
    let line = lines.find(|line| line.starts_with(&format!("| {label} |")))?;
    line.rsplit('|').nth(1)?.trim().parse().ok()
}
