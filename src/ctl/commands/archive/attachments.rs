//! `archive attachments`, by which `etcd recover` reads the trust and the policy.

use super::flags::{ARCHIVE, IDENTITY, TIMELINE, failed, identities, offline, store};
use crate::commands::command;
use etcd_archive::attachments::newest;
use etcd_base::args::{Parsed, flags};
use etcd_cli::command::failure::Failure;
use etcd_cli::command::output::show;
use etcd_cli::command::{Arguments, Command};

flags! { FLAGS + [ARCHIVE, TIMELINE, IDENTITY]; }

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    run: Some(|_, parsed, environment| offline(environment, run(parsed))),
    description: "Prints the CA certificates, revocations, shared names and settings that the archive holds for\n\
                  `etcd recover`, as JSON, or {} if it holds none. They are the newest of the archive, or with\n\
                  --timeline the last of that timeline. They include no private key.",
    example: "archive attachments --archive /backup/etcd",
    ..command("archive attachments", "[flags]", "Prints the archived public trust and policy")
};

async fn run(parsed: &Parsed) -> Result<(), Failure> {
    let values = &parsed.values;
    let store = store(values)?;
    let identities = identities(values)?;
    let found = newest(&store, &identities, values.non_empty(&TIMELINE)).await.map_err(failed)?;
    if let Some(warning) = &found.warning {
        eprintln!("warning: {warning}");
    }
    show(format!("{}\n", found.attachments.to_json()).as_bytes())
}
