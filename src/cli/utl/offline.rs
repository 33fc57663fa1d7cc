//! What all work on files has in common: who may read the result, how it is interrupted, and how it fails.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use rustix::fs::Mode;
use rustix::process::umask;

use crate::backup::BackupError;
use crate::backup::carried::Carried;
use crate::backup::go_v2::V2Counts;
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::flags::Parsed;
use crate::types::go_formats::io_error;

/// Runs a command whose files only their owner can read: they hold all keys, as the data directory of a member does.
pub(in crate::cli) fn perform(
    work: fn(&Parsed) -> Result<(), Failure>,
    parsed: &Parsed,
) -> Result<(), Failure> {
    let _inherited = umask(Mode::from_raw_mode(0o077));
    work(parsed)
}

/// The error for a file that cannot be used; what the system refuses is in Go's words.
pub(in crate::cli) fn refused(error: BackupError) -> Failure {
    let text = match error {
        BackupError::Open { what, path, source } => {
            format!("{what} {}: {}", path.display(), io_error(&source))
        }
        error => error.to_string(),
    };
    Failure::new(Exit::Error, text)
}

/// The last lines of an import, and of `etcdctl follow`.
pub(in crate::cli) fn print_carried(carried: &Carried) {
    if carried.v2 != V2Counts::default() {
        eprintln!("start the new members with --enable-v2 to serve the keys of API version 2");
    }
    eprintln!("carried over: {carried}");
}

/// A flag that SIGINT and SIGTERM set: the command then removes what is unfinished, and ends.
pub(in crate::cli) fn stop() -> Result<Arc<AtomicBool>, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [2, 15] {
        signal_hook::flag::register(signal, Arc::clone(&stop)).map_err(|error| {
            Failure::new(Exit::Error, format!("cannot listen to signals: {error}"))
        })?;
    }
    Ok(stop)
}
