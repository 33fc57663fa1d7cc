//! The findings about a `--force-new-cluster` that was not removed.

use super::quorum::before_restart;
use super::report::Report;
use super::service::LocalService;
use super::survey::{Seen, Survey};
use etcd_admin::checklist::{Finding, Severity};
use etcd_installation::{Advice, Installation};

const EFFECT: &str = "removes the other members from the cluster, unless those members have a \
    quorum without this member";

pub(super) fn check(service: Option<&LocalService>, survey: &Survey, report: &mut Report) {
    let forced = service.filter(|it| it.config.as_ref().is_some_and(|it| it.cluster.force_new));
    report.add_all(forced.map(|service| of_service(survey, service)));
    for Seen { name, probe, .. } in survey.seen() {
        let is_reported = probe.is_here && forced.is_some();
        if probe.metrics.is_set("etcd_rs_force_new_cluster") && !is_reported {
            let summary = format!(
                "{name} was started with --force-new-cluster. At startup, this flag {EFFECT}."
            );
            let finding = Finding::new(Severity::Warning, "force-new-cluster", summary);
            report
                .add(with_removal(before_restart(survey, finding), &survey.installation_at(probe)));
        }
    }
}

fn of_service(survey: &Survey, service: &LocalService) -> Finding {
    let summary = format!(
        "This machine's member is configured with --force-new-cluster. At \
        startup, this flag {EFFECT}."
    );
    let mut settings = service.loaded.iter().flat_map(|loaded| &loaded.provenance);
    let origin = settings.find(|it| it.name == "force-new-cluster").map(|it| &it.origin);
    let finding = Finding::new(Severity::Warning, "force-new-cluster", summary)
        .evidence(origin.map(|origin| format!("the flag is set by: {origin}")));
    with_removal(before_restart(survey, finding), &service.installation)
}

fn with_removal(finding: Finding, on: &Installation) -> Finding {
    let unset = Advice::Unset { name: "force-new-cluster" };
    finding
        .advise("Remove the setting on the member's machine:", &unset, on)
        .advice("This warning remains until the member has restarted without --force-new-cluster.")
}
