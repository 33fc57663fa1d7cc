//! The final report: all targets on standard output, and a summary for the manual.

pub(crate) mod machine;
pub(crate) mod page;
pub(crate) mod plot;
pub(crate) mod table;
pub(crate) mod targets;

use crate::Error;
use crate::figures::Row;
use crate::options::Options;
use crate::program::Program;
use crate::report::targets::{Verdict, verdicts};
use crate::results::{Results, Run};

const MARK: &str = "<!-- The benchmark writes the rest of this section. -->\n";

/// The options that repeat a run, with placeholders for local paths.
pub(crate) fn options(options: &Options, rivals: &[Program]) -> String {
    let dir = |rival: &Program| {
        format!(
            "--reference {}",
            rival.name.replace("etcd ", "FOLDER-").replace("ours ", "FOLDER-")
        )
    };
    let mut words: Vec<_> = rivals.iter().map(dir).collect();
    words.extend(options.ours.as_ref().map(|_| "--ours FOLDER-DIST".into()));
    words.extend(options.also.as_ref().map(|_| "--also FOLDER-RELEASE".into()));
    words.extend(options.kube_apiserver.as_ref().map(|_| "--kube-apiserver FILE".into()));
    words.extend(options.fleet.as_ref().map(|_| "--fleet FILE".into()));
    words.extend_from_slice(&options.given);
    words.join(" ")
}

/// Prints the targets, and writes the files that `--missed` and `--markdown` name.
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
    if let Some(file) = &options.missed {
        std::fs::write(file, format!("# Missed targets\n{}", missed(&verdicts)))?;
        println!("written: {}", file.display());
    }
    let Some(file) = &options.markdown else { return Ok(()) };
    let mut text = std::fs::read_to_string(file).unwrap_or_else(|_| "# Benchmarks\n".to_owned());
    let wire = results.rows.first().map_or("", |row| row.subject.wire.as_str());
    let rows: Vec<&Row> = results.rows.iter().filter(|row| row.subject.wire == wire).collect();
    let Run { options: given, release, machine } = &results.run;
    let mut run = format!("\nVersion {release} on {machine}.\n<!-- {given} -->\n");
    // A run of all sections names its machine once. Any other run names it in its own sections.
    if page::SECTIONS.iter().all(|(set, ..)| rows.iter().any(|row| row.subject.set == *set)) {
        text = with_section(&text, "Method", &std::mem::take(&mut run));
    }
    for (set, heading, tables) in page::SECTIONS {
        let own: Vec<&Row> = rows.iter().copied().filter(|row| row.subject.set == set).collect();
        if own.is_empty() {
            continue;
        }
        let section = run.clone() + &page::tables(set, tables, &own);
        text = with_section(&text, heading, &section);
    }
    std::fs::write(file.with_extension("svg"), plot::draw(&text))?;
    std::fs::write(file, text)?;
    println!("written: {}", file.display());
    Ok(())
}

fn cells(verdict: &Verdict) -> String {
    format!("| {} | {} | {} |", verdict.what, verdict.wanted, verdict.measured)
}

/// The table of the targets that are missed.
fn missed(verdicts: &[Verdict]) -> String {
    let missed = verdicts.iter().filter(|verdict| !verdict.kept);
    let lines: String = missed.map(|verdict| cells(verdict) + "\n").collect();
    if lines.is_empty() {
        return "\nNo measured target is missed.\n".to_owned();
    }
    format!("\n| missed | wanted | measured |\n|---|--:|--:|\n{lines}")
}

/// Replaces what stands under a heading of the page, or appends both. Text that was written by hand
/// ends with [`MARK`], and stays.
fn with_section(page: &str, heading: &str, section: &str) -> String {
    let heading = format!("\n## {heading}\n");
    let (before, rest) = page.split_once(&heading).unwrap_or((page, ""));
    let (old, after) = rest.split_at(rest.find("\n## ").unwrap_or(rest.len()));
    let kept = old.find(MARK).map_or("", |start| &old[..start + MARK.len()]);
    format!("{before}{heading}{kept}{section}{after}")
}
