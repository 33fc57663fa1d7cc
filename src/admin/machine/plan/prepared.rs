//! The plan of `etcd join` with a token of `etcd prepare`. Only a machine without data ever presents
//! such a token, which is how the first machine knows that the cluster is new.

use super::facts::{MemberQuestion as Ask, Membership, known};
use super::member::{is_named_by, keep, loss, membership, with_token};
use super::step::MemberStep as Do;
use super::{Facts, Goal, Outcome, Plan, Refusal, Step};
use crate::machine::request::Request;
use etcd_pki::issuer::Token;

pub(super) fn plan(request: &Request, facts: &Facts, token: &Token) -> Outcome<Plan> {
    if !request.certificates.sans.is_empty() {
        return Err(Refusal::PreparedNames.into());
    }
    let is_cleared = |step: &Step| matches!(step, Step::Member(Do::WriteJoiningSettings(_)));
    let has_data = facts.installed()?.used_dir.is_some();
    let is_known = is_named_by(facts, token)? || facts.survey.certificates.joined.has(token);
    let mut plan = if facts.done.iter().any(is_cleared) {
        enter(request, facts, token)?
    } else if is_known && (has_data || !matches!(membership(facts)?, Membership::Lacking(_))) {
        keep(request, facts)?
    } else {
        clear(request, facts, token)?
    };
    plan.then_if(!plan.continues(), Do::FinishPrepared);
    Ok(plan)
}

/// Makes this a new machine. One that has only run alone may give up its CA and its store.
fn clear(request: &Request, facts: &Facts, token: &Token) -> Outcome<Plan> {
    let member = facts.installed()?;
    let prepared = known(&facts.answers.prepared, Ask::Prepared)?;
    let settings = known(&facts.answers.settings, Ask::Settings)?;
    let own = &facts.survey.own;
    let has_other_ca = !facts.survey.certificates.roots.compare(token).has_no_other_ca();
    let has_run_alone = has_other_ca && own.is_alone && own.past.is_none_or(|it| !it.has_others);
    if let Some(dir) = member.used_dir.as_ref().filter(|_| !has_run_alone) {
        return Err(Refusal::NotNew(dir.clone()).into());
    }
    let mut plan = Plan::new(Goal::Member);
    if has_other_ca {
        let loss = loss(facts)?;
        if !request.force {
            return Err(Refusal::OtherRoot(loss.map(|loss| loss.explanation.clone())).into());
        }
        if let Some(lock) = &member.lock {
            return Err(Refusal::Failed(lock.clone()).into());
        }
        plan.harms.extend(loss.map(|loss| (loss.harm, loss.explanation.clone())));
    }
    plan.then_if(member.is_managed, Step::StopService);
    plan.steps.extend(member.invalid_file.clone().map(|file| Do::SetFileAside(file).into()));
    plan.then_if(has_other_ca, Do::SetStoreAside);
    plan.then(Do::WriteJoiningSettings(settings.clone()));
    plan.then_if(has_other_ca, Step::ForgetMembership);
    plan.then_if(has_other_ca, Do::GiveUpCa);
    plan.then(Step::SurveyAgain);
    let rest = if prepared.is_first {
        "bootstrap the cluster, once all other machines are waiting and have no data"
    } else {
        "use the token to get certificates, and add this machine to its cluster"
    };
    plan.then(Step::Continue(vec![rest.to_owned()]));
    Ok(plan)
}

fn enter(request: &Request, facts: &Facts, token: &Token) -> Outcome<Plan> {
    let member = facts.installed()?;
    if let Some(dir) = &member.used_dir {
        return Err(Refusal::NotNew(dir.clone()).into());
    }
    if !known(&facts.answers.prepared, Ask::Prepared)?.is_first {
        return with_token(request, facts, token);
    }
    let mut plan = Plan::new(Goal::Member);
    plan.then(Do::CallTheRoll);
    plan.then_if(member.is_managed, Step::StopService);
    plan.then(Do::Bootstrap);
    plan.then(Do::WriteSettings(Vec::new()));
    plan.then_if(request.now, Do::Start { is_news: true });
    plan.then_if(request.now, Do::AwaitVoter);
    Ok(plan)
}
