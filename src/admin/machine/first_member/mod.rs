//! `etcd init` on a machine without a member to take over: its CAs, certificates and settings.

mod summary;

use std::path::Path;

use super::joined::Joined;
use super::plan::facts;
use super::plan::step::FirstStep;
use super::request::Request;
use super::run::examined;
use super::settings::{DATA_DIR, INITIAL_STATE, NEAR_QUOTA, Settings};
use super::waiting::DEFAULT_TIMEOUT;
use super::{Machine, names, new_cluster, read_settings, systemctl};
use crate::cert::context::Context;
use crate::cert::copied_ca;
use crate::cert::machine_set::{self, add_steps, make, mark_as_member};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::types::shell::shell_path;
use etcd_config::{Config, Launch};
use etcd_pki::certs::{
    ADMIN, Action, Layout, Pki, Purpose, Side, Step, certificates_in, member_mark, no_ca,
    separate_cas,
};
use etcd_storage::datadir;

pub(super) struct FirstMember<'a> {
    request: &'a Request,
    context: &'a Context,
    /// `None` if only certificates are wanted.
    configured: Option<Configured>,
    /// The configuration that the server will have.
    config: Config,
    /// Whether the CAs are those of a machine image.
    replaces_copy: bool,
    files: Vec<Step>,
    /// What was done to the service.
    lines: Vec<String>,
    is_owned_by_root: bool,
}

/// The member whose configuration is to be written, and its new settings.
struct Configured {
    machine: Machine,
    settings: Settings,
}

impl<'a> FirstMember<'a> {
    pub(super) fn examine(
        request: &'a Request,
        context: &'a Context,
    ) -> Result<Self, CommandError> {
        let layout = layout(request);
        // What would be made where the CAs are on another machine would be of no use.
        if !request.force && !layout.has_ca() && layout.ca(Side::Client).is_file() {
            return Err(no_ca(&layout, layout.ca_key(Side::Client)).into());
        }
        let configured =
            request.configures().then(|| Configured::of(&layout, request, context)).transpose()?;
        let config = match &configured {
            Some(configured) => configured.machine.config_with(configured.settings.flags())?,
            None => {
                let flags = machine_set::flags(&layout).into_iter().chain(request.flags());
                let launch =
                    Launch::new(&Vec::from_iter(flags.map(Into::into)), context.env.clone());
                launch.load(datadir::contents).map_err(CommandError::Ended)?.config
            }
        };
        let replaces_copy = !request.force && copied_ca::is_copied(&layout);
        if replaces_copy && !copied_ca::is_replaceable(&Pki::open(layout.clone(), context.now)?)? {
            copied_ca::refuse(&layout)?;
        }
        let (files, lines, is_owned_by_root) = Default::default();
        let first = Self {
            request,
            context,
            configured,
            config,
            replaces_copy,
            files,
            lines,
            is_owned_by_root,
        };
        first.warn_of_unsaved_flags();
        Ok(first)
    }

    /// The warnings leave out the values, which may be secrets.
    fn warn_of_unsaved_flags(&self) {
        let is_used = |name: &str| match &self.configured {
            Some(configured) => configured.settings.get(name).is_some(),
            None => {
                ![DATA_DIR, INITIAL_STATE].contains(&name)
                    && Settings::of(&self.config).get(name).is_some()
            }
        };
        let all = etcd_config::server_flags().map(|flag| flag.name);
        for name in all.filter(|name| names(&self.request.server_flags, name) && !is_used(name)) {
            let set = format!("to set it afterwards: etcd config set {name}=VALUE");
            let remedy = match self.configured.as_ref().map(|configured| &configured.machine) {
                Some(machine) if machine.is_service => set,
                Some(machine) => format!("{set} --config-file {}", shell_path(&machine.file)),
                None => "pass the flag to the server at startup".to_owned(),
            };
            eprintln!("warning: `etcd init` does not save --{name}; {remedy}");
        }
    }

    pub(super) fn facts(&self) -> Result<facts::FirstMember, CommandError> {
        let Request { force, init, .. } = self.request;
        let layout = layout(self.request);
        let cas =
            Side::ALL.into_iter().flat_map(|side| [layout.ca(side), layout.revocations(side)]);
        let leaves = [Purpose::Server, Purpose::Peer, Purpose::Client]
            .map(|purpose| layout.pair(purpose, ADMIN).certificate);
        let files = [layout.root()].into_iter().chain(cas).chain(leaves).chain([layout.issuer()]);
        let mut certificates = Vec::from_iter(
            files.filter(|path| *force || !path.exists()).map(|path| writing(&path)),
        );
        if let Some((file, _)) = &init.set {
            certificates.push(format!("create the missing certificates that {file} describes"));
        }
        if let Some((owner, _)) = &init.owner {
            certificates.push(format!("give {} to {owner}", layout.dir().display()));
        }
        if self.replaces_copy {
            let clause =
                "replace the CAs, which another machine has created, and their certificates";
            certificates.push(clause.to_owned());
        }
        let mut facts = facts::FirstMember { certificates, ..Default::default() };
        let Some(Configured { machine, settings }) = &self.configured else { return Ok(facts) };
        if !force {
            facts.certificates.extend(self.renewals(&layout));
        }
        for edit in machine.edits(settings, "init", *force)? {
            if read_settings(&edit.path)? != Some(edit.contents()) {
                facts.settings.push(writing(&edit.path));
            }
        }
        facts.invalid_file = machine.invalid_file();
        Ok(facts)
    }

    /// A clause for each certificate that lacks a host, or the member's name.
    fn renewals(&self, layout: &Layout) -> Vec<String> {
        let revoked = layout.trust_state().revoked;
        let name = &self.config.member.name;
        let mut clauses = Vec::new();
        for (purpose, mut hosts) in
            machine_set::wanted(&self.config, &self.request.certificates.sans)
        {
            let path = layout.pair(purpose, ADMIN).certificate;
            let Some(present) = certificates_in(&path).into_iter().next() else { continue };
            hosts.retain(|host| !present.is_for(host));
            let is_covered = present.name() == name.as_str() || present.is_for(&member_mark(name));
            if name != "default" && !is_covered && !present.is_among(&revoked) {
                hosts.push(format!("the member's name {name}"));
            }
            let cas = certificates_in(&layout.ca(purpose.side()));
            if cas.iter().any(|ca| present.is_signed_by(ca)) && !hosts.is_empty() {
                clauses.push(format!("renew {} to add {}", path.display(), hosts.join(", ")));
            }
        }
        clauses
    }

    pub(super) fn perform(
        &mut self,
        step: &FirstStep,
        report: &mut Report,
    ) -> Result<(), CommandError> {
        match step {
            FirstStep::CreateCertificates(_) => self.create_certificates(report)?,
            FirstStep::SetFileAside(_) => {
                examined(self.configured.as_mut())?.machine.set_file_aside(self.context)?;
            }
            FirstStep::WriteSettings(_) => {
                let Configured { machine, settings } = examined(self.configured.as_ref())?;
                self.files.extend(machine.write(settings, "init", self.request.force)?);
                report.set("config", machine.file.display().to_string().into());
            }
            FirstStep::Start => {
                // An earlier run may have written settings that the running member does not have.
                let is_current = self.files.iter().all(|file| file.action == Action::Kept)
                    && examined(self.configured.as_ref())?.machine.runs_with_present_settings();
                if !is_current {
                    let line = "etcd.service was started and now uses the current settings";
                    self.lines.push(line.to_owned());
                    systemctl::stop()?;
                }
                systemctl::start()?;
                self.lines.push(systemctl::await_voter(DEFAULT_TIMEOUT)?);
            }
        }
        Ok(())
    }

    fn create_certificates(&mut self, report: &mut Report) -> Result<(), CommandError> {
        let Request { force, init, certificates: options, key_type, .. } = self.request;
        if *force && !self.request.layout().is_separated() {
            separate_cas(&self.request.pki_dir)?;
        }
        let owner = init.owner.as_ref().map(|(_, owner)| *owner);
        let mut pki = Pki::create(layout(self.request), owner, self.context.now)?;
        pki.set_key_type(*key_type);
        if *force {
            Joined::forget(pki.layout())?;
        }
        if self.replaces_copy {
            self.files = copied_ca::replace(&pki, options.lives)?;
        }
        let is_member = self.configured.is_some();
        add_steps(&mut self.files, make(&pki, &self.config, options, is_member, report)?);
        if *force {
            copied_ca::forget(&pki)?;
        }
        if is_member {
            copied_ca::adopt(&pki)?;
            add_steps(&mut self.files, mark_as_member(&pki, &self.config)?);
        }
        if let Some((_, set)) = &init.set {
            self.files.extend(set.make(&pki, options.lives.leaf, *force)?);
        }
        self.is_owned_by_root = pki.owner().is_some_and(|owner| owner.uid == 0);
        Ok(())
    }
}

/// Where the CAs are, or are to be.
fn layout(request: &Request) -> Layout {
    let layout = request.layout();
    let layout = if request.force || !layout.has_ca() { layout.for_new_cas() } else { layout };
    let is_insecure = request.init.set.as_ref().is_some_and(|(_, set)| set.insecure);
    if is_insecure { layout.insecure() } else { layout }
}

fn writing(path: &Path) -> String {
    format!("{} {}", if path.exists() { "replace" } else { "make" }, path.display())
}

impl Configured {
    fn of(layout: &Layout, request: &Request, context: &Context) -> Result<Self, CommandError> {
        let file = request.file.as_deref();
        let machine = Machine::to_configure(layout.clone(), file, request.force, context)?;
        machine.check_now(request.now)?;
        let config = machine.config_with(request.flags())?;
        let flags = &request.server_flags;
        let mut settings = machine.first_settings(&config, flags, request.address.as_deref())?;
        if names(flags, NEAR_QUOTA) {
            settings.set(NEAR_QUOTA, config.compaction.near_quota.to_string());
        } else if !machine.sets(NEAR_QUOTA)?
            && new_cluster::is_new(&config)
            && new_cluster::is_new(&machine.config_with(settings.flags())?)
        {
            settings.set(NEAR_QUOTA, "true");
        }
        Ok(Self { machine, settings })
    }
}
