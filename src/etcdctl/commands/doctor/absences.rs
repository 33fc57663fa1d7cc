//! Findings about each member that does not work, or that could not be checked.

use super::issuers::{self, with_token};
use super::judgement::Facts;
use super::members::failure;
use super::pods::Pods;
use super::probe::Port;
use super::quorum::{Presence, Tolerance, host, presence};
use super::report::Report;
use super::survey::{Probe, Survey, name_of};
use etcd_admin::checklist::{Finding, Severity};
use etcd_installation::{Advice, ClientTask, Installation};
use etcd_proto::etcdserverpb::Member;

/// `needs_repair` says that other findings have the steps for this machine's member.
pub(super) fn check(facts: &Facts, needs_repair: bool, tolerance: &Tolerance, report: &mut Report) {
    let survey = &facts.survey;
    let has_quorum = tolerance.has_quorum;
    for member in &survey.members {
        let severity = Severity::critical_if(tolerance.members == 0 && !member.is_learner);
        match presence(survey, member) {
            Presence::Silent if survey.pods.is_none() && facts.handshakes.explains(member) => {}
            Presence::Silent if needs_repair && survey.is_own(member) => {
                let text = "This member is installed on the machine where you ran `etcdctl \
                    doctor`. The other findings in this report say how to repair the member.";
                report.add(down(survey, member, severity).advice(text));
            }
            Presence::Silent => {
                report.add(with_return(survey, down(survey, member, severity), member, has_quorum));
            }
            Presence::Foreign => report.add(foreign(survey, member, severity)),
            Presence::Heard => {
                let name = name_of(member);
                let why = attempts(survey, member).join("; ");
                let why = if why.is_empty() { "the member has no client URL yet" } else { &why };
                report.unchecked(format!(
                    "the member {name}: its peers can reach it, but etcdctl cannot: {why}"
                ));
                report.is_incomplete = true;
            }
            Presence::Leaderless | Presence::Waiting if has_quorum => {
                report.add(if survey.probe_of(member.id).is_some_and(Probe::refuses_histories) {
                    foreign(survey, member, severity)
                } else {
                    cut_off(survey, member, severity)
                });
            }
            Presence::Leaderless | Presence::Waiting | Presence::Serving => {}
        }
    }
}

fn attempts(survey: &Survey, member: &Member) -> Vec<String> {
    let describe = |probe: &Probe| {
        if probe.responds() {
            format!("{} leads to another member", probe.endpoint)
        } else {
            failure(probe)
        }
    };
    survey.probes_at(member).map(describe).collect()
}

/// Where a command for this member is to be run.
fn machine(survey: &Survey, member: &Member) -> String {
    match host(member).as_str() {
        _ if survey.is_own(member) => "this machine".to_owned(),
        "localhost" => format!("the machine of {}", name_of(member)),
        host => format!("the machine of {} ({host})", name_of(member)),
    }
}

fn down(survey: &Survey, member: &Member, severity: Severity) -> Finding {
    let listens = survey.pods.is_none() && survey.probes_at(member).any(|it| it.port == Port::Open);
    let state =
        if listens { "accepts connections, but does not serve requests" } else { "is down" };
    Finding::new(severity, "member-down", format!("The member {} {state}.", name_of(member)))
        .evidence(attempts(survey, member))
        .evidence(
            member
                .name
                .is_empty()
                .then(|| "the member was added to the cluster, but has never started".to_owned()),
        )
}

/// A member can be replaced only while the others have a quorum.
fn with_return(survey: &Survey, finding: Finding, member: &Member, has_quorum: bool) -> Finding {
    if let Some(pods) = &survey.pods {
        let pod = Pods::of_member(member);
        let finding = pods.explain(finding, &pod);
        let text =
            "If the pod's volume is damaged or its node is gone, give the pod an empty volume:";
        return if has_quorum { finding.remedy(text, pods.replace(&pod)) } else { finding };
    }
    let on = survey.installation_of(member);
    let machine = machine(survey, member);
    let finding = if survey.is_in_transition() && !survey.is_own(member) {
        finding
            .advice(
                "If the member has not been taken over, start it with its old unit or command line. \
                 The package's unit may not know its data, and would then bootstrap an empty cluster.",
            )
            .advise(format!("Otherwise, on {machine}:"), &Advice::Restart, &on)
    } else {
        finding.advise(format!("On {machine}:"), &Advice::Restart, &on)
    };
    let finding = finding
        .advice("If the member stays down, read its log, or run `etcdctl doctor` on its machine.");
    if !has_quorum {
        return finding;
    }
    let removal = ClientTask::RemoveMember { id: member.id };
    if member.name.is_empty() {
        return survey.advise_client(
            finding,
            "If you no longer want this member to join, remove it:",
            removal,
        );
    }
    if survey.has_go_members() {
        let text = "If the member's data is lost, remove the member, and then add a new member:";
        return survey.advise_client(finding, text, removal);
    }
    let finding = finding.advise(
        "If the member's data is lost or damaged, rejoin the cluster to get a fresh \
         copy:",
        &Advice::Rejoin,
        &on,
    );
    if issuers::known(survey).is_empty() {
        return finding.advice(
            "If the machine is lost, run `etcd rejoin` on a new machine that has the same \
             settings.",
        );
    }
    if survey.is_in_transition() {
        return finding.advise(
            "If the machine is lost, no other can replace it before the transition to mutual TLS has \
             ended. To see the steps, run on a member that has been taken over:",
            &Advice::ShowTransition,
            &Installation::unknown(),
        );
    }
    let finding = with_token(survey, finding, "If the machine is lost", &member.name, &on);
    if member.is_learner {
        finding.advice(
            "If the member should remain a learner permanently, add --standby when you create \
             its join token.",
        )
    } else {
        finding
    }
}

fn foreign(survey: &Survey, member: &Member, severity: Severity) -> Finding {
    let name = name_of(member);
    let cluster = survey.foreigner_at(member).filter(|id| Some(*id) != survey.cluster);
    let state = if cluster.is_some() {
        "in another cluster"
    } else {
        "with data from a cluster that was bootstrapped or restored separately"
    };
    let summary =
        format!("The member {name} is running {state}, so it does not count towards the quorum.");
    let finding = Finding::new(severity, "member-foreign", summary).evidence(
        cluster.map(|id| format!("the server at the member's URLs has the cluster ID {id:x}")),
    );
    let machine = machine(survey, member);
    if let Some(pods) = &survey.pods {
        pods.explain(finding, &Pods::of_member(member))
    } else if cluster.is_some() {
        finding.advice(format!(
            "That server may have been started as a single-member cluster. \
                Keep clients away from it, and run `etcdctl doctor` on \
                {machine}."
        ))
    } else {
        let text = format!(
            "If the other members have the right data, rejoin on {machine} to replace \
             this member's data with a copy from the cluster:"
        );
        finding.advise(text, &Advice::Rejoin, &survey.installation_of(member))
    }
}

fn cut_off(survey: &Survey, member: &Member, severity: Severity) -> Finding {
    let summary =
        format!("The member {} is running, but is cut off from the leader.", name_of(member));
    let finding = Finding::new(severity, "member-cut-off", summary)
        .evidence(["the member reports no leader, although the rest of the cluster has a leader"
            .to_owned()])
        .advice(format!(
            "Restore the network between the members, unless this member's disk hangs. This \
             member's peer URL is {}.",
            member.peer_ur_ls.join(",")
        ));
    if let Some(pods) = &survey.pods {
        let log = pods.log(&Pods::of_member(member));
        return finding.remedy("The pod's log says why the connections fail:", log);
    }
    let text =
        format!("To see why the connections fail, read the log on {}:", machine(survey, member));
    finding.advise(text, &Advice::ReadLog, &survey.installation_of(member))
}
