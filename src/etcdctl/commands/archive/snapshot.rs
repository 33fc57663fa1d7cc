//! `archive snapshot`: has the active agent take a snapshot now.

use std::time::Duration;

use super::flags::{ARCHIVE, failed, offline, store};
use crate::commands::command;
use etcd_archive::moment::display;
use etcd_archive::request;
use etcd_base::args::{Parsed, flags};
use etcd_command::failure::Failure;
use etcd_command::output::show;
use etcd_command::{Arguments, Command};

flags! { FLAGS + [ARCHIVE];
    AGENT_TIMEOUT: Duration = "agent-timeout",
        "how long the agent may be unresponsive before the command fails", default("30s");
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    run: Some(|_, parsed, environment| offline(environment, snapshot(parsed))),
    description: "Asks the active agent for a snapshot, and waits until the archive has it. The \
                  request goes through\n\
                  the archive, so the command needs no key and no access to the cluster.",
    example: "archive snapshot --archive /backup/etcd",
    ..command("archive snapshot", "[flags]", "Adds a snapshot to an archive now")
};

async fn snapshot(parsed: &Parsed) -> Result<(), Failure> {
    let values = &parsed.values;
    let taken = request::snapshot(&store(values)?, values.get(&AGENT_TIMEOUT)).await;
    let (timeline, name) = taken.map_err(failed)?;
    let revision = name.revision;
    let time = display(name.time);
    show(
        format!("Saved a snapshot of revision {revision} as of {time} in timeline {timeline}\n")
            .as_bytes(),
    )
}
