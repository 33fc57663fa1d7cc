//! The steps of a plan, and their words.

use std::path::PathBuf;

use crate::machine::request::Request;
use crate::machine::takeover::saved::SAVED_DIR;
use etcd_lifecycle::{Cause, Repair};
use etcd_pki::certs::ChainLimit;

pub(super) const START: &str = "enable and start etcd.service";
pub(super) const REQUIRE_STOP: &str = "require you to stop the member before its data is moved";

/// A step that holds clauses is described by them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Without the issuer's directory, CA keys would land in the server's.
    RestoreDirectories,
    /// Lets the package's unit create a store, although members have their data in these directories.
    Dismiss(Vec<PathBuf>),
    /// Removes the member file.
    ForgetMembership,
    StopService,
    /// Undoes an interrupted exchange of the unit and the settings.
    PutFilesBack,
    /// Takes the survey again, and forgets all answers.
    SurveyAgain,
    /// The rest is planned now. The clauses say what is to be expected.
    Continue(Vec<String>),
    First(FirstStep),
    Takeover(TakeoverStep),
    Member(MemberStep),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FirstStep {
    CreateCertificates(Vec<String>),
    SetFileAside(PathBuf),
    WriteSettings(Vec<String>),
    /// Restarts a service that does not have the present files.
    Start,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TakeoverStep {
    /// Holds the clause that names the member.
    RecordMember(String),
    /// Stops the package's own member, and sets its store aside.
    SetStoreAside(PathBuf),
    SetCertificatesAside,
    CreateCas {
        is_cross_signed: bool,
    },
    Enrol,
    RecordOldWays(Vec<String>),
    AwaitTurn,
    SaveFiles,
    ReplaceFiles(Vec<String>),
    Commit,
    StopOld(&'static str),
    Start,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MemberStep {
    /// Only the new private keys are written, under names of their own.
    Redeem,
    Register(Admission),
    SetFileAside(PathBuf),
    /// Fails if a member that systemd does not run has locked its store.
    RequireStop,
    SetStoreAside,
    WriteSettings(Vec<String>),
    /// With these settings, neither a reboot nor a start by hand bootstraps a cluster.
    WriteJoiningSettings(Vec<String>),
    GiveUpCa,
    InstallCertificates,
    RenewCertificates(Vec<String>),
    CreateDirectories(Vec<PathBuf>),
    ForgetOwnCluster,
    Repair {
        repair: Repair,
        data_dir: PathBuf,
        /// Whether the service is started again if the repair fails.
        was_active: bool,
    },
    /// Waits until all other prepared machines are waiting without data.
    CallTheRoll,
    Bootstrap,
    RestartIssuer,
    /// `is_news` is false if the service only starts again.
    Start {
        is_news: bool,
    },
    AwaitVoter,
    /// Waits shortly, because other machines need repair too.
    AwaitWithoutQuorum,
    FinishJoin,
    DeleteLeftovers(Vec<PathBuf>),
    /// Waits for the other prepared members, and takes the CA keys out of the token's file.
    FinishPrepared,
}

/// When the issuer adds this machine to the member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// A machine gives up its own cluster only once the other one has admitted it.
    BeforeLeaving,
    WithCertificates,
    AfterRemoval,
}

impl Step {
    /// Clauses in the imperative. A step that only serves the next one has none.
    pub(crate) fn describe(&self, request: &Request) -> Vec<String> {
        match self {
            Self::RestoreDirectories
            | Self::ForgetMembership
            | Self::StopService
            | Self::SurveyAgain => Vec::new(),
            Self::Dismiss(dirs) => Vec::from_iter(dirs.iter().map(|dir| {
                format!("leave the member with the data in {} as it is, and unused", dir.display())
            })),
            Self::PutFilesBack => vec![format!(
                "put back the files in {SAVED_DIR}, because an earlier command was interrupted"
            )],
            Self::Continue(clauses) => clauses.clone(),
            Self::First(step) => step.describe(),
            Self::Takeover(step) => step.describe(request),
            Self::Member(step) => step.describe(request),
        }
    }

    pub(super) fn starts_service(&self) -> bool {
        matches!(
            self,
            Self::First(FirstStep::Start)
                | Self::Takeover(TakeoverStep::Commit)
                | Self::Member(MemberStep::Start { .. })
        )
    }
}

impl FirstStep {
    fn describe(&self) -> Vec<String> {
        match self {
            Self::CreateCertificates(clauses) | Self::WriteSettings(clauses) => clauses.clone(),
            Self::SetFileAside(file) => vec![setting_aside(file)],
            Self::Start => vec![format!("{START}, or restart it if its settings have changed")],
        }
    }
}

impl TakeoverStep {
    fn describe(&self, request: &Request) -> Vec<String> {
        let dir = request.pki_dir.display();
        vec![match self {
            Self::RecordMember(clause) => clause.clone(),
            Self::SetStoreAside(store) => format!(
                "stop etcd.service, and set aside the store that it has created in {}",
                store.display()
            ),
            Self::SetCertificatesAside => {
                format!(
                    "set aside the CAs and certificates in {dir}, which the member does not use"
                )
            }
            Self::CreateCas { is_cross_signed: false } => {
                format!("create CAs and certificates in {dir}")
            }
            Self::CreateCas { is_cross_signed: true } => {
                let create = format!(
                    "create CAs and certificates in {dir}, and have the old CA sign the new root"
                );
                return vec![create, ChainLimit::Depth.change()];
            }
            Self::Enrol => format!("use the token to get certificates in {dir}"),
            Self::RecordOldWays(clauses) | Self::ReplaceFiles(clauses) => return clauses.clone(),
            Self::SaveFiles => format!(
                "move the member and its settings to the package's unit, and keep the old files in {SAVED_DIR}"
            ),
            Self::StopOld(clause) => (*clause).to_owned(),
            Self::AwaitTurn | Self::Commit | Self::Start => return Vec::new(),
        }]
    }
}

impl MemberStep {
    fn describe(&self, request: &Request) -> Vec<String> {
        let dir = request.pki_dir.display();
        let name = request.token.as_ref().map_or("", |token| &token.name);
        let each = |verb: &str, paths: &[PathBuf]| {
            paths.iter().map(|path| format!("{verb} {}", path.display())).collect()
        };
        vec![match self {
            Self::Redeem => format!("use the token to get certificates for {name:?} in {dir}"),
            Self::Register(_) => "have the issuer add this machine to the cluster".to_owned(),
            Self::SetFileAside(file) => setting_aside(file),
            Self::RequireStop => REQUIRE_STOP.to_owned(),
            Self::SetStoreAside => "move this machine's existing CA keys and data aside".to_owned(),
            Self::WriteSettings(clauses)
            | Self::WriteJoiningSettings(clauses)
            | Self::RenewCertificates(clauses) => return clauses.clone(),
            Self::InstallCertificates => format!("install the new certificates in {dir}"),
            Self::CreateDirectories(dirs) => return each("create", dirs),
            Self::Repair { repair, data_dir, .. } => return repairing(repair, data_dir),
            Self::Start { is_news: true } => START.to_owned(),
            Self::DeleteLeftovers(files) => return each("delete", files),
            Self::Bootstrap => "bootstrap the cluster".to_owned(),
            Self::GiveUpCa
            | Self::ForgetOwnCluster
            | Self::CallTheRoll
            | Self::RestartIssuer
            | Self::Start { is_news: false }
            | Self::AwaitVoter
            | Self::AwaitWithoutQuorum
            | Self::FinishJoin
            | Self::FinishPrepared => return Vec::new(),
        }]
    }
}

pub(super) fn setting_aside(file: &std::path::Path) -> String {
    format!("set {} aside, which is not valid", file.display())
}

fn repairing(repair: &Repair, data_dir: &std::path::Path) -> Vec<String> {
    match repair {
        Repair::Nothing | Repair::Expected { .. } | Repair::Unchecked(_) => Vec::new(),
        Repair::Move { id, peer_urls, .. } => {
            vec![format!("give member {id} the peer URLs {}", peer_urls.join(","))]
        }
        Repair::Promote { id, .. } => vec![format!("promote member {id} to a voter")],
        Repair::Rejoin { cause, entry, .. } => {
            let aside = format!("set the store in {} aside", data_dir.display());
            let aside = (*cause != Cause::NoStore).then_some(aside);
            [format!("have this machine {entry}")].into_iter().chain(aside).collect()
        }
    }
}

impl From<FirstStep> for Step {
    fn from(step: FirstStep) -> Self {
        Self::First(step)
    }
}

impl From<TakeoverStep> for Step {
    fn from(step: TakeoverStep) -> Self {
        Self::Takeover(step)
    }
}

impl From<MemberStep> for Step {
    fn from(step: MemberStep) -> Self {
        Self::Member(step)
    }
}
