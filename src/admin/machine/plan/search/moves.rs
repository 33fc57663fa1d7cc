//! What an operator can do, what that does to the machine, and what the output advises.

use super::world::{
    CLUSTER_ROOT, Ca, Listed, MemberFile, NAME, Old, Record, Saved, Settings, Store, TOKEN_ID,
    World,
};
use crate::machine::plan::abort::AbortStep;
use crate::machine::plan::facts::{
    Answers, Diagnosis, Enrolled, Installed, Intact, Loss, MemberQuestion, Membership, Prepared,
    Restart,
};
use crate::machine::plan::step::{FirstStep, MemberStep, TakeoverStep};
use crate::machine::plan::{Facts, Halt, Question, Step, plan};
use crate::machine::request::{Action, Request};
use crate::machine::survey::Sight;
use etcd_base::types::url::Url;
use etcd_command::guard::{Consent, Harm};
use etcd_lifecycle::{Cause, Contact, Entry, Repair};
use etcd_pki::issuer::{Role, Token};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Move {
    /// `systemctl enable --now etcd`, and its opposite.
    Enable,
    Disable,
    StartOld,
    StopOld,
    Reboot,
    Abort,
    Run(Command),
}

/// Each has `--now`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Command {
    pub(super) verb: Verb,
    force: bool,
    names_data_dir: bool,
    accepts_loss: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Verb {
    Init,
    Join,
    JoinPrepared,
    Rejoin,
    RejoinWithToken,
}

pub(super) struct Effect {
    pub(super) world: World,
    /// The state after each step.
    pub(super) interrupted: Vec<World>,
    pub(super) failure: Option<Failure>,
    pub(super) advice: Vec<Move>,
}

#[derive(Debug)]
pub(super) enum Failure {
    /// By the plan or for a loss, with the state in which the command has begun its own work.
    Refused { text: String, before: World },
    /// Of a start, or of something that the plan has asked about.
    Failed(String),
}

impl Move {
    pub(super) fn run(verb: Verb) -> Self {
        Self::Run(Command { verb, force: false, names_data_dir: false, accepts_loss: false })
    }

    pub(super) fn all() -> Vec<Self> {
        let mut all = vec![
            Self::Enable,
            Self::Disable,
            Self::StartOld,
            Self::StopOld,
            Self::Reboot,
            Self::Abort,
        ];
        all.extend(
            [Verb::Init, Verb::Join, Verb::JoinPrepared, Verb::Rejoin, Verb::RejoinWithToken]
                .map(Self::run),
        );
        let mut index = 0;
        while let Some(&taken) = all.get(index) {
            let flags = taken.advised_by("--force --data-dir --accept-loss=data");
            all.extend(Vec::from_iter(flags.into_iter().filter(|it| !all.contains(it))));
            index += 1;
        }
        all
    }

    /// The moves that a text names.
    fn advised_by(self, text: &str) -> Vec<Self> {
        let init =
            Command { verb: Verb::Init, force: false, names_data_dir: true, accepts_loss: false };
        let mut phrases = vec![
            (" start etcd3.service`", Self::StartOld),
            ("`cd /opt && ", Self::StartOld),
            (" disable --now etcd3.service`", Self::StopOld),
            ("stop that process", Self::StopOld),
            (" disable --now etcd.service`", Self::Disable),
            ("To keep serving", Self::Enable),
            ("`etcd init`", Self::run(Verb::Init)),
            ("`etcd init --now --data-dir ", Self::Run(init)),
            ("`etcd join`", Self::run(Verb::Join)),
            ("`etcd rejoin -`", Self::run(Verb::RejoinWithToken)),
            ("`etcd cert transition abort`", Self::Abort),
        ];
        if let Self::Run(command @ Command { verb, .. }) = self
            && verb != Verb::Rejoin
        {
            phrases.push(("--data-dir", Self::Run(Command { names_data_dir: true, ..command })));
            phrases
                .push(("--accept-loss=data", Self::Run(Command { accepts_loss: true, ..command })));
            phrases.extend(
                (verb != Verb::Init)
                    .then_some(("--force", Self::Run(Command { force: true, ..command }))),
            );
        }
        phrases.into_iter().filter(|(phrase, _)| text.contains(phrase)).map(|(_, it)| it).collect()
    }

    pub(super) fn apply(self, mut world: World) -> Effect {
        let mut interrupted = Vec::new();
        let may_start_old = world.old != Old::None && !world.runs && !world.is_taken_over();
        let mut outcome = Ok(());
        match self {
            Self::Enable => outcome = enable(&mut world),
            Self::Disable => (world.is_enabled, world.runs) = (false, false),
            Self::StartOld => world.old_runs |= may_start_old,
            Self::StopOld => world.old_runs = false,
            Self::Reboot => {
                (world.runs, world.old_runs) =
                    (false, world.old == Old::Unit && !world.is_taken_over());
                if world.is_enabled {
                    outcome = enable(&mut world);
                }
            }
            Self::Abort if world.saved == Saved::None => {}
            Self::Abort => {
                for step in AbortStep::ALL {
                    abort(step, &mut world);
                    interrupted.push(world);
                }
            }
            Self::Run(command) => outcome = command.run(&mut world, &mut interrupted),
        }
        let text = match &outcome {
            Err(Failure::Refused { text, .. } | Failure::Failed(text)) => text,
            // It prints the command of a member that a shell has started.
            Ok(()) if self == Self::Abort => "`cd /opt && etcd`",
            Ok(()) => "",
        };
        Effect { world, interrupted, advice: self.advised_by(text), failure: outcome.err() }
    }
}

fn enable(world: &mut World) -> Result<(), Failure> {
    world.is_enabled = true;
    world.start().map_err(Failure::Failed)
}

fn put_files_back(world: &mut World) {
    if world.is_taken_over() {
        world.settings = Settings::Default;
    }
    world.member_file = MemberFile::None;
    (world.saved, world.is_blocked, world.is_enabled) = (Saved::Copied, false, false);
}

fn remove_certificates(world: &mut World) {
    (world.ca, world.has_joined) = (Ca::None, false);
    (world.has_transition, world.has_old_ways) = (false, false);
}

fn abort(step: AbortStep, world: &mut World) {
    match step {
        AbortStep::RecordMember => world.record = world.record.max(Record::Kept),
        AbortStep::Stop => (world.is_blocked, world.runs) = (true, false),
        AbortStep::PutFilesBack => put_files_back(world),
        AbortStep::DeleteCertificates => remove_certificates(world),
        AbortStep::StartOldUnit => world.old_runs |= world.old == Old::Unit,
        AbortStep::ForgetSavedFiles => world.saved = Saved::None,
    }
}

impl Command {
    fn request(self) -> Request {
        let token = Token {
            issuers: Vec::new(),
            root: CLUSTER_ROOT.into(),
            id: TOKEN_ID.to_owned(),
            secret: Vec::new().into(),
            role: Role::Member,
            client_role: None,
            name: NAME.to_owned(),
            can_issue: true,
            standby: false,
            prepared: (self.verb == Verb::JoinPrepared).then(Default::default),
        };
        let accepted = Vec::from_iter(self.accepts_loss.then_some(Harm::Data));
        Request {
            action: match self.verb {
                Verb::Init => Action::Init,
                Verb::Join | Verb::JoinPrepared => Action::Join { if_needed: false },
                Verb::Rejoin | Verb::RejoinWithToken => Action::Rejoin,
            },
            pki_dir: etcd_base::types::pki_files::DEFAULT_DIR.into(),
            token: (![Verb::Init, Verb::Rejoin].contains(&self.verb)).then_some(token),
            data_dir: self.names_data_dir.then(|| "/var/lib/etcd/new1".into()),
            force: self.force,
            now: true,
            consent: Consent { dry_run: false, yes: true, accepted },
            ..Request::default()
        }
    }

    /// The loop of `run.rs`.
    fn run(self, world: &mut World, interrupted: &mut Vec<World>) -> Result<(), Failure> {
        let request = self.request();
        let survey = world.survey(Sight::Whole, self.names_data_dir);
        let mut facts =
            Facts { survey, accepted: request.consent.accepted.clone(), ..Facts::default() };
        let mut before = *world;
        loop {
            let steps = match plan(&request, &facts) {
                Ok(steps) => steps,
                Err(Halt::Ask(question)) => {
                    self.answer(question, *world, &mut facts.answers)?;
                    continue;
                }
                Err(Halt::Refuse(refusal)) => {
                    let text = refusal.error(&request, &facts.survey).message();
                    return Err(Failure::Refused { text, before });
                }
            };
            let described = steps.described(&request);
            if described.harms.iter().any(|(harm, _)| !facts.accepted.contains(harm)) {
                return Err(Failure::Refused { text: described.text(), before });
            }
            for step in &steps.steps {
                self.perform(step, world, &mut facts)?;
                facts.done.push(step.clone());
                interrupted.push(*world);
                // This step only completes an earlier command.
                if *step == Step::PutFilesBack {
                    before = *world;
                }
            }
            if !steps.continues() {
                return Ok(());
            }
        }
    }

    fn answer(
        self,
        question: Question,
        world: World,
        answers: &mut Answers,
    ) -> Result<(), Failure> {
        match question {
            Question::OwnKeys => answers.own_keys = Some(world.own_keys()),
            Question::OldMember(_) if self.verb == Verb::JoinPrepared => {
                return Err(Failure::Failed("create a token for `etcd join`".to_owned()));
            }
            Question::OldMember(_) => answers.old_member = Some(Default::default()),
            Question::Restart => {
                answers.restart = Some(Restart { is_needed: !world.runs, ..Restart::default() });
            }
            Question::FirstMember => answers.first_member = Some(Default::default()),
            Question::Member(question) => answer_of_member(question, world, answers)?,
        }
        Ok(())
    }

    fn perform(self, step: &Step, world: &mut World, facts: &mut Facts) -> Result<(), Failure> {
        match step {
            Step::RestoreDirectories => {}
            Step::Dismiss(_) => {
                world.wants_separate |= self.names_data_dir;
                world.record = Record::Dismissed;
            }
            Step::ForgetMembership => world.member_file = MemberFile::None,
            Step::StopService => world.runs = false,
            Step::PutFilesBack => {
                put_files_back(world);
                world.saved = Saved::None;
            }
            Step::SurveyAgain => {
                facts.survey = world.survey(Sight::Whole, self.names_data_dir);
                facts.answers = Answers::default();
            }
            Step::Continue(_) => facts.answers.diagnosis = None,
            Step::First(FirstStep::CreateCertificates(_)) => world.ca = world.ca.max(Ca::Own),
            Step::First(FirstStep::SetFileAside(_)) => {}
            Step::First(FirstStep::WriteSettings(_)) => {
                world.wants_separate |= self.names_data_dir;
                world.settings = world.settings.max(Settings::First);
            }
            Step::First(FirstStep::Start) => enable(world)?,
            Step::Takeover(step) => self.take_over(step, world)?,
            Step::Member(step) => self.change_member(step, world, facts)?,
        }
        Ok(())
    }

    fn set_store_aside(self, world: &mut World) {
        let is_needed = world.is_taken_over() || world.store == Store::Cluster;
        world.has_dropped_data |= is_needed || (world.store == Store::Keys && !self.accepts_loss);
        (world.store, world.runs) = (Store::None, false);
    }

    fn take_over(self, step: &TakeoverStep, world: &mut World) -> Result<(), Failure> {
        match step {
            TakeoverStep::RecordMember(_) => world.record(),
            TakeoverStep::SetStoreAside(_) => self.set_store_aside(world),
            TakeoverStep::SetCertificatesAside => remove_certificates(world),
            TakeoverStep::CreateCas { .. } => (world.has_transition, world.ca) = (true, Ca::Own),
            TakeoverStep::Enrol => {
                (world.has_transition, world.has_joined, world.ca) = (true, true, Ca::Cluster);
            }
            TakeoverStep::RecordOldWays(_) => world.has_old_ways = true,
            TakeoverStep::AwaitTurn => {}
            TakeoverStep::SaveFiles => world.saved = Saved::Copied,
            TakeoverStep::ReplaceFiles(_) => {
                (world.is_blocked, world.settings) = (true, Settings::OfOld)
            }
            TakeoverStep::Commit => {
                (world.saved, world.is_blocked, world.is_enabled) = (Saved::Switched, false, true);
            }
            TakeoverStep::StopOld(_) => (world.old_runs, world.runs) = (false, false),
            TakeoverStep::Start => enable(world)?,
        }
        Ok(())
    }

    fn change_member(
        self,
        step: &MemberStep,
        world: &mut World,
        facts: &mut Facts,
    ) -> Result<(), Failure> {
        match step {
            MemberStep::Redeem => {
                facts.answers.enrolled = Some(Enrolled {
                    leaves_ca: world.ca == Ca::Own,
                    is_stranger: world.is_alone(),
                    was_here: world.listed == Listed::Served,
                });
            }
            MemberStep::Register(_) | MemberStep::Repair { repair: Repair::Rejoin { .. }, .. } => {
                world.listed = Listed::Expected;
            }
            MemberStep::SetStoreAside => self.set_store_aside(world),
            MemberStep::WriteSettings(_) | MemberStep::WriteJoiningSettings(_) => {
                world.wants_separate |= self.names_data_dir;
                world.settings = world.settings.max(Settings::Joining);
            }
            MemberStep::GiveUpCa => remove_certificates(world),
            MemberStep::InstallCertificates => world.ca = Ca::Cluster,
            MemberStep::Start { .. } => enable(world)?,
            MemberStep::FinishJoin | MemberStep::FinishPrepared => world.has_joined = true,
            _ => {}
        }
        Ok(())
    }
}

fn answer_of_member(
    question: MemberQuestion,
    world: World,
    answers: &mut Answers,
) -> Result<(), Failure> {
    let is_member = world.is_taken_over() || world.store == Store::Cluster;
    let needs_token = "create a token, and run `etcd rejoin -`".to_owned();
    match question {
        MemberQuestion::Installed => {
            let is_used = world.has_store() || world.member_file != MemberFile::None;
            let is_named = world.settings >= Settings::Joining;
            answers.installed = Some(Installed {
                name: if is_named { NAME } else { "default" }.to_owned(),
                is_managed: true,
                has_file: world.settings != Settings::Default,
                has_store: world.has_store(),
                used_dir: is_used.then(|| "/var/lib/etcd/db".into()),
                ..Installed::default()
            });
        }
        MemberQuestion::Settings => answers.settings = Some(Vec::new()),
        MemberQuestion::Membership => {
            let intact = Intact {
                is_started: world.runs,
                is_disabled: !world.is_enabled,
                ..Intact::default()
            };
            let is_new =
                world.has_joined && world.member_file == MemberFile::None && !world.has_store();
            let is_intact = world.ca == Ca::Cluster && (is_member || is_new);
            answers.membership = Some(if is_intact {
                Membership::Intact(intact)
            } else {
                Membership::Lacking(needs_token)
            });
        }
        MemberQuestion::Original => answers.original = Some(None),
        MemberQuestion::Loss => {
            let vote = is_member
                .then(|| (Harm::Quorum, "the member votes. To keep serving, leave it.".to_owned()));
            let loss = vote.or(world.own_keys().map(|keys| (Harm::Data, keys)));
            let loss =
                loss.map(|(harm, explanation)| Loss { harm, is_live: is_member, explanation });
            answers.loss = Some(loss);
        }
        MemberQuestion::Renewals => answers.renewals = Some(Vec::new()),
        MemberQuestion::Prepared => answers.prepared = Some(Prepared { is_first: false }),
        MemberQuestion::Plaintext(_) => answers.plaintext = Some(None),
        MemberQuestion::Diagnosis => {
            let knows_others = world.settings == Settings::Joining || answers.enrolled.is_some();
            let can_call = world.ca == Ca::Cluster && knows_others;
            let contact = Contact { url: Url::https("other", 2380), cluster: 1, history: None };
            let repair = match (world.has_store(), can_call) {
                (true, _) if world.ca != Ca::None => Repair::Nothing,
                (false, true) => {
                    Repair::Rejoin { contact, cause: Cause::NoStore, entry: Entry::Add }
                }
                _ => return Err(Failure::Failed(needs_token)),
            };
            answers.diagnosis = Some(Diagnosis {
                repair,
                data_dir: "/var/lib/etcd/db".into(),
                needs_administrator: None,
                loss_of_data: None,
                was_alone: false,
                lock: None,
                denial: None,
                missing_dirs: Vec::new(),
                settings: Vec::new(),
                changes_settings: false,
                needs_restart: false,
                is_active: world.runs,
            });
        }
    }
    Ok(())
}
