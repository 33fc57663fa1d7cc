//! The findings about a `--force-new-cluster` that was not removed.

use super::members::RESTART;
use super::report::Report;
use super::service::LocalService;
use super::survey::{Seen, Survey};
use etcd_cli::checklist::{Finding, Severity};

const UNSET: &str = "sed -i '/^ETCD_FORCE_NEW_CLUSTER=/d' /etc/etcd/etcd.conf";

pub(super) fn check(service: Option<&LocalService>, survey: &Survey, report: &mut Report) {
    let forced = service.filter(|it| it.config.as_ref().is_some_and(|it| it.cluster.force_new));
    report.add_all(forced.map(of_service));
    for Seen { name, probe, .. } in survey.seen() {
        let is_reported = probe.is_here && forced.is_some();
        if probe.metrics.is_set("etcd_rs_force_new_cluster") && !is_reported {
            let summary = format!(
                "{name} was started with --force-new-cluster. Another such start while the other members are down removes them."
            );
            report.add(Finding::new(Severity::Warning, "force-new-cluster", summary).advice(
                "Remove the flag, the variable ETCD_FORCE_NEW_CLUSTER or the key in its configuration file. Then restart that member, which reports the setting until then.",
            ));
        }
    }
}

fn of_service(service: &LocalService) -> Finding {
    let summary = "This machine's service has --force-new-cluster, so a start while the other members are down removes them.";
    let mut settings = service.loaded.iter().flat_map(|loaded| &loaded.provenance);
    let origin = settings.find(|it| it.name == "force-new-cluster").map(|it| &it.origin);
    let finding = Finding::new(Severity::Warning, "force-new-cluster", summary)
        .evidence(origin.map(|origin| format!("it is set by: {origin}")));
    let finding = if origin.is_none_or(|origin| origin.starts_with("environment")) {
        finding.remedy("Remove the setting:", UNSET)
    } else {
        finding.remedy(
            "Remove the setting there. If that changes the unit, run:",
            "systemctl daemon-reload",
        )
    };
    finding.remedy("A member that was started with it reports it until a restart:", RESTART)
}
