//! `audit verify`: checks the hash chain of an audit log.

use std::fmt::Write;
use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

use super::{WRITE_OUT, command};
use etcd_audit::{Report, Siblings, Verifier, in_order, open_log, siblings};
use etcd_base::args::{Parsed, flags};
use etcd_base::types::hash::Sha256;
use etcd_base::types::hex::{hex, unhex};
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;
use etcd_command::{Arguments, Command};

flags! { FLAGS;
    ANCHOR: Vec<String> = "anchor",
        "fail unless the log contains this hash, printed by an earlier run; pass one hash per \
         chain";
}

pub(super) static GROUP: Command = Command {
    arguments: Arguments::Subcommand,
    ..command("audit", "[command]", "Inspects audit logs")
};

pub(super) static VERIFY: Command = Command {
    flags: FLAGS,
    arguments: Arguments::Any,
    run: Some(|_, parsed, _| verify(parsed)),
    description: "Checks the hash chain of an audit log. Prints the first line that was changed \
         or\n\
         removed, and then exits with 1. If you pass one file, its rotated files are checked too.\n\
         You may pass several files in any order, or - for standard input.\n\
         Only --anchor can show that the end was truncated or the chain rewritten.",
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
        return Err(Failure::bad_args(format!(
            "audit supports the output formats simple or json, not {format:?}"
        )));
    }
    let mut files: Vec<PathBuf> = parsed.arguments.iter().map(PathBuf::from).collect();
    let mut newest = None;
    let mut unread = Vec::new();
    let failed = |text: String| Failure::new(ExitKind::Error, text);
    let mut verifier = Verifier::new(anchors(parsed)?);
    match &files[..] {
        [] => return Err(Failure::bad_args("audit verify needs the file of an audit log")),
        [log] if log.is_file() => {
            let (found, opened) = with_siblings(log).map_err(failed)?;
            files = [found.rotated, files].concat();
            newest = Some(opened);
            unread = found.others;
        }
        // A pipe cannot be read twice.
        several if several.iter().all(|file| file.is_file()) => files = in_order(files),
        _ => {}
    }
    for (index, file) in files.iter().enumerate() {
        let read = if file.as_os_str() == "-" {
            verifier.read("standard input", &mut io::stdin().lock())
        } else {
            let opened = newest.take_if(|_| index + 1 == files.len());
            let input = opened.map_or_else(|| open(file), Ok);
            input.and_then(|mut input| verifier.read(&file.to_string_lossy(), &mut input))
        };
        read.map_err(failed)?;
    }
    let unread_files = unread.iter().map(|file| file.to_string_lossy().into_owned()).collect();
    let report = Report { unread_files, ..verifier.finish().map_err(failed)? };
    let text =
        if format == "json" { format!("{}\n", serde_json::json!(report)) } else { text(&report) };
    show(text.as_bytes())
}

fn open(file: &Path) -> Result<Box<dyn BufRead>, String> {
    open_log(file).map_err(|error| format!("cannot open {file:?}: {error}"))
}

/// Lists the files of a log and opens the newest at once, so that a rotation during the check does
/// not look like removed lines.
fn with_siblings(log: &Path) -> Result<(Siblings, Box<dyn BufRead>), String> {
    let list = || {
        siblings(log).map_err(|error| format!("cannot list the rotated files of {log:?}: {error}"))
    };
    loop {
        let found = list()?;
        let newest = open(log)?;
        if found == list()? {
            return Ok((found, newest));
        }
    }
}

/// An empty anchor is an error: a script may have failed to read it.
fn anchors(parsed: &Parsed) -> Result<Vec<String>, Failure> {
    let parse = |text: &str| match unhex(text).filter(|hash| hash.len() == Sha256::BYTES) {
        Some(hash) => Ok(hex(&hash)),
        None => Err(Failure::bad_args(format!("--anchor {text:?} is not a hash of 64 hex digits"))),
    };
    parsed.values.given(&ANCHOR).into_iter().flat_map(|list| list.split(',')).map(parse).collect()
}

fn text(report: &Report) -> String {
    let Report { lines, first_seq, last_seq, last_hash, first_time, last_time, .. } = report;
    let mut text = match report.new_chains + 1 {
        1 => format!("the chain is intact: {lines} lines, seq {first_seq} to {last_seq}\n"),
        chains => format!("each of {chains} chains is intact: {lines} lines\n"),
    };
    let _ = writeln!(text, "last hash: {last_hash}\nwritten from {first_time} to {last_time}");
    for (count, note) in [
        (report.files.len() as u64, "files read"),
        (report.empty_files, "files that contain no audit log lines"),
        (report.foreign_lines, "lines of other programs, not checked"),
        (first_seq - 1, "earlier lines of the audit log that are not in these files"),
        (
            report.new_chains,
            "server restarts that began a new hash chain (earlier lines could be \
            missing)",
        ),
        (report.crashes, "server restarts that did not follow a logged clean shutdown (Stop line)"),
        (report.torn_writes, "incomplete writes"),
        (report.dropped_lines, "lines that the server dropped"),
        (report.anchored_lines, "lines verified by --anchor"),
        (
            lines - report.anchored_lines,
            "lines not verified by --anchor (a rewrite of these lines would go undetected)",
        ),
    ] {
        if count > 0 {
            let _ = writeln!(text, "{note}: {count}");
        }
    }
    for file in &report.unread_files {
        let _ = writeln!(
            text,
            "not read, because the file is not named like a rotated audit log: {file}"
        );
    }
    if !report.ends_with_stop {
        text.push_str(
            "no Stop line at the end of the audit log to record a clean shutdown: the server is \
             still running or has crashed, or the log was truncated\n",
        );
    }
    text
}
