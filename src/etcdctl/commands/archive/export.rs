//! `archive export`: restores a revision or a time to a snapshot file.

use std::path::PathBuf;

use super::flags::{
    ARCHIVE, IDENTITY, KEY, OLD_KEYS, SCRATCH_DIR, TIMELINE, TO_REVISION, TO_TIME, failed, offline,
    source, target,
};
use super::report::reporter;
use crate::commands::command;
use etcd_archive::export;
use etcd_archive::moment::display;
use etcd_base::args::{Parsed, flags};
use etcd_command::Command;
use etcd_command::failure::Failure;
use etcd_command::output::show;
use etcdutl::offline::interrupt_flag;

flags! { FLAGS + [ARCHIVE, TO_REVISION, TO_TIME, TIMELINE, IDENTITY, KEY, OLD_KEYS, SCRATCH_DIR]; }

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| offline(environment, run(parsed))),
    description: "Writes a new snapshot file with the history up to --to-revision or --to-time\n\
                  (by default, up to the newest change). `etcdutl snapshot restore` reads the\n\
                  file, in the Go etcd too. The file is not encrypted. --scratch-dir needs room\n\
                  for a snapshot and a data directory.",
    example: "archive export before.db --archive /backup/etcd --to-time '10m ago'",
    ..command(
        "archive export",
        "<filename> [flags]",
        "Exports the data at a revision or a time to a snapshot file",
    )
};

async fn run(parsed: &Parsed) -> Result<(), Failure> {
    let [path] = parsed.arguments.as_slice() else {
        return Err(Failure::bad_args("archive export needs one argument, the new snapshot file"));
    };
    let target = target(&parsed.values)?;
    let source = source(&parsed.values)?;
    let path = PathBuf::from(path);
    let exported = export::export(&source, target, path.clone(), interrupt_flag()?, reporter());
    let point = exported.await.map_err(failed)?;
    let revision = point.revision;
    let time = display(point.time);
    let path = path.display();
    show(format!("Exported revision {revision} as of {time} to {path}, not encrypted\n").as_bytes())
}
