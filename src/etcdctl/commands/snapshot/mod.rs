//! The `snapshot` commands. `restore` and `status` run the code of `etcdutl`.

mod additional;
pub(super) mod backup;
mod backup_service;
mod earlier_backups;
mod retention;
pub(super) mod save;
mod trust_changes;

use std::path::Path;

use crate::commands::command;
use crate::global_flags::level;
use crate::session::Environment;
use crate::session::settings::Settings;
use etcd_base::args::{Parsed, Spec};
use etcd_command::Command;
use etcd_command::failure::Failure;
use etcdutl::encryption::{IDENTITY, KEY, OLD_KEYS};
use etcdutl::offline::with_private_umask;

pub(super) static GROUP: Command = command("snapshot", "<subcommand> [flags]", "Manages snapshots");

/// Runs a command that etcd 3.6 moved to `etcdutl`.
fn run_deprecated(
    work: impl FnOnce(&Parsed) -> Result<(), Failure>,
    command: &Command,
    parsed: &mut Parsed,
    environment: &Environment,
) -> Result<(), Failure> {
    eprintln!("Deprecated: Use `etcdutl {}` instead.\n", command.path);
    Settings::resolve(&mut parsed.values, environment, Path::new("/"))?;
    with_private_umask(work, parsed)
}

static FLAGS: &[Spec] = &etcdutl::restore_flags("0");

pub(super) static RESTORE: Command = Command {
    flags: FLAGS,
    run: Some(|command, parsed, environment| {
        run_deprecated(etcdutl::restore, command, parsed, environment)
    }),
    description: "The same as `etcdutl snapshot restore`. Since 3.6, the Go etcd has this\n\
                  command only in etcdutl.",
    example: "snapshot restore backup.db --data-dir /var/lib/etcd",
    ..command(
        "snapshot restore",
        "<filename> [options] [flags]",
        "Restores a snapshot to a data directory (use etcdutl)",
    )
};

pub(super) static STATUS: Command = Command {
    flags: &[IDENTITY.spec, KEY.spec, OLD_KEYS.spec],
    run: Some(|command, parsed, environment| {
        run_deprecated(
            |parsed| etcdutl::snapshot_status(parsed, level(&parsed.values)),
            command,
            parsed,
            environment,
        )
    }),
    description: "The same as `etcdutl snapshot status`. Since 3.6, the Go etcd has this command\n\
                  only in etcdutl.",
    example: "snapshot status backup.db -w table",
    ..command(
        "snapshot status",
        "<filename> [flags]",
        "Prints the status of a snapshot file (use etcdutl)",
    )
};
