//! Findings about machines that were removed from the cluster and still have access.

use tokio::time::Instant;

use super::blocking;
use super::judgement::Facts;
use super::report::Report;
use crate::global_flags::CACERT;
use etcd_base::args::Values;
use etcd_base::types::clock::unix_time;
use etcd_base::types::hex::hex;
use etcd_cli::Holdings;
use etcd_cli::checklist::{Finding, Severity};
use etcd_installation::{Advice, RotationStep};
use etcd_pki::certs::{CertificateInfo, Layout, Pki};

const SUBJECT: &str = "certificates of former members";

/// The directory of `etcd cert` from which the trusted CA is taken, if any.
pub(super) fn layout(values: &Values) -> Option<Layout> {
    let root = values.non_empty(&CACERT)?;
    let layout = Layout::around(&std::path::absolute(root).ok()?);
    layout.issuer().is_file().then_some(layout)
}

/// The issuer's records, or why they cannot be read.
pub(super) async fn read(layout: Layout, deadline: Instant) -> Result<Holdings, String> {
    if !layout.has_ca() {
        return Err("run this as root on a machine that can issue".to_owned());
    }
    let read = blocking(deadline, move || Holdings::read(&Pki::open(layout, unix_time())?));
    read.await.ok_or("the records were not read in time")?.map_err(|error| error.to_string())
}

pub(super) fn check(holdings: Result<Holdings, String>, facts: &Facts, report: &mut Report) {
    let members = &facts.survey.members;
    let on = facts.survey.for_certificates();
    let holdings = match holdings {
        Ok(_) if members.is_empty() => return,
        Ok(holdings) => holdings,
        Err(why) => return report.unchecked(format!("{SUBJECT}: {why}")),
    };
    report.checked(format!("{SUBJECT} (that have polled this issuer)"));
    for name in &holdings.exposed_to {
        let summary = format!("{name} has left with the CA keys, and can make any certificate.");
        report.add(Finding::new(Severity::Warning, "ca-exposed", summary).advise(
            "Replace the CAs. This shows what is left to do:",
            &Advice::RotateCas { step: RotationStep::Status },
            &on,
        ));
    }
    let now = unix_time().as_secs().cast_signed();
    for (name, holder) in holdings.former(members) {
        let valid = holdings.unrevoked(&holder).into_iter().filter(|info| info.not_after >= now);
        let mut evidence: Vec<String> = valid
            .map(|info| format!("certificate {} of {:?}", hex(&info.serial), info.name()))
            .collect();
        if evidence.is_empty() {
            continue;
        }
        evidence
            .extend(holdings.evidence_of_ca_keys(&holder).map(|why| format!("the CA keys: {why}")));
        let member = member_name(facts, name, &holdings.unrevoked(&holder));
        let summary = format!("{member} is no longer a member, but still has valid certificates.");
        let text = "If it is to return, as after a recovery, on its machine:";
        let leave = Advice::Leave { member: name.to_owned() };
        report.add(
            Finding::new(Severity::Warning, "former-member", summary)
                .evidence(evidence)
                .advise(text, &Advice::Rejoin, &facts.survey.elsewhere())
                .advise("Only if it is gone for good, revoke them here:", &leave, &on),
        );
    }
}

/// The certificates of a cluster's first machine may have its host name, and not its member's name.
fn member_name<'a>(facts: &'a Facts, name: &'a str, held: &[&CertificateInfo]) -> &'a str {
    let configs = facts.service.iter().filter_map(|(service, _)| service.config.as_ref());
    let mut candidates =
        configs.flat_map(|it| &it.cluster.initial_members).filter(|(member, urls)| {
            let mut hosts = held.iter().flat_map(|info| &info.hosts);
            facts.survey.members.iter().all(|it| it.name != *member)
                && hosts.any(|host| urls.iter().any(|url| !url.is_local() && url.host() == host))
        });
    candidates.next().filter(|_| candidates.next().is_none()).map_or(name, |(member, _)| member)
}
