//! `etcd leave`: removes a member, and revokes what its machine holds.

use std::time::Duration;

use super::args::Args;
use super::flags::{CONFIG_FILE, MEMBER_ENDPOINTS};
use super::handler::{command, perform_as};
use crate::cert::context::Context;
use crate::error::CommandError;
use crate::machine::leave::{self, Request};
use crate::report::Report;
use etcd_base::args::flags;
use etcd_command::Command;
use etcd_command::guard::{ACCEPT_LOSS, DRY_RUN, YES};

flags! {
    FLAGS + [CONFIG_FILE, MEMBER_ENDPOINTS, DRY_RUN, YES, ACCEPT_LOSS];
    TIMEOUT: String = "timeout",
        "How long to retry a request that the cluster cannot serve yet.", placeholder("1m");
    FORCE: bool = "force",
        "Remove a running member even if NAME could also mean an earlier machine that the member \
         replaced.";
}

pub(crate) static COMMAND: Command = Command {
    description: "\
Removes the member NAME unless that was done before, revokes its certificates, and says whether the
CAs must be replaced. It connects with this machine's administrator certificate.
It refuses if the members that remain and are up would not form a quorum.

On the member's own machine it also stops and disables the services, and deletes the keys of the
member and of the CAs. The data is kept. The issuer of another machine must be running.

For a lost machine, run the command on any other member. The lost machine's issuer stops signing
as soon as it contacts another issuer. The exit code is 1 if the machine keeps some access, such
as the CA keys.

If a replacement machine now uses NAME, the replacement stays a member. Only the certificates of
the earlier machines are revoked, and the exit code is 1.",
    example: "leave db3",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform_as("etcd leave", run, parsed, env)),
    ..command("cert leave", "NAME [flags]", "Removes a member and revokes its certificates")
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    leave::run(&request(args)?, context)
}

fn request(args: &Args) -> Result<Request, CommandError> {
    let Some(name) = args.rest.first().filter(|name| args.rest.len() == 1 && !name.is_empty())
    else {
        return Err(CommandError::Usage("specify one member: etcd leave NAME".to_owned()));
    };
    Ok(Request {
        name: name.clone(),
        timeout: args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?,
        consent: args.consent()?,
        location: args.location()?,
        endpoints: args.list(&MEMBER_ENDPOINTS),
        force: args.on(&FORCE),
    })
}
