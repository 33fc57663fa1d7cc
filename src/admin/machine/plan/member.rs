//! The plans of `etcd join` and `etcd rejoin`.

use super::facts::{Before, Enrolled, Installed, Loss, MemberQuestion as Ask, Membership, known};
use super::step::{Admission, MemberStep as Do, REQUIRE_STOP, START, setting_aside};
use super::{Facts, Goal, Outcome, Plan, Refusal, Step, prepared, repair};
use crate::machine::request::{Action, Request};
use crate::machine::survey::Root;
use etcd_command::guard::Harm;
use etcd_lifecycle::Repair;
use etcd_pki::issuer::Token;

/// How a machine that has redeemed its token gets into the cluster.
#[derive(Clone, Copy)]
pub(crate) struct Way {
    /// Whether it gives up another cluster.
    pub(crate) leaves: bool,
    /// Whether it gets a new store.
    pub(crate) begins_anew: bool,
    /// Whether the cluster knows it or its predecessor, so that the issuer need not add it.
    pub(crate) repairs: bool,
}

impl Way {
    pub(crate) fn of(request: &Request, facts: &Facts, member: &Installed, to: Enrolled) -> Self {
        let has_others = facts.survey.own.past.is_some_and(|past| past.has_others);
        // A cluster whose CAs were made anew is still this member's.
        let may_belong = has_others && request.token.iter().any(|token| token.name == member.name);
        let leaves = request.force && (to.is_stranger || (to.leaves_ca && !may_belong));
        let may_replace = request.action == Action::Rejoin;
        Self {
            leaves,
            begins_anew: leaves || to.is_stranger || !member.has_store,
            repairs: may_replace || to.was_here || (member.has_store && !leaves),
        }
    }
}

/// Uses the token, unless it was used here before, or `if_needed` is set and the member is intact.
pub(super) fn join(request: &Request, facts: &Facts, if_needed: bool) -> Outcome<Plan> {
    facts.installed()?;
    let Some(token) = &request.token else { return keep(request, facts) };
    if token.prepared.is_some() {
        return prepared::plan(request, facts, token);
    }
    let certificates = &facts.survey.certificates;
    let adds_nothing = is_named_by(facts, token)? && (!token.can_issue || certificates.has_ca_keys);
    let may_be_done = certificates.joined.has(token) || (if_needed && adds_nothing);
    if may_be_done && !matches!(membership(facts)?, Membership::Lacking(_)) {
        return keep(request, facts);
    }
    with_token(request, facts, token)
}

/// Repairs the member, which may take the place of a dead one of its name.
pub(super) fn rejoin(request: &Request, facts: &Facts) -> Outcome<Plan> {
    let member = facts.installed()?;
    match &request.token {
        Some(token) if token.prepared.is_some() => return Err(Refusal::PreparedToken.into()),
        Some(token) => return with_token(request, facts, token),
        None => {}
    }
    if let Some(refusal) = known(&facts.answers.original, Ask::Original)? {
        return Err(Refusal::Failed(refusal.clone()).into());
    }
    let mut plan = Plan::new(Goal::Member);
    let renewals = known(&facts.answers.renewals, Ask::Renewals)?;
    let renew = Do::RenewCertificates(renewals.clone());
    if renewals.is_empty() || facts.has_done(renew.clone()) {
        repair::add(request, facts, &mut plan)?;
        return Ok(plan);
    }
    // The other members accept no call before the renewal.
    let mut rest =
        vec!["then check this machine's cluster membership, and repair it if needed".to_owned()];
    rest.extend(known(&facts.answers.settings, Ask::Settings)?.iter().cloned());
    rest.extend(member.is_managed.then(|| START.to_owned()));
    plan.steps = vec![renew.into(), Step::Continue(rest)];
    Ok(plan)
}

pub(super) fn is_named_by(facts: &Facts, token: &Token) -> Outcome<bool> {
    let root = facts.survey.certificates.roots.compare(token);
    Ok(root == Root::Same && facts.installed()?.name == token.name)
}

pub(super) fn membership(facts: &Facts) -> Outcome<&Membership> {
    known(&facts.answers.membership, Ask::Membership)
}

pub(super) fn loss(facts: &Facts) -> Outcome<Option<&Loss>> {
    Ok(known(&facts.answers.loss, Ask::Loss)?.as_ref())
}

/// Completes what needs no token, which on a healthy member is nothing.
pub(super) fn keep(request: &Request, facts: &Facts) -> Outcome<Plan> {
    let mut plan = Plan::new(Goal::Kept);
    let intact = match membership(facts)? {
        Membership::Lacking(problem) => return Err(Refusal::NeedsToken(problem.clone()).into()),
        Membership::Learner(intact) => {
            repair::add(request, facts, &mut plan)?;
            intact
        }
        Membership::Intact(intact) => {
            // This ends the pause after a failed start.
            plan.then_if(request.now && !intact.is_started, Step::StopService);
            let is_off = !intact.is_started || intact.is_disabled;
            plan.then_if(request.now && is_off, Do::Start { is_news: true });
            plan.then_if(request.now, Do::AwaitVoter);
            intact
        }
    };
    plan.then(Do::DeleteLeftovers(intact.leftovers.clone()));
    Ok(plan)
}

pub(super) fn with_token(request: &Request, facts: &Facts, token: &Token) -> Outcome<Plan> {
    let member = facts.installed()?;
    let Some(enrolled) = facts.answers.enrolled else { return redeem(request, facts, token) };
    let way = Way::of(request, facts, member, enrolled);
    if facts.has_done(Do::InstallCertificates) {
        return enter(request, facts, way);
    }
    if enrolled.leaves_ca && !request.force {
        let known_loss = facts.answers.loss.clone().flatten();
        return Err(Refusal::OtherRoot(known_loss.map(|loss| loss.explanation)).into());
    }
    let mut plan = Plan::new(Goal::Member);
    // Only the issuer's response shows another cluster that has the same CA.
    if way.leaves && is_named_by(facts, token)? {
        plan.harms.extend(loss(facts)?.map(with_consent));
    }
    if let Some(lock) = member.lock.as_ref().filter(|_| way.leaves) {
        return Err(Refusal::Failed(lock.clone()).into());
    }
    if way.leaves {
        add_plaintext(facts, Before::Leaving, &mut plan)?;
    }
    plan.then_if(!way.repairs && member.has_store, Do::Register(Admission::BeforeLeaving));
    plan.steps.extend(member.invalid_file.clone().map(|file| Do::SetFileAside(file).into()));
    if way.leaves {
        plan.then_if(member.is_managed, Step::StopService);
        plan.then(Do::SetStoreAside);
    }
    // Should the join break off, a start must not bootstrap a cluster with the new certificates.
    let is_known = member.has_file && facts.survey.own.past.is_some();
    let may_bootstrap = !member.has_store && !is_known;
    plan.then_if(way.leaves || !way.repairs || may_bootstrap, Do::WriteSettings(Vec::new()));
    plan.then_if(way.leaves, Step::ForgetMembership);
    plan.then(Do::InstallCertificates);
    plan.then(Step::Continue(Vec::new()));
    Ok(plan)
}

/// Refuses the token of another CA or member, before it is spent.
fn redeem(request: &Request, facts: &Facts, token: &Token) -> Outcome<Plan> {
    let member = facts.installed()?;
    let is_for_this_member = is_named_by(facts, token)?;
    let original = known(&facts.answers.original, Ask::Original)?;
    if let Some(refusal) = original.as_ref().filter(|_| is_for_this_member || !request.force) {
        return Err(Refusal::Failed(refusal.clone()).into());
    }
    let loss = if is_for_this_member || original.is_some() { None } else { loss(facts)? };
    let harm = loss.map(|loss| loss.explanation.clone());
    match facts.survey.certificates.roots.compare(token) {
        _ if request.force => {}
        Root::Other => return Err(Refusal::OtherRoot(harm).into()),
        Root::MaybeRotated if loss.is_some_and(|loss| loss.is_live) => {
            return Err(Refusal::OtherRoot(harm).into());
        }
        Root::Same if member.has_store && !is_for_this_member => {
            return Err(Refusal::OtherName { own: member.name.clone(), harm }.into());
        }
        Root::Missing | Root::Same | Root::MaybeRotated => {}
    }
    let mut plan = Plan::new(Goal::Member);
    let mut rest = Vec::from_iter(member.invalid_file.as_deref().map(setting_aside));
    if request.force {
        rest.push(
            "move the local CA keys and data aside, if they belong to another cluster".into(),
        );
        rest.extend(member.lock.iter().map(|_| REQUIRE_STOP.to_owned()));
        plan.harms.extend(loss.map(with_consent));
    }
    rest.extend(known(&facts.answers.settings, Ask::Settings)?.iter().cloned());
    rest.push("add this machine to the token's cluster, or repair its membership there".into());
    plan.steps = vec![Do::Redeem.into(), Step::Continue(rest)];
    Ok(plan)
}

/// The rest, once the machine can call the other members.
fn enter(request: &Request, facts: &Facts, way: Way) -> Outcome<Plan> {
    let mut plan = Plan::new(Goal::Member);
    if way.repairs {
        // The issuer knows nothing of damage, for which the store is replaced too.
        let diagnosis = known(&facts.answers.diagnosis, Ask::Diagnosis)?;
        if !way.leaves && (way.begins_anew || matches!(diagnosis.repair, Repair::Rejoin { .. })) {
            add_plaintext(facts, Before::Repairing, &mut plan)?;
        }
        repair::add(request, facts, &mut plan)?;
        plan.then_if(!plan.continues(), Do::FinishJoin);
        return Ok(plan);
    }
    if !facts.has_done(Do::Register(Admission::BeforeLeaving)) {
        if !way.leaves {
            add_plaintext(facts, Before::Registering, &mut plan)?;
            plan.then(Do::WriteSettings(Vec::new()));
        }
        plan.then(Do::Register(Admission::WithCertificates));
    }
    plan.then(Step::ForgetMembership);
    plan.then(Do::WriteSettings(Vec::new()));
    plan.then_if(request.now, Step::StopService);
    plan.then_if(request.now, Do::Start { is_news: true });
    plan.then_if(request.now, Do::AwaitVoter);
    plan.then(Do::FinishJoin);
    Ok(plan)
}

fn add_plaintext(facts: &Facts, before: Before, plan: &mut Plan) -> Outcome<()> {
    let cause = known(&facts.answers.plaintext, Ask::Plaintext(before))?;
    plan.harms.extend(cause.iter().map(|cause| (Harm::Encryption, cause.clone())));
    Ok(())
}

fn with_consent(loss: &Loss) -> (Harm, String) {
    (loss.harm, loss.harm.with_consent(&loss.explanation))
}
