use std::io::Write;

use super::failure::{ExitKind, Failure};
use etcd_base::telemetry::logging::{Severity, journal_stream};
use etcd_config as config;

/// Writes to standard output. A closed pipe, as after `| head`, ends the command.
pub fn show(text: &[u8]) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    out.write_all(text).and_then(|()| out.flush()).map_err(|error| match error.kind() {
        std::io::ErrorKind::BrokenPipe => Failure::silent(ExitKind::BrokenPipe),
        _ => Failure::new(ExitKind::Error, format!("cannot write to standard output: {error}")),
    })
}

/// Prints the whole output of a command, and fails with its exit code unless that is 0.
pub fn show_exit(exit: &config::Exit) -> Result<(), Failure> {
    match show_failure(exit) {
        Failure { exit: ExitKind::Child(0), .. } => Ok(()),
        failure => Err(failure),
    }
}

/// Like [`show_exit`], for an exit code that is known not to be 0.
pub(crate) fn show_failure(exit: &config::Exit) -> Failure {
    let shown = show(exit.stdout.as_bytes());
    journal_stream::print(severity(exit), &exit.stderr);
    let code = u8::try_from(exit.code).unwrap_or(u8::MAX);
    shown.err().unwrap_or(Failure::silent(ExitKind::Child(code)))
}

/// The priority that the journal gives to the standard error of a command.
pub fn severity(exit: &config::Exit) -> Severity {
    if exit.code == 0 { Severity::Warn } else { Severity::Error }
}

/// Writes to standard output, ignoring a closed pipe.
pub fn show_help(text: &str) -> Result<(), Failure> {
    match show(text.as_bytes()) {
        Err(Failure { exit: ExitKind::BrokenPipe, .. }) => Ok(()),
        result => result,
    }
}
