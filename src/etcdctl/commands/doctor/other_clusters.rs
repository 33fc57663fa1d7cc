//! Findings about a member whose settings describe a larger cluster than the one that it runs.

use super::report::Report;
use super::service::LocalService;
use super::survey::Survey;
use etcd_admin::checklist::{Finding, Severity};
use etcd_installation::{Advice, Installation};

pub(super) fn check(service: Option<&LocalService>, survey: &Survey, report: &mut Report) {
    let serves = survey.probes.iter().any(|probe| probe.is_here && probe.responds());
    let Some(service) = service.filter(|_| serves && !survey.members.is_empty()) else { return };
    let names = service.unlisted_members(&survey.members).join(", ");
    if names.is_empty() {
        return;
    }
    let named = format!("this machine's --initial-cluster also names {names}");
    let others = survey.foreign_standings.iter().filter(|(_, it)| {
        Some(it.cluster) != survey.cluster
            && it.members.iter().any(|member| member.has_urls(service.peer_urls()))
    });
    let have_data = others.clone().any(|(_, it)| it.position.is_some_and(|at| at.revision > 1));
    let others: Vec<String> = others
        .map(|(url, it)| {
            format!("{url} expects this machine to be a member of the cluster {:x}", it.cluster)
        })
        .collect();
    let own = service.standing(&survey.standings);
    // A removal, a restore or a recovery makes a cluster smaller on purpose.
    let has_shrunk = own.map(|own| {
        !own.removed.is_empty() || own.origin.as_ref().is_some_and(|origin| origin.has_data())
    });
    if survey.members.len() == 1 && (!others.is_empty() || has_shrunk == Some(false)) {
        let summary = "This machine's member runs as a separate single-member cluster, and \
            rejects the peers \
            in its --initial-cluster.";
        let cause = "--initial-cluster applies only at the first start, so this member ignores \
            it: the data directory already holds a single-member cluster";
        // No command takes the only copy of any keys out of service for an empty cluster.
        let is_empty = survey.seen().iter().all(|it| it.probe.revision() == Some(1));
        let on = &if is_empty || have_data { survey.here() } else { Installation::unknown() };
        let keep = "If this member has keys that you need, keep it running, and add the \
            other members to it with empty data directories.";
        let condition = if others.is_empty() {
            "Only if you do not need the data stored on this member, and once the other \
             members are running"
        } else {
            "Only if you want to replace this member's data with the other members' data"
        };
        let finding = Finding::new(Severity::Critical, "other-cluster", summary)
            .evidence([named, cause.to_owned()])
            .evidence(others)
            .advice(keep);
        return report.add(with_rejoin(finding, condition, on));
    }
    if has_shrunk.is_none() {
        report.unchecked(format!(
            "why --initial-cluster includes {names} but the member list does not: the \
             local member does not report whether members were removed"
        ));
        report.is_incomplete |= survey.members.len() == 1;
        return;
    }
    let summary = "The cluster has fewer members than this machine's --initial-cluster lists.";
    let finding = Finding::new(Severity::Note, "members-missing", summary).evidence([named]);
    let text =
        "To bring a missing member back, for example after a recovery, run this on its machine:";
    report.add(finding.advise(text, &Advice::Rejoin, &survey.elsewhere()));
}

/// `etcd rejoin` stops and starts only the member of a unit.
fn with_rejoin(finding: Finding, condition: &str, on: &Installation) -> Finding {
    let effect = "move this member's data to a backup directory; nothing is deleted:";
    if on.unit().is_some() {
        return finding.advise(format!("{condition}, {effect}"), &Advice::Rejoin, on);
    }
    finding
        .advise(format!("{condition}, first:"), &Advice::Stop, on)
        .advise(format!("Then {effect}"), &Advice::Rejoin, on)
        .advise("Then let this member join the other members:", &Advice::Restart, on)
}
