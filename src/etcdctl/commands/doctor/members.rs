//! Findings about the members: who works, their links, and where their settings differ.

use std::collections::BTreeMap;

use super::absences;
use super::judgement::{Facts, checked_on};
use super::probe::Port;
use super::quorum::{self, no_quorum, presence};
use super::report::Report;
use super::survey::{Probe, Seen, Survey};
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::shell::shell_path;
use etcd_config::Policy;
use etcd_config::policy::Item;
use etcd_installation::{Advice, ClientTask};

/// `needs_repair` says that other findings have the steps for this machine's member.
pub(super) fn check(facts: &Facts, needs_repair: bool, report: &mut Report) {
    let survey = &facts.survey;
    let seen = survey.seen();
    if let Some(failure) = &survey.login_failure {
        report.unchecked(format!(
            "all checks that need authentication, because the login failed: {failure}"
        ));
    }
    if seen.is_empty() {
        report.unchecked("the members' peer links, data, disks, quota and certificates");
        if survey.members.is_empty() {
            return no_response(facts, report);
        }
    }
    gaps(survey, &seen, report);
    report.add_all(dead_endpoints(survey, &seen));
    if survey.members.is_empty() {
        without_list(survey, &seen, report);
    } else {
        let tolerance = quorum::check(survey, report);
        absences::check(facts, needs_repair, &tolerance, report);
        if seen.is_empty() && tolerance.has_quorum {
            match flags_to_pass(facts) {
                Some(flags) => report.unchecked(format!(
                    "the client ports, which reject a client without these flags: etcdctl doctor \
                     {flags}"
                )),
                None => report.add(unreached(facts)),
            }
            report.is_incomplete = true;
        }
    }
    links(survey, &seen, report);
    if seen.len() > 1 {
        differences(survey, &seen, report);
    }
}

pub(super) fn failure(probe: &Probe) -> String {
    format!("{}: {}", probe.endpoint, probe.failure)
}

fn no_response(facts: &Facts, report: &mut Report) {
    "The cluster's fault tolerance is unknown: no known member responds."
        .clone_into(&mut report.headline);
    report.add(unreached(facts));
}

/// What doctor lacks for a member on this machine that listens, and has certificates of another CA.
fn flags_to_pass(Facts { survey, service, .. }: &Facts) -> Option<String> {
    let config = service.as_ref()?.0.config.as_ref()?;
    let url = config.member.advertise_client_urls.iter().find(|url| url.scheme.is_tls())?;
    let has_reacted = survey.probes.iter().any(|probe| probe.is_here && probe.has_reacted);
    let ca = config.client_tls.trusted_ca_file.as_deref();
    (has_reacted && !survey.connection.has_certificate()).then(|| match ca {
        Some(ca) => format!("--endpoints={url} --cacert={} --cert=CERT --key=KEY", shell_path(ca)),
        None => format!("--endpoints={url} --cacert=CA"),
    })
}

fn unreached(Facts { survey, joining, rivals, .. }: &Facts) -> Finding {
    let mut finding = Finding::new(Severity::Critical, "no-response", "No known member responds.")
        .evidence(survey.probes.iter().map(failure));
    if let Some(pods) = &survey.pods {
        finding = pods.explain(finding, pods.own()).remedy("This lists the pods:", pods.list());
    } else {
        finding = finding.advice(
            "Other members may still be running: run `etcdctl doctor` on their \
                machines, or list them in --endpoints.",
        );
        // The finding about the service says whether it is safe to start.
        let is_explained = |probe: &Probe| {
            let is_closed = (probe.is_here || joining.is_some()) && probe.port == Port::Closed;
            is_closed || (probe.is_here && !rivals.is_empty())
        };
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
                "the peer links, disk, quota, settings and clients of {name}: \
                 the page {}/metrics cannot be read",
                probe.endpoint
            ));
        }
        report.is_incomplete |= probe.status.is_none() || probe.metrics.is_empty();
    }
    for probe in &survey.probes {
        let is_listed = survey.members.iter().any(|it| it.client_ur_ls.contains(&probe.endpoint));
        if survey.is_foreign(probe) {
            report.unchecked(format!(
                "the endpoint {}, which belongs to another cluster or was restored separately",
                probe.endpoint
            ));
            report.is_incomplete = true;
        } else if !probe.responds() && !is_listed {
            report.unchecked(format!("the endpoint {}", failure(probe)));
        }
    }
}

fn without_list(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    "The cluster's fault tolerance is unknown: no endpoint returned the member list."
        .clone_into(&mut report.headline);
    report.is_incomplete = true;
    report.unchecked(
        "the other members: to check them, include a voting member in --endpoints, \
         and pass --user if authentication is enabled",
    );
    if !survey.has_leader() {
        report
            .add(no_quorum(survey, seen.iter().map(|seen| format!("{} has no leader", seen.name))));
    }
}

/// The caller's endpoints that do not respond, unless they are those of a member that is missing.
fn dead_endpoints(survey: &Survey, seen: &[Seen<'_>]) -> Option<Finding> {
    let is_explained = |probe: &Probe| {
        let mut missing = survey.members.iter().filter(|it| survey.probe_of(it.id).is_none());
        missing.any(|it| {
            it.client_ur_ls.contains(&probe.endpoint) || (probe.is_here && survey.is_own(it))
        })
    };
    let dead = survey.probes.iter().filter(|it| it.is_given && !it.responds() && !is_explained(it));
    let evidence: Vec<String> = dead.map(failure).collect();
    (!evidence.is_empty() && !seen.is_empty()).then(|| {
        let summary = "An endpoint does not respond, so clients that use it wait or fail.";
        let finding = Finding::new(Severity::Warning, "endpoint-down", summary).evidence(evidence);
        let text = "Correct the endpoint, or remove it from --endpoints. To list the \
            members' client URLs:";
        survey.advise_client(finding, text, ClientTask::ListMembers)
    })
}

fn links(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    let mut broken = Vec::new();
    if seen.len() > 1 {
        checked_on(survey, "links", Probe::shows_links, report);
    }
    for from in seen.iter().filter(|from| !from.probe.metrics.is_empty()) {
        for to in seen.iter().filter(|to| to.id != from.id) {
            if !from.probe.shows_links() {
                report.unchecked(format!(
                    "the peer links of {}: the member does not report them",
                    from.name
                ));
            } else if !from.probe.reaches(to.id) {
                broken.push(format!("{} has no connection to {}", from.name, to.name));
            }
        }
    }
    if !broken.is_empty() {
        let summary = "Some running members cannot connect to each other.";
        let finding = Finding::new(Severity::Warning, "link-down", summary).evidence(broken);
        report.add(match &survey.pods {
            Some(pods) => finding.remedy(
                "Check the NetworkPolicies and the network between the \
                    members' nodes. To list the nodes:",
                pods.list(),
            ),
            None => survey.advise_client(
                finding,
                "Open the peer ports between the members, and check their \
                    peer certificates. To list the peer URLs:",
                ClientTask::ListMembers,
            ),
        });
    }
}

/// Adds the steps that give a member the data of the others.
pub(super) fn replace(survey: &Survey, finding: Finding, name: &str, id: u64) -> Finding {
    if !survey.has_leader() {
        return finding.advice(format!("You can replace {name} once the cluster has a quorum."));
    }
    if let Some(pods) = &survey.pods {
        // The cluster refuses a removal that costs the quorum, but Kubernetes deletes any volume.
        let others = survey.voters().filter(|it| it.id != id && presence(survey, it).has_leader());
        if 2 * others.count() <= survey.voters().count() {
            let text =
                format!("You can replace {name} once the other members have a quorum without it.");
            return finding.advice(text);
        }
        return finding.remedy(format!("Give {name} an empty volume:"), pods.replace(name));
    }
    // A member that keeps running has not marked its store, so only its removal shows the fault.
    let mut finding =
        survey.advise_client(finding, &format!("Remove {name}:"), ClientTask::RemoveMember { id });
    if survey.has_go_members() {
        return finding.advice("Then add the member again, with an empty data directory.");
    }
    let member = survey.members.iter().find(|member| member.id == id);
    if let Some(member) = member.filter(|_| survey.here().pki_dir().is_some()) {
        let name = member.name.clone();
        let task = ClientTask::AddMember { name, peer_urls: member.peer_ur_ls.clone() };
        finding = survey.advise_client(finding, "Then, on another member, add it again:", task);
    }
    let on =
        survey.probe_of(id).map_or_else(|| survey.elsewhere(), |it| survey.installation_at(it));
    finding.advise("Then, on the member's machine:", &Advice::Rejoin, &on)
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
    let quota = quota.map(|bytes| (Item::Quota.name().to_owned(), bytes.to_string()));
    let key = Policy::presence(probe.is_encrypted());
    shown.chain(quota).chain([(Item::MasterKey.name().to_owned(), key.to_owned())]).collect()
}

/// `VALUE on NAME, NAME; VALUE on NAME` if the members have different values.
pub(super) fn disagreement(values: &[(&str, String)]) -> Option<String> {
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
            report.unchecked(format!("the settings of {name}: the member reports only a quota"));
        } else if probe.setting(Item::AuditOutput.name()).is_none() {
            report.unchecked(format!(
                "the audit settings of {name}: the member does not report them"
            ));
        }
    }
    // A member that has been taken over reports these for the new certificates.
    if survey.is_in_transition() {
        by_setting.remove("client-cert-auth");
        by_setting.remove("peer-client-cert-auth");
    }
    if versions.len() > 1 {
        checked_on(survey, "versions", |it| it.status.is_some() && !it.metrics.is_empty(), report);
        checked_on(survey, "settings", |it| it.setting("election-timeout").is_some(), report);
    }
    let advise = |finding: Finding, text: &str| match &survey.pods {
        Some(pods) => pods.finish_rollout(finding),
        None => quorum::before_restart(survey, finding).advise(
            text,
            &Advice::Restart,
            &survey.elsewhere(),
        ),
    };
    if let Some(evidence) = disagreement(&versions) {
        let finding = Finding::new(
            Severity::Warning,
            "versions-differ",
            "The members run different versions.",
        );
        report.add(advise(
            finding.evidence([evidence]),
            "Use the same release and --emulated-version on all members. Then \
                restart one member at a time:",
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
            "Set the same values on all members (`etcd config show` says \
                where each value comes from). Then restart one member at a time:",
        ));
    }
}
