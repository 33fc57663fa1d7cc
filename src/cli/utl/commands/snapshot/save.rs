//! `snapshot save`, of a member that does not run. Without `--data-dir` it points to `etcdctl`, as the Go etcd's does.

use crate::backup::own_data::snapshot;
use crate::cli::command::failure::Failure;
use crate::cli::command::flags::{Flag, Parsed};
use crate::cli::command::output::show;
use crate::cli::command::{Command, switch, text};
use crate::cli::utl::commands::command;
use crate::cli::utl::data_dir::{WAL_DIR, failed, path};
use crate::cli::utl::offline::{perform, refused, stop};
use crate::cli::utl::snapshot_file::argument;
use crate::storage::datadir::StoppedMember;

static FLAGS: &[Flag] = &[
    text("data-dir", "", "data directory of a stopped member, or its folder member (required)"),
    switch("skip-wal", "do without a lost or damaged WAL; the newest writes may be missing"),
    WAL_DIR,
];

pub(in crate::cli::utl) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, _| perform(save, parsed)),
    description: "Saves a snapshot of a member that does not run, with all entries of its log. The member's\n\
                  files are only read; the work needs room for a copy of them beside the snapshot.\n\
                  A running member is saved with `etcdctl snapshot save`.",
    example: "snapshot save backup.db --data-dir /var/lib/etcd",
    ..command("snapshot save", "<filename> [flags]", "Stores a snapshot of a stopped member")
};

fn save(parsed: &Parsed) -> Result<(), Failure> {
    let Some(data_dir) = path(parsed, "data-dir") else {
        eprintln!(
            "Command \"save\" is deprecated, Use `etcdctl snapshot save` to download snapshot"
        );
        let text = "In order to download snapshot use: `etcdctl snapshot save ...`";
        return Err(Failure::bad_args(text));
    };
    let target = argument(parsed, "snapshot save")?;
    let member = StoppedMember::open(&data_dir, path(parsed, "wal-dir").as_deref());
    let member = member.map_err(|error| failed(&error))?;
    let stop = stop()?;
    let revision =
        snapshot::save(&member, &target, parsed.values.on("skip-wal"), &stop).map_err(refused)?;
    eprintln!("saved revision {revision} of {}", data_dir.display());
    show(format!("Snapshot saved at {}\n", target.display()).as_bytes())
}
