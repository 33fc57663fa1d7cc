//! The final report: all targets on standard output, and a summary for the manual.

pub(crate) mod curves;
pub(crate) mod machine;
pub(crate) mod page;
pub(crate) mod plot;
pub(crate) mod table;
pub(crate) mod targets;

use std::path::Path;

use crate::Error;
use crate::figures::{Figure, Row};
use crate::options::Options;
use crate::program::Program;
use crate::report::targets::{Verdict, verdicts};
use crate::results::Results;
use crate::workloads::{Baseline, Set};

const CURVES: &str = "scaling.svg";

/// The options that repeat a run, with placeholders for local paths.
pub(crate) fn options(options: &Options, rivals: &[Program]) -> String {
    let dir = |rival: &Program| format!("--reference {}", rival.name.replace("etcd ", "FOLDER-"));
    let mut words: Vec<_> = rivals.iter().map(dir).collect();
    words.extend(options.kube_apiserver.as_ref().map(|_| "--kube-apiserver FILE".into()));
    words.extend(options.fleet.as_ref().map(|_| "--fleet FILE".into()));
    words.extend_from_slice(&options.given);
    words.join(" ")
}

/// Prints the targets, and writes the summary if `--markdown` is given.
pub(crate) fn finish(results: &Results, options: &Options) -> Result<(), Error> {
    let verdicts = verdicts(&results.rows);
    println!(
        "Cells above hold the references or the floor → ours. ≥ marks ratios that the client \
         limits.\n{}\n\n| target | wanted | measured | |\n|---|--:|--:|---|",
        results.run.machine
    );
    for verdict in &verdicts {
        println!("{} {} |", cells(verdict), if verdict.kept { "kept" } else { "**missed**" });
    }
    let Some(file) = &options.markdown else { return Ok(()) };
    let mut text = std::fs::read_to_string(file).unwrap_or_else(|_| "# Figures\n".to_owned());
    let wire = results.rows.first().map_or("", |row| row.subject.wire.as_str());
    let rows: Vec<&Row> = results.rows.iter().filter(|row| row.subject.wire == wire).collect();
    for set in Set::ALL {
        let own: Vec<&Row> = rows.iter().copied().filter(|row| row.subject.set == set).collect();
        let tables = page::tables(set, &own);
        if tables.is_empty() {
            continue;
        }
        let plots = if set == Set::Other { plots(&rows, wire, file)? } else { String::new() };
        let section = format!(
            "\n```sh ci\ncargo bench --bench compare -- --sets {} {}\n```\n\n{}.\n{tables}{plots}{}",
            set.name(),
            results.run.options,
            results.run.machine,
            missed(set, &verdicts)
        );
        text = with_section(&text, page::heading(set), &section);
    }
    std::fs::write(file, text)?;
    println!("written: {}", file.display());
    Ok(())
}

/// Draws both plots beside `page`, and returns the text that shows them.
fn plots(rows: &[&Row], wire: &str, page: &Path) -> Result<String, Error> {
    let select = |wanted: fn(&Row) -> bool| -> Vec<&Row> {
        rows.iter().copied().filter(|row| wanted(row)).collect()
    };
    let (plot, ratios) =
        (page.with_extension("svg"), select(|row| row.subject.baseline == Baseline::Rivals));
    std::fs::write(&plot, plot::draw(&ratios, wire))?;
    let points = select(|row| row.figures().contains(&Figure::Size));
    std::fs::write(page.with_file_name(CURVES), curves::draw(&points))?;
    Ok(format!(
        "\n![How many times better]({})\n\n![CPU per request by connections and by keys]({CURVES})\n",
        plot.file_name().unwrap_or_default().to_string_lossy()
    ))
}

fn cells(verdict: &Verdict) -> String {
    format!("| {} | {} | {} |", verdict.what, verdict.wanted, verdict.measured)
}

/// The table of the targets of `set` that are missed, if there are any.
fn missed(set: Set, verdicts: &[Verdict]) -> String {
    let missed = verdicts.iter().filter(|verdict| verdict.set == set && !verdict.kept);
    let lines: String = missed.map(|verdict| cells(verdict) + "\n").collect();
    if lines.is_empty() {
        return lines;
    }
    format!("\n| missed | wanted | measured |\n|---|--:|--:|\n{lines}")
}

/// Replaces what stands under a heading of the page, or appends both.
fn with_section(page: &str, heading: &str, section: &str) -> String {
    let heading = format!("\n## {heading}\n");
    let (before, rest) = page.split_once(&heading).unwrap_or((page, ""));
    let after = rest.find("\n## ").map_or("", |next| &rest[next..]);
    format!("{before}{heading}{section}{after}")
}
