//! What a plan is made from. Beyond the survey, a fact is gathered only if the plan asks for it.

use std::path::PathBuf;

use super::{Halt, Outcome, Step};
use crate::machine::survey::Survey;
use etcd_command::guard::Harm;
use etcd_lifecycle::Repair;

#[derive(Clone, Default)]
pub(crate) struct Facts {
    pub(crate) survey: Survey,
    pub(crate) answers: Answers,
    /// The losses that the command line or an answer at the prompt has accepted.
    pub(crate) accepted: Vec<Harm>,
    /// The steps that this command has carried out.
    pub(crate) done: Vec<Step>,
}

/// Answering changes nothing. It fails where settings, files or the token cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    OwnKeys,
    /// Holds the member's index in the survey.
    OldMember(usize),
    Restart,
    FirstMember,
    Member(MemberQuestion),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberQuestion {
    Installed,
    Settings,
    Membership,
    Original,
    Loss,
    Renewals,
    Prepared,
    Plaintext(Before),
    Diagnosis,
}

/// The step that follows the adoption of the cluster's policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Before {
    /// The machine still has the certificates of its former cluster, so it can call only the issuer.
    Leaving,
    Registering,
    Repairing,
}

/// `None` stands for a question that has not been asked.
#[derive(Clone, Default)]
pub(crate) struct Answers {
    /// Why the store of a member without others may have keys, unless it has never had one.
    pub(crate) own_keys: Option<Option<String>>,
    pub(crate) old_member: Option<OldMember>,
    pub(crate) restart: Option<Restart>,
    pub(crate) first_member: Option<FirstMember>,
    pub(crate) installed: Option<Installed>,
    /// A clause for each setting that changes, including the master key.
    pub(crate) settings: Option<Vec<String>>,
    pub(crate) membership: Option<Membership>,
    /// The refusal for a clone of a member that runs elsewhere.
    pub(crate) original: Option<Option<String>>,
    pub(crate) loss: Option<Option<Loss>>,
    /// A clause for each certificate that the CA keys of this machine must renew.
    pub(crate) renewals: Option<Vec<String>>,
    pub(crate) prepared: Option<Prepared>,
    /// Why the member would store plaintext although its cluster may encrypt.
    pub(crate) plaintext: Option<Option<String>>,
    pub(crate) diagnosis: Option<Diagnosis>,
    /// No question has this answer, but the step that redeems the token.
    pub(crate) enrolled: Option<Enrolled>,
}

/// A member that can be taken over.
#[derive(Clone, Default)]
pub(crate) struct OldMember {
    /// Whether the old CA signs the new root.
    pub(crate) is_cross_signed: bool,
    /// Clauses on what becomes of its certificates, and of its unit.
    pub(crate) of_certificates: Vec<String>,
    pub(crate) of_unit: Vec<String>,
    pub(crate) has_expired: bool,
    pub(crate) loss_of_quorum: Option<String>,
}

/// A member whose files have been exchanged.
#[derive(Clone, Default)]
pub(crate) struct Restart {
    /// Whether it is stopped, or is still the old process.
    pub(crate) is_needed: bool,
    pub(crate) loss_of_quorum: Option<String>,
    /// The refusal for a flag that would change it.
    pub(crate) contradiction: Option<String>,
}

#[derive(Clone, Default)]
pub(crate) struct FirstMember {
    /// A clause for each certificate that is written, and for each file with settings.
    pub(crate) certificates: Vec<String>,
    pub(crate) settings: Vec<String>,
    pub(crate) invalid_file: Option<PathBuf>,
}

/// The member as it was before the first step.
#[derive(Clone, Default)]
pub(crate) struct Installed {
    pub(crate) name: String,
    /// Whether it is `etcd.service` under a running systemd.
    pub(crate) is_managed: bool,
    pub(crate) has_file: bool,
    /// The configuration file, if no server would start with it, and it may be replaced.
    pub(crate) invalid_file: Option<PathBuf>,
    pub(crate) has_store: bool,
    /// The data directory, if the machine has a store or shows that it had one.
    pub(crate) used_dir: Option<PathBuf>,
    /// The refusal to set its store aside, if a process that systemd does not stop has locked that.
    pub(crate) lock: Option<String>,
}

/// What is left of an earlier join.
#[derive(Clone)]
pub(crate) enum Membership {
    /// The member has what it needs, as far as the others can say.
    Intact(Intact),
    /// Its join broke off before the promotion.
    Learner(Intact),
    /// The text says what is wrong, and what to do.
    Lacking(String),
}

#[derive(Clone, Default)]
pub(crate) struct Intact {
    /// Why the others could not be asked.
    pub(crate) remark: Option<String>,
    /// The keys that an interrupted join has left, and that are installed.
    pub(crate) leftovers: Vec<PathBuf>,
    pub(crate) is_started: bool,
    pub(crate) is_disabled: bool,
}

/// What this machine's cluster would lose with it: a vote, or its only store.
#[derive(Clone)]
pub(crate) struct Loss {
    pub(crate) harm: Harm,
    /// Whether it votes in a cluster that has a quorum.
    pub(crate) is_live: bool,
    /// The state of the cluster, and the safe next step.
    pub(crate) explanation: String,
}

/// A token of `etcd prepare` that is valid on this machine.
#[derive(Clone, Default)]
pub(crate) struct Prepared {
    pub(crate) is_first: bool,
}

/// What the issuer's response shows.
#[derive(Clone, Copy, Default)]
pub(crate) struct Enrolled {
    /// Whether the directory belongs to another CA.
    pub(crate) leaves_ca: bool,
    /// Whether the machine has the store of a member that the cluster does not list.
    pub(crate) is_stranger: bool,
    /// Whether the cluster lists a member of this name at these URLs.
    pub(crate) was_here: bool,
}

#[derive(Clone)]
pub(crate) struct Diagnosis {
    pub(crate) repair: Repair,
    pub(crate) data_dir: PathBuf,
    /// The refusal for a machine without a token, if it may not add itself.
    pub(crate) needs_administrator: Option<String>,
    /// Why the store that is set aside may be the last copy of a cluster's data.
    pub(crate) loss_of_data: Option<String>,
    /// Whether the machine has run alone, and goes into another cluster.
    pub(crate) was_alone: bool,
    /// As in [`Installed`].
    pub(crate) lock: Option<String>,
    /// The refusal for a unit that could not start afterwards.
    pub(crate) denial: Option<String>,
    /// The directories of the store that the unit needs, and cannot create.
    pub(crate) missing_dirs: Vec<PathBuf>,
    /// A clause for each setting that changes, except the initial cluster.
    pub(crate) settings: Vec<String>,
    pub(crate) changes_settings: bool,
    /// Whether a running member would not have those changes.
    pub(crate) needs_restart: bool,
    pub(crate) is_active: bool,
}

impl Facts {
    pub(crate) fn has_done(&self, step: impl Into<Step>) -> bool {
        self.done.contains(&step.into())
    }

    pub(super) fn installed(&self) -> Outcome<&Installed> {
        known(&self.answers.installed, MemberQuestion::Installed)
    }
}

impl From<MemberQuestion> for Question {
    fn from(question: MemberQuestion) -> Self {
        Self::Member(question)
    }
}

pub(super) fn known<T>(answer: &Option<T>, question: impl Into<Question>) -> Outcome<&T> {
    answer.as_ref().ok_or_else(|| Halt::Ask(question.into()))
}
