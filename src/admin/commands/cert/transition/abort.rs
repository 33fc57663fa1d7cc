//! `etcd cert transition abort`: gives this machine's member its old unit and settings back.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Local;
use crate::cert::context::Context;
use crate::commands::args::Args;
use crate::error::CommandError;
use crate::machine::plan::abort::AbortStep;
use crate::machine::survey::record::{self, Entry};
use crate::machine::systemctl;
use crate::machine::takeover::old_member::{has_expired, loss_by_restarting};
use crate::machine::takeover::old_ways::delete_certificates;
use crate::machine::takeover::overview::Overview;
use crate::machine::takeover::saved::{Saved, Unfinished, block_ours};
use crate::machine::takeover::turn::Turn;
use crate::machine::voters::Voters;
use crate::report::Report;
use etcd_base::types::transition::Transition;
use etcd_cluster::startup::stored_identity;
use etcd_command::guard::{Harm, Plan};
use etcd_config::{Config, OldWays};
use etcd_net::transport::OldCopy;

const START_TIMEOUT: Duration = Duration::from_secs(5 * 60);

pub(super) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let mut saved = Saved::read()?.ok_or_else(|| {
        CommandError::Failed(
            "this machine's member has not been taken over, so there is nothing to abort"
                .to_owned(),
        )
    })?;
    let mut plan = Plan::default();
    plan.changes.extend(AbortStep::ALL.iter().filter_map(|it| it.describe(saved.unit.is_some())));
    // An interrupted run has had the consent.
    let is_first_run = saved.is_switched && Unfinished::find().is_none();
    let local = is_first_run.then(|| Local::read(args, context)).transpose()?;
    if let Some(local) = &local {
        add_harms(local, context, &mut plan)?;
    }
    if let Some(preview) = args.guard(&plan)? {
        return Ok(preview);
    }
    let is_loss_accepted = plan.harms.iter().any(|(harm, _)| *harm == Harm::Quorum)
        || args.consent()?.accepted.contains(&Harm::Quorum);
    let turn =
        local.as_ref().map(|it| Turn::wait(&it.config, &it.layout, is_loss_accepted, context));
    let mut turn = turn.transpose()?;
    let layout = args.layout()?;
    for step in AbortStep::ALL {
        match step {
            AbortStep::RecordMember => {
                let Some(Local { machine, config, .. }) = &local else { continue };
                let entry = Entry::of(&machine.installation, config);
                record::add(Entry { unit: saved.unit.clone(), ..entry })?;
            }
            AbortStep::Stop => {
                block_ours(Unfinished::ABORT)?;
                systemctl::stop_with_helpers()?;
                // Ending the turn needs a certificate, and the others now see that the member is down.
                drop(turn.take());
            }
            AbortStep::PutFilesBack => saved.restore(Unfinished::ABORT)?,
            AbortStep::DeleteCertificates => delete_certificates(&layout)?,
            AbortStep::StartOldUnit => {
                let Some(unit) = &saved.unit else { continue };
                systemctl::run("systemctl", &["start", "--no-block", unit])?;
            }
            AbortStep::ForgetSavedFiles => Saved::forget()?,
        }
    }
    let mut report = Report::default();
    report.set("changed", true.into());
    report.say("The member has its old settings again, and its new certificates are deleted.");
    match (&saved.unit, saved.command) {
        (Some(unit), _) if plan.harms.iter().all(|(harm, _)| *harm != Harm::Quorum) => {
            systemctl::await_active(unit, START_TIMEOUT)?;
            report.say(format!("{unit} is running."));
        }
        (_, command) => report
            .next(&Vec::from_iter(command.map(|it| format!("start the member as before:\n{it}")))),
    }
    Ok(report)
}

fn add_harms(local: &Local, context: &Context, plan: &mut Plan) -> Result<(), CommandError> {
    let Local { config, stage, layout, .. } = local;
    let overview = Overview::take(config)?;
    if overview.reported().map(|it| it.stage).chain([*stage]).any(|it| it != Transition::Open) {
        return Err(CommandError::Failed(
            "`etcd cert transition finish` has run, so the other members would refuse this member with its \
             old settings, and nothing was changed"
                .to_owned(),
        ));
    }
    check_originals(local)?;
    let own = stored_identity(config).map(|identity| identity.member.0);
    let users = overview.members.iter().filter(|member| {
        member.reported().is_some_and(|it| Some(it.member) != own)
            && local.other_cas_at(member).is_none()
    });
    let users = Vec::from_iter(users.map(|member| member.name.as_str()));
    if layout.root_key().exists() && !users.is_empty() {
        return Err(CommandError::Failed(format!(
            "this machine has the root CA's key, which the command would delete, so nothing was \
             changed; first run the command on the members that use these CAs: {}",
            users.join(", ")
        )));
    }
    let old = Config {
        peer_tls: config.peer_tls.old.as_deref().cloned().unwrap_or_default(),
        ..config.clone()
    };
    let voters = Voters::around(config)?;
    if has_expired(&old, context.seconds()) {
        plan.harm(
            Harm::Quorum,
            "the member's old certificates have expired, so it would reach no other member",
        );
    } else if let Some(cause) = loss_by_restarting(config, voters.as_ref(), context.seconds()) {
        plan.harm(Harm::Quorum, cause);
    }
    let clients =
        BTreeSet::from_iter(overview.reported().flat_map(|it| &it.new_clients).map(String::as_str));
    if !clients.is_empty() {
        let names = Vec::from_iter(clients).join(", ");
        plan.harm(
            Harm::Access,
            format!("this member would refuse the clients that use new certificates: {names}"),
        );
    }
    Ok(())
}

/// Refuses if the old unit could not start. The copies may be all that is left of its files.
fn check_originals(local: &Local) -> Result<(), CommandError> {
    let record = OldWays::read(local.layout.dir()).map_err(CommandError::Failed)?;
    for (copy, original) in record.unwrap_or_default().originals {
        OldCopy::of(&original).map_err(|error| {
            CommandError::Failed(format!(
                "the member could not start with its old settings, so nothing was changed: {error}. \
                 Restore that file, and repeat the command. Its last good contents are in {}",
                copy.display()
            ))
        })?;
    }
    Ok(())
}
