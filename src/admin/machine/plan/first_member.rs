//! The plan of `etcd init` on a machine without a member to take over.

use super::facts::known;
use super::step::FirstStep as Do;
use super::{Facts, Goal, Outcome, Plan, Question, Refusal};
use crate::machine::names;
use crate::machine::request::Request;
use etcd_command::guard::Harm;
use etcd_installation::{CertTask, RotationStep};

/// The flags that protect data, and are not written into the configuration.
const PROTECTIONS: [&str; 6] = [
    "encryption-key",
    "audit-log-output",
    "client-cert-allowed-cn",
    "client-cert-allowed-hostname",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
];

pub(super) fn plan(request: &Request, facts: &Facts) -> Outcome<Plan> {
    let protection = PROTECTIONS.into_iter().find(|name| names(&request.server_flags, name));
    if let Some(name) = protection.filter(|_| request.configures()) {
        return Err(Refusal::UnsavedProtection(name).into());
    }
    if let Some(flag) = request.old_ca_flags().next() {
        return Err(Refusal::NothingToTakeOver(flag).into());
    }
    let first = known(&facts.answers.first_member, Question::FirstMember)?;
    let mut plan = Plan::new(Goal::FirstMember);
    plan.then(Do::CreateCertificates(first.certificates.clone()));
    plan.steps.extend(first.invalid_file.clone().map(|file| Do::SetFileAside(file).into()));
    plan.then_if(request.configures(), Do::WriteSettings(first.settings.clone()));
    plan.then_if(request.now, Do::Start);

    let replaces_cas = request.force && facts.survey.certificates.roots.pins.is_some();
    let Some(past) = facts.survey.own.past.filter(|_| replaces_cas) else { return Ok(plan) };
    let access = format!(
        "a member has already used the existing CAs; if the CAs are overwritten, that member \
         would reject all its clients. To replace the CAs without downtime, run `{}` on a \
         machine with the CA keys",
        CertTask::RotateCas(RotationStep::Start).command(&request.pki_dir)
    );
    plan.harms.push((Harm::Access, access));
    let quorum = "the other members would reject this member's new certificate, so the cluster \
                  would lose a voter";
    plan.harms.extend(past.has_others.then(|| (Harm::Quorum, quorum.to_owned())));
    Ok(plan)
}
