//! Keeps a command, and the package's unit, from setting up an empty member in the place of one that
//! this machine has already.

use std::path::PathBuf;

use super::facts::known;
use super::{Facts, Goal, Outcome, Plan, Question, Refusal, Step, takeover};
use crate::machine::request::{Action, Request};
use crate::machine::survey::{Found, Survey};

/// What stands in the way.
pub(crate) enum Other {
    /// The member with this index in the survey.
    Member(usize),
    /// Data that no known unit starts.
    Data(PathBuf),
    /// Why there may be a member anywhere.
    Unknown(String),
}

/// Refuses a command that would set up a member beside another.
pub(super) fn check(request: &Request, facts: &Facts) -> Outcome<()> {
    let Survey { own, members, certificates, .. } = &facts.survey;
    let sets_up_member = match request.action {
        Action::Init => request.configures() || certificates.roots.pins.is_none(),
        Action::InitCertificates => request.configures(),
        Action::Join { .. } => true,
        Action::Rejoin => request.token.is_some(),
    };
    // A command that has begun to change the member has passed this check.
    if facts.done.iter().any(|step| matches!(step, Step::Member(_))) {
        return Ok(());
    }
    if let Some((command, _)) = facts.survey.unfinished
        && (sets_up_member || request.action == Action::Rejoin)
    {
        return Err(Refusal::Unfinished(command).into());
    }
    if !sets_up_member {
        return Ok(());
    }
    let position = |counts: fn(&Found) -> bool| {
        members.iter().position(|it| it.has_served && !it.is_own && counts(it)).map(Other::Member)
    };
    let running = position(|it| it.process.is_some() && (it.has_wanted_dir || it.has_wanted_port));
    // Whoever names the directory, or has a member here already, is not surprised by its data.
    let is_settled = own.names_data_dir || !own.is_blank();
    let stopped = || {
        let of_unit = position(|it| it.unit.is_some() && it.installation.is_some());
        let stray = || facts.survey.stray_data.clone().map(Other::Data);
        of_unit.or_else(stray).or_else(|| doubt(&facts.survey))
    };
    if let Some(other) = running.or_else(|| if is_settled { None } else { stopped() }) {
        return Err(Refusal::OtherMember(other).into());
    }
    if request.names_data_dir() {
        return Ok(());
    }
    let gives_up_store = request.force && request.token.is_some() && own.is_alone;
    match hidden(&facts.survey).next() {
        Some(index) if gives_up_store || serves_nothing(facts)? => {
            Err(Refusal::Hidden(index).into())
        }
        _ => Ok(()),
    }
}

/// Refuses a start of the package's unit that would create or serve an empty store.
pub(crate) fn check_start(facts: &Facts) -> Outcome<()> {
    match (hidden(&facts.survey).next(), doubt(&facts.survey)) {
        (Some(index), _) if serves_nothing(facts)? => Err(Refusal::Hidden(index).into()),
        (None, Some(other)) if facts.survey.own.is_blank() => {
            Err(Refusal::OtherMember(other).into())
        }
        _ => Ok(()),
    }
}

fn doubt(survey: &Survey) -> Option<Other> {
    survey.doubts.first().cloned().map(Other::Unknown)
}

/// Whether the member has no data and no cluster to get it from, or has run alone and never had a key.
fn serves_nothing(facts: &Facts) -> Outcome<bool> {
    let own = &facts.survey.own;
    if own.has_data {
        return Ok(own.is_alone && known(&facts.answers.own_keys, Question::OwnKeys)?.is_none());
    }
    Ok(!own.awaits_recovery && own.past.is_none_or(|past| !past.has_others))
}

/// The indexes of the members whose clients would take the package's unit for them.
fn hidden(survey: &Survey) -> impl Iterator<Item = usize> {
    let is_hidden = |member: &Found| {
        let is_recorded = member.entry.as_ref().is_some_and(|entry| !entry.is_dismissed);
        let is_apart = survey.own.names_data_dir && !member.has_wanted_port;
        is_recorded && !is_apart && !member.is_own && !member.has_wanted_dir
    };
    let is_package = survey.place.is_service && survey.place.is_default_dir;
    (0..survey.members.len()).filter(move |index| is_package && is_hidden(&survey.members[*index]))
}

/// Lets the member that `plan` sets up start. That comes last, so that a failure keeps the guard.
pub(super) fn dismiss(request: &Request, facts: &Facts, plan: &mut Plan) {
    let survey = &facts.survey;
    let is_intended = match plan.goal {
        Goal::FirstMember => request.names_data_dir(),
        Goal::Member => request.token.is_some(),
        Goal::TakenOver => !plan.continues(),
        Goal::Kept => false,
    };
    let taken = takeover::old_member(survey).filter(|_| plan.goal == Goal::TakenOver);
    let others = hidden(survey).filter(|index| taken.is_none_or(|old| old.index != *index));
    let dirs = Vec::from_iter(others.map(|index| survey.members[index].data_dir.clone()));
    if dirs.is_empty() || !is_intended {
        return;
    }
    let step = Step::Dismiss(dirs);
    if let Some(Step::Continue(clauses)) = plan.steps.last_mut() {
        clauses.extend(step.describe(request));
        return;
    }
    let start = plan.steps.iter().position(Step::starts_service);
    plan.steps.insert(start.unwrap_or(plan.steps.len()), step);
}
