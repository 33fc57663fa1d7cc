//! `etcd init` and `etcd join` on a machine whose member has data, and no certificates of the built-in
//! CAs. The member moves to the package's unit, and its transition to mutual TLS begins.

mod carried;
mod certificates;
mod contradiction;
pub(crate) mod old_member;
pub(crate) mod old_ways;
pub(crate) mod overview;
pub(super) mod restart;
pub(crate) mod saved;
pub(crate) mod turn;

use super::plan::facts;
use super::request::Request;
use super::run::examined;
use super::survey::{self, Survey};
use super::voters::Voters;
use super::{service, systemctl};
use crate::cert::context::Context;
use crate::error::CommandError;
use crate::machine::problems::Problems;
use crate::report::Report;
use carried::Carried;
use certificates::Link;
use etcd_cluster::startup;
use etcd_config::near_quota_file;
use etcd_installation::{CertTask, Installation};
use etcd_pki::certs::remove_file;
use etcd_pki::issuer::Role;
use old_member::{OldMember, Others, has_expired, loss_by_restarting};
use old_ways::OldTls;
use saved::{Saved, Unfinished};

pub(super) struct Takeover<'a> {
    old: OldMember,
    voters: Option<Voters>,
    others: Others,
    tls: OldTls,
    link: Link,
    carried: Carried,
    request: &'a Request,
    context: &'a Context,
}

fn new_unit(context: &Context) -> Result<Installation, CommandError> {
    service(context)?.ok_or_else(systemctl::masked)
}

/// The command that creates the token for the member `name`.
pub(crate) fn token_command(name: &str) -> String {
    CertTask::CreateMemberToken { name, can_issue: true, standby: false }.without_dir()
}

/// `when` says why the old CA is of no use.
fn warn_of_old_ca(request: &Request, when: &str) {
    request.old_ca_flags().for_each(|flag| eprintln!("warning: --{flag} has no effect {when}"));
}

/// Stops the package's own member, and moves its store out of the way.
pub(super) fn set_store_aside(survey: &Survey) -> Result<(), CommandError> {
    systemctl::stop_with_helpers()?;
    let config = survey::settings(examined(survey.own.installation.as_ref())?);
    if let Some(path) = startup::set_aside(&config)? {
        eprintln!("the store that etcd.service has created is kept in {}", path.display());
    }
    Ok(())
}

impl<'a> Takeover<'a> {
    /// Fails unless the member, its files and the token allow a takeover.
    pub(super) fn examine(
        old: OldMember,
        request: &'a Request,
        context: &'a Context,
    ) -> Result<Self, CommandError> {
        let layout = request.layout();
        if let Some(refusal) = contradiction::find(&old.config, request) {
            return Err(CommandError::Usage(refusal));
        }
        old_member::check_package()?;
        old_ways::check_free(&old, &layout)?;
        let voters = Voters::around(&old.config)?;
        let others = Others::of(&old.config, old.identity.member.0, voters.as_ref());
        let tls = OldTls::read(&old, &others)?;
        let carried = Carried::of(&old, &others, &layout)?;
        let mut takeover =
            Self { old, voters, others, tls, link: Link::None, carried, request, context };
        takeover.check_names()?;
        if let Some(token) = &request.token {
            takeover.check_token(token)?;
        } else {
            takeover.link = takeover.link()?;
            takeover.check_first()?;
        }
        Ok(takeover)
    }

    pub(super) fn facts(&self) -> Result<facts::OldMember, CommandError> {
        let Self { old, carried, .. } = self;
        let now = self.context.seconds();
        let mut of_certificates = Vec::new();
        let left_out = Vec::from_iter(self.names_left_out().iter().map(|name| format!("{name:?}")));
        if !left_out.is_empty() {
            of_certificates.push(format!(
                "leave out these names of the old certificates, which are not valid: {}",
                left_out.join(", ")
            ));
        }
        let expiries = self.tls.expiries(self.request.init.old_ca.as_ref())?;
        if !expiries.is_empty() {
            let dates = Vec::from_iter(expiries.iter().map(|expiry| expiry.describe(now)));
            of_certificates.push(format!(
                "follow changes to the member's old certificates, CAs and CRLs:\n      {}",
                dates.join("\n      ")
            ));
        }
        let mut of_unit = Vec::new();
        if carried.user != "etcd" {
            of_unit.push(format!("keep running the member as the user {}", carried.user));
        }
        if !carried.dropped.is_empty() {
            of_unit.push(format!("not carry over {}", carried.dropped.join(", ")));
        }
        let open = "open the unit's sandbox for the member's files and ports, where that is needed";
        of_unit.push(open.to_owned());
        Ok(facts::OldMember {
            is_cross_signed: matches!(self.link, Link::Signed(_)),
            of_certificates,
            of_unit,
            has_expired: has_expired(&old.config, now),
            loss_of_quorum: loss_by_restarting(&old.config, self.voters.as_ref(), now),
        })
    }

    pub(super) fn set_certificates_aside(&self) -> Result<(), CommandError> {
        old_ways::set_certificates_aside(&self.request.layout(), self.context)
    }

    pub(super) fn record_old_ways(&self, report: &mut Report) -> Result<(), CommandError> {
        let layout = self.request.layout();
        report.enrolled(&self.old.config.member.name, Role::Member);
        // A first start of the package's unit has made the file for another cluster.
        if !self.old.config.compaction.near_quota {
            remove_file(&near_quota_file(layout.dir()))?;
        }
        old_ways::record(&self.old, &self.others, &self.tls, &layout, self.context)
    }

    pub(super) fn save_files(&self) -> Result<(), CommandError> {
        Saved::take(&self.old).map(drop)
    }

    /// Exchanges the files while the old server still runs, and puts them back if ours could not start.
    pub(super) fn replace_files(&self) -> Result<(), CommandError> {
        let command = Unfinished::takeover(self.request.token.as_ref());
        let mut saved = examined(Saved::read()?)?;
        let replaced = saved.replace_files(&self.carried, command);
        let Err(error) = replaced.and_then(|()| self.check_new_unit()) else { return Ok(()) };
        saved.restore(command)?;
        Saved::forget()?;
        Err(error.after(
            "The member keeps its unit and its settings, because the package's unit cannot run it:",
        ))
    }

    fn check_new_unit(&self) -> Result<(), CommandError> {
        let unit = new_unit(self.context)?;
        self.carried.check(&self.old, &unit)?;
        let denial = unit.denial_with_old_files(&self.tls.client, &self.tls.peer);
        if let Some(cure) = denial.and_then(|denial| denial.command) {
            eprintln!("running this command to open the sandbox: {cure}");
            systemctl::run("sh", &["-c", &cure])?;
        }
        let unit = new_unit(self.context)?;
        self.carried.check(&self.old, &unit)?;
        match Problems::of(&unit).errors.as_slice() {
            [] => Ok(()),
            errors => Err(CommandError::Failed(errors.join("\n"))),
        }
    }
}
