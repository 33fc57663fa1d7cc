//! The end of a run: every target on the terminal, and a summary for the manual.

use std::path::Path;

use crate::figures::Row;
use crate::options::Options;
use crate::server::Program;
use crate::targets::{Verdict, verdicts};
use crate::workloads::Beside;
use crate::{Error, curves, machine, page, plot};

/// The one section of a page that is written here. The others are prose, and stay as they are.
const RESULTS: &str = "\n## Results\n";
/// The file of the curves, beside the page.
const CURVES: &str = "scaling.svg";

/// A run and what it measured.
pub(crate) struct Report<'a> {
    pub(crate) options: &'a Options,
    pub(crate) rivals: &'a [Program],
    pub(crate) rows: &'a [Row],
}

impl Report<'_> {
    /// Prints the targets, and writes the summary where it is wanted.
    ///
    /// # Errors
    /// If the machine or a program does not tell what it is, or a file cannot be written.
    pub(crate) fn finish(&self) -> Result<(), Error> {
        let (machine, verdicts) = (machine::describe()?, verdicts(self.rows));
        println!(
            "Cells above hold {} → ours, or the floor → ours. ≥ marks ratios that the client limits.\n\
             {machine}\n\n| target | wanted | measured | |\n|---|--:|--:|---|",
            self.rival_names().join(", ")
        );
        for verdict in &verdicts {
            println!("{} {} |", cells(verdict), if verdict.kept { "kept" } else { "**missed**" });
        }
        let Some(file) = &self.options.markdown else { return Ok(()) };
        let plot = file.with_extension("svg");
        let wire = self.rows.first().map_or("mutual TLS", |row| row.wire);
        std::fs::write(&plot, plot::draw(&self.select(Beside::Rivals, wire), wire))?;
        let curves = curves::draw(&self.select(Beside::Nothing, wire));
        std::fs::write(file.with_file_name(CURVES), curves)?;
        let results = self.results(&machine, wire, &plot) + &targets(&verdicts);
        let before = std::fs::read_to_string(file).unwrap_or_else(|_| "# Figures\n".to_owned());
        std::fs::write(file, with_results(&before, &results))?;
        println!("written: {} and {}", file.display(), plot.display());
        Ok(())
    }

    fn rival_names(&self) -> Vec<&str> {
        self.rivals.iter().map(|rival| rival.name.as_str()).collect()
    }

    fn select(&self, beside: Beside, wire: &str) -> Vec<&Row> {
        self.rows.iter().filter(|row| row.beside == beside && row.wire == wire).collect()
    }

    /// The options of this run, with words in the place of this machine's paths.
    fn command(&self) -> String {
        let folder =
            |rival: &Program| format!("--reference {}", rival.name.replace("etcd ", "FOLDER-"));
        let mut words: Vec<_> = self.rivals.iter().map(folder).collect();
        words.extend(self.options.kube_apiserver.as_ref().map(|_| "--kube-apiserver FILE".into()));
        format!("{} \\\n  {}", words.join(" "), self.options.given.join(" "))
    }

    fn results(&self, machine: &str, wire: &str, plot: &Path) -> String {
        format!(
            "\n```sh ci\ncargo bench --bench compare -- {}\n```\n\n\
             Machine: {machine}.\n\
             Connections: {wire}. Figures are medians of {} rounds of {:?}, failover of {} kills; loads of a fixed \
             size and curves run once.\n\n\
             ![How many times better]({})\n{}\n\
             ### Scaling\n\n\
             100 requests in flight, keys chosen at random. Below each size stands the peak memory.\n\n\
             ![CPU per request by connections and by keys]({CURVES})\n",
            self.command(),
            self.options.rounds,
            self.options.scale.length,
            self.options.scale.kills,
            plot.file_name().unwrap_or_default().to_string_lossy(),
            page::tables(&self.select(Beside::Rivals, wire), &self.rival_names()),
        )
    }
}

fn cells(verdict: &Verdict) -> String {
    format!("| {} | {} | {} |", verdict.what, verdict.wanted, verdict.measured)
}

/// How many targets are kept, and those that are not.
fn targets(verdicts: &[Verdict]) -> String {
    let missed: Vec<_> = verdicts.iter().filter(|verdict| !verdict.kept).map(cells).collect();
    let mut text = format!(
        "\n### Targets\n\n{} of the {} targets in `benches/compare/targets.rs` are kept. A ratio is ours to the \
         better Go etcd's.\n",
        verdicts.len() - missed.len(),
        verdicts.len()
    );
    if !missed.is_empty() {
        text +=
            &format!("\n| missed | wanted | measured |\n|---|--:|--:|\n{}\n", missed.join("\n"));
    }
    text
}

/// The page with another text in its section of results, which is added at the end if there is none.
fn with_results(page: &str, results: &str) -> String {
    let (before, rest) = page.split_once(RESULTS).unwrap_or((page, ""));
    let after = rest.find("\n## ").map_or("", |next| &rest[next..]);
    format!("{before}{RESULTS}{results}{after}")
}
