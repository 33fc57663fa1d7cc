//! Findings about the issuers of certificates, and the advice that needs one.

use std::collections::{BTreeMap, BTreeSet};

use super::judgement::Facts;
use super::probe::{ISSUER_UP, Port};
use super::quorum::{Presence, host, presence};
use super::report::Report;
use super::survey::{Probe, Seen, Survey, name_of};
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::url::Url;
use etcd_installation::{Advice, Certificates, Installation};
use etcd_pki::certs::Layout;
use etcd_pki::issuer::{IssuerAddress, PORT};

/// An issuer that a member cannot use.
struct Outage {
    url: Url,
    evidence: Vec<String>,
    /// The members that have failed to use it.
    pollers: BTreeSet<String>,
    /// What this machine has found at its URLs.
    ports: Vec<Port>,
}

/// The issuers that the members poll, beginning with those that they can use.
pub(super) fn known(survey: &Survey) -> Vec<Url> {
    let samples = survey.seen().into_iter().flat_map(|it| it.probe.metrics.all(ISSUER_UP));
    let mut samples: Vec<_> = samples.collect();
    samples.sort_by_key(|sample| sample.value < 1.0);
    samples.iter().filter_map(|sample| Url::parse(sample.label("issuer")).ok()).collect()
}

/// The number of machines on which the members know an issuer.
pub(super) fn count_machines(survey: &Survey) -> usize {
    let mut machines = BTreeSet::new();
    for Seen { name, probe, .. } in survey.seen() {
        let urls =
            probe.metrics.all(ISSUER_UP).filter_map(|it| Url::parse(it.label("issuer")).ok());
        machines.extend(urls.map(|url| machine_of(survey, &url, &name)));
    }
    machines.len()
}

fn if_unusual(url: &Url) -> Option<String> {
    (url.port() != Some(PORT)).then(|| url.to_string())
}

/// Adds the command that makes a member's token. This machine's paths hold only if it issues.
pub(super) fn create_token(
    survey: &Survey,
    finding: Finding,
    text: String,
    member: &str,
    can_issue: bool,
) -> Finding {
    let on = survey.for_certificates();
    let issues = matches!(on.certificates(), Certificates::Ours(dir) if Layout::of(&dir).has_ca());
    let on = if issues || on.is_packaged() { on } else { Installation::unknown() };
    let issuer = known(survey).first().and_then(if_unusual);
    finding.advise(text, &Advice::CreateToken { member: member.to_owned(), can_issue, issuer }, &on)
}

/// Adds the two steps that give the machine of the member `name` new certificates.
pub(super) fn with_token(
    survey: &Survey,
    finding: Finding,
    condition: &str,
    name: &str,
    on: &Installation,
) -> Finding {
    let member = survey.members.iter().find(|member| member.name == name);
    let can_issue = member.is_some_and(|it| known(survey).iter().any(|url| url.host() == host(it)));
    let text = format!("{condition}, create a token on a machine that runs a certificate issuer:");
    // A member whose name is unknown is called by its host or its ID.
    let is_label =
        member.is_none() && (name.is_empty() || name.parse::<std::net::IpAddr>().is_ok());
    let finding =
        create_token(survey, finding, text, if is_label { "NAME" } else { name }, can_issue);
    finding.advise(
        format!("Then run this on the machine that will run {name}:"),
        &Advice::RejoinWithToken,
        on,
    )
}

/// The member on an issuer's machine. One may know its own issuer by a loopback address.
fn machine_of(survey: &Survey, issuer: &Url, poller: &str) -> String {
    if issuer.is_local() {
        let is_shared = survey.members.iter().filter(|it| host(it) == "localhost").count() > 1;
        return if is_shared { issuer.authority.clone() } else { poller.to_owned() };
    }
    let serves_as = |id| {
        let certificate = survey.probe_of(id).and_then(|probe| probe.certificate.as_ref());
        certificate.is_some_and(|it| it.hosts.iter().any(|host| host == issuer.host()))
    };
    let member = survey.members.iter().find(|member| host(member) == issuer.host());
    let member = member.or_else(|| survey.members.iter().find(|member| serves_as(member.id)));
    member.map_or_else(|| issuer.host().to_owned(), name_of)
}

/// Whether `etcd cert renew` can do the work of an issuer that nothing here would start.
fn is_optional(survey: &Survey, on: &Installation) -> bool {
    let Certificates::Ours(dir) = on.certificates() else { return false };
    let layout = Layout::of(&dir);
    let address = IssuerAddress::read(&layout.issuer()).ok().flatten();
    survey.members.len() == 1
        && !on.is_packaged()
        && !on.has_unit("etcd-issuer.service")
        && address.is_some_and(|address| address.is_optional(&layout))
}

pub(super) fn check(facts: &Facts, report: &mut Report) {
    let survey = &facts.survey;
    let seen = survey.seen();
    let mut outages = BTreeMap::<String, Outage>::new();
    let mut users = BTreeMap::<String, BTreeSet<&String>>::new();
    let mut is_any_up = false;
    for Seen { name, probe, .. } in &seen {
        for sample in probe.metrics.all(ISSUER_UP) {
            report.checked("issuers of certificates (as last seen by the members)");
            let issuer = sample.label("issuer");
            let Ok(url) = Url::parse(issuer) else { continue };
            let has_stopped = |it: &Probe| it.stopped_issuers().any(|url| url == issuer);
            let evidence = if has_stopped(probe) {
                format!("nothing listens at {issuer}")
            } else if sample.value < 1.0 {
                format!(
                    "{name} could not use the certificate issuer {issuer} on the last \
                     attempt"
                )
            } else {
                is_any_up |= url.is_local() || !seen.iter().any(|it| has_stopped(it.probe));
                users.entry(machine_of(survey, &url, name)).or_default().insert(name);
                continue;
            };
            let outage = outages.entry(machine_of(survey, &url, name));
            let (failures, pollers, ports) = Default::default();
            let outage = outage.or_insert(Outage { url, evidence: failures, pollers, ports });
            outage.pollers.insert(name.clone());
            outage.evidence.push(evidence);
            let tried = probe.issuers.iter().filter(|(url, _)| url == issuer);
            outage.ports.extend(tried.map(|(_, port)| *port));
        }
    }
    for (machine, outage) in outages {
        let is_open = outage.ports.contains(&Port::Open);
        report.add(
            if is_open && users.get(&machine).is_some_and(|it| it.len() > outage.pollers.len()) {
                cut_off(survey, &machine, outage)
            } else if is_open {
                unusable(survey, &machine, outage, is_any_up && is_rotating(facts))
            } else {
                stopped(survey, &machine, outage, is_any_up)
            },
        );
    }
}

fn stopped(survey: &Survey, machine: &str, outage: Outage, is_any_up: bool) -> Finding {
    let start = Advice::StartIssuer { listen: if_unusual(&outage.url) };
    let on = match survey.members.iter().find(|member| member.name == machine) {
        Some(_) if survey.members.len() == 1 => survey.for_certificates(),
        Some(member) => survey.installation_of(member),
        None => survey.elsewhere(),
    };
    if is_optional(survey, &on) {
        let summary =
            "No certificate issuer is running, so only the member renews its certificates.";
        return Finding::new(Severity::Note, "renewal", summary)
            .advise(
                "Run this command daily to renew the certificates of clients:",
                &Advice::RenewCertificates,
                &on,
            )
            .advise(
                "Or keep a certificate issuer running, which also lets new machines join:",
                &start,
                &on,
            );
    }
    let effect = if is_any_up { "it renews no certificates" } else { "no issuer is left" };
    let state = if outage.ports.contains(&Port::Closed) { "is down" } else { "is unreachable" };
    let summary = format!("The issuer on {machine} {state}, so {effect}.");
    let finding = Finding::new(Severity::Warning, "issuer-down", summary)
        .evidence(outage.evidence)
        .advise(
            format!(
                "Start the certificate issuer on {machine}; the members notice \
                within ten seconds:"
            ),
            &start,
            &on,
        )
        .advice(
            "If the issuer is already running, open its port in the firewall. \
                If the issuer's machine has just left the cluster, this warning clears \
                within a minute.",
        );
    let member = survey.members.iter().find(|member| member.name == machine);
    if is_any_up && member.is_some_and(|it| presence(survey, it) == Presence::Silent) {
        // `etcd rejoin` brings the CA keys too, and `etcd join` would refuse a member that is down.
        finding.advice(format!(
            "If {machine} was lost or reinstalled, follow the finding about that member, \
             which also brings its issuer back."
        ))
    } else if is_any_up {
        with_ca_keys(
            survey,
            finding,
            "If the certificate issuer's machine or the CAs were replaced",
            machine,
        )
    } else {
        finding.advice("If every issuer is lost, see `etcd cert recover --help`.")
    }
}

/// Members trust the old and the new root until the replacement is finished.
fn is_rotating(facts: &Facts) -> bool {
    let trusts_two =
        |it: &Seen<'_>| it.probe.metrics.value("etcd_rs_tls_trusted_roots") > Some(1.0);
    matches!(&facts.ca_keys, Some(Ok(keys)) if keys.is_rotating())
        || facts.survey.seen().iter().any(trusts_two)
}

/// Most members can use the issuer, so the cause is with the others.
fn cut_off(survey: &Survey, machine: &str, outage: Outage) -> Finding {
    let names = Vec::from_iter(outage.pollers.iter().map(String::as_str)).join(" and ");
    let summary = format!("The issuer on {machine} works, but {names} cannot use it.");
    let finding = Finding::new(Severity::Warning, "issuer-down", summary).evidence(outage.evidence);
    let mut finding = finding.advice(format!(
        "If the issuer or {names} has just started, wait ten seconds. Otherwise, open the issuer's \
         port in the firewall for {names}."
    ));
    for member in survey.members.iter().filter(|it| outage.pollers.contains(&it.name)) {
        let condition = format!("If {} was away while the CAs were replaced", member.name);
        finding =
            with_token(survey, finding, &condition, &member.name, &survey.installation_of(member));
    }
    finding
}

/// New CA keys stay on the machine that has made them, so the other issuers cannot sign.
fn unusable(survey: &Survey, machine: &str, outage: Outage, awaits_keys: bool) -> Finding {
    let (finding, condition) = if awaits_keys {
        let summary =
            format!("The issuer on {machine} is running, but is waiting for the new CA keys.");
        (Finding::new(Severity::Note, "issuer-waits", summary), "Once the CAs are replaced")
    } else {
        let summary = format!("The issuer on {machine} is running, but members cannot use it.");
        let mut finding = Finding::new(Severity::Warning, "issuer-down", summary);
        if survey.members.iter().all(|member| member.name != machine) {
            finding = finding.advice(
                "An issuer stops signing when its member is removed. If no other issuer is left, \
                 bring that member back, or see `etcd cert recover --help`.",
            );
        }
        let text = "If the issuer has just started, wait ten seconds. Otherwise, look \
            for the cause in the members' logs.";
        (finding.advice(text), "If the CAs were replaced")
    };
    with_ca_keys(survey, finding.evidence(outage.evidence), condition, machine)
}

/// Adds the two steps that give a machine the CA keys.
fn with_ca_keys(survey: &Survey, finding: Finding, condition: &str, machine: &str) -> Finding {
    let text = format!("{condition}, create a token on a machine that has the current CA keys:");
    let member = survey.members.iter().find(|member| member.name == machine);
    let on = member.map_or_else(|| survey.elsewhere(), |member| survey.installation_of(member));
    let name = member.map_or("NAME", |member| member.name.as_str());
    let finding = create_token(survey, finding, text, name, true);
    finding.advise(format!("Then, on {machine}:"), &Advice::Join, &on)
}
