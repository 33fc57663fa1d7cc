//! The settings and certificates that `--root-key` gives a machine which was never a member.

use super::request::Request;
use crate::cert::context::Context;
use crate::cert::machine_set::{self, Options};
use crate::cert::recovery::has_other_members;
use crate::error::CommandError;
use crate::machine::settings::{Settings, is_foreign};
use crate::machine::{Machine, master_key};
use crate::report::Report;
use etcd_base::types::url::Url;
use etcd_config::{Config, awaited_recovery_file};
use etcd_installation::CertTask;
use etcd_pki::certs::{Key, Pki, Step, certificates_in};

pub(super) struct NewMachine {
    settings: Settings,
    pub(super) config: Config,
    /// The file with the root key.
    pub(super) root_key: String,
    /// Where a member runs that was started too early.
    pub(super) present_peer_urls: Vec<Url>,
    /// The value of `--encryption-key`, if it is to become a setting.
    pub(super) master_key: Option<String>,
    options: Options,
}

pub(super) fn read_root_key(path: &str) -> Result<Key, CommandError> {
    let key = Key::read(path.as_ref())?;
    key.ok_or_else(|| CommandError::Failed(format!("{path}: there is no such file")))
}

impl NewMachine {
    /// `None` without a root key, and if the machine already issues below that root, as after a
    /// recovery that has finished.
    pub(super) fn plan(machine: &Machine, request: &Request) -> Result<Option<Self>, CommandError> {
        let Some(root_key) = request.root_key.clone() else { return Ok(None) };
        let key = read_root_key(&root_key)?;
        let layout = &machine.layout;
        let roots = certificates_in(&layout.original_root());
        let issues = layout.has_ca() && roots.iter().any(|root| root.public_key == key.public());
        let has_others = has_other_members(layout);
        if issues && (has_others || !awaited_recovery_file(&layout.member_file()).exists()) {
            return Ok(None);
        }
        if has_others {
            return Err(CommandError::Failed(format!(
                "--root-key is for a new machine, but this machine already belongs to a cluster \
                 that has other members; leave the flag out. If no machine with the CA keys is \
                 left, run `{}` afterwards",
                CertTask::RecoverCas.command(layout.dir())
            )));
        }
        let flags = &request.settings;
        let given = machine.config_with(flags.clone())?;
        let settings = machine.first_settings(&given, flags, request.address.as_deref())?;
        let mut names = flags
            .iter()
            .filter(|word| word.starts_with('-'))
            .filter_map(|word| word.trim_start_matches('-').split('=').next());
        if let Some(name) = names.find(|name| settings.get(name).is_none()) {
            return Err(CommandError::Usage(format!(
                "with --root-key, --{name} would not be saved in the new member's configuration; \
                 put that setting into {} instead",
                machine.file.display()
            )));
        }
        let mut config = machine.config_with(settings.flags())?;
        config.member.member_file.get_or_insert_with(|| layout.member_file());
        check(&config, machine)?;
        machine.edits(&settings, "init", false)?;
        let source =
            request.master_keys.current.clone().filter(|_| config.encryption.key.is_none());
        let master_key = source.as_ref().map(|it| master_key::usable(it, machine)).transpose()?;
        config.encryption.key = config.encryption.key.take().or(source);
        let options = Options { issuers: request.issuers.clone(), ..Options::default() };
        let present =
            if layout.member_file().exists() { machine.config()? } else { config.clone() };
        let present_peer_urls = present.member.initial_advertise_peer_urls;
        Ok(Some(Self { settings, config, root_key, present_peer_urls, master_key, options }))
    }

    /// Does what `etcd init` does below CAs that exist, and reads the machine again.
    pub(super) fn set_up(
        &self,
        pki: &Pki,
        machine: &mut Machine,
        context: &Context,
        report: &mut Report,
    ) -> Result<Vec<Step>, CommandError> {
        let mut steps = machine_set::make(pki, &self.config, &self.options, true, report)?;
        steps.extend(machine_set::mark_as_member(pki, &self.config)?);
        steps.extend(machine.write(&self.settings, "init", false)?);
        let file = machine.file.display().to_string();
        *machine = Machine::to_repair(pki.layout().clone(), Some(&file), &[], context)?;
        report.set("config", file.into());
        Ok(steps)
    }
}

/// Refuses settings, put back from a lost machine, with which the member would not start here.
fn check(config: &Config, machine: &Machine) -> Result<(), CommandError> {
    if let Some(url) = config.member.listen_peer_urls.iter().find(|url| is_foreign(url)) {
        return Err(CommandError::Usage(format!(
            "this machine does not have the address of {url}; specify this machine's address with \
             --address"
        )));
    }
    let mut files = config.client_tls.cert_file.iter().chain(&config.peer_tls.cert_file);
    match files.find(|file| !file.starts_with(machine.layout.dir()) && !file.exists()) {
        Some(file) => Err(CommandError::Failed(format!(
            "the settings refer to {}, which does not exist; put that certificate in \
             place, or specify \
             its directory with --pki-dir",
            file.display()
        ))),
        None => Ok(()),
    }
}
