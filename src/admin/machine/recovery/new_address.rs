//! The settings and certificates of a member whose machine has got another address.

use super::request::Request;
use crate::cert::context::Context;
use crate::error::CommandError;
use crate::machine::Machine;
use crate::machine::member::certificates::{LocalRenewal, Renewed, hosts_of};
use crate::machine::member::source_address;
use crate::machine::settings::{Settings, is_foreign};
use crate::report::Report;
use etcd_base::types::url::Url;
use etcd_config::Config;

pub(super) struct NewAddress {
    pub(super) host: String,
    settings: Settings,
    present: Config,
    pub(super) config: Config,
}

/// A peer URL at which the member cannot listen any more.
fn lost_url(config: &Config) -> Option<&Url> {
    config.member.listen_peer_urls.iter().find(|url| is_foreign(url))
}

pub(crate) fn has_lost_address(machine: &Machine) -> bool {
    machine.config().is_ok_and(|config| lost_url(&config).is_some())
}

impl NewAddress {
    /// `None` if the machine still has the address of the `present` settings.
    pub(super) fn plan(
        machine: &Machine,
        present: &Config,
        request: &Request,
        context: &Context,
    ) -> Result<Option<Self>, CommandError> {
        let Some(url) = lost_url(present) else { return Ok(None) };
        let lost = |remedy: &str| {
            CommandError::Failed(format!(
                "this machine no longer has the address of {url}; {remedy}"
            ))
        };
        let mut settings = Settings::of(present);
        if machine.is_foreign || !settings.is_secure() {
            return Err(lost("first put the machine's current address into the member's settings"));
        }
        let host = request.address.clone().or_else(|| source_address(None, present, machine));
        let host = host.ok_or_else(|| lost("specify its current address with --address"))?;
        settings.move_to(present, &host);
        settings.list_self(present);
        machine.edits(&settings, "recover", false)?;
        let config = machine.config_with(settings.flags())?;
        let new = Self { host, settings, present: present.clone(), config };
        // Dry runs find the machine with the newest data, which may be one without the CA keys.
        if !request.consent.dry_run {
            new.renew(machine, context, true, &mut Report::default())?;
        }
        Ok(Some(new))
    }

    pub(super) fn apply(
        &self,
        machine: &Machine,
        context: &Context,
        report: &mut Report,
    ) -> Result<(), CommandError> {
        self.renew(machine, context, false, report)?;
        machine.write(&self.settings, "recover", false)?;
        // The recovery may still fail, and the report would not be printed.
        eprintln!("The member's settings and certificates now have the address {}.", self.host);
        Ok(())
    }

    fn renew(
        &self,
        machine: &Machine,
        context: &Context,
        is_dry_run: bool,
        report: &mut Report,
    ) -> Result<Renewed, CommandError> {
        let hosts = hosts_of(&self.config, &[]);
        LocalRenewal { machine, present: &self.present, hosts, context, is_dry_run }.run(report)
    }
}
