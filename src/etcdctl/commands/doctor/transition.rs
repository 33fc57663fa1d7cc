//! The finding about a cluster that `etcd init` has begun to take over, and the advice to begin that.

use super::probe::Probe;
use super::report::Report;
use super::security::NOT_AFTER;
use super::survey::{Survey, name_of};
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::clock::unix_time;
use etcd_base::types::transition::{OPEN_METRIC, OldExpiry, STALE_METRIC};
use etcd_installation::{Advice, Installation};

impl Probe {
    pub(super) fn is_in_transition(&self) -> bool {
        self.metrics.is_set(OPEN_METRIC)
    }

    /// A clause for each date of the member's old files, and for those that it cannot follow.
    fn old_files(&self) -> Vec<String> {
        let now = unix_time().as_secs().cast_signed();
        let mut clauses = Vec::new();
        for sample in self.metrics.all(NOT_AFTER) {
            let expiry = OldExpiry {
                not_after: sample.value as i64,
                is_ca: sample.label("kind") == OldExpiry::CA,
                file: sample.label("file").into(),
                ..OldExpiry::default()
            };
            if sample.label("kind") == expiry.kind() {
                clauses.push(expiry.describe(now));
            }
        }
        if self.metrics.value(STALE_METRIC).is_some_and(|count| count > 0.0) {
            clauses.push("an old file cannot be used, so its last good copy applies".to_owned());
        }
        clauses
    }
}

impl Survey {
    /// Without a quorum, only this machine's settings can tell.
    pub(super) fn is_in_transition(&self) -> bool {
        self.probes.iter().any(Probe::is_in_transition)
            || self.here().load().is_ok_and(|own| own.config.is_in_transition())
    }

    /// Adds how to move to the built-in CAs, unless the cluster has them or is on its way.
    pub(super) fn advise_takeover(&self, finding: Finding) -> Finding {
        let here = self.here();
        if self.pods.is_some() || here.has_issuer() || self.is_in_transition() {
            return finding;
        }
        let first = if self.has_go_members() {
            "first migrate all members to etcd in Rust, and then "
        } else {
            ""
        };
        let text = format!(
            "To get mutual TLS with certificates that renew themselves, {first}take the cluster over. \
             Its data and settings stay, and its clients keep working meanwhile. Begin on one member:"
        );
        finding.advise(
            text,
            &Advice::TakeOver,
            &if self.has_go_members() { Installation::unknown() } else { here },
        )
    }
}

pub(super) fn check(survey: &Survey, report: &mut Report) {
    if !survey.is_in_transition() {
        return;
    }
    let evidence = survey.members.iter().filter_map(|member| {
        let state = match survey.probe_of(member.id)?.is_in_transition() {
            true => "still accepts the old ways",
            false => "has not been taken over, or has finished already",
        };
        Some(format!("{} {state}", name_of(member)))
    });
    let old_files = survey.members.iter().flat_map(|member| {
        let clauses = survey.probe_of(member.id).map(Probe::old_files).unwrap_or_default();
        clauses.into_iter().map(move |clause| format!("on {}, {clause}", name_of(member)))
    });
    let evidence = evidence.chain(old_files);
    let summary = "The transition to mutual TLS is unfinished, so plaintext or the old CA still gives access.";
    let finding = Finding::new(Severity::Warning, "transition", summary).evidence(evidence);
    let on = Installation::unknown();
    let see = "On a member that has been taken over, see which members and clients are left:";
    let then = "When none is left, run on a member that has the CA keys:";
    report.add(finding.advise(see, &Advice::ShowTransition, &on).advise(
        then,
        &Advice::FinishTransition,
        &on,
    ));
}
