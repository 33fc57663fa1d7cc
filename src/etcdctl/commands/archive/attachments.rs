//! `archive attachments`, by which `etcd recover` reads the trust and the policy.

use super::flags::{
    ARCHIVE, IDENTITY, KEY, OLD_KEYS, TIMELINE, failed, identities, offline, store,
};
use crate::commands::command;
use etcd_archive::attachments::newest;
use etcd_base::args::{Parsed, flags};
use etcd_command::failure::Failure;
use etcd_command::output::show;
use etcd_command::{Arguments, Command};

flags! { FLAGS + [ARCHIVE, TIMELINE, IDENTITY, KEY, OLD_KEYS]; }

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    run: Some(|_, parsed, environment| offline(environment, run(parsed))),
    description: "Prints the CA certificates, revocations, host names common to all server\n\
                  certificates, and cluster settings that the archive holds for `etcd recover`.\n\
                  The output is JSON, and is {} if the archive holds none of these. The command\n\
                  prints the newest version in the archive, or in --timeline. The output includes\n\
                  no private key.",
    example: "archive attachments --archive /backup/etcd",
    ..command(
        "archive attachments",
        "[flags]",
        "Prints the CA certificates and cluster settings in an archive",
    )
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
