//! The tables, as text that reads well on a terminal and is Markdown too.

use crate::figures::{Figure, Row};

/// A client busier than this on its one thread may be what limits the rate.
const CLIENT_BOUND: f64 = 0.9;

/// The columns of the table of requests behind the rates.
const COLUMNS: [Figure; 6] =
    [Figure::P50, Figure::P99, Figure::P999, Figure::Cpu, Figure::Peak, Figure::ClientBusy];

/// A table of rows that have rates and latencies.
fn requests(rows: &[&Row]) -> String {
    let names = COLUMNS.map(Figure::name).join(" | ");
    let (rate, rule) = (Figure::Rate.name(), "--:|".repeat(COLUMNS.len() + 3));
    let head = format!("| workload | in flight | {rate} | ratio | {names} |\n|---|{rule}\n");
    rows.iter().fold(head, |text, row| text + &request(row))
}

fn request(row: &Row) -> String {
    let columns = COLUMNS.map(|figure| cell(row, figure)).join(" | ");
    let bound = if row.ours(Figure::ClientBusy) >= CLIENT_BOUND { "≥ " } else { "" };
    let (rate, ratios) = (cell(row, Figure::Rate), ratios(row, Figure::Rate));
    let ratios = if ratios.is_empty() { ratios } else { format!("{bound}**{ratios}**") };
    format!("| {} | {} | {rate} | {ratios} | {columns} |\n", row.name, row.in_flight)
}

/// A table of other rows, with a line for each figure.
fn facts(rows: &[&Row]) -> String {
    let head = "| | etcd → ours | ours / etcd |\n|---|--:|--:|\n".to_owned();
    let lines = rows.iter().flat_map(|row| row.figures().into_iter().map(|one| fact(row, one)));
    lines.fold(head, |text, line| text + &line)
}

fn fact(row: &Row, figure: Figure) -> String {
    let ratios =
        if figure.compares() { format!("**{}**", ratios(row, figure)) } else { String::new() };
    format!("| {}: {} | {} | {ratios} |\n", row.name, figure.name(), cell(row, figure))
}

/// The rivals' figures, and ours behind an arrow.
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
    let table = if row.has_latencies() { requests } else { facts };
    println!("{}, {}\n{}", row.title(), row.wire, table(&[row]));
}
