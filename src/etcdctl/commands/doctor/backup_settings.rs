//! Compares the settings of the backup timer that the members report.

use super::judgement::checked_on;
use super::members::disagreement;
use super::report::Report;
use super::survey::{Probe, Survey};
use etcd_admin::checklist::{Finding, Severity};
use etcd_config::Policy;
use etcd_config::policy::Item;

const METRIC: &str = "etcd_rs_backup_setting_info";

fn reports(probe: &Probe) -> bool {
    probe.metrics.value(METRIC).is_some()
}

fn value(probe: &Probe, item: Item) -> &str {
    let sample = probe.metrics.with(METRIC, "setting", item.name());
    sample.map_or(Policy::UNSET, |sample| sample.label("value"))
}

pub(super) fn check(survey: &Survey, report: &mut Report) {
    let seen = survey.seen();
    let (reporting, silent): (Vec<_>, Vec<_>) = seen.iter().partition(|it| reports(it.probe));
    if seen.len() < 2 || (reporting.is_empty() && !survey.here().has_unit(Policy::BACKUP_UNIT)) {
        return;
    }
    for seen in silent {
        report.unchecked(format!(
            "the backup settings of {}: the member does not report these settings",
            seen.name
        ));
    }
    if reporting.len() < 2 {
        return;
    }
    checked_on(survey, "backup settings", reports, report);
    let differing = Item::BACKUPS.into_iter().filter_map(|item| {
        let values =
            reporting.iter().map(|it| (it.name.as_str(), value(it.probe, item).to_owned()));
        Some(format!("{} is {}", item.name(), disagreement(&values.collect::<Vec<_>>())?))
    });
    let differing: Vec<String> = differing.collect();
    if differing.is_empty() {
        return;
    }
    let has_key = |probe: &Probe| value(probe, Item::BackupRecipients) != Policy::UNSET;
    let lacks_key = |it: &Probe| value(it, Item::BackupByDefault) == "true" && !has_key(it);
    let is_unsafe = reporting.iter().any(|it| has_key(it.probe))
        && reporting.iter().any(|it| lacks_key(it.probe));
    let summary = if is_unsafe {
        "Only some of the members have an encryption key for their backups."
    } else {
        "The members have different settings for their backups."
    };
    report.add(
        Finding::new(Severity::warning_if(is_unsafe), "backups-differ", summary)
            .evidence(differing)
            .advice(
                "Set the same values in /etc/etcd/backup.conf on all members. No \
                restart is needed.",
            ),
    );
}
