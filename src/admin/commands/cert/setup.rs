//! `etcd cert setup`: the work on certificates that needs root, before each start of the service.

use crate::cert::context::Context;
use crate::cert::context::is_default_dir;
use crate::cert::copied_ca;
use crate::cert::machine_set;
use crate::cert::machine_set::Options;
use crate::cert::renewal::renew_expired;
use crate::cert::revocation::merge_revocations;
use crate::commands::args::Args;
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::machine;
use crate::machine::first_start;
use crate::machine::survey::{Sight, Survey};
use crate::report::Report;
use etcd_command::Command;
use etcd_installation::starts_server;
use etcd_pki::certs::Lifetimes;
use etcd_pki::certs::{Layout, Pki, separate_cas};
use etcd_pki::issuer::{Addresses, removal};
use etcd_storage::datadir::may_hold_data;

pub(crate) static COMMAND: Command = Command {
    description: "\
etcd-pki.service runs this as root before each start of etcd.service, whose settings it reads.
It moves the CA keys from DIR/ca to DIR-issuer/ca, where the server cannot read them; creates
the CAs and certificates at the first start; renews expired certificates if the CA keys are
here; and tells the issuer the member's addresses. DIR is the certificate directory. If
DIR-issuer does not exist, the command does nothing.",
    hidden: true,
    example: "cert setup",
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command(
        "cert setup",
        "[flags]",
        "Prepares the certificates of the packaged service before it starts",
    )
};

fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    if let Some(word) = args.rest.first() {
        return Err(CommandError::Usage(format!("unexpected argument {word:?}")));
    }
    let missing = || {
        CommandError::Failed("etcd.service is not installed; to create certificates on a machine without the service, \
         use `etcd init`".to_owned())
    };
    let service = machine::service(context)?.ok_or_else(missing)?;
    let of_service = Context { now: context.now, env: service.launch.variables.clone() };
    let dir = args.service_layout(&of_service)?.dir().to_owned();
    let mut report = Report::default();
    report.set("changed", false.into());
    if !starts_server(&service.launch.args) {
        report.say("etcd.service runs no member, so there is nothing to prepare");
        return Ok(report);
    }
    if Layout::of(&dir).separated().is_none() {
        report.say(format!(
            "the directory {}-issuer does not exist, so the CA keys are not moved there, and \
             remain readable by the user that runs etcd",
            dir.display()
        ));
        return Ok(report);
    }
    if let Some(step) = separate_cas(&dir)? {
        report.steps(&[step]);
    }
    let config = service.load().map_err(CommandError::Ended)?.config;
    let layout = Layout::of(&dir);
    Addresses::of_member(&config).write(&layout)?;
    if config.pki_dir.as_ref() == Some(&dir) {
        // The service's own first command fails with this reason.
        if is_default_dir(&layout)
            && let Err(error) = Survey::for_package(Sight::Sandbox, context)?.check_start()
        {
            report.warn(error.message());
            return Ok(report);
        }
        if copied_ca::is_copied(&layout) && !may_hold_data(&config.member.data_dir) {
            let pki = Pki::open(layout.clone(), context.now)?;
            if copied_ca::is_replaceable(&pki)? {
                report.steps(&copied_ca::replace(&pki, Lifetimes::default())?);
                report.say(copied_ca::REPLACED);
            }
        }
        first_start::prepare(&config, &Options::default(), None, context, &mut report)?;
    }
    match layout.has_ca().then(|| Pki::open(layout, context.now)) {
        None => {}
        Some(Err(error)) if error.is_out_of_service() => report.warn(error.to_string()),
        Some(pki) => {
            let pki = pki?;
            copied_ca::note(&pki)?;
            if let Err(error) = copied_ca::refuse(pki.layout()) {
                report.warn(error.message());
            }
            merge_revocations(&pki, Some(&config))?;
            if let Some(removed) = removal(pki.layout())? {
                report.warn(removed.to_string());
                return Ok(report);
            }
            let mut steps = renew_expired(&pki, &mut report);
            steps.extend(machine_set::mark_as_member(&pki, &config)?);
            if !steps.is_empty() {
                report.steps(&steps);
            }
        }
    }
    Ok(report)
}
