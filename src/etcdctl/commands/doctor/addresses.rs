//! Findings about members that are not where the member list says.

use super::issuers::create_token;
use super::probe::MOVED;
use super::quorum::host;
use super::report::Report;
use super::survey::{Probe, Survey, name_of};
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::url::Url;
use etcd_installation::{Advice, Installation};
use etcd_proto::etcdserverpb::Member;

/// The words for a machine that doctor cannot name, because it does not reach the other members.
pub(super) const WITH_NEWEST_DATA: &str =
    "the machine where `etcd recover --dry-run` shows the highest revision";

pub(super) fn check(survey: &Survey, report: &mut Report) {
    if survey.members.len() > 1 {
        report.add_all(survey.members.iter().filter_map(|it| moved(survey, it)));
        report.add_all(loopback(survey));
    }
    if !survey.members.is_empty() {
        report.add_all(survey.probes.iter().filter_map(|it| unlisted(survey, it)));
    }
}

/// Where the members respond, if there are such and none does at a URL of the member list.
pub(super) fn if_all_have_moved(survey: &Survey) -> Option<Vec<String>> {
    let mut evidence = Vec::new();
    for (url, standing) in &survey.standings {
        let member = survey.members.iter().find(|member| member.id == standing.member)?;
        if member.peer_ur_ls.iter().any(|listed| Url::parse(listed).is_ok_and(|it| it == *url)) {
            return None;
        }
        evidence.push(runs_at(member, url));
    }
    (!evidence.is_empty()).then_some(evidence)
}

/// Where members respond that have changed between `http` and `https` before the member list.
pub(super) fn with_other_scheme(survey: &Survey) -> Vec<String> {
    let evidence = survey.standings.iter().filter_map(|(url, standing)| {
        let member = survey.members.iter().find(|member| member.id == standing.member)?;
        let listed = Vec::from_iter(member.peer_ur_ls.iter().filter_map(|it| Url::parse(it).ok()));
        let has_changed =
            !listed.contains(url) && listed.iter().any(|it| it.differs_only_in_tls(url));
        has_changed.then(|| runs_at(member, url))
    });
    evidence.collect()
}

fn runs_at(member: &Member, url: &Url) -> String {
    format!("{} runs at {url}, but is listed at {}", name_of(member), member.peer_ur_ls.join(","))
}

/// Adds the steps for members that have all moved. The recovery runs on `machine`.
pub(super) fn with_recovery(
    survey: &Survey,
    finding: Finding,
    machine: &str,
    on: &Installation,
) -> Finding {
    let has_tokens = survey.here().pki_dir().is_some();
    let first = if has_tokens { "" } else { "put the new peer URLs into each --initial-cluster, " };
    let stop = if on.unit().is_some() { "" } else { "stop the member and " };
    let text = format!(
        "If all members have new addresses, {first}choose {machine}, and {stop}recover the cluster \
         only there:"
    );
    let finding = finding.advise(text, &Advice::Recover, on);
    if !has_tokens {
        return finding.advise(
            "Then, on each other machine:",
            &Advice::Rejoin,
            &survey.elsewhere(),
        );
    }
    let text = "Then create a token there for each other member:".to_owned();
    create_token(survey, finding, text, "NAME", true).advise(
        "Then, on that member's machine:",
        &Advice::RejoinWithToken,
        &survey.elsewhere(),
    )
}

fn moved(survey: &Survey, member: &Member) -> Option<Finding> {
    let probe = survey.probe_of(member.id).filter(|probe| probe.has_moved)?;
    let listed = member.peer_ur_ls.join(",");
    let configured = probe.metrics.with(MOVED, "listed", &listed)?.label("configured");
    let summary = format!(
        "The member {} is running at an address that is not in the member list, so \
            it may be a clone.",
        name_of(member)
    );
    let finding = Finding::new(Severity::Warning, "member-moved", summary)
        .evidence([format!(
            "the member is running at {configured}, but its URL in the member list, {listed}, \
             accepts no connection"
        )])
        .advise(
            "If this server is a clone, stop it permanently. Then run this on the member's \
             original machine:",
            &Advice::Rejoin,
            &survey.elsewhere(),
        );
    Some(finding.advise(
        "If you moved the member on purpose, register the new address from its machine:",
        &Advice::Rejoin,
        &survey.installation_at(probe),
    ))
}

/// Members that share one machine may advertise loopback URLs, each its own.
fn loopback(survey: &Survey) -> Option<Finding> {
    let are_local = |urls: &[String]| {
        !urls.is_empty() && urls.iter().all(|url| Url::parse(url).is_ok_and(|url| url.is_local()))
    };
    let misleads = |member: &&Member| {
        let mut others = survey.members.iter().filter(|other| other.id != member.id);
        are_local(&member.client_ur_ls)
            && others.any(|it| it.client_ur_ls == member.client_ur_ls || host(it) != host(member))
    };
    let describe =
        |it: &Member| format!("{} advertises {}", name_of(it), it.client_ur_ls.join(","));
    let evidence: Vec<String> = survey.members.iter().filter(misleads).map(describe).collect();
    (!evidence.is_empty()).then(|| {
        let summary = "Members advertise only loopback URLs, so remote clients that use the \
            member list cannot reach them.";
        Finding::new(Severity::Note, "advertises-localhost", summary).evidence(evidence).advise(
            "Add each member's address to its --advertise-client-urls and \
                --listen-client-urls. Then restart one member at a time:",
            &Advice::Restart,
            &survey.elsewhere(),
        )
    })
}

fn unlisted(survey: &Survey, probe: &Probe) -> Option<Finding> {
    let id = probe.id().filter(|id| survey.members.iter().all(|member| member.id != *id))?;
    (probe.status.is_some() && !survey.is_foreign(probe)).then(|| {
        let summary = "A server responds but is not in the member list, so its data may be stale.";
        let finding = Finding::new(Severity::Warning, "not-a-member", summary)
            .evidence([format!("{} responds as the member {id:x}", probe.endpoint)]);
        match &survey.pods {
            Some(pods) => pods.explain(finding, "POD"),
            None => finding.advise(
                "Stop that server. To make that server a member again, run this on its machine:",
                &Advice::Rejoin,
                &survey.installation_at(probe),
            ),
        }
    })
}
