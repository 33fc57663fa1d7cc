//! Turns the gathered facts into the report, without the network and without a clock.

use std::path::PathBuf;

use super::backups::{self, Backup};
use super::ca_keys::{self, CaKeys};
use super::member_files::{self, MemberFiles};
use super::peer_certificates::{self, Handshakes};
use super::report::Report;
use super::rivals::{self, Rival};
use super::service::{Examination, LocalService};
use super::survey::{Probe, Survey};
use super::this_machine::ThisMachine;
use super::{
    addresses, applications, backup_settings, clocks, data, forced_start, issuers, logs, members,
    memory, names, other_clusters, peer_port, pods, security, service_findings, standbys, storage,
    transition,
};
use etcd_installation::Installation;

#[derive(Default)]
pub(super) struct Facts {
    pub(super) survey: Survey,
    /// Set on a member's machine.
    pub(super) service: Option<(LocalService, Examination)>,
    pub(super) machine: ThisMachine,
    /// The other servers that keep this machine's unit from starting.
    pub(super) rivals: Vec<Rival>,
    pub(super) files: Option<MemberFiles>,
    /// This machine's unit, even if it runs no member of this cluster.
    pub(super) installed: Option<Installation>,
    pub(super) handshakes: Handshakes,
    /// What is wrong with the lookups of the members' names.
    pub(super) lookups: Vec<String>,
    pub(super) backups: Vec<Backup>,
    pub(super) ca_keys: Option<Result<CaKeys, String>>,
    pub(super) applications: applications::Certificates,
    /// The key file of an unfinished join, on a machine with neither a service nor a server process.
    pub(super) joining: Option<(PathBuf, Installation)>,
    /// The Unix time on this machine.
    pub(super) now: f64,
}

pub(super) fn judge(facts: &Facts) -> Report {
    let survey = &facts.survey;
    let mut report = Report::default();
    let mut needs_repair = false;
    if survey.pods.is_none() {
        if let Some(retired) = member_files::retirement(facts) {
            return retired;
        }
        names::check(&facts.lookups, &mut report);
        member_files::check(facts, &mut report);
        if let Some(finding) = rivals::finding(facts) {
            report.add(finding);
            report.unchecked("this machine's service, until it has its data and ports again");
            needs_repair = true;
        } else {
            peer_certificates::check(facts, &mut report);
            needs_repair = service_findings::check(facts, &mut report);
        }
        let service = facts.service.as_ref().map(|(service, _)| service);
        other_clusters::check(service, survey, &mut report);
        forced_start::check(service, survey, &mut report);
        ca_keys::check(facts.ca_keys.as_ref(), survey, &mut report);
    }
    members::check(facts, needs_repair, &mut report);
    data::check(survey, &mut report);
    pods::check(survey, &mut report);
    standbys::check(survey, &mut report);
    addresses::check(survey, &mut report);
    storage::check(survey, &mut report);
    memory::check(survey, &mut report);
    logs::check(survey, &mut report);
    transition::check(survey, &mut report);
    peer_port::check(survey, &mut report);
    security::check(survey, facts.now + clocks::common_lead(survey) as f64, &mut report);
    issuers::check(facts, &mut report);
    let installed = facts.installed.clone().unwrap_or_else(Installation::unknown);
    applications::check(&facts.applications, facts.now as i64, &installed, &mut report);
    clocks::check(survey, &mut report);
    backups::check(facts, &mut report);
    backup_settings::check(survey, &mut report);
    if let Some(units) = facts.service.as_ref().and_then(|(_, found)| found.units.as_ref()) {
        units.check_failures(&mut report);
    }
    report
}

/// Lists `subject` as checked on the members that show it, and names them unless they are all.
pub(super) fn checked_on(
    survey: &Survey,
    subject: &str,
    shows: impl Fn(&Probe) -> bool,
    report: &mut Report,
) {
    let showing = survey.seen().into_iter().filter(|it| shows(it.probe));
    let names: Vec<String> = showing.map(|it| it.name).collect();
    match names.len() {
        0 => {}
        count if count == survey.members.len() => report.checked(subject),
        _ => report.checked(format!("{subject} (only of {})", names.join(" and "))),
    }
}

#[cfg(test)]
mod tests;
