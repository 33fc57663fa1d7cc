//! Restricts the process at its start, so that an attacker who controls it gains little: it cannot
//! be dumped or traced, gain privileges or run programs, and it writes only in its own directories.
//! A restriction that the kernel or container does not support is skipped and logged.

mod landlock;
mod memory_lock;
mod modes;

use std::fmt::Display;

use rustix::fs::Mode;
use rustix::process::{DumpableBehavior, set_dumpable_behavior, umask};
use rustix::thread::set_no_new_privs;

use etcd_config::Config;

pub(super) use memory_lock::lock_memory;
pub(super) use modes::{apply_modes, open_data_dir};

/// New files are private to their owner, because they hold keys and data.
const UMASK: u32 = 0o077;

/// The outcome of each process hardening step, for the log.
pub(super) struct Hardened {
    undumpable: String,
    no_new_privileges: String,
    landlock: String,
}

/// Applies the restrictions, or only the umask if `--harden-process` is off. `no_new_privs` and
/// Landlock apply per thread and are inherited, so this must run before any thread is started.
pub(super) fn harden(config: &Config) -> Option<Hardened> {
    let _inherited = umask(Mode::from_raw_mode(UMASK));
    config.hardening.on.then(|| Hardened {
        undumpable: outcome(set_dumpable_behavior(DumpableBehavior::NotDumpable)),
        no_new_privileges: outcome(set_no_new_privs(true)),
        landlock: landlock::restrict(config).unwrap_or_else(|reason| format!("none: {reason}")),
    })
}

fn outcome(result: Result<(), impl Display>) -> String {
    result.map_or_else(|error| format!("no: {error}"), |()| "yes".to_owned())
}

/// Logs the result of [`harden`], which runs before there is a logger.
pub(super) fn log(hardened: Option<Hardened>) {
    let umask = format!("{UMASK:03o}");
    match hardened {
        Some(Hardened { undumpable, no_new_privileges, landlock }) => tracing::info!(
            umask,
            undumpable,
            "no-new-privileges" = no_new_privileges,
            landlock,
            "hardened the process"
        ),
        None => tracing::warn!(umask, "the process is not hardened: --harden-process is off"),
    }
}
