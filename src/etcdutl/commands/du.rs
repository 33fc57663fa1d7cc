//! `du`: what takes the space in a snapshot file.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bytes::Bytes;

use super::command;
use super::snapshot::open;
use crate::encryption::{IDENTITY, KEY, OLD_KEYS};
use crate::global_flags::WRITE_OUT;
use crate::offline::backup_failure;
use crate::usage::flags::{self as usage_flags, DEPTH, LIMIT, SEPARATOR};
use crate::usage::print::Style;
use etcd_base::args::Parsed;
use etcd_command::Command;
use etcd_command::failure::Failure;
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_snapshot::usage::usage;

pub(super) static COMMAND: Command = Command {
    flags: &[DEPTH.spec, IDENTITY.spec, KEY.spec, OLD_KEYS.spec, LIMIT.spec, SEPARATOR.spec],
    min_prefix: 2,
    run: Some(|_, parsed, _| run(parsed)),
    description: "Shows keys and bytes by prefix, as `etcdctl du` does for a running cluster. The file may be a\n\
                  snapshot of etcd in Rust or of the Go etcd, or a copy of the Go etcd's member/snap/db.",
    example: "du backup.db /registry/ --depth=1",
    ..command("du", "<filename> [prefix] [flags]", "Shows space usage by prefix in a snapshot file")
};

fn run(parsed: &Parsed) -> Result<(), Failure> {
    let (path, prefix) = match parsed.arguments.as_slice() {
        [path] => (Path::new(path), Bytes::new()),
        [path, prefix] => (Path::new(path), Bytes::copy_from_slice(prefix.as_bytes())),
        _ => return Err(Failure::bad_args("du takes a snapshot file, and at most one prefix")),
    };
    let request = usage_flags::request(&parsed.values, prefix)?;
    let style = Style::new(Format::parse(parsed.values.text(&WRITE_OUT))?, false)?;
    let contents = open(path, parsed)?;
    contents.check_is_etcds(path).map_err(backup_failure)?;
    let response = usage(&contents, &request).map_err(backup_failure)?;
    show(style.usage(&response, usage_flags::is_brief(&parsed.values)).as_bytes())
}
