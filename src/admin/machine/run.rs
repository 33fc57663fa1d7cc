//! Answers a plan's questions, obtains the consent, and carries out its steps.

use super::first_member::FirstMember;
use super::member::Member;
use super::plan::step::{MemberStep, TakeoverStep};
use super::plan::{self, Facts, Goal, Halt, Plan, Question, Step};
use super::request::{Action, Request};
use super::shadowed::shadowing_programs;
use super::survey::{Sight, Survey};
use super::takeover::restart::Restart;
use super::takeover::saved::{Saved, Unfinished};
use super::takeover::{Takeover, old_member::OldMember};
use super::{Machine, plan::facts::Answers, systemctl};
use crate::cert::context::Context;
use crate::error::CommandError;
use crate::report::Report;
use etcd_command::guard::{Consent, Decision, GuardError, Harm};
use etcd_installation::restore_pki_directories;
use etcd_pki::certs::remove_file;

/// `etcd init`, `etcd join` for a member, and `etcd rejoin`.
pub(crate) fn run(request: &Request, context: &Context) -> Result<Report, CommandError> {
    let facts = Facts {
        survey: survey(request, context)?,
        accepted: request.consent.accepted.clone(),
        ..Facts::default()
    };
    let (first, takeover, restart, member, report) = Default::default();
    let mut run = Run { request, context, facts, first, takeover, restart, member, report };
    run.all_steps().inspect_err(|_| run.say_what_stays())
}

fn survey(request: &Request, context: &Context) -> Result<Survey, CommandError> {
    let machine = Machine::find(request.layout(), request.file.as_deref(), context)?;
    Survey::take(&machine, &request.flags(), Sight::Whole, context)
}

/// Each of the optional parts exists once the plan has asked about it.
struct Run<'a> {
    request: &'a Request,
    context: &'a Context,
    facts: Facts,
    first: Option<FirstMember<'a>>,
    takeover: Option<Takeover<'a>>,
    restart: Option<Restart>,
    member: Option<Member<'a>>,
    /// A `member` has a report of its own.
    report: Report,
}

pub(super) fn examined<T>(part: Option<T>) -> Result<T, CommandError> {
    part.ok_or_else(|| {
        CommandError::Failed("the plan has a step for something that was not examined".to_owned())
    })
}

impl Run<'_> {
    fn all_steps(&mut self) -> Result<Report, CommandError> {
        loop {
            let plan = self.plan()?;
            if self.consent_to(&plan)? == Decision::DryRun {
                return Ok(self.preview(&plan));
            }
            for step in &plan.steps {
                self.perform(step)?;
                self.facts.done.push(step.clone());
            }
            if !plan.continues() {
                return self.finish(plan.goal);
            }
        }
    }

    fn plan(&mut self) -> Result<Plan, CommandError> {
        loop {
            match plan::plan(self.request, &self.facts) {
                Ok(plan) => return Ok(plan),
                Err(Halt::Ask(question)) => self.answer(question)?,
                Err(Halt::Refuse(refusal)) => {
                    return Err(refusal.error(self.request, &self.facts.survey));
                }
            }
        }
    }

    fn answer(&mut self, question: Question) -> Result<(), CommandError> {
        let Self { request, context, .. } = *self;
        let Facts { survey, answers, .. } = &mut self.facts;
        match question {
            Question::OwnKeys => answers.own_keys = Some(survey.own.keys()?),
            Question::OldMember(index) => {
                let installation = examined(survey.members[index].installation.clone())?;
                let old = examined(OldMember::of(installation)?)?;
                self.restart = Some(Restart::new(old.config.clone(), None));
                let takeover = self.takeover.insert(Takeover::examine(old, request, context)?);
                answers.old_member = Some(takeover.facts()?);
            }
            Question::Restart => {
                let (restart, facts) = Restart::examine(request, context)?;
                (self.restart, answers.restart) = (Some(restart), Some(facts));
            }
            Question::FirstMember => {
                let first = self.first.insert(FirstMember::examine(request, context)?);
                answers.first_member = Some(first.facts()?);
            }
            Question::Member(question) => {
                let member = match &mut self.member {
                    Some(member) => member,
                    none => none.insert(Member::examine(request, context)?),
                };
                member.answer(question, answers)?;
            }
        }
        Ok(())
    }

    fn consent_to(&mut self, plan: &Plan) -> Result<Decision, CommandError> {
        let described = plan.described(self.request);
        let consent =
            Consent { accepted: self.facts.accepted.clone(), ..self.request.consent.clone() };
        let mut open = Vec::from_iter(plan.harms.iter().map(|(harm, _)| *harm));
        open.retain(|harm| !consent.accepted.contains(harm));
        let decision = match described.decide(&consent) {
            Err(GuardError::Refused(text)) if open.contains(&Harm::Encryption) => {
                return Err(CommandError::Failed(format!(
                    "the member list was not changed, because the command risks a loss that you have \
                     not accepted.\n{text} The token stays valid for this machine."
                )));
            }
            decision => decision?,
        };
        let takes_over =
            |step: &Step| matches!(step, Step::Takeover(TakeoverStep::RecordMember(_)));
        if decision == Decision::Proceed
            && plan.harms.is_empty()
            && plan.steps.iter().any(takes_over)
        {
            eprintln!("{}\n", described.announcement());
        }
        if open.is_empty() {
            return Ok(decision);
        }
        // The cluster may have changed while the prompt waited.
        self.facts.accepted.extend(open);
        self.facts.answers.diagnosis = None;
        if self.plan()?.steps != plan.steps {
            return Err(CommandError::Failed(
                "the cluster has changed since you were prompted, so this member's data and the \
                 member list were not changed; repeat the command"
                    .to_owned(),
            ));
        }
        Ok(decision)
    }

    fn preview(&self, plan: &Plan) -> Report {
        let mut report = Report::preview(&plan.described(self.request));
        if let Some(member) =
            self.facts.answers.installed.as_ref().filter(|_| plan.goal == Goal::Kept)
        {
            report.enrolled(&member.name, etcd_pki::issuer::Role::Member);
        }
        let diagnosis = self.facts.answers.diagnosis.as_ref().map(|found| &found.repair);
        if let Some(repair) = diagnosis.filter(|_| self.request.action == Action::Rejoin) {
            report.note(repair.to_string());
            report.set("diagnosis", repair.to_string().into());
            report.code = i32::from(!repair.is_checked());
        }
        report
    }

    fn perform(&mut self, step: &Step) -> Result<(), CommandError> {
        let Self { request, context, .. } = *self;
        match step {
            Step::RestoreDirectories => {
                restore_pki_directories().map_err(CommandError::Failed)?;
                self.member.iter_mut().for_each(Member::read_layout_again);
            }
            Step::Dismiss(dirs) => self.facts.survey.record(dirs)?,
            Step::ForgetMembership => drop(remove_file(&request.layout().member_file())?),
            Step::StopService => systemctl::stop()?,
            Step::PutFilesBack => {
                examined(Saved::read()?)?.restore(Unfinished::takeover(request.token.as_ref()))?;
                Saved::forget()?;
            }
            Step::SurveyAgain => {
                self.facts.survey = survey(request, context)?;
                let prepared = self.facts.answers.prepared.take();
                self.facts.answers = Answers { prepared, ..Answers::default() };
                self.member = self.member.take().map(Member::examine_again).transpose()?;
            }
            Step::Continue(_) => self.facts.answers.diagnosis = None,
            Step::First(step) => examined(self.first.as_mut())?.perform(step, &mut self.report)?,
            Step::Takeover(step) => self.take_over(step)?,
            Step::Member(step) => examined(self.member.as_mut())?.perform(step, &mut self.facts)?,
        }
        Ok(())
    }

    fn take_over(&mut self, step: &TakeoverStep) -> Result<(), CommandError> {
        let Self { request, context, report, facts, .. } = self;
        let restart = examined(self.restart.as_mut())?;
        let takeover = examined(self.takeover.as_ref());
        match step {
            TakeoverStep::RecordMember(_) => facts.survey.record(&[]),
            TakeoverStep::SetStoreAside(_) => super::takeover::set_store_aside(&facts.survey),
            TakeoverStep::SetCertificatesAside => takeover?.set_certificates_aside(),
            TakeoverStep::CreateCas { .. } => takeover?.create_cas(report),
            TakeoverStep::Enrol => takeover?.enrol(examined(request.token.as_ref())?, report),
            TakeoverStep::RecordOldWays(_) => takeover?.record_old_ways(report),
            TakeoverStep::AwaitTurn => restart.await_turn(
                &request.layout(),
                facts.accepted.contains(&Harm::Quorum),
                context,
            ),
            TakeoverStep::SaveFiles => takeover?.save_files(),
            TakeoverStep::ReplaceFiles(_) => takeover?.replace_files(),
            TakeoverStep::Commit => restart.commit(context),
            TakeoverStep::StopOld(_) => restart.stop_old(),
            TakeoverStep::Start => restart.start(&request.layout(), report),
        }
    }

    fn finish(&mut self, goal: Goal) -> Result<Report, CommandError> {
        let mut report = std::mem::take(&mut self.report);
        match goal {
            Goal::FirstMember => examined(self.first.take())?.report(&mut report)?,
            Goal::TakenOver => {}
            Goal::Member | Goal::Kept => {
                report = examined(self.member.take())?.report(goal, &self.facts);
            }
        }
        // The operator is about to use these programs with the package's certificates.
        if self.facts.survey.place.can_take_over() && self.request.action != Action::Rejoin {
            shadowing_programs(self.context.variable("PATH"))
                .into_iter()
                .for_each(|it| report.warn(it));
        }
        Ok(report)
    }

    /// After a failure, says what the steps so far have left.
    fn say_what_stays(&self) {
        let has_registered =
            self.facts.done.iter().any(|it| matches!(it, Step::Member(MemberStep::Register(_))));
        let has_repaired =
            self.facts.done.iter().any(|it| matches!(it, Step::Member(MemberStep::Repair { .. })));
        let has_certificates = self.facts.done.iter().any(|step| {
            matches!(
                step,
                Step::Member(MemberStep::InstallCertificates | MemberStep::RenewCertificates(_))
            )
        });
        if let Some(member) = &self.member
            && has_certificates
            && !has_registered
            && !has_repaired
        {
            eprintln!("{}", member.unfinished());
        }
    }
}
