//! Makes this machine a member, or a member again: the steps of `etcd join` and `etcd rejoin`.

pub(super) mod certificates;
mod first;
mod harms;
mod policy;
mod prepared;
mod registration;
mod repair;
mod repeated;
mod sole_store;
mod spent_token;

use super::clone::{self, Original};
use super::enrolment::{Enrolment, NewKeys, Root, other_root};
use crate::cert::context::{self, Context};
use crate::commands::args::Args;
use crate::commands::flags::CONFIG_FILE;
use crate::commands::flags::{NOW, SAN};
use crate::commands::join::{
    CLIENT_URL, CONFIG_OUT, DATA_DIR, FORCE, PEER_URL, TIMEOUT, member_of_others,
};
use crate::error::CommandError;
use crate::machine::Machine;
use crate::machine::joined::how_to_rejoin;
use crate::machine::policy::Adoption;
use crate::machine::settings::{
    self, INITIAL_CLUSTER, INITIAL_STATE, NAME, STANDBY, Settings, is_foreign,
};
use crate::machine::systemctl;
use crate::machine::waiting::DEFAULT_TIMEOUT;
use crate::report::Report;
use certificates::request_admin;
use etcd_base::types::url::{Scheme, Url};
use etcd_cluster::startup::{self, Identity, stored_identity};
use etcd_command::guard::{DRY_RUN, Harm, Plan};
use etcd_config::{Config, MemberFile};
use etcd_pki::certs::{Action, Side, Step, remove_file};
use etcd_pki::issuer::{self, IssuerAddress, Token};
use etcd_proto::enrol::Applicant;
use harms::Loss;
use policy::Before;

pub(crate) struct Member<'a> {
    machine: Machine,
    /// The present configuration, and the settings that it is to get.
    present: Config,
    settings: Settings,
    /// What is written with the settings, once.
    adoption: Option<Adoption>,
    token: Option<Token>,
    /// This machine's address towards the others, which peers compare with its certificate.
    source: Option<String>,
    args: &'a Args,
    context: &'a Context,
    steps: Vec<Step>,
    /// What was done besides writing files.
    lines: Vec<String>,
    has_changed_membership: bool,
    report: Report,
}

impl<'a> Member<'a> {
    /// Decides name, addresses and data directory. Without a token the machine must be a member.
    pub(crate) fn plan(
        token: Option<Token>,
        args: &'a Args,
        context: &'a Context,
    ) -> Result<Self, CommandError> {
        args.duration(&TIMEOUT, DEFAULT_TIMEOUT)?;
        let layout = args.layout()?;
        let consent = args.consent()?;
        // The guard needs the settings of a member with peers, so an invalid file is an error there.
        let keeps_file = consent.dry_run
            || (member_of_others(&layout).is_some() && !consent.accepted.contains(&Harm::Quorum));
        let given = args.get(&CONFIG_FILE).or(args.get(&CONFIG_OUT));
        if args.get(&CONFIG_FILE).is_some() {
            args.warn_of(&[*CONFIG_OUT], "beside --config-file");
        }
        let force = args.on(&FORCE);
        let machine = match token {
            Some(_) if keeps_file && force => Machine::find(layout, given, context)?,
            Some(_) => Machine::to_configure(layout, given, force, context)?,
            None if force => {
                return Err(CommandError::Usage(
                    "--force takes this machine out of its current cluster, and needs a token \
                     from the cluster that you want to join; add `-` to enter the token"
                        .to_owned(),
                ));
            }
            None => Machine::to_repair(layout, given, &policy::server_flags(args), context)?,
        };
        Self::plan_on(machine, token, args, context)
    }

    pub(crate) fn plan_on(
        machine: Machine,
        token: Option<Token>,
        args: &'a Args,
        context: &'a Context,
    ) -> Result<Self, CommandError> {
        let force = args.on(&FORCE);
        machine.check_now(args.on(&NOW))?;
        let present = machine.config()?;
        let name = token.as_ref().map_or(&present.member.name, |token| &token.name).clone();
        let is_member = machine.is_set_up() && stored_identity(&present).is_some() && !force;
        let settings = Settings::of(&present);
        let mut settings =
            if token.is_some() && !is_member { settings.secured() } else { settings };
        settings.set(NAME, &name);
        match args.get(&DATA_DIR) {
            Some(dir) => {
                settings.set(settings::DATA_DIR, context::absolute(dir)?.display().to_string())
            }
            None if token.is_some() => machine.choose_data_dir(&mut settings, &name)?,
            None => {}
        }
        let source = source_address(token.as_ref(), &present, &machine);
        let (steps, lines, has_changed_membership, report) = Default::default();
        let mut member = Self {
            machine,
            present,
            settings,
            adoption: None,
            token,
            source,
            args,
            context,
            steps,
            lines,
            has_changed_membership,
            report,
        };
        member.choose_addresses()?;
        Ok(member)
    }

    /// Takes the addresses from the flags. Otherwise the present ones stay, unless they are
    /// `localhost` on a machine that joins, or are no longer this machine's.
    fn choose_addresses(&mut self) -> Result<(), CommandError> {
        let present = &self.present.as_configured();
        let args = self.args;
        let peers = &present.member.initial_advertise_peer_urls;
        let is_new = self.token.is_some() && peers.iter().all(|url| url.host() == "localhost");
        let has_moved = present.member.listen_peer_urls.iter().any(is_foreign);
        let is_named = args.get(&PEER_URL).is_some() && args.get(&CLIENT_URL).is_some();
        match args.address()?.or(self.source.as_deref().filter(|_| is_new || has_moved)) {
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
        for (flag, side) in [(&CLIENT_URL, Side::Client), (&PEER_URL, Side::Peer)] {
            let Some(text) = args.get(flag) else { continue };
            let invalid = |text: String| CommandError::Usage(format!("--{}: {text}", flag.name));
            let urls = Url::parse_list(text).map_err(|error| invalid(error.to_string()))?;
            if let Some(plain) = urls.iter().find(|url| url.scheme != Scheme::Https) {
                return Err(invalid(format!("{plain} is not https")));
            }
            self.settings.advertise(present, side, &urls);
        }
        if !self.machine.changed(&self.settings)?.is_empty() {
            self.settings.list_self(present);
        }
        Ok(())
    }

    fn wanted(&self) -> Result<Config, CommandError> {
        self.machine.config_with(self.settings.flags())
    }

    /// Repairs the member, which may take the place of a dead one of its name.
    pub(crate) fn rejoin(mut self) -> Result<Report, CommandError> {
        if self.token.is_none() {
            clone::refuse(&self.machine, &self.present)?;
        }
        if let Some(token) = &self.token {
            if token.prepared.is_some() {
                return Err(CommandError::NeedsToken(format!(
                    "a token from `etcd prepare` is only for `etcd join`. For a new token, {}",
                    how_to_rejoin(&token.name, &self.machine.layout)
                )));
            }
            return self.with_token(true);
        }
        let renewals = self.renew_locally()?;
        if self.args.on(&DRY_RUN) {
            return self.preview_repair(renewals);
        }
        self.repair(true)?;
        Ok(self.finish())
    }

    fn with_token(mut self, may_replace: bool) -> Result<Report, CommandError> {
        let Some(token) = self.token.clone() else { return Ok(self.finish()) };
        let layout = self.machine.layout.clone();
        let force = self.args.on(&FORCE);
        let store = stored_identity(&self.present).filter(|_| self.machine.is_set_up());
        let root = Root::of(&token, &layout);
        let is_for_this_member = root == Root::Same && self.present.member.name == token.name;
        let original = Original::of(&self.machine, &self.present)?;
        if let Some(original) = original.as_ref().filter(|_| is_for_this_member || !force) {
            return Err(original.refusal(&self.machine));
        }
        let loss = if is_for_this_member || original.is_some() {
            None
        } else {
            self.loss_by_leaving(&token)?
        };
        if !force {
            self.check_token(&token, root, store.is_some(), loss.as_ref())?;
        }
        self.choose_master_key()?;
        if let Some(preview) = self.args.guard(&self.plan_with(&token, loss.as_ref())?)? {
            return Ok(preview);
        }
        let hosts = self.requested_hosts(&token)?;
        let applicant = self.applicant(store, root, may_replace)?;
        let own_urls = applicant.peer_urls.clone();
        let keys = NewKeys { force, key_type: self.args.key_type()? };
        let enrolment = Enrolment::request(
            &token,
            &layout,
            &hosts,
            keys,
            Some(&applicant),
            self.args,
            self.context,
        )?;
        if enrolment.leaves_ca && !force {
            return Err(other_root(&layout, loss.as_ref().map(|loss| loss.explanation.as_str())));
        }
        for name in enrolment.lost_names(&self.args.list(&SAN)) {
            self.report.warn(format!("the new certificates are not valid for {name:?}; if clients use that name, see `etcd cert names --help`"));
        }
        let members = enrolment.enrolled.members.clone();
        let is_listed = |id: u64| members.iter().any(|one| one.id == id && one.name == token.name);
        let is_stranger =
            store.is_some_and(|store| !members.is_empty() && !is_listed(store.member.0));
        // A cluster whose CAs were made anew is still this member's.
        let recorded = MemberFile::read(&layout.member_file()).ok().flatten();
        let has_others = recorded.is_some_and(|file| file.others().next().is_some());
        let may_belong = has_others && self.present.member.name == token.name;
        let leaves = force && (is_stranger || (enrolment.leaves_ca && !may_belong));
        // Only the issuer's response shows another cluster that has the same CA.
        if leaves && is_for_this_member {
            self.args.guard(&self.plan_with(&token, self.loss_by_leaving(&token)?.as_ref())?)?;
        }
        let was_here =
            members.iter().any(|one| one.name == token.name && one.peer_urls == own_urls);
        self.list_members(members, &enrolment.enrolled.issuers, own_urls, leaves);
        // A standby that only needs new certificates stays one.
        let begins_anew = leaves || is_stranger || store.is_none();
        if token.standby || (begins_anew && self.present.cluster.standby) {
            self.settings.set(STANDBY, token.standby.to_string());
        }
        let repairs = may_replace || was_here || (store.is_some() && !leaves);
        let policy = &enrolment.enrolled.policy;
        if leaves {
            self.adopt_policy(&token, policy, Before::Leaving)?;
        }
        let admitted = if !repairs && store.is_some() {
            Some(self.register_before_leaving(&token)?)
        } else {
            None
        };
        if leaves {
            self.leave()?;
        }
        self.steps.extend(enrolment.install(self.context)?);
        let issuers = enrolment.issuers()?;
        self.steps.extend(request_admin(
            &layout,
            &token.name,
            &issuers,
            self.context,
            &mut self.report,
        )?);
        if repairs {
            if !leaves && (begins_anew || self.needs_new_store()?) {
                self.adopt_policy(&token, policy, Before::Repairing)?;
            }
            self.repair(may_replace)?;
        } else {
            self.join_as_learner(&token, admitted, (!leaves).then_some(policy))?;
        }
        enrolment.finish()?;
        Ok(self.finish())
    }

    /// What the issuer needs to know of this machine, to refuse it before the token is spent.
    fn applicant(
        &self,
        store: Option<Identity>,
        root: Root,
        may_replace: bool,
    ) -> Result<Applicant, CommandError> {
        let wanted = self.wanted()?.member;
        let texts = |urls: &[Url]| urls.iter().map(ToString::to_string).collect();
        let has_no_other_ca = matches!(root, Root::Same | Root::Missing);
        Ok(Applicant {
            peer_urls: texts(&wanted.initial_advertise_peer_urls),
            client_urls: texts(&wanted.advertise_client_urls),
            member_id: store.map_or(0, |store| store.member.0),
            registers: !may_replace && (store.is_none() || self.args.on(&FORCE)),
            replaces: may_replace,
            lacks_master_key: self.lacks_master_key()?,
            has_old_ways: Some(has_no_other_ca && self.present.is_in_transition()),
        })
    }

    /// Refuses the token of another CA or member, before it is spent.
    fn check_token(
        &self,
        token: &Token,
        root: Root,
        has_store: bool,
        loss: Option<&Loss>,
    ) -> Result<(), CommandError> {
        let harm = loss.map(|loss| loss.explanation.as_str());
        let name = &self.present.member.name;
        match root {
            Root::Other => Err(other_root(&self.machine.layout, harm)),
            Root::MaybeRotated if loss.is_some_and(|loss| loss.is_live) => {
                Err(other_root(&self.machine.layout, harm))
            }
            Root::Same if has_store && *name != token.name => Err(CommandError::Failed(format!(
                "this machine is the member {name:?}, and the token is for {:?}; use the token \
                 on that machine, or create a token for this member. {}",
                token.name,
                harm.unwrap_or(
                    "--force joins as a new member, and keeps this member's old data in a \
                     directory named `set-aside`"
                )
            ))),
            Root::Missing | Root::Same | Root::MaybeRotated => Ok(()),
        }
    }

    fn plan_with(&self, token: &Token, loss: Option<&Loss>) -> Result<Plan, CommandError> {
        let mut plan = Plan::default();
        let dir = self.machine.layout.dir().display();
        plan.change(format!("use the token to get certificates for {:?} in {dir}", token.name));
        if self.args.on(&FORCE) {
            plan.change("move the local CA keys and data aside, if they belong to another cluster");
            if let Some(loss) = loss {
                loss.add_to(&mut plan);
            }
        }
        self.plan_settings(&mut plan)?;
        plan.change("add this machine to the token's cluster, or repair its membership there");
        Ok(plan)
    }

    fn plan_settings(&self, plan: &mut Plan) -> Result<(), CommandError> {
        for key in self.machine.changed(&self.settings)? {
            // The cluster decides this one.
            if key != INITIAL_CLUSTER {
                plan.change(format!("set {key} to {}", self.settings.get(key).unwrap_or_default()));
            }
        }
        Ok(())
    }

    /// Stops the member of another cluster, and sets its store aside.
    fn leave(&mut self) -> Result<(), CommandError> {
        if self.machine.is_managed() {
            systemctl::stop()?;
        }
        let aside =
            if self.machine.is_set_up() { startup::set_aside(&self.present)? } else { None };
        if let Some(path) = aside {
            // The command may still fail, and would not print its report.
            eprintln!("this machine's previous etcd data is kept in {}", path.display());
        }
        // With these settings a start during the join cannot bootstrap an empty cluster.
        self.write_settings()?;
        self.forget_membership()
    }

    fn write_settings(&mut self) -> Result<(), CommandError> {
        if let Some(adoption) = self.adoption.take() {
            self.steps.extend(adoption.write_backups(&self.machine, &mut self.report)?);
        }
        for step in self.machine.write(&self.settings, "join", self.args.on(&FORCE))? {
            match self.steps.iter_mut().find(|known| known.path == step.path) {
                Some(known) if known.action == Action::Kept => *known = step,
                Some(_) => {}
                None => self.steps.push(step),
            }
        }
        Ok(())
    }

    fn forget_membership(&self) -> Result<(), CommandError> {
        remove_file(&self.machine.layout.member_file())?;
        Ok(())
    }

    /// Puts the present members into `initial-cluster`. If they are unknown and none is configured,
    /// the issuers' hosts stand in, since those are usually members.
    fn list_members(
        &mut self,
        mut members: Vec<issuer::Member>,
        issuers: &[Url],
        own_urls: Vec<String>,
        leaves: bool,
    ) {
        let name = self.settings.get(NAME).unwrap_or_default().to_owned();
        if members.is_empty() && (leaves || !self.machine.file.exists()) {
            let port =
                own_urls.first().and_then(|url| Url::parse(url).ok()?.port()).unwrap_or_default();
            for (id, issuer) in (1..).zip(issuers) {
                let peer_urls = vec![Url::https(issuer.host(), port).to_string()];
                if members.iter().all(|one| one.peer_urls != peer_urls) {
                    members.push(issuer::Member { id, name: String::new(), peer_urls });
                }
            }
        }
        members.retain(|one| one.name != name && one.peer_urls != own_urls);
        if !members.is_empty() {
            members.push(issuer::Member { id: 0, name: name.clone(), peer_urls: own_urls });
            self.join_through(&members, &name);
        }
    }

    /// Puts `members` into `initial-cluster`, where the ID 0 stands for this member.
    fn join_through(&mut self, members: &[issuer::Member], name: &str) {
        self.settings.set(INITIAL_CLUSTER, issuer::initial_cluster(members, 0, name));
        self.settings.set(INITIAL_STATE, "existing");
        if self.present.is_in_transition() {
            self.settings = self.settings.clone().secured();
        }
    }

    fn finish(self) -> Report {
        let is_standby = self.wanted().is_ok_and(|config| config.cluster.standby);
        let Self { machine, settings, steps, lines, has_changed_membership, mut report, .. } = self;
        report.steps(&steps);
        if has_changed_membership {
            report.set("changed", true.into());
        }
        if !lines.is_empty() {
            report.say(format!("{}{}", if steps.is_empty() { "" } else { "\n" }, lines.join("\n")));
        }
        report.set("done", lines.into());
        for (field, key) in [("name", NAME), ("initial_cluster", INITIAL_CLUSTER)] {
            report.set(field, settings.get(key).into());
        }
        report.set("role", "member".into());
        report.set("enrolled", true.into());
        let has_file = !machine.is_foreign || machine.installation.launch.file().is_some();
        report.set("config", has_file.then(|| machine.file.display().to_string()).into());
        if !(machine.is_managed() && systemctl::is_started()) {
            let start = machine.how_to_start();
            let then = if is_standby {
                "the member remains a non-voting standby (a learner that is never promoted)"
            } else if settings.get(INITIAL_STATE) == Some("new")
                && self.token.as_ref().is_some_and(|it| it.prepared.is_some())
            {
                "the other machines then join the cluster"
            } else {
                "the member is promoted to a voter once it has caught up"
            };
            report.next(&[format!(
                "start the member, unless it is already running; {then}:\n{start}"
            )]);
        }
        report
    }
}

fn report_wait(reason: &str) {
    eprintln!("waiting for the cluster to admit this member: {reason}");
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
