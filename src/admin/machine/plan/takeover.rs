//! The plan of `etcd init` and `etcd join` on a machine whose member has data, and no certificates of
//! the built-in CAs.

use super::facts::known;
use super::step::TakeoverStep as Do;
use super::{Facts, Goal, Outcome, Plan, Question, Refusal, Step};
use crate::machine::request::{Action, Request};
use crate::machine::survey::{Found, Survey, Switch};
use etcd_command::guard::Harm;

/// The member that a command would take over.
#[derive(Clone, Copy)]
pub(crate) struct Old {
    /// Its index in the survey.
    pub(crate) index: usize,
    /// Whether the package's unit has bootstrapped a cluster of its own beside it.
    displaces_own: bool,
}

/// `None` if there is none, if there are several, and if the package's own member has a cluster.
pub(crate) fn old_member(survey: &Survey) -> Option<Old> {
    let Survey { members, own, .. } = survey;
    let matching = |counts: &dyn Fn(&Found) -> bool| {
        let counts = |index: &usize| may_move(&members[*index]) && counts(&members[*index]);
        Vec::from_iter((0..members.len()).filter(counts))
    };
    let secured = matching(&|it| it.unit.is_some() && it.has_issuer);
    let displaces_own = !secured.is_empty();
    let mut found = matching(&|it| it.unit.is_some());
    if displaces_own {
        let is_stray = own.is_alone && survey.switch == Switch::None;
        if !is_stray || secured.iter().any(|index| !members[*index].is_own) {
            return None;
        }
        found = matching(&|it| !it.has_issuer && it.process.is_some() && it.has_wanted_port);
    } else if found.len() > 1 {
        let is_in_use =
            |it: &Found| it.unit.as_deref() == Some("etcd.service") || it.process.is_some();
        found.retain(|index| is_in_use(&members[*index]));
    } else if found.is_empty() {
        found = matching(&|it| !it.has_issuer);
    }
    let [index] = found[..] else { return None };
    let was_in_other_cluster =
        own.past.is_some_and(|past| past.has_others && Some(past.member) != members[index].movable);
    (members[index].is_own || !was_in_other_cluster).then_some(Old { index, displaces_own })
}

/// A member that the operator has left unused counts again once it runs.
fn may_move(member: &Found) -> bool {
    let is_dismissed = member.entry.as_ref().is_some_and(|entry| entry.is_dismissed);
    member.movable.is_some() && (member.is_own || member.process.is_some() || !is_dismissed)
}

/// `None` if the command is about something else than an old member.
pub(super) fn plan(request: &Request, facts: &Facts) -> Outcome<Option<Plan>> {
    let survey = &facts.survey;
    let may_take_over = match request.action {
        Action::Init => true,
        Action::InitCertificates => request.configures(),
        Action::Join { .. } => request.token.is_some() && !request.force,
        Action::Rejoin => false,
    };
    let names_other_files = request.file.is_some() || request.init.read_file.is_some();
    let has_begun_joining = facts.done.iter().any(|step| matches!(step, Step::Member(_)));
    if !may_take_over || names_other_files || has_begun_joining || !survey.place.can_take_over() {
        return Ok(None);
    }
    match survey.switch {
        Switch::InTransition => return resume(request, facts),
        Switch::Interrupted => {
            let mut plan = Plan::new(Goal::TakenOver);
            let rest = Step::Continue(vec!["then take the member over".to_owned()]);
            plan.steps = vec![Step::PutFilesBack, Step::SurveyAgain, rest];
            return Ok(Some(plan));
        }
        Switch::None | Switch::Finished => {}
    }
    // Another data directory is that of a separate member.
    let is_meant =
        |old: &Old| !request.names_data_dir() || survey.members[old.index].has_wanted_dir;
    old_member(survey).filter(is_meant).map(|old| begin(request, facts, old)).transpose()
}

fn begin(request: &Request, facts: &Facts, Old { index, displaces_own }: Old) -> Outcome<Plan> {
    let Survey { members, own, certificates, .. } = &facts.survey;
    let member = &members[index];
    let old = known(&facts.answers.old_member, Question::OldMember(index))?;
    let mut plan = Plan::new(Goal::TakenOver);
    let process = || format!("process {}", member.process.unwrap_or_default());
    plan.then(Do::RecordMember(format!(
        "take over the member {}, which {} runs with the data in {}",
        member.name,
        member.unit.clone().unwrap_or_else(process),
        member.data_dir.display()
    )));
    if let Some(stray) = members.iter().find(|it| displaces_own && it.is_own) {
        let keys = known(&facts.answers.own_keys, Question::OwnKeys)?;
        plan.harms.extend(keys.iter().map(|cause| (Harm::Data, Harm::Data.with_consent(cause))));
        plan.then(Do::SetStoreAside(stray.data_dir.clone()));
    }
    let is_stale = own.past.is_some_and(|past| Some(past.member) != member.movable);
    plan.then_if(is_stale && !member.is_own, Step::ForgetMembership);

    // Only a join keeps what an earlier attempt has left, because its token is bound to those keys.
    let resumed = request.token.as_ref().filter(|token| {
        certificates.has_transition && certificates.roots.compare(token).has_no_other_ca()
    });
    let has_certificates = certificates.roots.pins.is_some() || certificates.has_ca_keys;
    if has_certificates && resumed.is_none() {
        plan.then(Do::SetCertificatesAside);
        if !certificates.issued.is_empty() {
            let (issued, dir) = (certificates.issued.join(", "), request.pki_dir.display());
            plan.harms.push((Harm::Access, format!("somebody may use {issued} in {dir}")));
        }
    }
    match &request.token {
        Some(token) => {
            plan.then_if(resumed.is_none() || !certificates.joined.has(token), Do::Enrol)
        }
        None => plan.then(Do::CreateCas { is_cross_signed: old.is_cross_signed }),
    }
    let restart = if old.has_expired {
        "restart the member, whose certificates have expired; it votes once a majority has been taken over"
    } else {
        "restart the member, which then accepts the new certificates beside all that it accepts now"
    };
    plan.steps.extend(
        [
            Do::RecordOldWays(old.of_certificates.clone()),
            Do::AwaitTurn,
            Do::SaveFiles,
            Do::ReplaceFiles(old.of_unit.clone()),
            Do::Commit,
            Do::StopOld(restart),
            Do::Start,
        ]
        .map(Step::from),
    );
    plan.harms.extend(old.loss_of_quorum.iter().map(|cause| (Harm::Quorum, cause.clone())));
    Ok(plan)
}

/// Completes a takeover whose files are in place. A new token is for the usual repair.
fn resume(request: &Request, facts: &Facts) -> Outcome<Option<Plan>> {
    let certificates = &facts.survey.certificates;
    let token = request.token.as_ref();
    if token.is_some_and(|token| !certificates.roots.compare(token).has_no_other_ca()) {
        return Err(Refusal::TakenOverByOtherCas.into());
    }
    let restart = known(&facts.answers.restart, Question::Restart)?;
    if !restart.is_needed && token.is_some_and(|token| !certificates.joined.has(token)) {
        return Ok(None);
    }
    if let Some(contradiction) = &restart.contradiction {
        return Err(Refusal::Usage(contradiction.clone()).into());
    }
    let mut plan = Plan::new(Goal::TakenOver);
    plan.then_if(restart.is_needed, Do::AwaitTurn);
    plan.then(Do::Commit);
    plan.then_if(restart.is_needed, Do::StopOld("restart the member with the package's unit"));
    plan.then(Do::Start);
    let loss = restart.loss_of_quorum.iter().filter(|_| restart.is_needed);
    plan.harms.extend(loss.map(|cause| (Harm::Quorum, cause.clone())));
    Ok(Some(plan))
}
