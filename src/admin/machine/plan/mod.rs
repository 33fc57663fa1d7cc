//! Decides what `etcd init`, `etcd join` and `etcd rejoin` do. Nothing here reads a file or calls a
//! machine, so a search can try every combination.
//!
//! [`plan`] returns the steps, a refusal, or a question that the caller answers before it asks again.
//! Some facts cannot be had before a step: a token must be redeemed, and a member needs valid
//! certificates to call the others. Such a list ends with [`Step::Continue`], after which the caller
//! asks for the rest.

pub(crate) mod abort;
pub(crate) mod facts;
mod first_member;
pub(crate) mod member;
pub(crate) mod other_member;
mod prepared;
mod refusal;
mod repair;
#[cfg(test)]
mod search;
pub(crate) mod step;
pub(crate) mod takeover;

pub(crate) use facts::{Facts, Question};
pub(crate) use refusal::Refusal;
pub(crate) use step::Step;

use super::request::{Action, Request};
use etcd_command::guard::{self, Harm};

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) goal: Goal,
    pub(crate) steps: Vec<Step>,
    /// Each with its cause and the safe next step.
    pub(crate) harms: Vec<(Harm, String)>,
}

/// What the machine is after the last step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    FirstMember,
    TakenOver,
    /// It has joined, or was repaired.
    Member,
    /// It had joined before, and needs no token.
    Kept,
}

/// Why there is no plan yet, or none at all.
pub(crate) enum Halt {
    Ask(Question),
    Refuse(Refusal),
}

impl From<Refusal> for Halt {
    fn from(refusal: Refusal) -> Self {
        Self::Refuse(refusal)
    }
}

type Outcome<T> = Result<T, Halt>;

pub(crate) fn plan(request: &Request, facts: &Facts) -> Outcome<Plan> {
    let mut plan = match takeover::plan(request, facts)? {
        Some(plan) => plan,
        None => {
            other_member::check(request, facts)?;
            match request.action {
                Action::Init | Action::InitCertificates => first_member::plan(request, facts)?,
                Action::Join { if_needed } => member::join(request, facts, if_needed)?,
                Action::Rejoin => member::rejoin(request, facts)?,
            }
        }
    };
    other_member::dismiss(request, facts, &mut plan);
    let place = facts.survey.place;
    let may_bring_ca_keys = request.is_init() || request.token.is_some();
    if may_bring_ca_keys && place.is_default_dir && place.is_root && facts.done.is_empty() {
        plan.steps.insert(0, Step::RestoreDirectories);
    }
    Ok(plan)
}

impl Plan {
    fn new(goal: Goal) -> Self {
        Self { goal, steps: Vec::new(), harms: Vec::new() }
    }

    fn then(&mut self, step: impl Into<Step>) {
        self.steps.push(step.into());
    }

    fn then_if(&mut self, is_needed: bool, step: impl Into<Step>) {
        self.steps.extend(is_needed.then(|| step.into()));
    }

    pub(crate) fn continues(&self) -> bool {
        matches!(self.steps.last(), Some(Step::Continue(_)))
    }

    /// The plan in words, for the consent and for a dry run.
    pub(crate) fn described(&self, request: &Request) -> guard::Plan {
        let changes = self.steps.iter().flat_map(|step| step.describe(request)).collect();
        guard::Plan { changes, harms: self.harms.clone() }
    }
}
