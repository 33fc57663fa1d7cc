//! Findings about the members: who works, their links, and where their settings differ.

use std::collections::BTreeMap;

use super::judgement::checked_on;
use super::pods::Pods;
use super::probe::Port;
use super::quorum::{self, Presence, Tolerance, host, no_quorum, presence};
use super::report::Report;
use super::survey::{Probe, Seen, Survey, name_of};
use etcd_base::types::shell::shell_word;
use etcd_base::types::url::Url;
use etcd_cli::checklist::{Finding, Severity};
use etcd_proto::etcdserverpb::Member;

pub(super) const RESTART: &str = "systemctl restart etcd";

pub(super) fn check(survey: &Survey, report: &mut Report) {
    let seen = survey.seen();
    if let Some(failure) = &survey.login_failure {
        report.unchecked(format!(
            "everything that needs a login, because the login failed: {failure}"
        ));
    }
    if seen.is_empty() {
        report.unchecked(
            "everything that members report: links, data, disks, quota and certificates",
        );
        if survey.members.is_empty() {
            return no_response(survey, report);
        }
    }
    gaps(survey, &seen, report);
    if survey.members.is_empty() {
        without_list(survey, &seen, report);
    } else {
        let tolerance = quorum::check(survey, report);
        absences(survey, &tolerance, report);
        if seen.is_empty() && tolerance.has_quorum {
            report.add(unreached(survey));
        }
    }
    links(survey, &seen, report);
    if seen.len() > 1 {
        differences(survey, &seen, report);
    }
}

fn failure(probe: &Probe) -> String {
    format!("{}: {}", probe.endpoint, probe.failure)
}

fn no_response(survey: &Survey, report: &mut Report) {
    "It is not known how many machines may fail: no known member responds."
        .clone_into(&mut report.headline);
    report.add(unreached(survey));
}

fn unreached(survey: &Survey) -> Finding {
    let mut finding = Finding::new(Severity::Critical, "no-response", "No known member responds.")
        .evidence(survey.probes.iter().map(failure));
    if let Some(pods) = &survey.pods {
        finding = pods.explain(finding, pods.own()).remedy("This lists the pods:", pods.list());
    } else {
        finding = finding.advice(
            "Other members may still serve: run this on their machines, or name them in --endpoints.",
        );
        // The finding about the service says whether it is safe to start.
        let is_explained = |probe: &Probe| probe.is_here && probe.port == Port::Closed;
        for probe in survey.probes.iter().filter(|it| !it.hint.is_empty() && !is_explained(it)) {
            finding = finding.advice(format!("For {}, {}.", probe.endpoint, probe.hint));
        }
    }
    finding
}

/// Lists what the members that respond have withheld, and the endpoints that are no member's.
fn gaps(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    for Seen { name, probe, .. } in seen {
        if probe.status.is_none() {
            report.unchecked(format!("the data, quota and alarms of {name}: {}", probe.failure));
        }
        if probe.metrics.is_empty() {
            report.unchecked(format!(
                "the links, disk, quota, settings and clients of {name}: {}/metrics cannot be read",
                probe.endpoint
            ));
        }
        report.is_incomplete |= probe.status.is_none() || probe.metrics.is_empty();
    }
    for probe in &survey.probes {
        let is_listed = survey.members.iter().any(|it| it.client_ur_ls.contains(&probe.endpoint));
        if survey.is_foreign(probe) {
            report.unchecked(format!("{}, which is in another cluster", probe.endpoint));
            report.is_incomplete = true;
        } else if !probe.responds() && !is_listed {
            report.unchecked(format!("the endpoint {}", failure(probe)));
        }
    }
}

fn without_list(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    "It is not known how many machines may fail: no endpoint lists the members."
        .clone_into(&mut report.headline);
    report.is_incomplete = true;
    report
        .unchecked("the other members: name a voting member, and give --user if it needs a login");
    if !survey.has_leader() {
        report
            .add(no_quorum(survey, seen.iter().map(|seen| format!("{} has no leader", seen.name))));
    }
}

/// Findings about each member that does not work, or could not be checked.
fn absences(survey: &Survey, tolerance: &Tolerance, report: &mut Report) {
    let has_quorum = tolerance.has_quorum;
    for member in &survey.members {
        let severity = Severity::critical_if(tolerance.members == 0 && !member.is_learner);
        match presence(survey, member) {
            Presence::Silent => report.add(down(survey, member, severity, has_quorum)),
            Presence::Heard => {
                let name = name_of(member);
                let why = attempts(survey, member).join("; ");
                let why = if why.is_empty() { "it has no client URL yet" } else { &why };
                report.unchecked(format!("the member {name}, which only the others reach: {why}"));
                report.is_incomplete = true;
            }
            Presence::Leaderless | Presence::Waiting if has_quorum => {
                report.add(cut_off(survey, member, severity));
            }
            Presence::Leaderless | Presence::Waiting | Presence::Serving => {}
        }
    }
}

fn attempts(survey: &Survey, member: &Member) -> Vec<String> {
    let probes = survey.probes.iter().filter(|it| member.client_ur_ls.contains(&it.endpoint));
    let describe = |probe: &Probe| {
        if probe.responds() {
            format!("{} leads to another member", probe.endpoint)
        } else {
            failure(probe)
        }
    };
    probes.map(describe).collect()
}

/// A member can be replaced only while the others have a quorum.
fn down(survey: &Survey, member: &Member, severity: Severity, has_quorum: bool) -> Finding {
    let name = name_of(member);
    let host = host(member);
    let seen = survey.seen();
    let finding = Finding::new(severity, "member-down", format!("The member {name} is down."))
        .evidence(attempts(survey, member))
        .evidence(member.name.is_empty().then(|| "it was added, and has never started".to_owned()));
    if let Some(pods) = &survey.pods {
        let pod = Pods::of_member(member);
        let finding = pods.explain(finding, &pod);
        let text = "If its volume is damaged or its node is gone, give it an empty volume:";
        return if has_quorum { finding.remedy(text, pods.replace(&pod)) } else { finding };
    }
    let text = format!("Start it on {host}. If it stays down, `etcdctl doctor` there says why:");
    let finding = finding.remedy(text, RESTART);
    if !has_quorum {
        return finding;
    }
    let has_issuer =
        seen.iter().any(|it| it.probe.metrics.value("etcd_rs_tls_issuer_up").is_some());
    if has_issuer && !member.name.is_empty() {
        let issues = |it: &Seen<'_>| {
            let issuers = it.probe.metrics.all("etcd_rs_tls_issuer_up");
            issuers
                .filter_map(|it| Url::parse(it.label("issuer")).ok())
                .any(|url| url.host() == host)
        };
        let flag = if seen.iter().any(issues) { " --can-issue" } else { "" };
        let finding = finding.remedy(
            "If the machine is lost, make a token on one that issues, and run `etcd rejoin TOKEN` on a new one:",
            format!("etcd cert token create --role member --name {}{flag}", shell_word(&name)),
        );
        if member.is_learner {
            finding.advice("Add --standby if it is a standby.")
        } else {
            finding
        }
    } else {
        let remove = format!("etcdctl member remove {:x}", member.id);
        finding.remedy("If the machine is lost, remove the member, and then add a new one:", remove)
    }
}

fn cut_off(survey: &Survey, member: &Member, severity: Severity) -> Finding {
    let summary = format!("The member {} runs, but is cut off from the leader.", name_of(member));
    let (whose, log) = match &survey.pods {
        Some(pods) => ("of its pod".to_owned(), pods.log(&Pods::of_member(member))),
        None => (format!("on {}", host(member)), "journalctl -u etcd -p warning -n 20".to_owned()),
    };
    Finding::new(severity, "member-cut-off", summary)
        .evidence(["it reports no leader, while a quorum of the others has one".to_owned()])
        .advice(format!(
            "Let the members reach each other; its peer URL is {}.",
            member.peer_ur_ls.join(",")
        ))
        .remedy(format!("The log {whose} says why they do not:"), log)
}

fn links(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    let mut broken = Vec::new();
    if seen.len() > 1 {
        checked_on(survey, "links", Probe::shows_links, report);
    }
    for from in seen.iter().filter(|from| !from.probe.metrics.is_empty()) {
        for to in seen.iter().filter(|to| to.id != from.id) {
            if !from.probe.shows_links() {
                report.unchecked(format!("the links of {}: it does not show them", from.name));
            } else if !from.probe.reaches(to.id) {
                broken.push(format!("{} has no connection to {}", from.name, to.name));
            }
        }
    }
    if !broken.is_empty() {
        let summary = "Members that run do not reach each other.";
        let finding = Finding::new(Severity::Warning, "link-down", summary).evidence(broken);
        report.add(match &survey.pods {
            Some(pods) => finding.remedy(
                "Check the NetworkPolicies, and the network between their nodes. This lists the nodes:",
                pods.list(),
            ),
            None => finding.remedy(
                "Open the peer ports between them, and check their peer certificates. This lists the peer URLs:",
                "etcdctl member list",
            ),
        });
    }
}

/// Adds the steps that give a member the data of the others.
pub(super) fn replace(survey: &Survey, finding: Finding, name: &str, id: u64) -> Finding {
    if !survey.has_leader() {
        return finding.advice(format!("Once there is a quorum, {name} can be replaced."));
    }
    if let Some(pods) = &survey.pods {
        // The cluster refuses a removal that costs the quorum, but Kubernetes deletes any volume.
        let others = survey.voters().filter(|it| it.id != id && presence(survey, it).has_leader());
        if 2 * others.count() <= survey.voters().count() {
            let text = format!("Once the others are a quorum without {name}, it can be replaced.");
            return finding.advice(text);
        }
        return finding.remedy(format!("Give {name} an empty volume:"), pods.replace(name));
    }
    finding.remedy(format!("Remove {name}:"), format!("etcdctl member remove {id:x}")).advice(
        "Then run `etcd rejoin` on its machine, or add it again with an empty data directory.",
    )
}

pub(super) fn version(probe: &Probe) -> Option<String> {
    let reported = &probe.status.as_ref()?.version;
    Some(match probe.metrics.all("etcd_rs_build_info").next() {
        Some(build) => format!("{} as etcd {reported}", build.label("version")),
        None => format!("etcd {reported}"),
    })
}

/// The settings that should be the same on all members, as far as this one shows them.
fn settings(probe: &Probe) -> Vec<(String, String)> {
    let shown = probe.metrics.all("etcd_rs_setting_info");
    let shown = shown.map(|it| (it.label("setting").to_owned(), it.label("value").to_owned()));
    let quota = probe.metrics.value("etcd_server_quota_backend_bytes");
    shown.chain(quota.map(|bytes| ("quota-backend-bytes".to_owned(), bytes.to_string()))).collect()
}

/// `VALUE on NAME, NAME; VALUE on NAME` if the members have different values.
fn disagreement(values: &[(&str, String)]) -> Option<String> {
    let mut groups = BTreeMap::<&str, Vec<&str>>::new();
    for (name, value) in values {
        groups.entry(value).or_default().push(name);
    }
    let groups: Vec<_> =
        groups.iter().map(|(value, names)| format!("{value} on {}", names.join(", "))).collect();
    (groups.len() > 1).then(|| groups.join("; "))
}

fn differences(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    let mut versions = Vec::new();
    let mut by_setting = BTreeMap::<String, Vec<_>>::new();
    for Seen { name, probe, .. } in seen.iter().filter(|seen| !seen.probe.metrics.is_empty()) {
        versions.extend(version(probe).map(|version| (name.as_str(), version)));
        for (setting, value) in settings(probe) {
            by_setting.entry(setting).or_default().push((name.as_str(), value));
        }
        if probe.setting("election-timeout").is_none() {
            report.unchecked(format!(
                "the settings of {name} other than the quota: it does not show them"
            ));
        }
    }
    if versions.len() > 1 {
        checked_on(survey, "versions", |it| it.status.is_some() && !it.metrics.is_empty(), report);
        checked_on(survey, "settings", |it| it.setting("election-timeout").is_some(), report);
    }
    let advise = |finding: Finding, text: &str| match &survey.pods {
        Some(pods) => pods.finish_rollout(finding),
        None => finding.remedy(text, RESTART),
    };
    if let Some(evidence) = disagreement(&versions) {
        let finding = Finding::new(
            Severity::Warning,
            "versions-differ",
            "The members run different versions.",
        );
        report.add(advise(
            finding.evidence([evidence]),
            "Give all the same release and --emulated-version, and restart one at a time:",
        ));
    }
    let differing = by_setting
        .iter()
        .filter_map(|(setting, values)| Some(format!("--{setting} is {}", disagreement(values)?)));
    let differing: Vec<String> = differing.collect();
    if !differing.is_empty() {
        let finding = Finding::new(
            Severity::Warning,
            "settings-differ",
            "The members have different settings.",
        );
        report.add(advise(
            finding.evidence(differing),
            "Give all the same values (`etcd config show` says where each is set), and restart one at a time:",
        ));
    }
}
