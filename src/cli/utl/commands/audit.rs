//! `audit verify`: checks the hash chain of an audit log.

use std::fmt::Write;
use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

use super::{WRITE_OUT, command};
use crate::args::{Parsed, flags};
use crate::audit::{Report, Verifier, files_of, open_log};
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::output::show;
use crate::cli::command::{Arguments, Command};
use crate::types::hash::Sha256;
use crate::types::hex::{hex, unhex};

flags! { FLAGS;
    ANCHOR: String = "anchor", "hash of a line, noted earlier, that the log must still contain";
}

pub(super) static GROUP: Command = Command {
    arguments: Arguments::Subcommand,
    ..command("audit", "[command]", "Inspects audit logs")
};

pub(super) static VERIFY: Command = Command {
    flags: FLAGS,
    arguments: Arguments::Any,
    run: Some(|_, parsed, _| verify(parsed)),
    description: "Checks the hash chain of an audit log. Names the first line that was changed or\n\
                  removed, and then exits with 1. A single file is read after its rotated files;\n\
                  several are read in the order given, and - is standard input.\n\
                  Only --anchor can show that the end was cut off or the chain rewritten.",
    example: "audit verify /var/log/etcd/audit.log",
    ..command(
        "audit verify",
        "<file>... [flags]",
        "Checks an audit log for changed and removed lines",
    )
};

fn verify(parsed: &Parsed) -> Result<(), Failure> {
    let format = parsed.values.text(&WRITE_OUT);
    if !matches!(format, "simple" | "json") {
        return Err(Failure::bad_args(format!("audit prints simple or json, not {format:?}")));
    }
    let mut files: Vec<PathBuf> = parsed.arguments.iter().map(PathBuf::from).collect();
    let mut newest = None;
    match &files[..] {
        [] => return Err(Failure::bad_args("audit verify needs the file of an audit log")),
        [log] if log.as_os_str() != "-" => (files, newest) = with_rotated(log),
        _ => {}
    }
    let failed = |text: String| Failure::new(Exit::Error, text);
    let mut verifier = Verifier::new(anchor(parsed)?);
    for (index, file) in files.iter().enumerate() {
        let read = if file.as_os_str() == "-" {
            verifier.read("standard input", &mut io::stdin().lock())
        } else {
            let opened = newest.take_if(|_| index + 1 == files.len());
            let input = opened
                .map_or_else(|| open_log(file), Ok)
                .map_err(|error| format!("cannot open {file:?}: {error}"));
            input.and_then(|mut input| verifier.read(&format!("{file:?}"), &mut input))
        };
        read.map_err(failed)?;
    }
    let report = verifier.finish().map_err(failed)?;
    let text =
        if format == "json" { format!("{}\n", serde_json::json!(report)) } else { text(&report) };
    show(text.as_bytes())
}

/// Lists the files of a log and opens the newest at once, so that a rotation during the check does
/// not look like removed lines.
fn with_rotated(log: &Path) -> (Vec<PathBuf>, Option<Box<dyn BufRead>>) {
    loop {
        let (files, newest) = (files_of(log), open_log(log).ok());
        if files == files_of(log) {
            return (files, newest);
        }
    }
}

fn anchor(parsed: &Parsed) -> Result<Option<String>, Failure> {
    let Some(text) = parsed.values.given(&ANCHOR) else { return Ok(None) };
    match unhex(text).filter(|hash| hash.len() == Sha256::BYTES) {
        Some(hash) => Ok(Some(hex(&hash))),
        None => Err(Failure::bad_args(format!("--anchor {text:?} is not a hash of 64 hex digits"))),
    }
}

fn text(report: &Report) -> String {
    let Report { lines, first_seq, last_seq, last_hash, .. } = report;
    let mut text = format!(
        "the chain is intact: {lines} lines, seq {first_seq} to {last_seq}\nlast hash: {last_hash}\n"
    );
    for (count, note) in [
        (first_seq - 1, "earlier lines that are not in these files"),
        (report.new_chains, "starts with a new chain, before which lines could be missing"),
        (report.crashes, "starts without a Stop line before them"),
        (report.torn_writes, "incomplete writes"),
        (report.dropped_lines, "lines that the server dropped"),
    ] {
        if count > 0 {
            let _ = writeln!(text, "{note}: {count}");
        }
    }
    if !report.ends_with_stop {
        text.push_str(
            "no Stop line at the end: the server runs or has crashed, or the end was cut off\n",
        );
    }
    text
}
