//! Shared by the commands that work on files: umask, interruption by signals, and error messages.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use rustix::fs::Mode;
use rustix::process::umask;

use etcd_base::args::Parsed;
use etcd_base::types::go_formats::io_error;
use etcd_command::failure::{ExitKind, Failure};
use etcd_migration::MigrationError;
use etcd_migration::carried::Carried;
use etcd_migration::go::v2::V2Counts;
use etcd_snapshot::SnapshotError;
use etcd_storage::datadir::cancel_lock_waits_on;

/// Runs a command under umask 077: the files that it creates hold all keys, like a data directory.
pub fn with_private_umask(
    work: impl FnOnce(&Parsed) -> Result<(), Failure>,
    parsed: &Parsed,
) -> Result<(), Failure> {
    let _inherited = umask(Mode::from_raw_mode(0o077));
    work(parsed)
}

/// Converts the error of a snapshot or a migration, with Go's wording for operating system errors.
pub fn backup_failure(error: impl Into<MigrationError>) -> Failure {
    let text = match error.into() {
        MigrationError::Snapshot(SnapshotError::Open { what, path, source }) => {
            format!("{what} {}: {}", path.display(), io_error(&source))
        }
        error => error.to_string(),
    };
    Failure::new(ExitKind::Error, text)
}

/// Prints the summary of `etcdutl import` and `etcdctl follow`.
pub fn print_carried(carried: &Carried) {
    if carried.v2 != V2Counts::default() {
        eprintln!("start the new members with --enable-v2 to serve the keys of API version 2");
    }
    eprintln!("carried over: {carried}");
}

/// Returns a flag that SIGINT and SIGTERM set. The command then removes its unfinished output and
/// exits.
pub fn interrupt_flag() -> Result<Arc<AtomicBool>, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop)).map_err(|error| {
            Failure::new(ExitKind::Error, format!("cannot listen for signals: {error}"))
        })?;
    }
    cancel_lock_waits_on(&stop);
    Ok(stop)
}
