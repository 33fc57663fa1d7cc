//! Submits a recovery to the guard, and has the operator confirm it.

use std::io::{IsTerminal, stdin};

use super::Recovery;
use super::request::Request;
use crate::error::CommandError;
use etcd_command::guard::{Decision, GuardError, Harm, Plan, prompt};
use etcd_installation::Advice;
use etcd_lifecycle::{Objection, RecoveryFacts, RecoveryPlan};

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
        if is_new_machine && matches!(objection, Objection::Refuses(_)) {
            let remedy = "The running server's cluster ID is unknown, because this new machine \
                 has no certificate to connect with. If the server belongs to the cluster that \
                 you are recovering, run the recovery there";
            plan.harm(Harm::Data, format!("{objection}. {remedy}"));
            continue;
        }
        let stops_a_cluster = matches!(objection, Objection::Serves(_) | Objection::Majority);
        plan.harm(if stops_a_cluster { Harm::Quorum } else { Harm::Data }, objection.to_string());
    }
    Ok(plan)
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
