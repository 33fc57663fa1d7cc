//! The finding about a cluster that `etcd init` has begun to take over, and the advice to begin that.

use super::probe::Probe;
use super::report::Report;
use super::survey::{Survey, name_of};
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::transition::OPEN_METRIC;
use etcd_installation::{Advice, Installation};

impl Probe {
    pub(super) fn is_in_transition(&self) -> bool {
        self.metrics.is_set(OPEN_METRIC)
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
