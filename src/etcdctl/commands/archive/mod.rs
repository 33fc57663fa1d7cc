//! The `archive` commands: continuous backup, and restores from it.

pub(super) mod attachments;
pub(super) mod configure;
pub(super) mod export;
pub(super) mod flags;
pub(super) mod history;
pub(super) mod keygen;
pub(super) mod list;
pub(super) mod prune;
mod report;
pub(super) mod restore;
pub(super) mod run;
pub(super) mod snapshot;
pub(super) mod verify;

use crate::commands::command;
use etcd_base::args::Spec;
use etcd_command::Command;

pub(super) static GROUP: Command = command(
    "archive",
    "<subcommand> [flags]",
    "Manages continuous backups and point-in-time restores",
);

/// The flags that describe an archive and its agent. Their variables apply to every command that has
/// the flag, and no other command warns of them.
pub(crate) fn settings() -> impl Iterator<Item = &'static Spec> {
    static IDENTITY: Spec = flags::IDENTITY.spec;
    run::COMMAND.flags.iter().chain([&IDENTITY])
}
