//! What `etcd join` and `etcd rejoin` print.

use super::Member;
use crate::machine::joined::kept;
use crate::machine::plan::facts::Membership;
use crate::machine::plan::step::MemberStep;
use crate::machine::plan::{Facts, Goal};
use crate::machine::settings::{INITIAL_CLUSTER, INITIAL_STATE, NAME};
use crate::machine::systemctl;
use crate::report::Report;
use etcd_pki::certs::Purpose;
use etcd_pki::issuer::Role;

impl Member<'_> {
    pub(crate) fn report(mut self, goal: Goal, facts: &Facts) -> Report {
        let is_standby = self.wanted().is_ok_and(|config| config.cluster.standby);
        let diagnosis = facts.answers.diagnosis.as_ref();
        if let Some(diagnosis) = diagnosis.filter(|it| !it.repair.is_checked()) {
            if diagnosis.needs_restart {
                self.report.warn(
                    "the member list was not changed; repeat the command when the other members have a quorum",
                );
            }
            let has_started = facts.has_done(MemberStep::AwaitWithoutQuorum);
            self.report.code |= i32::from(diagnosis.needs_restart || !has_started);
        }
        if goal == Goal::Kept {
            self.describe_kept(facts);
        }
        let Self { machine, settings, files, lines, mut report, request, .. } = self;
        report.files(&files, machine.layout.dir());
        if self.has_changed {
            report.set("changed", true.into());
        }
        lines.iter().for_each(|line| report.say(line));
        report.set("done", lines.into());
        report.enrolled(settings.get(NAME).unwrap_or_default(), Role::Member);
        report.set("initial_cluster", settings.get(INITIAL_CLUSTER).into());
        let has_file = !machine.is_foreign || machine.installation.launch.file().is_some();
        report.set("config", has_file.then(|| machine.file.display().to_string()).into());
        if machine.is_managed() && systemctl::is_started() {
            return report;
        }
        let is_prepared = request.token.as_ref().is_some_and(|token| token.prepared.is_some());
        let then = if is_standby {
            "the member remains a non-voting standby (a learner that is never promoted)"
        } else if is_prepared && settings.get(INITIAL_STATE) == Some("new") {
            "the other machines then join the cluster"
        } else {
            "the member is promoted to a voter once it has caught up"
        };
        let start = machine.how_to_start();
        report.next(&[format!("start the member, unless it is already running; {then}:\n{start}")]);
        report
    }

    fn describe_kept(&mut self, facts: &Facts) {
        let has_acted = facts.done.iter().any(|step| !step.describe(self.request).is_empty());
        self.has_changed |= has_acted;
        if let Some(Membership::Intact(intact)) = &facts.answers.membership {
            self.lines.splice(0..0, intact.remark.clone());
        }
        if !has_acted {
            self.lines.push("This machine has joined already; nothing was changed.".to_owned());
        }
        let pairs = [Purpose::Server, Purpose::Peer].map(|it| self.machine.layout.pair(it, ""));
        self.files.extend(pairs.iter().map(kept));
    }

    /// What is left of a command that has failed after it has written certificates.
    pub(crate) fn unfinished(&self) -> String {
        let dir = self.machine.layout.dir().display();
        if self.way.is_none_or(|way| way.repairs) {
            return format!("the new certificates stay in {dir}");
        }
        format!(
            "the join is unfinished; repeat `etcd join` before you start the member. The new keys and \
             certificates stay in {dir}; delete them if you no longer want this machine to join"
        )
    }
}
