//! Whether the members can write their log files and audit logs.

use super::report::Report;
use super::survey::{Seen, Survey};
use etcd_admin::checklist::{Finding, Severity};
use etcd_installation::Advice;

const FAILURES: [(&str, &str); 2] = [
    ("etcd_rs_log_reopen_failing", "could not reopen a log file at its last reload"),
    ("etcd_rs_audit_output_failing", "cannot write its audit log"),
];

pub(super) fn check(survey: &Survey, report: &mut Report) {
    for Seen { name, probe, .. } in survey.seen() {
        let failures = FAILURES.iter().filter(|(metric, _)| probe.metrics.is_set(metric));
        let evidence: Vec<_> = failures.map(|(_, what)| format!("{name} {what}")).collect();
        if evidence.is_empty() {
            continue;
        }
        let finding =
            Finding::new(Severity::Warning, "log-failing", format!("A log of {name} is failing."));
        let text = "The member's own log has the reason. On the member's machine:";
        let finding = match &survey.pods {
            Some(pods) => finding.remedy("The member's own log has the reason:", pods.log(&name)),
            None => finding.advise(text, &Advice::ReadLog, &survey.installation_at(probe)),
        };
        report.add(finding.evidence(evidence).advice(
            "After a rotation, the new file must belong to the user that runs etcd. Fix the \
             cause, and then reload the member.",
        ));
    }
}
