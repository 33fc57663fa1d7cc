//! Submits a recovery to the guard, and has the operator confirm it.

use std::io::{IsTerminal, stdin};

use super::Recovery;
use super::request::Request;
use crate::error::CommandError;
use etcd_command::guard::{Decision, GuardError, Harm, Plan, prompt};
use etcd_installation::Advice;
use etcd_lifecycle::{Objection, RecoveryFacts, RecoveryPlan};

const REHEARSAL: &str = "If this is a rehearsal, production is running and within reach: rehearse in \
    an isolated network, as operate/standby.md in the manual describes.";

/// The objections to a recovery as losses. Fails for one that no consent overrules.
pub(super) fn losses(
    recovery: &Recovery,
    facts: &RecoveryFacts,
    of_store: &RecoveryPlan,
) -> Result<Plan, CommandError> {
    let mut plan = Plan::default();
    let is_new_machine = recovery.trust.restoration().is_some() && !of_store.is_done;
    let revision = facts.own_position().map(|own| own.revision);
    if is_new_machine {
        plan.harms = recovery.trust.plan(&recovery.machine).harms;
    }
    if !of_store.is_done {
        plan.harms.extend_from_slice(&recovery.lost_protections);
    }
    if is_new_machine && revision > Some(1) {
        let why = "this machine has data, and clients with certificates from this machine's \
             current CAs would be rejected after the recovery; recover on a machine that is not \
             in use";
        plan.harm(Harm::Access, why);
    }
    // Nobody depends on a service that was started too early and has taken no write.
    let is_unused = is_new_machine && revision == Some(1) && facts.others().next().is_none();
    let own_id = of_store.identity.map(|own| own.member.0);
    let is_listed = own_id.is_some_and(|id| facts.backup_members.contains(&id));
    let is_outsider = !facts.backup_members.is_empty() && !is_listed;
    let mut unasked = Vec::new();
    for objection in &of_store.objections {
        if is_unused && matches!(objection, Objection::Serves(_)) {
            continue;
        }
        if !objection.can_be_forced() {
            return Err(CommandError::Failed(format!(
                "{objection}: {} here, or repeat `etcd recover` on that member",
                Advice::Rejoin.instruction(&recovery.machine.as_written())
            )));
        }
        match objection {
            Objection::Refuses(url) => {
                let why = why_unasked(url, recovery, facts);
                unasked.push(format!("{objection}, but this machine cannot ask it ({why})"));
            }
            Objection::Serves(_) if is_outsider => {
                plan.harm(Harm::Quorum, format!("{objection}. {REHEARSAL}"));
            }
            Objection::Serves(_) | Objection::Majority => {
                plan.harm(Harm::Quorum, objection.to_string());
            }
            _ => plan.harm(Harm::Data, objection.to_string()),
        }
    }
    if !unasked.is_empty() {
        unasked.sort();
        let cause = format!(
            "{}. {REHEARSAL} Otherwise run `etcdctl doctor` on a running member's machine, and \
             recover there if the cluster needs it.",
            unasked.join("; ")
        );
        plan.harm(Harm::Data, cause);
    }
    Ok(plan)
}

/// Why the server at the peer URL `url` has not told its standing.
fn why_unasked<'a>(url: &str, recovery: &Recovery, facts: &'a RecoveryFacts) -> &'a str {
    match facts.survey.failures.iter().find(|(failed, _)| failed.to_string() == url) {
        Some((failed, _)) if failed.scheme.is_tls() && recovery.credentials.is_none() => {
            "that takes a peer certificate of the cluster"
        }
        Some((_, failure)) => &failure.reason,
        None => "the request has failed",
    }
}

/// Returns the losses that the operator has accepted, or `None` for a dry run.
pub(super) fn obtain(
    recovery: &RecoveryPlan,
    plan: &Plan,
    request: &Request,
) -> Result<Option<Vec<Harm>>, CommandError> {
    let consent = request.full_consent();
    if plan.decide(&consent)? == Decision::DryRun {
        return Ok(None);
    }
    // Every recovery gives up the members that it does not reach, so each needs a confirmation.
    let was_typed = !plan.harms.is_empty() && consent.accepted.is_empty();
    if !(recovery.is_done || consent.yes || was_typed || !request.consent.accepted.is_empty()) {
        confirm()?;
    }
    Ok(Some(plan.harms.iter().map(|(harm, _)| *harm).chain(consent.accepted).collect()))
}

/// Refuses a loss that has appeared since the operator gave their consent.
pub(super) fn check_again(mut plan: Plan, accepted: &[Harm]) -> Result<(), CommandError> {
    plan.harms.retain(|(harm, _)| !accepted.contains(harm));
    if plan.harms.is_empty() { Ok(()) } else { Err(GuardError::Refused(plan.text()).into()) }
}

fn confirm() -> Result<(), CommandError> {
    if !stdin().is_terminal() {
        let text = "nothing was changed; without a terminal, confirm with --yes";
        return Err(CommandError::Failed(text.to_owned()));
    }
    match prompt("Recover? [y/N]").as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(GuardError::Declined.into()),
    }
}
