//! The report of a whole run: machine, command, targets, tables, plot.

use std::fmt::Write;
use std::path::Path;

use crate::figures::Row;
use crate::options::Options;
use crate::server::Program;
use crate::table::{self, CLIENT_BOUND};
use crate::targets::verdicts;
use crate::workloads::Beside;
use crate::{Error, curves, machine, plot};

/// From this heading on the file stays as it is: explanations, and what this program does not measure.
const OTHERS: &str = "\n### Where the curves bend\n";
/// The file of the curves, beside the report.
const CURVES: &str = "scaling.svg";

const METHOD: &str = "\
- The programs run in turn on empty directories of the same disk, with default settings except for addresses,
  certificates and a larger quota. Keys are 32 bytes, values 256 random bytes.
- The client is the same for all. It has one thread and shares the cores with the servers; \"client cores\" is its share.
  For puts, gets and ranges it writes the frames of HTTP/2 by hand, as a library would cost it as much as the server.
- Puts and gets go over one connection, a thousand at once over eight (on three members over one, three and nine),
  everything else over two to six.
- Three members share the machine, and what they use is added up. The first connection goes to the leader, others to
  all members in turn.
- Every proxy and every `etcdctl` asks the first of the Go releases.
- The operations of a fan-out are delivered events; its latency ends with the last watcher's event.
- The Kubernetes API server creates config maps of 1 KiB, 32 at a time, and then updates each once.
";

/// A run and what it measured.
pub(crate) struct Report<'a> {
    pub(crate) options: &'a Options,
    pub(crate) rivals: &'a [Program],
    pub(crate) rows: &'a [Row],
}

impl Report<'_> {
    /// Prints the targets, and writes the report where it is wanted.
    ///
    /// # Errors
    /// If the machine or a program does not tell what it is, or a file cannot be written.
    pub(crate) fn finish(&self) -> Result<(), Error> {
        println!("{}\n{}", machine::describe()?, self.targets());
        let Some(file) = &self.options.markdown else { return Ok(()) };
        let plot = file.with_extension("svg");
        let wire = self.rows.first().map_or("mutual TLS", |row| row.wire);
        std::fs::write(&plot, plot::draw(&self.select(Beside::Rivals, wire), wire))?;
        let curves = curves::draw(&self.select(Beside::Nothing, wire));
        std::fs::write(file.with_file_name(CURVES), curves)?;
        let before = std::fs::read_to_string(file).unwrap_or_default();
        let others = before.split_once(OTHERS).map(|(_, others)| format!("{OTHERS}{others}"));
        std::fs::write(
            file,
            self.introduction(&plot)? + &self.tables(wire) + &others.unwrap_or_default(),
        )?;
        println!("written: {} and {}", file.display(), plot.display());
        Ok(())
    }

    /// Every target and whether it is kept.
    fn targets(&self) -> String {
        let mut text = "| target | wanted | measured | |\n|---|--:|--:|---|\n".to_owned();
        for verdict in verdicts(self.rows) {
            let kept = if verdict.kept { "kept" } else { "**missed**" };
            let (what, wanted, measured) = (verdict.what, verdict.wanted, verdict.measured);
            // Writing to a string cannot fail.
            let _ = writeln!(text, "| {what} | {wanted} | {measured} | {kept} |");
        }
        text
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

    fn introduction(&self, plot: &Path) -> Result<String, Error> {
        let rivals: Vec<_> = self.rivals.iter().map(|rival| rival.name.as_str()).collect();
        let verdicts = verdicts(self.rows);
        Ok(format!(
            "# Figures\n\n\
             The Go etcd and this program on one machine: {}. Measure again with\n\n\
             ```sh ci\ncargo bench --bench compare -- {}\n```\n\n\
             ![How many times better]({})\n\n\
             A cell of the tables holds the figures of **{} → ours**, and ratios are ours to theirs in that order.\n\n\
             ## Method\n\n{METHOD}\
             - Figures are medians of {} rounds of {:?} each, ratios medians of the rounds' ratios. Loads of a fixed \
             size and curves\n  are measured once, failover with {} kills.\n\
             - ≥ marks ratios that the client limits: it was busy for at least {:.0} % of the time.\n\n\
             ## Targets\n\n{} of the {} targets in `benches/compare/targets.rs` are kept against every \
             release.\n\n{}",
            machine::describe()?,
            self.command(),
            plot.file_name().unwrap_or_default().to_string_lossy(),
            rivals.join(", "),
            self.options.rounds,
            self.options.scale.length,
            self.options.scale.kills,
            CLIENT_BOUND * 100.0,
            verdicts.iter().filter(|verdict| verdict.kept).count(),
            verdicts.len(),
            self.targets(),
        ))
    }

    /// The floor and the curves are those of `first`.
    fn tables(&self, first: &str) -> String {
        let mut wires: Vec<&str> = self.rows.iter().map(|row| row.wire).collect();
        wires.dedup();
        let mut text = String::new();
        for wire in wires {
            let (requests, facts): (Vec<_>, Vec<_>) =
                self.select(Beside::Rivals, wire).into_iter().partition(|row| row.has_latencies());
            text += &format!("\n## Requests, {wire}\n\n{}", table::requests(&requests));
            if !facts.is_empty() {
                let facts = table::facts(&facts);
                text += &format!("\n## Memory, restarts and maintenance, {wire}\n\n{facts}");
            }
        }
        format!(
            "{text}\n## The floor\n\n\
             A server on one thread with the same libraries for TLS and HTTP/2, which syncs what is put and keeps \
             nothing. Its get is a\nbare echo. A cell holds **the floor → ours**.\n\n{}\n\
             ## Scaling\n\nOne member, 100 requests in flight, keys chosen at random. Below each size stands the \
             peak memory.\n\n![CPU per request by connections and by keys]({CURVES})\n",
            table::requests(&self.select(Beside::Floor, first))
        )
    }
}
