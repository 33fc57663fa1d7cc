//! `archive prune`: applies the retention once.

use super::flags::{ARCHIVE, KEEP_FOR, KEEP_SNAPSHOTS, failed, keep, offline, store};
use crate::commands::command;
use etcd_archive::names::Time;
use etcd_archive::retention::{self, Pruned};
use etcd_archive::settings::Settings;
use etcd_base::args::{Parsed, flags};
use etcd_base::types::byte_size::byte_size as size;
use etcd_command::failure::Failure;
use etcd_command::output::show;
use etcd_command::{Arguments, Command};

flags! { FLAGS + [ARCHIVE, KEEP_FOR, KEEP_SNAPSHOTS];
    DRY_RUN: bool = "dry-run", "count what would be deleted, and delete nothing";
    TIMELINE: String = "timeline", "also delete this timeline (unbroken run of changes): a full \
        or abbreviated name from `archive list`";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    run: Some(|_, parsed, environment| offline(environment, prune(parsed))),
    description: "Deletes the snapshots and changes that have expired under the retention\n\
                  settings. `archive run` does this automatically. You can run the command while\n\
                  the agent is running, and interrupt it at any point. --keep-for and\n\
                  --keep-snapshots apply to this run only; `archive configure` changes the\n\
                  archive's settings.",
    example: "archive prune --archive /backup/etcd --keep-for 36h --dry-run",
    ..command("archive prune", "[flags]", "Deletes old snapshots and changes")
};

async fn prune(parsed: &Parsed) -> Result<(), Failure> {
    let values = &parsed.values;
    let keep = keep(values)?;
    let store = store(values)?;
    let is_dry = values.get(&DRY_RUN);
    let mut settings = Settings::read(&store).await.map_err(failed)?;
    settings.set_retention(keep);
    let discarded = match values.given(&TIMELINE) {
        Some("") => {
            return Err(Failure::bad_args(
                "--timeline is empty: specify a timeline name from `etcdctl archive list`, \
                 or omit the flag",
            ));
        }
        Some(prefix) => Some(retention::discardable(&store, prefix).await.map_err(failed)?),
        None => None,
    };
    let pruned =
        retention::prune(&store, settings.retention(), discarded, Time::now(), is_dry).await;
    let Pruned { snapshots, segments, bytes } = pruned.map_err(failed)?;
    let verb = if is_dry { "Would delete" } else { "Deleted" };
    show(
        format!("{verb} {snapshots} snapshots and {segments} segments, {}\n", size(bytes))
            .as_bytes(),
    )
}
