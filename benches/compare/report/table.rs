//! The tables, as text that reads well on a terminal and is Markdown too.

use crate::figures::{Figure, Outcome, Row};

/// A client busier than this on its one thread may be what limits the rate.
const CLIENT_BOUND: f64 = 0.9;

/// The columns that follow the rate in the table of requests.
const COLUMNS: [Figure; 6] =
    [Figure::P50, Figure::P99, Figure::P999, Figure::Cpu, Figure::Peak, Figure::ClientBusy];

/// The table of a row that has a rate and latencies.
fn requests(row: &Row) -> String {
    let names = COLUMNS.map(Figure::name).join(" | ");
    let rate = Figure::Rate.name();
    let rule = "--:|".repeat(COLUMNS.len() + 3);
    let head = format!("| workload | in flight | {rate} | ratio | {names} |\n|---|{rule}\n");
    head + &request(row)
}

fn request(row: &Row) -> String {
    let columns = COLUMNS.map(|figure| cell(row, figure)).join(" | ");
    let bound = if row.ours(Figure::ClientBusy) >= CLIENT_BOUND { "≥ " } else { "" };
    let rate = cell(row, Figure::Rate);
    let ratios = ratios(row, Figure::Rate);
    let ratios = if ratios.is_empty() { ratios } else { format!("{bound}**{ratios}**") };
    format!(
        "| {} | {} | {rate} | {ratios} | {columns} |\n",
        row.subject.name, row.subject.in_flight
    )
}

/// A table with a line for each figure.
fn facts(row: &Row, figures: &[Figure]) -> String {
    let head = format!("| | {} | ratio |\n|---|--:|--:|\n", row.subject.programs.join(" → "));
    figures.iter().fold(head, |text, figure| text + &fact(row, *figure))
}

fn fact(row: &Row, figure: Figure) -> String {
    let compares = figure.compares() && row.ratios(figure).iter().any(|ratio| !ratio.is_nan());
    let ratios = if compares { format!("**{}**", ratios(row, figure)) } else { String::new() };
    format!("| {}: {} | {} | {ratios} |\n", row.subject.name, figure.name(), cell(row, figure))
}

/// Formats a figure as "rivals → ours".
fn cell(row: &Row, figure: Figure) -> String {
    let mut shown: Vec<_> = row.medians(figure).into_iter().map(|one| figure.show(one)).collect();
    let ours = shown.pop().unwrap_or_default();
    if shown.is_empty() { ours } else { format!("{} → {ours}", shown.join(", ")) }
}

/// Our figure divided by that of each rival.
fn ratios(row: &Row, figure: Figure) -> String {
    let shown: Vec<_> = row.ratios(figure).iter().map(|ratio| format!("{ratio:.2}x")).collect();
    shown.join(", ")
}

/// Prints a row as soon as it is measured, so that a long run can be watched.
pub(crate) fn print(row: &Row) {
    println!("{}, {}", row.title(), row.subject.wire);
    let mut figures = row.figures();
    if row.has_latencies() {
        println!("{}", requests(row));
        figures.retain(|figure| !COLUMNS.contains(figure));
        figures.retain(|figure| !matches!(figure, Figure::Rate | Figure::ServerBusy));
    }
    if !figures.is_empty() {
        println!("{}", facts(row, &figures));
    }
    for (program, error) in row.subject.programs.iter().zip(row.errors()) {
        if let Some(error) = error {
            println!("**failed** on {program}: {error}\n");
        }
    }
}

/// Prints one round on one line, ahead of its row.
pub(crate) fn print_outcome(name: &str, program: &str, outcome: &Outcome) {
    let show =
        |(figure, value): (&Figure, &f64)| format!("{} {}", figure.name(), figure.show(*value));
    let error = outcome.error.iter().map(|error| format!("failed: {error}"));
    let parts: Vec<String> = error.chain(outcome.sample.iter().map(show)).collect();
    println!("{name}, {program}: {}", parts.join("; "));
}
