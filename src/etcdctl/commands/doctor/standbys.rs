//! How far each standby is behind the voters.

use super::report::Report;
use super::survey::{Probe, Seen, Survey};
use etcd_admin::checklist::{Finding, Severity};
use etcd_proto::etcdserverpb::StatusResponse;

fn revision(status: Option<&StatusResponse>) -> Option<i64> {
    Some(status?.header.as_ref()?.revision)
}

fn is_standby(probe: &Probe) -> bool {
    probe.metrics.is_set("etcd_rs_standby") && probe.status.as_ref().is_some_and(|it| it.is_learner)
}

pub(super) fn check(survey: &Survey, report: &mut Report) {
    let voters = || survey.voters().filter_map(|voter| survey.probe_of(voter.id));
    let led = || voters().filter(|voter| voter.has_leader);
    let newest = led().filter_map(|voter| revision(voter.status.as_ref())).max();
    let earlier = led().filter_map(|voter| revision(voter.earlier_status.as_ref())).min();
    for Seen { name, probe, .. } in survey.seen().iter().filter(|it| is_standby(it.probe)) {
        let (Some(own), Some(newest)) = (revision(probe.status.as_ref()), newest) else {
            report.unchecked(format!(
                "the replication lag of the standby member {name}: no voting member \
                 reports a leader"
            ));
            continue;
        };
        let summary = match newest - own {
            ..=0 => format!("The standby {name} is up to date, at revision {own}."),
            1 => format!("The standby {name} is 1 revision behind, at revision {own}."),
            lag => format!("The standby {name} is {lag} revisions behind, at revision {own}."),
        };
        // Under load the samples differ anyway, since they are not taken at the same instant.
        let is_late =
            probe.earlier_status.is_some() && earlier.is_some_and(|earlier| own < earlier);
        let mut finding = Finding::new(Severity::warning_if(is_late), "standby", summary);
        if is_late {
            finding = finding
                .evidence(["the standby (a permanent learner) is at least one second behind all \
                     voting members"
                    .to_owned()])
                .advice(
                    "A failover to the standby member would lose the writes that it has not \
                     received. Check the standby's disk and the network between the sites.",
                );
        }
        report.add(finding);
    }
}
