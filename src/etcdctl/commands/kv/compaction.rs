//! `etcdctl compaction`: discards the key history before a revision.

use crate::commands::command;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Flag, Parsed};
use etcd_base::types::go_formats;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;
use etcd_proto::etcdserverpb::CompactionRequest;

const PHYSICAL: Flag<bool> =
    Flag::new("physical", "wait until the old revisions are physically removed");

pub(crate) static COMMAND: Command = Command {
    flags: &[PHYSICAL.spec],
    run: Some(|_, parsed, environment| block_on(compaction(parsed, environment))),
    example: "compaction 1000",
    description: "After a compaction, older revisions can no longer be read or watched. Every\n\
                  key keeps its current value. `endpoint status -w json` shows the current\n\
                  revision.",
    ..command(
        "compaction",
        "[options] <revision> [flags]",
        "Compacts the event history up to a revision",
    )
};

async fn compaction(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [revision] = parsed.arguments.as_slice() else {
        return Err(Failure::bad_args("compaction command needs 1 argument"));
    };
    let revision = go_formats::parse_int(&revision.to_string_lossy(), 10)
        .map_err(|why| Failure::new(ExitKind::Error, why))?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let request = CompactionRequest { revision, physical: parsed.values.get(&PHYSICAL) };
    session.request(session.client.kv().compact(request)).await?;
    show(format!("compacted revision {revision}\n").as_bytes())
}
