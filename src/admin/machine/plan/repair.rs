//! The steps that bring a member and its cluster to agree.

use super::facts::{MemberQuestion as Ask, known};
use super::step::{Admission, MemberStep as Do};
use super::{Facts, Goal, Outcome, Plan, Refusal, Step};
use crate::machine::request::{Action, Request};
use etcd_command::guard::Harm;

/// The service is stopped only if the repair needs that. It is started if it ran, or on request.
pub(super) fn add(request: &Request, facts: &Facts, plan: &mut Plan) -> Outcome<()> {
    let is_managed = facts.installed()?.is_managed;
    let found = known(&facts.answers.diagnosis, Ask::Diagnosis)?;
    let token = request.token.as_ref().filter(|_| plan.goal != Goal::Kept);
    let repair = &found.repair;
    let restarts = repair.is_needed() || found.needs_restart;
    if let Some(refusal) = found.needs_administrator.as_ref().filter(|_| token.is_none()) {
        return Err(Refusal::NeedsToken(refusal.clone()).into());
    }
    // The operator hears of a loss before stopping anything for it.
    let is_unaccepted = found.loss_of_data.is_some() && !facts.accepted.contains(&Harm::Data);
    // A dry run is how one finds out whether to stop the member.
    let lock = found.lock.as_ref().filter(|_| !request.consent.dry_run);
    if let Some(obstacle) = found.denial.as_ref().or(lock).filter(|_| !is_unaccepted) {
        return Err(Refusal::Failed(obstacle.clone()).into());
    }
    if restarts && found.is_active && !repair.is_checked() {
        return Err(Refusal::NoQuorum(repair.to_string()).into());
    }
    plan.harms.extend(found.loss_of_data.iter().map(|cause| (Harm::Data, cause.clone())));
    plan.then_if(found.lock.is_some(), Do::RequireStop);
    let register = Do::Register(Admission::AfterRemoval);
    if found.needs_administrator.is_some() && !facts.has_done(register.clone()) {
        plan.then(register);
        plan.then(Step::Continue(Vec::new()));
        return Ok(());
    }
    let starts = is_managed && (request.action == Action::Rejoin || request.now || found.is_active);
    plan.then_if(!found.missing_dirs.is_empty(), Do::CreateDirectories(found.missing_dirs.clone()));
    plan.then_if(is_managed && (restarts || (starts && !found.is_active)), Step::StopService);
    // The member file goes before the store, without which it would refuse a repeated command.
    plan.then_if(found.was_alone, Do::ForgetOwnCluster);
    plan.then(Do::Repair {
        repair: repair.clone(),
        data_dir: found.data_dir.clone(),
        was_active: found.is_active,
    });
    let writes = token.is_some() || found.changes_settings;
    plan.then_if(writes, Do::WriteSettings(found.settings.clone()));
    if starts {
        let brings_ca_keys = token.is_some_and(|token| token.can_issue);
        plan.then_if(found.is_active && !restarts && brings_ca_keys, Do::RestartIssuer);
        plan.then(Do::Start { is_news: plan.goal != Goal::Kept || !found.is_active });
        plan.then(if repair.is_checked() { Do::AwaitVoter } else { Do::AwaitWithoutQuorum });
    }
    Ok(())
}
