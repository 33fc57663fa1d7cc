//! `etcd rejoin`: repairs this machine's member.

use super::join::{ENCRYPTION_KEY, FLAGS, FORCE, request};
use super::token_input;
use crate::cert::context::Context;
use crate::commands::args::Args;
use crate::commands::flags::{CONFIG_FILE, KEY_TYPE};
use crate::commands::handler::{command, perform_as};
use crate::error::CommandError;
use crate::machine::request::{Action, Request};
use crate::machine::run;
use crate::report::Report;
use etcd_command::Command;
use etcd_pki::issuer::Role;

pub(crate) static COMMAND: Command = Command {
    description: "\
Finds out why the local member cannot take part in its cluster, and repairs the member. If the member is
etcd.service, the command starts it and waits until it votes, with or without --now. Otherwise --now is
refused, and you start the member yourself.

  lost or rejected data  the member is added again, as a learner that is promoted once it has caught up
  a damaged file         the data is moved aside, and the member is added again
  diverged data          as for a damaged file
  after `etcd recover`   as for a damaged file
  ran as its own cluster as for a damaged file; if the member holds keys, you must accept their loss
  a new address          its settings, its certificates and the member list get the address
  expired certificates   they are renewed, and the member keeps its data
  a new machine          the machine replaces the dead member that the token names

The command reads the member's settings from the server's flags, from --config-file or from
etcd.service, and works with any CA and without TLS.

New certificates need a token (`etcd cert token create`), unless this machine has the CA keys. With
`-` as TOKEN, the command asks for the token, or reads it from standard input.

No store is deleted. The command refuses if the old member still responds, or if the others have no quorum.
With a token, a member that starts with empty data adopts the cluster's settings for encryption,
audit, backups, quota and compaction.",
    example: "rejoin
rejoin --address 10.0.0.9
rejoin --config-file /etc/etcd.yml
rejoin -",
    takes_server_flags: true,
    flags: FLAGS,
    run: Some(|_, parsed, env| perform_as("etcd rejoin", rejoin, parsed, env)),
    ..command("rejoin", "[TOKEN] [flags]", "Repairs this member, and brings it back into its cluster")
};

fn rejoin(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let token = token_input::given(args)?;
    if token.as_ref().is_some_and(|token| token.role != Role::Member) {
        return Err(CommandError::Usage(
            "the token is for a client; a member needs a token created with --role member"
                .to_owned(),
        ));
    }
    if token.is_none() {
        args.warn_of(&[*KEY_TYPE], "without a token");
    }
    match args.server_flags().first() {
        Some(flag) if token.is_some() => {
            return Err(CommandError::Usage(format!(
                "unknown flag {flag}; with a token, the server's settings come from --config-file"
            )));
        }
        None if args.get(&CONFIG_FILE).is_none() => drop(args.readable_layout()?),
        _ => {}
    }
    if token.is_none() && args.on(&FORCE) {
        return Err(CommandError::Usage(
            "--force takes this machine out of its current cluster, and needs a token from the \
             cluster that you want to join; add `-` to enter the token"
                .to_owned(),
        ));
    }
    let mut server_flags = args.server_flags();
    // Without a token, `--encryption-key` is one of the server's flags, even if it is the only one.
    if token.is_none() && server_flags.is_empty() {
        server_flags.extend(args.get(&ENCRYPTION_KEY).map(|key| format!("--encryption-key={key}")));
    }
    run::run(&Request { server_flags, ..request(Action::Rejoin, token, args)? }, context)
}
