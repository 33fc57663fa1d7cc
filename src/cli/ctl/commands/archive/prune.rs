//! `archive prune`: applies the retention once.

use super::flags::{ARCHIVE, KEEP_FOR, KEEP_SNAPSHOTS, failed, retention, store};
use crate::archive::names::Time;
use crate::archive::retention::{self, Pruned};
use crate::args::{Parsed, flags};
use crate::cli::command::failure::Failure;
use crate::cli::command::output::show;
use crate::cli::command::{Arguments, Command};
use crate::cli::ctl::commands::command;
use crate::cli::ctl::session::block_on;
use crate::types::byte_size::byte_size as size;

flags! { FLAGS + [ARCHIVE, KEEP_FOR, KEEP_SNAPSHOTS];
    DRY_RUN: bool = "dry-run", "count what would be deleted, and delete nothing";
}

pub(in crate::cli::ctl) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    run: Some(|_, parsed, _| block_on(prune(parsed))),
    description: "Deletes the snapshots and changes that no kept moment needs, as `archive run` does by itself.\n\
                  It may run beside the agent, and be interrupted at any point.",
    example: "archive prune --archive /backup/etcd --keep-for 36h --dry-run",
    ..command("archive prune", "[flags]", "Deletes old snapshots and changes")
};

async fn prune(parsed: &Parsed) -> Result<(), Failure> {
    let values = &parsed.values;
    let (retention, store, is_dry) = (retention(values)?, store(values)?, values.get(&DRY_RUN));
    let pruned = retention::prune(&store, retention, Time::now(), is_dry).await;
    let Pruned { snapshots, segments, bytes } = pruned.map_err(failed)?;
    let verb = if is_dry { "Would delete" } else { "Deleted" };
    show(
        format!("{verb} {snapshots} snapshots and {segments} segments, {}\n", size(bytes))
            .as_bytes(),
    )
}
