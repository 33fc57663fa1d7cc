//! `etcd cert transition`: shows, ends or takes back the move of a running cluster to the built-in CAs.

mod abort;
mod finish;

use std::time::Duration;

use crate::cert::context::{Context, timestamp};
use crate::commands::args::Args;
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::machine::Machine;
use crate::machine::plan::takeover::old_member;
use crate::machine::survey::{Sight, Survey};
use crate::machine::takeover::overview::{MemberProgress, Overview, describe};
use crate::machine::takeover::saved::Unfinished;
use crate::report::Report;
use etcd_base::args::flags;
use etcd_base::types::transition::Transition;
use etcd_command::Command;
use etcd_command::guard::{ACCEPT_LOSS, DRY_RUN, YES};
use etcd_config::Config;
use etcd_pki::certs::{Layout, Side, certificates_in};

flags! { FLAGS + [DRY_RUN, YES, ACCEPT_LOSS];
    SEEN_WITHIN: String = "seen-within",
        "Name the old clients that were connected within this time.", placeholder("24h");
    TIMEOUT: String = "timeout", "How long `finish` waits for the members.", placeholder("2m");
}

pub(crate) static COMMAND: Command = Command {
    description: "\
`etcd init` and `etcd join` take over a member that has data and runs with plaintext or with
certificates from another CA. The member then accepts new certificates beside the old ways, until the
transition is finished.

`status` shows how far each member is, when its old certificates and CAs expire, and the clients that
still use the old ways.

`finish` has all members require mutual TLS, without a restart. Run it on a member that has the CA
keys. If a member has lately seen a client with plaintext or an old certificate, the command names
that client, and you must accept that it loses access. `finish` cannot be taken back.

`abort` gives this machine's member its old unit and settings back. It deletes the machine's new
certificates and CA keys. Run it on each member in turn, and last where you ran `etcd init`.",
    example: "cert transition status
cert transition finish
cert transition abort",
    flags: FLAGS,
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command("cert transition", "status|finish|abort [flags]", "Ends the move of a running cluster to mutual TLS")
};

/// Some clients connect only once a night.
const DEFAULT_SEEN_WITHIN: Duration = Duration::from_secs(86_400);

/// This machine's member, whose CAs have taken over its cluster.
struct Local {
    machine: Machine,
    config: Config,
    layout: Layout,
    stage: Transition,
    /// In seconds.
    seen_within: u64,
}

impl Local {
    fn read(args: &Args, context: &Context) -> Result<Self, CommandError> {
        let layout = args.readable_layout()?;
        let seen_within = args.duration(&SEEN_WITHIN, DEFAULT_SEEN_WITHIN)?.as_secs();
        let machine = Machine::find(layout.clone(), None, context)?;
        let stage = Transition::of(&layout.trust_state().revoked).filter(|_| machine.is_service);
        let survey = Survey::take(&machine, &[], Sight::Whole, context)?;
        if let Some((command, _)) = survey.unfinished {
            return Err(command.error());
        }
        // Until the switch, the package's unit has default settings, and the old unit has the member.
        if stage == Some(Transition::Open) && old_member(&survey).is_some() {
            return Err(Unfinished::TAKEOVER.error());
        }
        let stage = stage.ok_or_else(|| CommandError::Failed(
            "this machine has no member that `etcd init` or `etcd join` has taken over; run the command \
             on such a member"
                .to_owned(),
        ))?;
        Ok(Self { config: machine.config()?, machine, layout, stage, seen_within })
    }

    /// Describes a member on which `etcd init` ran at the same time as here.
    fn other_cas_at(&self, member: &MemberProgress) -> Option<String> {
        let progress = member.reported().filter(|it| it.stage == Transition::Open)?;
        let own = certificates_in(&self.layout.ca(Side::Peer)).into_iter().next();
        own.is_none_or(|ca| ca.subject != progress.peer_ca).then(|| {
            format!(
                "{} has CAs of its own; run `etcd cert transition abort` there, and then `etcd \
                 join` with a token from this machine's CAs",
                member.name
            )
        })
    }
}

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    match Vec::from_iter(args.rest.iter().map(String::as_str)).as_slice() {
        ["status"] => {
            args.warn_of(&[*DRY_RUN, *YES, *ACCEPT_LOSS, *TIMEOUT], "on `status`");
            status(&Local::read(args, context)?)
        }
        ["finish"] => finish::run(&Local::read(args, context)?, args),
        ["abort"] => {
            args.warn_of(&[*SEEN_WITHIN, *TIMEOUT], "on `abort`");
            abort::run(args, context)
        }
        _ => Err(CommandError::Usage("specify a subcommand: status, finish or abort".to_owned())),
    }
}

fn status(local: &Local) -> Result<Report, CommandError> {
    let overview = Overview::take(&local.config)?;
    let has_closed = local.stage == Transition::Closed;
    let mut report = Report::default();
    report.set("transition", serde_json::json!(local.stage));
    report.set("members", overview.json(has_closed));
    for member in &overview.members {
        let other_cas = local.other_cas_at(member);
        report.code |= i32::from(member.progress.is_err() || other_cas.is_some());
        report.say(
            other_cas.unwrap_or_else(|| format!("{} {}", member.name, member.state(has_closed))),
        );
        member.expiries().into_iter().for_each(|line| report.say(format!("  {line}")));
    }
    if has_closed {
        return Ok(report);
    }
    overview.stale_files().into_iter().for_each(|problem| report.warn(problem));
    let clients = overview.old_clients(local.seen_within);
    report.set("old_clients", serde_json::json!(clients));
    let start = etcd_base::types::clock::unix_time().as_secs().saturating_sub(local.seen_within);
    let since = overview.reported().map(|it| it.since).fold(start, u64::max);
    report.say(format!(
        "\nClients that have used the old ways since {}:",
        timestamp(since.cast_signed())
    ));
    clients.iter().for_each(|client| report.say(format!("  {}", describe(client))));
    if clients.is_empty() {
        report.say("  none at the members that have been taken over");
    }
    report.next(&overview.next_steps());
    Ok(report)
}
