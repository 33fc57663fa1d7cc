//! `etcd cert names`: the names that every member's server certificate has.

use crate::cert::context::{self, Context};
use crate::commands::args::Args;
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::report::Report;
use etcd_command::Command;
use etcd_installation::CertTask;
use etcd_pki::certs::{Pki, Purpose, Wanted};

pub(crate) static COMMAND: Command = Command {
    description: "\
Adds a name to the server certificates of all members. Run the command once, on any machine that
has the CA keys, for the host name or address of a load balancer. Running members renew their
server certificates within seconds; later members and new CAs get the names too. `remove` also
removes a name that was given with --san. A member keeps the hosts of its own URLs.",
    example: "cert names add etcd.example.org 10.0.0.100
cert names list",
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command(
        "cert names",
        "add NAME…|remove NAME…|list [flags]",
        "Manages host names shared by all server certificates",
    )
};

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let names = args.rest.iter().skip(1).flat_map(|word| word.split(','));
    let names: Vec<String> = names.map(str::to_owned).collect();
    let is_present = match (args.rest.first().map(String::as_str), names.is_empty()) {
        (Some("add"), false) => Some(true),
        (Some("remove"), false) => Some(false),
        (Some("list"), true) => None,
        _ => {
            let hint = "specify a subcommand: etcd cert names add NAME…, remove NAME… or list";
            return Err(CommandError::Usage(hint.to_owned()));
        }
    };
    let layout = args.layout()?;
    if is_present.is_some() {
        context::refuse_removed(&layout)?;
    }
    let open = || Pki::open(layout.clone(), context.now);
    let mut issuers = context::sync_issuers(&layout)?;
    if is_present == Some(false) {
        check_known(&open()?, &names)?;
    }
    if let Some(is_present) = is_present {
        open()?.change_server_names(&names, is_present)?;
        issuers = context::sync_issuers(&layout)?;
    }
    let mut report = Report::default();
    for (url, error) in issuers.unreached {
        report.warn(format!(
            "the issuer at {url} is unreachable ({error}); host names added or removed with \
             `etcd cert names` will be synchronized with that issuer when it is reachable again"
        ));
    }
    let all = open()?.server_names()?.wanted().hosts;
    all.iter().for_each(|name| report.say(name));
    report.set("names", all.into());
    if is_present.is_some() {
        report.note_next(&[format!(
            "members that can reach an issuer renew their certificates within 15 \
             seconds; to check: {}",
            CertTask::List.command(layout.dir())
        )]);
    }
    Ok(report)
}

/// Refuses to remove a name that nothing has, which is probably mistyped.
fn check_known(pki: &Pki, names: &[String]) -> Result<(), CommandError> {
    let Wanted { hosts, removed_hosts, .. } = pki.server_names()?.wanted();
    let servers = pki.valid()?.into_iter().filter(|(_, purpose)| *purpose == Purpose::Server);
    let known: Vec<String> =
        servers.flat_map(|(info, _)| info.hosts).chain(hosts).chain(removed_hosts).collect();
    match names.iter().find(|name| !known.iter().any(|one| one.eq_ignore_ascii_case(name))) {
        Some(name) => Err(CommandError::Failed(format!(
            "no server certificate has the name {name:?}; `{}` shows their names",
            CertTask::List.command(pki.layout().dir())
        ))),
        None => Ok(()),
    }
}
