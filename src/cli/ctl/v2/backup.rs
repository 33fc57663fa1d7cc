//! `backup`.

use super::command;
use crate::backup::live_copy;
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::flags::Parsed;
use crate::cli::command::{Command, switch, text};
use crate::cli::utl::data_dir::{DATA_DIR, WAL_DIR, directory, path};
use crate::cli::utl::offline::perform;

pub(super) static COMMAND: Command = Command {
    flags: &[
        text("backup-dir", "", "directory to copy to (required)"),
        text("backup-wal-dir", "", "directory to copy the WAL to, if it is a separate one"),
        DATA_DIR,
        WAL_DIR,
        switch("with-v3", "accepted for scripts: the keys of both versions are always copied"),
    ],
    required: &["backup-dir", "data-dir"],
    description: "The member may be running. The copy is that same member: start it with --force-new-cluster.",
    run: Some(|command, parsed, _| {
        command.check(parsed).map_err(|why| Failure::new(Exit::Error, why))?;
        perform(backup, parsed)
    }),
    ..command(
        "backup",
        "--data-dir DIR --backup-dir DIR [flags]",
        "Copies the data directory of a member",
    )
};

fn backup(parsed: &Parsed) -> Result<(), Failure> {
    let (data_dir, wal_dir) = directory(parsed);
    let (target, target_wal) =
        (path(parsed, "backup-dir").unwrap_or_default(), path(parsed, "backup-wal-dir"));
    let copied = live_copy::copy((&data_dir, wal_dir.as_deref()), (&target, target_wal.as_deref()));
    copied.map_err(|error| Failure::new(Exit::Error, error.to_string()))
}
