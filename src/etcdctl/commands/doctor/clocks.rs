//! Findings about clocks. Raft does not read them, but certificates, tokens and backups do.

use std::time::Duration;

use super::judgement::checked_on;
use super::report::Report;
use super::survey::Survey;
use etcd_admin::checklist::{Finding, Severity};
use etcd_archive::moment::display_length;
use etcd_installation::Advice;

/// Clocks agree if they are fewer seconds apart.
const TOLERANCE: u64 = 60;
const HERE: &str = "this machine";

fn agree(one: i64, other: i64) -> bool {
    one.abs_diff(other) < TOLERANCE
}

/// Each machine, and by how many seconds its clock is ahead of this one's.
fn leads(survey: &Survey) -> Vec<(String, i64)> {
    let seen = survey.seen();
    let is_member = seen
        .iter()
        .any(|it| it.probe.is_here && it.probe.clock_lead.is_some_and(|lead| agree(lead, 0)));
    let members = seen.into_iter().filter_map(|it| Some((it.name, it.probe.clock_lead?)));
    members.chain((!is_member).then(|| (HERE.to_owned(), 0))).collect()
}

/// The lead of the time on which the largest number of machines agree; in a tie, this machine's.
pub(super) fn common_lead(survey: &Survey) -> i64 {
    let leads = leads(survey);
    let leads = leads.iter().map(|(_, lead)| *lead);
    let support = |lead: &i64| leads.clone().filter(|other| agree(*lead, *other)).count();
    leads.clone().chain([0]).max_by_key(support).unwrap_or_default()
}

/// Runs after the check of the issuers, whose findings a wrong clock puts in doubt.
pub(super) fn check(survey: &Survey, report: &mut Report) {
    checked_on(survey, "clocks", |probe| probe.clock_lead.is_some(), report);
    let common = common_lead(survey);
    let (right, wrong): (Vec<_>, Vec<_>) =
        leads(survey).into_iter().partition(|(_, lead)| agree(*lead, common));
    let right: Vec<String> = right.into_iter().map(|(name, _)| name).collect();
    for (name, lead) in &wrong {
        let minutes = (lead.abs_diff(common) + 30) / 60;
        let length = display_length(Duration::from_secs(minutes * 60));
        let side = if *lead > common { "ahead" } else { "behind" };
        let summary = format!("The clock of {name} is {length} {side}.");
        let finding = Finding::new(Severity::Warning, "clock", summary)
            .evidence([format!("the clock was compared with {}", right.join(", "))]);
        report.add(match survey.pods {
            Some(_) => finding.advice(
                "A wrong clock can make certificate checks fail. Correct the clock of the pod's \
                 Kubernetes node.",
            ),
            None => finding.advise(
                "A wrong clock can make certificate checks fail. Correct the \
                    clock of that machine:",
                &Advice::SyncClock,
                &survey.elsewhere(),
            ),
        });
    }
    // A poll also fails if one side takes the other's certificate for expired, or not yet valid.
    let has_stopped = survey.probes.iter().any(|probe| probe.stopped_issuers().next().is_some());
    if !wrong.is_empty() && !has_stopped {
        report.withdraw(
            "issuer-down",
            "issuers",
            "requests to the certificate issuers fail, possibly because of the wrong clock",
        );
    }
}
