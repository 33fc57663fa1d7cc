//! Makes this machine a member, or a member again: answers what the plans of `etcd join` and
//! `etcd rejoin` ask, and carries out their steps.

pub(super) mod certificates;
mod first;
mod harms;
mod policy;
mod prepared;
mod registration;
mod repair;
mod repeated;
pub(super) mod sole_store;
mod spent_token;
mod steps;
mod summary;

use std::path::PathBuf;
use std::time::Duration;

use super::clone::Original;
use super::enrolment::Enrolment;
use super::plan::facts::{Answers, Installed, MemberQuestion};
use super::plan::member::Way;
use super::policy::Adoption;
use super::request::{Action, Request};
use super::run::examined;
use super::settings::{DATA_DIR, INITIAL_CLUSTER, NAME, Settings, is_foreign};
use super::waiting::DEFAULT_TIMEOUT;
use super::{Machine, member_of_others};
use crate::cert::context::Context;
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::types::url::{Scheme, Url};
use etcd_cluster::startup::{Identity, stored_identity};
use etcd_command::guard::Harm;
use etcd_config::{Config, awaited_recovery_file};
use etcd_pki::certs::{Side, Step};
use etcd_pki::issuer::{IssuerAddress, Token};
use etcd_storage::datadir::may_hold_data;

pub(super) struct Member<'a> {
    request: &'a Request,
    context: &'a Context,
    machine: Machine,
    /// The present configuration, and the settings that it is to get.
    present: Config,
    settings: Settings,
    /// What is written with the settings, once.
    adoption: Option<Adoption>,
    /// This machine's address towards the others, which peers compare with its certificate.
    source: Option<String>,
    /// The first token of a prepared cluster, with its CA keys.
    first_token: Option<Token>,
    enrolment: Option<Enrolment<'a>>,
    way: Option<Way>,
    /// A store's former identity, and the member that its successor joins through.
    former: Option<(Identity, Url)>,
    files: Vec<Step>,
    /// What was done besides writing files.
    lines: Vec<String>,
    /// Whether more than `files` has changed.
    has_changed: bool,
    report: Report,
}

impl<'a> Member<'a> {
    /// Decides name, addresses and data directory. Without a token the machine must be a member.
    pub(super) fn examine(
        request: &'a Request,
        context: &'a Context,
    ) -> Result<Self, CommandError> {
        let Request { token, force, .. } = request;
        let machine = find_machine(request, context)?;
        machine.check_now(request.now)?;
        let present = machine.config()?;
        let name = token.as_ref().map_or(&present.member.name, |token| &token.name).clone();
        let is_member = machine.is_set_up() && stored_identity(&present).is_some() && !force;
        let settings = Settings::of(&present);
        let mut settings =
            if token.is_some() && !is_member { settings.secured() } else { settings };
        settings.set(NAME, &name);
        match &request.data_dir {
            Some(dir) => settings.set(DATA_DIR, dir.display().to_string()),
            None if token.is_some() => machine.choose_data_dir(&mut settings, &name)?,
            None => {}
        }
        let mut member = Self {
            request,
            context,
            source: source_address(token.as_ref(), &present, &machine),
            machine,
            present,
            settings,
            adoption: None,
            first_token: None,
            enrolment: None,
            way: None,
            former: None,
            files: Vec::new(),
            lines: Vec::new(),
            has_changed: false,
            report: Report::default(),
        };
        member.choose_addresses()?;
        Ok(member)
    }

    /// The member as the steps so far have left it.
    pub(super) fn examine_again(self) -> Result<Self, CommandError> {
        let Self { request, context, first_token, files, .. } = self;
        Ok(Self { first_token, files, ..Self::examine(request, context)? })
    }

    pub(super) fn read_layout_again(&mut self) {
        self.machine.layout = self.request.layout();
    }

    /// Takes the addresses from the flags. Otherwise the present ones stay, unless they are
    /// `localhost` on a machine that joins, or are no longer this machine's.
    fn choose_addresses(&mut self) -> Result<(), CommandError> {
        let present = &self.present.as_configured();
        let Request { token, address, client_urls, peer_urls, .. } = self.request;
        let peers = &present.member.initial_advertise_peer_urls;
        let is_new = token.is_some() && peers.iter().all(|url| url.host() == "localhost");
        let has_moved = present.member.listen_peer_urls.iter().any(is_foreign);
        let is_named = peer_urls.is_some() && client_urls.is_some();
        match address.as_deref().or(self.source.as_deref().filter(|_| is_new || has_moved)) {
            Some(_) if !self.settings.is_secure() => {
                let hint = "this member has URLs without TLS, which this command cannot change; put the new \
                 address into the member's settings by hand, and repeat the command";
                return Err(CommandError::Failed(hint.to_owned()));
            }
            Some(host) => self.settings.move_to(present, host),
            None if (is_new || has_moved) && !is_named => {
                return Err(CommandError::Usage(
                    "this machine's address is not known; specify the address with --address"
                        .to_owned(),
                ));
            }
            None => {}
        }
        for (flag, urls, side) in
            [("client-url", client_urls, Side::Client), ("peer-url", peer_urls, Side::Peer)]
        {
            let Some(urls) = urls else { continue };
            if let Some(plain) = urls.iter().find(|url| url.scheme != Scheme::Https) {
                return Err(CommandError::Usage(format!("--{flag}: {plain} is not https")));
            }
            self.settings.advertise(present, side, urls);
        }
        if !self.machine.changed(&self.settings)?.is_empty() {
            self.settings.list_self(present);
        }
        Ok(())
    }

    pub(super) fn answer(
        &mut self,
        question: MemberQuestion,
        answers: &mut Answers,
    ) -> Result<(), CommandError> {
        let token = examined(self.request.token.as_ref());
        match question {
            MemberQuestion::Installed => answers.installed = Some(self.installed()?),
            MemberQuestion::Settings => {
                if token.is_ok() {
                    self.choose_master_key()?;
                }
                answers.settings = Some(self.changes()?);
            }
            MemberQuestion::Membership => answers.membership = Some(self.membership()?),
            MemberQuestion::Original => {
                let original = Original::of(&self.machine, &self.present)?;
                answers.original = Some(original.map(|it| it.refusal(&self.machine)));
            }
            MemberQuestion::Loss => answers.loss = Some(self.loss_by_leaving(token?)?),
            MemberQuestion::Renewals => answers.renewals = Some(self.renew_locally(true)?),
            MemberQuestion::Prepared => answers.prepared = Some(self.check_prepared(token?)?),
            MemberQuestion::Plaintext(before) => {
                answers.plaintext = Some(self.adopt_policy(token?, before)?);
                if let Some(diagnosis) = &mut answers.diagnosis {
                    self.add_settings(diagnosis)?;
                }
            }
            MemberQuestion::Diagnosis => answers.diagnosis = Some(self.diagnosis()?),
        }
        Ok(())
    }

    fn installed(&self) -> Result<Installed, CommandError> {
        let Self { machine, present, request, .. } = self;
        let is_managed = machine.is_managed();
        let may_leave = request.force && machine.is_set_up();
        let is_prepared = request.token.as_ref().is_some_and(|token| token.prepared.is_some());
        Ok(Installed {
            name: present.member.name.clone(),
            is_managed,
            has_file: machine.has_file(),
            invalid_file: machine.invalid_file(),
            has_store: self.store().is_some(),
            used_dir: if is_prepared { self.used_dir()? } else { None },
            lock: if may_leave && !is_managed { repair::lock(present) } else { None },
        })
    }

    /// The data directory, if this machine has a store, or shows that it had one.
    fn used_dir(&self) -> Result<Option<PathBuf>, CommandError> {
        let member_file = self.machine.layout.member_file();
        let dir = &self.present.member.data_dir;
        let is_used = member_file.exists()
            || awaited_recovery_file(&member_file).exists()
            || may_hold_data(&self.wanted()?.member.data_dir)
            || (self.machine.is_set_up() && may_hold_data(dir));
        Ok(is_used.then(|| dir.clone()))
    }

    /// A clause for each setting that changes, except the one that the cluster decides.
    fn changes(&self) -> Result<Vec<String>, CommandError> {
        let keys = self.machine.changed(&self.settings)?.into_iter();
        let clause = |key| format!("set {key} to {}", self.settings.get(key).unwrap_or_default());
        Ok(keys.filter(|key| *key != INITIAL_CLUSTER).map(clause).collect())
    }

    fn store(&self) -> Option<Identity> {
        stored_identity(&self.present).filter(|_| self.machine.is_set_up())
    }

    fn wanted(&self) -> Result<Config, CommandError> {
        self.machine.config_with(self.settings.flags())
    }

    fn timeout(&self) -> Duration {
        self.request.timeout.unwrap_or(DEFAULT_TIMEOUT)
    }
}

fn find_machine(request: &Request, context: &Context) -> Result<Machine, CommandError> {
    let layout = request.layout();
    let given = request.file.as_deref();
    // The guard needs the settings of a member with peers, so an invalid file is an error there.
    let needs_file =
        member_of_others(&layout).is_some() && !request.consent.accepted.contains(&Harm::Quorum);
    match (&request.token, request.action) {
        (Some(_), _) if !(request.force && needs_file) => {
            Machine::to_configure(layout, given, request.force, context)
        }
        (None, Action::Rejoin) => Machine::to_repair(layout, given, &request.server_flags, context),
        _ => Machine::find(layout, given, context),
    }
}

/// This machine's address towards the issuer of the token, or else towards the other members.
pub(super) fn source_address(
    token: Option<&Token>,
    config: &Config,
    machine: &Machine,
) -> Option<String> {
    let mut known = match token {
        Some(Token { prepared: Some(prepared), .. }) => return Some(prepared.address.clone()),
        Some(token) => return IssuerAddress::of(token).own_address().map(|own| own.to_string()),
        None => IssuerAddress::read(&machine.layout.issuer()).ok()??,
    };
    known.issuers.extend(config.cluster.initial_members.iter().flat_map(|(_, urls)| urls.clone()));
    known.issuers.retain(|url| !url.is_local());
    known.own_address().map(|own| own.to_string())
}
