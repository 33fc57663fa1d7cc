//! The newest backup that the cluster has recorded, whichever machine has made it.

use std::time::Duration;

use super::backups::{MAX_SNAPSHOT_AGE, Source};
use super::clocks::common_lead;
use super::report::Report;
use super::survey::Survey;
use etcd_admin::checklist::{Finding, Severity};
use etcd_archive::moment::display_length;
use etcd_installation::ClientTask;

pub(super) struct LastBackup {
    age: Duration,
    location: String,
    /// Whether the member that has sent it still responds.
    has_member: bool,
}

impl LastBackup {
    /// From the member that has applied the longest log. `now` is this machine's Unix time.
    pub(super) fn of(survey: &Survey, now: f64) -> Option<Self> {
        let seen = survey.seen();
        let samples = seen.iter().filter_map(|it| {
            let sample = it.probe.metrics.all("etcd_rs_last_backup_timestamp_seconds").next()?;
            Some((it.probe.status.as_ref().map(|status| status.raft_applied_index), sample))
        });
        let (_, sample) = samples.max_by_key(|(applied, _)| *applied)?;
        let id = u64::from_str_radix(sample.label("member"), 16).ok()?;
        let member = seen.iter().find(|it| it.id == id);
        let lead = member.and_then(|it| it.probe.clock_lead).unwrap_or_else(|| common_lead(survey));
        Some(Self {
            age: Duration::try_from_secs_f64((now + lead as f64 - sample.value).floor())
                .unwrap_or_default(),
            location: sample.label("location").to_owned(),
            has_member: member.is_some() || survey.members.is_empty(),
        })
    }

    pub(super) fn is_fresh(&self) -> bool {
        self.age <= MAX_SNAPSHOT_AGE
    }

    fn describe(&self) -> String {
        format!("{}, {} old", self.location, display_length(self.age))
    }

    pub(super) fn show(&self, report: &mut Report) {
        report.checked(format!("the cluster's record of its newest backup ({})", self.describe()));
        if !self.has_member {
            report.unchecked(format!(
                "whether the backup {} still exists and is intact",
                self.location
            ));
        }
    }

    /// For a machine without backups of its own. `own` is where it would keep them.
    pub(super) fn judge(&self, survey: &Survey, own: Option<&Source>, report: &mut Report) {
        report
            .unchecked(format!("whether the backup {} still exists and is intact", self.location));
        let summary = if !self.is_fresh() {
            format!("The cluster's newest backup is {} old.", display_length(self.age))
        } else if self.has_member {
            return;
        } else {
            "The cluster's newest backup is from a member that has left the cluster or does \
             not respond."
                .to_owned()
        };
        // From a client's machine it is unknown whether the other members make backups too.
        let severity = Severity::warning_if(own.is_some() || !self.is_fresh());
        let finding = Finding::new(severity, "backup", summary).evidence([self.describe()]);
        let finding = match own {
            Some(source) => source.advise(survey, finding, "Enable backups on this machine:"),
            None => finding
                .advice("Run `etcdctl doctor` on a member's machine to check the backups there."),
        };
        let text =
            "If you now use another backup method, delete the cluster's record of this backup:";
        report.add(survey.advise_client(finding, text, ClientTask::ForgetBackup));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::doctor::survey::Probe;
    use etcd_base::telemetry::metrics::Metrics;

    #[test]
    fn a_record_is_stale_after_26_hours_by_the_clock_that_dated_it() {
        let page = "etcd_server_id{server_id=\"a\"} 1\n\
                    etcd_rs_last_backup_timestamp_seconds{location=\"db1:/b\",member=\"a\"} 0\n";
        for (hours, lead, code) in [(25, 0, 0), (27, 0, 1), (99, -98, 0), (1, 98, 1), (-1, 0, 0)] {
            let probe = Probe {
                metrics: Metrics::parse(page),
                clock_lead: Some(lead * 3600),
                ..Probe::default()
            };
            let survey = Survey { probes: vec![probe], ..Survey::default() };
            let mut report = Report::default();
            LastBackup::of(&survey, f64::from(hours * 3600)).unwrap().judge(
                &survey,
                None,
                &mut report,
            );
            assert_eq!(report.exit_code(), code, "{hours} {lead}");
        }
    }
}
