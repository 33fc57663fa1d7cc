//! Why a command does nothing, and what the operator can do instead.

use std::path::PathBuf;

use super::other_member::Other;
use super::takeover;
use crate::error::CommandError;
use crate::machine::enrolment::other_root;
use crate::machine::joined::how_to_rejoin;
use crate::machine::request::{Action, Request};
use crate::machine::survey::{Found, Stopped, Survey, record};
use crate::machine::systemctl::{disable_command, start_command};
use crate::machine::takeover::saved::Unfinished;
use etcd_base::types::shell::shell_path;
use etcd_installation::CertTask;

pub(crate) enum Refusal {
    OtherMember(Other),
    /// The package's unit would take the place of the member with this index in the survey.
    Hidden(usize),
    Unfinished(Unfinished),
    TakenOverByOtherCas,
    /// Each holds the name of a flag.
    NothingToTakeOver(&'static str),
    UnsavedProtection(&'static str),
    /// The token is of another CA. The text says why the present one is needed.
    OtherRoot(Option<String>),
    OtherName {
        own: String,
        harm: Option<String>,
    },
    PreparedToken,
    PreparedNames,
    /// Holds the data directory.
    NotNew(PathBuf),
    /// Holds the diagnosis.
    NoQuorum(String),
    /// These come worded with an answer.
    Usage(String),
    Failed(String),
    NeedsToken(String),
}

impl Refusal {
    pub(crate) fn error(self, request: &Request, survey: &Survey) -> CommandError {
        use CommandError::{Failed, NeedsToken, Usage};
        let name = request.token.as_ref().map_or("", |token| &token.name);
        let rejoin = || how_to_rejoin(name, &request.layout());
        match self {
            Self::OtherMember(other) => Failed(other_member(&other, request, survey)),
            Self::Hidden(index) => Failed(hidden(&survey.members[index], request, survey)),
            Self::Unfinished(command) => command.error(),
            Self::TakenOverByOtherCas => Failed(
                "this member has been taken over with other CAs than the token's, so nothing was changed. \
                 To use the token's CAs, run `etcd cert transition abort` here, and repeat the command"
                    .to_owned(),
            ),
            Self::NothingToTakeOver(flag) => Usage(format!(
                "--{flag} is for a member that is taken over, and this machine has no such member; \
                 nothing was changed"
            )),
            Self::UnsavedProtection(flag) => Usage(format!(
                "`etcd init` does not save --{flag}, so the member would run without it; nothing was \
                 changed. Repeat the command without --{flag} and --now, and add the setting to the \
                 member's configuration before you start the member"
            )),
            Self::OtherRoot(harm) => other_root(&request.layout(), harm.as_deref()),
            Self::OtherName { own, harm } => Failed(format!(
                "this machine is the member {own:?}, and the token is for {name:?}; use the token \
                 on that machine, or create a token for this member. {}",
                harm.as_deref().unwrap_or(
                    "--force joins as a new member, and keeps this member's old data in a \
                     directory named `set-aside`"
                )
            )),
            Self::PreparedToken => NeedsToken(format!(
                "a token from `etcd prepare` is only for `etcd join`. For a new token, {}",
                rejoin()
            )),
            Self::PreparedNames => Usage(format!(
                "a token from `etcd prepare` allows no additional host names, so leave --san \
                 out; once the cluster runs, `{}` adds a name to all members",
                CertTask::AddSharedName.command(&request.pki_dir)
            )),
            Self::NotNew(dir) => NeedsToken(format!(
                "a token from `etcd prepare` is for a new machine, but this machine has been a \
                 member before and still has data in {}. To add the machine to an existing cluster, \
                 {}",
                dir.display(),
                rejoin()
            )),
            Self::NoQuorum(diagnosis) => Failed(format!(
                "{diagnosis} The member's settings were not changed; repeat the command when the \
                 other members have a quorum."
            )),
            Self::Usage(text) => Usage(text),
            Self::Failed(text) => Failed(text),
            Self::NeedsToken(text) => NeedsToken(text),
        }
    }
}

const HAS: &str = "this machine already has a member";

fn other_member(other: &Other, request: &Request, survey: &Survey) -> String {
    let member = if let Other::Member(index) = other { survey.members.get(*index) } else { None };
    let (found, stop) = match (other, member) {
        (_, Some(Found { unit: Some(unit), data_dir, .. })) => (
            format!("{HAS}, which {unit} starts with the data in {}", data_dir.display()),
            format!("run `{}`, and ", disable_command(unit)),
        ),
        (_, Some(Found { process, data_dir, .. })) => (
            format!(
                "{HAS}, which runs as process {} with the data in {}",
                process.unwrap_or_default(),
                data_dir.display()
            ),
            "stop that process, and ".to_owned(),
        ),
        (Other::Data(dir), _) => {
            (format!("{HAS}, whose data is in {}", dir.display()), String::new())
        }
        (Other::Unknown(reason), _) => {
            let stop = match reason.contains(record::FILE) {
                true => format!("run `rm {}`, and ", record::FILE),
                false => String::new(),
            };
            (format!("this machine may have a member, because {reason}"), stop)
        }
        (Other::Member(_), None) => (HAS.to_owned(), String::new()),
    };
    let is_takeable = survey.place.can_take_over()
        && takeover::old_member(survey)
            .is_some_and(|old| matches!(other, Other::Member(index) if *index == old.index));
    let why = match member.and_then(|member| member.invalid_settings.as_ref()) {
        _ if is_takeable => format!(
            "To take that member over, run `{}` or `{}` without other flags",
            CertTask::Init.without_dir(),
            CertTask::Join.without_dir()
        ),
        Some(error) => format!("etcd in Rust refuses that member's settings ({error})"),
        None if member.is_some_and(|member| member.has_go_data) => {
            "It is a member of the Go etcd, so first migrate it, as the manual describes in \
             docs/migrate/from-etcd.md"
                .to_owned()
        }
        None => "It takes over only a member of etcd in Rust that systemd or a shell starts \
                 directly, and that has no certificate issuer yet"
            .to_owned(),
    };
    let keep = match other {
        Other::Data(_) => {
            "start the member with its previous unit, or with all of its previous settings: \
             without its name, URLs and TLS settings, its clients and peers are locked out"
        }
        _ => "keep running the member with its present settings",
    };
    let only = CertTask::InitCertificates.command(&request.pki_dir);
    let only =
        request.is_init().then(|| format!("To create only a CA and certificates, run `{only}`. "));
    let dir = (!request.names_data_dir()).then_some(&survey.own.separate_dir);
    let flag = dir.map(|dir| format!(" with `--data-dir {}`", shell_path(dir)));
    format!(
        "{found}. This command cannot take that member over, so nothing was changed. {why}. To keep \
         the data, {keep}. {}To set up a separate member without that data, {stop}repeat the \
         command{}",
        only.unwrap_or_default(),
        flag.unwrap_or_default()
    )
}

fn hidden(member: &Found, request: &Request, survey: &Survey) -> String {
    let own_runs = survey.members.iter().any(|it| it.is_own && it.process.is_some());
    let stop = own_runs.then(|| format!("run `{}`, and ", disable_command("etcd.service")));
    let start = member.process.is_none().then(|| {
        let command = member.stopped().map(|stopped| format!(": {}", how_to_start(&stopped)));
        format!(
            "If that member has stopped, {}start it with its old unit or command line{}. ",
            stop.unwrap_or_default(),
            command.unwrap_or_default()
        )
    });
    let start = start.unwrap_or_default();
    let separate = match request.action {
        Action::Join { .. } | Action::Rejoin => "repeat the command with `".to_owned(),
        Action::Init | Action::InitCertificates => {
            format!("run `{} --now ", CertTask::Init.without_dir())
        }
    };
    format!(
        "{HAS}, {}, with the data in {}. etcd.service would serve an empty store in its place, so \
         nothing was changed. {start}While it runs etcd in Rust, `{}` or `{}` takes it over. \
         To set up a separate member without that data, {separate}--data-dir {}`",
        member.name,
        member.data_dir.display(),
        CertTask::Init.without_dir(),
        CertTask::Join.without_dir(),
        shell_path(&survey.own.separate_dir)
    )
}

fn how_to_start(stopped: &Stopped<'_>) -> String {
    match stopped {
        Stopped::Shell { user: Some(user), .. } => {
            format!("`{}`, as the user {user}", stopped.command())
        }
        _ => format!("`{}`", stopped.command()),
    }
}

impl Stopped<'_> {
    pub fn command(&self) -> String {
        match self {
            Self::Unit(unit) => start_command(unit),
            Self::Shell { command, .. } => command.clone(),
        }
    }
}
