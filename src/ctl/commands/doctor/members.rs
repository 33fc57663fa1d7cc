//! Findings about the members: who works, their links, and where they differ.

use std::collections::BTreeMap;

use super::pods::Pods;
use super::report::{Finding, Report, Severity};
use super::survey::{Probe, Seen, Survey, is_connected, name_of};
use crate::proto::etcdserverpb::Member;
use crate::types::shell::shell_word;
use crate::types::url::Url;

pub(super) const RESTART: &str = "systemctl restart etcd";

pub(super) fn check(survey: &Survey, report: &mut Report) {
    let seen = survey.seen();
    if let Some(failure) = &survey.login_failure {
        report.unchecked(format!("what needs a login, which failed: {failure}"));
    }
    if seen.is_empty() {
        return no_response(survey, report);
    }
    gaps(survey, &seen, report);
    if survey.members.is_empty() {
        without_list(survey, &seen, report);
    } else {
        tolerance(survey, &seen, report);
    }
    links(survey, &seen, report);
    comparisons(&seen, report);
    if survey.members.len() != 1 {
        hashes(survey, &seen, report);
    }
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
    let mut finding = Finding::new(Severity::Critical, "no-response", "No known member responds.")
        .evidence(survey.probes.iter().map(failure));
    if let Some(pods) = &survey.pods {
        finding = pods.explain(finding, pods.own()).remedy("This lists the pods:", pods.list());
    } else {
        finding = finding.advice(
            "Other members may still serve: run this on their machines, or name them in --endpoints.",
        );
        for probe in survey.probes.iter().filter(|probe| !probe.hint.is_empty()) {
            finding = finding.advice(format!("For {}, {}.", probe.endpoint, probe.hint));
        }
    }
    report.add(finding);
    report.unchecked("everything that members report: links, data, disks, quota and certificates");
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

fn no_quorum(survey: &Survey, evidence: impl Iterator<Item = String>) -> Finding {
    let summary = "The cluster has no quorum, and takes no writes.";
    let finding = Finding::new(Severity::Critical, "no-quorum", summary).evidence(evidence);
    if let Some(pods) = &survey.pods {
        return pods.recover(finding);
    }
    finding
        .remedy("Start the members that are down, each on its machine:", RESTART)
        .advice(
            "If they are lost for good, start one that is left once with ETCD_FORCE_NEW_CLUSTER=true. Writes that had not reached it are lost.",
        )
}

fn host(member: &Member) -> String {
    let url = member.peer_ur_ls.first().and_then(|url| Url::parse(url).ok());
    match url {
        Some(url) if url.is_local() => "localhost".to_owned(),
        Some(url) => url.host().to_owned(),
        None => name_of(member),
    }
}

/// Whether messages of the member `id` arrived between the samples, other than the refusals of one
/// that waits to start.
fn has_heard(probe: &Probe, id: u64) -> bool {
    let rises = |name, label| {
        let sample = probe.metrics.with(name, label, &format!("{id:x}"));
        sample.is_some_and(|sample| sample.value > probe.earlier.value_of(sample))
    };
    rises("etcd_network_peer_received_bytes_total", "From")
        && !rises("etcd_network_peer_sent_failures_total", "To")
}

/// A member works if it has a leader, or if it is out of our reach and another hears from it. The
/// connection to one that hangs stays open for a while, so it counts only between followers, which
/// send each other nothing.
fn works(survey: &Survey, seen: &[Seen<'_>], member: &Member) -> bool {
    let is_leader_seen = seen.iter().any(|it| it.probe.metrics.is_set("etcd_server_is_leader"));
    let reaches = |Seen { probe, .. }: &Seen<'_>| {
        let leader = probe.status.as_ref().map_or(0, |status| status.leader);
        probe.has_leader
            && is_connected(&probe.metrics, member.id)
            && (has_heard(probe, member.id) || (!is_leader_seen && has_heard(probe, leader)))
    };
    survey.probe_of(member.id).map_or_else(|| seen.iter().any(reaches), |probe| probe.has_leader)
}

fn tolerance(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    let voters: Vec<&Member> = survey.members.iter().filter(|it| !it.is_learner).collect();
    let working: Vec<_> = voters.iter().filter(|member| works(survey, seen, member)).collect();
    let count = working.len();
    let total = voters.len();
    let needed = voters.len() / 2 + 1;
    let mut hosts = BTreeMap::<String, usize>::new();
    for member in working {
        *hosts.entry(host(member)).or_default() += 1;
    }
    let spare = count.saturating_sub(needed);
    let machines = machines_may_fail(hosts.values().copied().collect(), spare);
    let unit = if survey.pods.is_some() { "pod" } else { "machine" };
    let lead = match machines {
        _ if count < needed => format!("No {unit} may fail, and the quorum is lost"),
        0 => format!("No {unit} may fail now"),
        1 => format!("1 {unit} may fail now"),
        many => format!("{many} {unit}s may fail now"),
    };
    let shared = hosts.iter().filter(|_| machines < spare).max_by_key(|(_, count)| **count);
    let shared = shared.map(|(host, count)| format!("; {count} share the machine {host}"));
    report.headline = format!(
        "{lead} (voting members that work: {count} of {total}; needed: {needed}{}).",
        shared.unwrap_or_default()
    );
    report.tolerance = Some((machines, spare));
    report.checked("members");
    if let Some(pods) = survey.pods.as_ref().filter(|_| machines > 0) {
        report.unchecked(format!("whether pods share a node: `{}` says", pods.list()));
    }
    if count < needed {
        let absent = voters.iter().filter(|member| !works(survey, seen, member));
        report.add(no_quorum(
            survey,
            absent.map(|member| match survey.probe_of(member.id) {
                Some(_) => format!("{} responds, and has no leader", name_of(member)),
                None => format!("{} does not respond", name_of(member)),
            }),
        ));
    }
    for member in &survey.members {
        let severity = Severity::critical_if(spare == 0 && !member.is_learner);
        match (survey.probe_of(member.id), works(survey, seen, member)) {
            (None, false) => report.add(down(survey, member, severity, count >= needed)),
            (None, true) => {
                let name = name_of(member);
                let why = attempts(survey, member).join("; ");
                let why = if why.is_empty() { "it has no client URL yet" } else { &why };
                report.unchecked(format!("the member {name}, which only the others reach: {why}"));
                report.is_incomplete = true;
            }
            (Some(_), false) if count >= needed => report.add(cut_off(survey, member, severity)),
            (Some(_), _) => {}
        }
    }
}

/// How many machines may fail in the worst case, given the working voters on each.
fn machines_may_fail(mut voters: Vec<usize>, spare: usize) -> usize {
    voters.sort_unstable();
    let lost = voters.iter().rev().scan(0, |lost, count| {
        *lost += count;
        Some(*lost)
    });
    lost.take_while(|lost| *lost <= spare).count()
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
        finding.remedy(
            "If the machine is lost, make a token on one that issues, and run `etcd rejoin TOKEN` on a new one:",
            format!("etcd cert token create --role member --name {}{flag}", shell_word(&name)),
        )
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
    for from in seen.iter().filter(|from| !from.probe.metrics.is_empty()) {
        for to in seen.iter().filter(|to| to.id != from.id) {
            report.checked("links");
            if !from.probe.reaches(to.id) {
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

fn hashes(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    let mut hashed = Vec::new();
    for one in seen {
        match &one.probe.hash {
            Some(Ok(hash)) => hashed.push((one, hash)),
            Some(Err(why)) => report.unchecked(format!("the hash of {}: {why}", one.name)),
            None => report.unchecked(format!(
                "the hash of {}: it takes two voting members with small stores; see `etcdctl endpoint hashkv`",
                one.name
            )),
        }
    }
    let [(_, first), _, ..] = hashed.as_slice() else { return };
    if hashed.iter().any(|(_, hash)| hash.compact_revision != first.compact_revision) {
        return report.unchecked("the hashes: the members were at different compactions");
    }
    report.checked("hashes");
    if hashed.iter().all(|(_, hash)| hash.hash == first.hash) {
        return;
    }
    let evidence =
        hashed.iter().map(|(one, hash)| format!("{} has the hash {}", one.name, hash.hash));
    let summary = "The members hold different data at the same revision.";
    let mut finding = Finding::new(Severity::Critical, "data-differs", summary).evidence(evidence);
    let voters = survey.members.iter().filter(|member| !member.is_learner).count();
    let is_majority = |hash: u32| {
        let same = hashed.iter().filter(|(_, other)| other.hash == hash).count();
        voters > 0 && 2 * same > voters
    };
    if hashed.iter().any(|(_, hash)| is_majority(hash.hash)) {
        for (one, _) in hashed.iter().filter(|(_, hash)| !is_majority(hash.hash)) {
            finding = replace(survey, finding, &one.name, one.id);
        }
    } else {
        finding = finding
            .advice("No majority agrees. Save a snapshot of each, and restore the right one.");
    }
    report.add(finding);
}

/// What the members' own comparison has found, also of a member that has stopped for it.
fn comparisons(seen: &[Seen<'_>], report: &mut Report) {
    let differs = |one: &Seen<'_>| {
        let count = one.probe.metrics.value("etcd_rs_peers_with_different_data")?;
        (count > 0.0).then(|| format!("{} differs from {count} of the others", one.name))
    };
    let evidence: Vec<String> = seen.iter().filter_map(differs).collect();
    if !evidence.is_empty() {
        let summary = "The members have found that their data differs.";
        report.add(Finding::new(Severity::Critical, "members-differ", summary).evidence(evidence).advice(
            "A member that differs from a majority stops, and may hold the only copy of some writes: \
             save its store with `etcdutl snapshot save`, and run `etcd rejoin` on its machine. If none \
             has stopped, start the missing members first. See \"Members that differ\" in the manual.",
        ));
    }
}

/// Adds the steps that give a member the data of the others.
pub(super) fn replace(survey: &Survey, finding: Finding, name: &str, id: u64) -> Finding {
    if !survey.has_leader() {
        return finding.advice(format!("Once there is a quorum, {name} can be replaced."));
    }
    if let Some(pods) = &survey.pods {
        // The cluster refuses a removal that costs the quorum, but Kubernetes deletes any volume.
        let seen = survey.seen();
        let voters = survey.members.iter().filter(|it| !it.is_learner);
        let others = voters.clone().filter(|it| it.id != id && works(survey, &seen, it));
        if 2 * others.count() <= voters.count() {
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
        report.checked("versions");
        report.checked("settings");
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

#[cfg(test)]
mod tests {
    use super::machines_may_fail;

    #[test]
    fn the_machines_with_more_voters_are_taken_to_fail_first() {
        assert_eq!(machines_may_fail(vec![1, 1, 1], 1), 1);
        assert_eq!(machines_may_fail(vec![1; 5], 2), 2);
        assert_eq!(machines_may_fail(vec![1, 2, 2], 2), 1);
        assert_eq!(machines_may_fail(vec![1, 2], 1), 0);
        assert_eq!(machines_may_fail(Vec::new(), 0), 0);
    }
}
