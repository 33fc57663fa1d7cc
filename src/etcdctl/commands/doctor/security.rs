//! Findings about certificates, their renewal, refused clients and open ports.

use std::time::Duration;

use super::probe::ISSUER_UP;
use super::report::Report;
use super::survey::{Probe, Seen, Survey, name_of};
use etcd_admin::checklist::{Finding, Severity};
use etcd_archive::moment::display_length;
use etcd_base::telemetry::metrics::Sample;
use etcd_base::types::schedule::MAX_NOTICE;
use etcd_base::types::transition::OldExpiry;
use etcd_base::types::url::Url;
use etcd_installation::{Advice, Certificates, ClientTask, Installation, RotationStep};

const DAY: f64 = 86_400.0;
const CLIENT_NOTICE: f64 = 7.0 * DAY;
pub(super) const NOT_AFTER: &str = "etcd_rs_tls_certificate_not_after_timestamp_seconds";
const OVERDUE: &str = "etcd_rs_tls_certificate_overdue_timestamp_seconds";
const PLAINTEXT: &str = "etcd_rs_network_plaintext_listeners";

/// `now` is the Unix time.
pub(super) fn check(survey: &Survey, now: f64, report: &mut Report) {
    let seen = survey.seen();
    if seen.is_empty() {
        return;
    }
    for one in &seen {
        certificates(survey, one, now, report);
    }
    report.add_all(client_certificates(survey, &seen, now));
    refused_clients(survey, &seen, report);
    plaintext(survey, &seen, report);
    authentication(survey, &seen, report);
}

pub(super) fn expiry(left: f64) -> String {
    let length = display_length(Duration::from_secs(left.abs() as u64));
    if left < 0.0 { format!("expired {length} ago") } else { format!("expires in {length}") }
}

fn certificates(
    survey: &Survey,
    Seen { name, probe, .. }: &Seen<'_>,
    now: f64,
    report: &mut Report,
) {
    let files = probe.metrics.all(NOT_AFTER);
    let mut files: Vec<_> =
        files.map(|it| (it.label("file"), it.label("kind"), it.value)).collect();
    if files.is_empty() && probe.url().is_some_and(|url| url.scheme.is_tls()) {
        report.unchecked(format!(
            "the peer certificate and the CAs of {name}: the member does not report them"
        ));
        let served = probe.certificate.as_ref().map(|served| served.not_after as f64);
        files.extend(served.map(|end| (probe.endpoint.as_str(), "certificate", end)));
    }
    if files.is_empty() {
        return;
    }
    report.checked("certificates");
    if probe.metrics.value(ISSUER_UP).is_none() {
        report.unchecked(
            "automatic certificate renewal: for some members, doctor found no certificate \
             issuer (the service that renews certificates)",
        );
    }
    // For a member without that metric, all certificates count as being like the one that it serves.
    let served = probe.certificate.as_ref();
    let usual =
        served.map_or(MAX_NOTICE, |served| served.not_after - served.schedule().overdue_at());
    let cas = files.iter().filter(|(_, kind, _)| *kind == "authority");
    let ends_of_cas: Vec<i64> = cas.map(|(.., end)| *end as i64).collect();
    for (file, kind, end) in files {
        let (what, notice) = match kind {
            "authority" => ("A CA", MAX_NOTICE),
            OldExpiry::CA => ("An old CA", MAX_NOTICE),
            OldExpiry::CERTIFICATE => ("An old certificate", usual),
            "revocations" => ("A revocation list", 0),
            _ => ("A certificate", usual),
        };
        let overdue = probe
            .metrics
            .all(OVERDUE)
            .find(|it| it.label("file") == file && it.label("kind") == kind);
        let notice = overdue.map_or(notice as f64, |at| end - at.value);
        let left = end - now;
        if left < notice {
            let severity = Severity::critical_if(kind != "revocations" && left < notice / 4.0);
            let state = if left < 0.0 { "has expired" } else { "is overdue for renewal" };
            let summary = format!("{what} of {name} {state}.");
            let finding = Finding::new(severity, "certificate", summary);
            let finding = finding.evidence([format!("{file} {}", expiry(left))]);
            // No renewal extends what ends with its CA.
            let cause = if ends_of_cas.contains(&(end as i64)) { "authority" } else { kind };
            let finding = with_renewal(survey, finding, cause, name, probe);
            let is_foreign = kind != "revocations" && probe.metrics.value(ISSUER_UP).is_none();
            report.add(if is_foreign { survey.advise_takeover(finding) } else { finding });
        }
    }
}

/// Adds how to renew a file of the member `name`.
fn with_renewal(
    survey: &Survey,
    finding: Finding,
    kind: &str,
    name: &str,
    probe: &Probe,
) -> Finding {
    let is_beside = survey.members.len() == 1 && probe.url().is_some_and(Url::is_local);
    let on = if is_beside { survey.for_certificates() } else { survey.installation_at(probe) };
    let rotate = |step| Advice::RotateCas { step };
    match (kind, &survey.pods) {
        (OldExpiry::CA | OldExpiry::CERTIFICATE, _) => finding.advise(
            "The clients and members that still use the old CA depend on it. Put a renewed one into \
                that file, or end the transition to mutual TLS. To see who is left:",
            &Advice::ShowTransition,
            &Installation::unknown(),
        ),
        ("revocations", _) => finding.advice(
            "Have the CA sign a new revocation list, and replace the file. A \
                list created by `etcd cert` expires only when its CA expires.",
        ),
        ("authority", Some(_)) => finding.advice(
            "Replace the CA in its Secret, as described in the manual's page \
                on the Helm chart.",
        ),
        ("authority", None) if on.certificates() == Certificates::Foreign => finding.advice(
            "Add a new CA to the trusted CA file on all members and clients. \
                Then replace their certificates, and remove the old CA.",
        ),
        ("authority", None) => {
            let on = survey.for_certificates();
            let start = "Replace the CA. If `etcd cert` created the CA, start the \
                rotation on a machine that has the CA keys and runs the certificate issuer:";
            let finish = "Once all clients have new certificates, drop the old CAs:";
            let finding = finding.advise(start, &rotate(RotationStep::Start), &on);
            finding.advise(finish, &rotate(RotationStep::Finish), &on)
        }
        (_, Some(pods)) => finding.remedy(
            "Renew the certificate in its Secret. With `tls.source: builtin`, \
                the pod renews its own certificate, and its log says why the \
                renewal fails:",
            pods.log(name),
        ),
        (_, None) => finding.advise(
            "Renew the certificate on the member's machine:",
            &Advice::RenewCertificates,
            &on,
        ),
    }
}

/// This is only a note, because a member remembers a client's certificate for a day.
fn client_certificates(survey: &Survey, seen: &[Seen<'_>], now: f64) -> Option<Finding> {
    let name = "etcd_rs_tls_client_certificate_first_not_after_timestamp_seconds";
    let ends = seen.iter().filter_map(|seen| {
        let end = seen.probe.metrics.with(name, "listener", "client")?.value;
        (end > 0.0 && end - now < CLIENT_NOTICE).then(|| {
            format!(
                "a client certificate that was presented to {} {}",
                seen.name,
                expiry(end - now)
            )
        })
    });
    let evidence: Vec<String> = ends.collect();
    (!evidence.is_empty()).then(|| {
        let summary = "A client's certificate expires within a week.";
        let finding =
            Finding::new(Severity::Note, "client-certificate", summary).evidence(evidence);
        if survey.pods.is_some() {
            return finding.advice("Restart the client, so that it reads its renewed Secret.");
        }
        finding
            .advise(
                "On the client's machine:",
                &Advice::RenewCertificates,
                &Installation::unknown(),
            )
            .advice("Then reload the client.")
    })
}

pub(super) const HANDSHAKE_FAILURES: &str = "etcd_rs_tls_handshake_failures_total";

/// What a counter counts, if that is refusals of clients.
fn refusal(sample: &Sample) -> Option<String> {
    let reason = sample.label("reason");
    let code = sample.label("grpc_code");
    match sample.name.as_str() {
        "etcd_rs_client_refusals_total" => Some(format!("requests (reason: {reason})")),
        // Load balancers test a port by connecting and closing.
        HANDSHAKE_FAILURES if !["closed", "io"].contains(&reason) => Some(format!(
            "TLS handshakes on its {} port (reason: {reason})",
            sample.label("listener")
        )),
        "grpc_server_handled_total"
            if sample.label("grpc_service") == "etcdserverpb.KV"
                && ["PermissionDenied", "Unauthenticated", "ResourceExhausted"].contains(&code) =>
        {
            Some(format!("calls of {} with {code}", sample.label("grpc_method")))
        }
        _ => None,
    }
}

fn refused_clients(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    let mut evidence = Vec::new();
    let mut is_ongoing = false;
    for Seen { name, probe, .. } in seen.iter().filter(|seen| !seen.probe.metrics.is_empty()) {
        report.checked("refused clients");
        if probe.earlier.is_empty() {
            report.unchecked(format!(
                "whether {name} is currently rejecting clients: this check needs two samples \
                 of the member's metrics, and only one could be read"
            ));
        }
        // Doctor and the issuers try the new certificates at every member.
        let awaits_takeover = survey.is_in_transition() && !probe.is_in_transition();
        if awaits_takeover {
            report.unchecked(format!(
                "the TLS handshakes that {name} has refused: the transition's own calls cause \
                 some until the member is taken over"
            ));
        }
        let counts = |sample: &&Sample| !awaits_takeover || sample.name != HANDSHAKE_FAILURES;
        for sample in probe.metrics.0.iter().filter(|sample| sample.value > 0.0).filter(counts) {
            let Some(what) = refusal(sample) else { continue };
            let rises = !probe.earlier.is_empty() && sample.value > probe.earlier.value_of(sample);
            let when = if rises { ", and more just now" } else { "" };
            evidence
                .push(format!("{name} has refused {what}: {} since its start{when}", sample.value));
            is_ongoing |= rises;
        }
    }
    if !evidence.is_empty() {
        let summary =
            if is_ongoing { "Clients are being refused." } else { "Clients have been refused." };
        let finding = Finding::new(Severity::warning_if(is_ongoing), "clients-refused", summary);
        let mut finding = finding.evidence(evidence);
        let mut samples =
            seen.iter().flat_map(|it| &it.probe.metrics.0).filter(|it| it.value > 0.0);
        if samples.any(|it| it.label("listener") == "peer" && it.label("reason") == "revoked") {
            finding = finding.advice(
                "A peer with a revoked certificate has tried to connect. If a retired member \
                 is still running, stop it.",
            );
        }
        let text = "Resolve the other findings first. If clients are still rejected, fix \
            each client's \
             settings, role or rate limit. The member's log shows which clients exceed a \
             limit or fail a TLS handshake:";
        let filter = "grep -E 'request refused|refused a request|rate limit|rejected connection'";
        report.add(match &survey.pods {
            Some(pods) => finding.remedy(text, format!("{} | {filter}", pods.log("POD"))),
            None => finding.advise(text, &Advice::ReadLog, &survey.elsewhere()),
        });
    }
}

/// The URLs of a list that other machines can use.
fn public(urls: &[String]) -> impl Iterator<Item = Url> {
    urls.iter().filter_map(|url| Url::parse(url).ok()).filter(|url| !url.is_local())
}

/// The kinds of plaintext listeners that other machines reach. That of metrics serves no data.
fn open_listeners(probe: &Probe) -> impl Iterator<Item = &str> {
    let open = probe.metrics.all(PLAINTEXT).filter(|sample| sample.value > 0.0);
    open.map(|sample| sample.label("listener")).filter(|listener| *listener != "metrics")
}

fn plaintext(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    let mut evidence = Vec::new();
    for member in &survey.members {
        let urls = public(&member.client_ur_ls).chain(public(&member.peer_ur_ls));
        let urls = urls.filter(|url| !url.scheme.is_tls());
        evidence.extend(urls.map(|url| format!("{} advertises {url}", name_of(member))));
    }
    for Seen { name, probe, .. } in seen {
        evidence.extend(
            open_listeners(probe).map(|kind| format!("{name} has a {kind} port without TLS")),
        );
        if !probe.is_ours() {
            report.unchecked(
                "whether members that run the Go etcd have unadvertised ports without TLS",
            );
        }
    }
    report.checked("TLS");
    if !evidence.is_empty() && !survey.is_in_transition() {
        let summary = "Other machines can connect to etcd without TLS.";
        let finding = Finding::new(Severity::Warning, "plaintext", summary).evidence(evidence);
        let here = survey.here();
        report.add(match survey.pods {
            Some(_) => finding.advice(
                "You cannot change tls.source in an installed Helm release. Install a new \
                 release with TLS, and restore the backup archive into the new release. \
                 Until then, set networkPolicy.enabled to restrict access.",
            ),
            None if matches!(
                here.certificates(),
                Certificates::Ours(_) | Certificates::Foreign
            ) =>
            {
                survey.advise_takeover(
                    finding.advice("Listen only on localhost, or change those URLs to https://."),
                )
            }
            None => survey.advise_takeover(finding).advice(
                "Or listen only on localhost, or give each member certificates in its present \
                 settings and change the URLs to https://, as described in the manual's runbook \
                 on weak security.",
            ),
        });
    }
}

fn authentication(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    // The revision of users and roles begins at 1, and authentication needs the user root.
    let has_no_users = |seen: &Seen<'_>| {
        seen.probe.metrics.value("etcd_debugging_auth_revision").is_some_and(|it| it <= 1.0)
    };
    let reported = seen.iter().find_map(|seen| seen.probe.is_auth_enabled);
    let Some(is_enabled) = reported.or(seen.iter().all(has_no_users).then_some(false)) else {
        return report
            .unchecked("whether authentication is enabled: run `etcdctl auth status` to find out");
    };
    report.checked("authentication");
    if is_enabled {
        return;
    }
    let is_open = |seen: &&Seen<'_>| {
        let member = survey.members.iter().find(|member| member.id == seen.id);
        let urls: Vec<Url> = member.iter().flat_map(|it| public(&it.client_ur_ls)).collect();
        let needs_no_certificate = seen.probe.setting("client-cert-auth") == Some("false")
            || seen.probe.client.as_ref().is_some_and(|client| {
                seen.probe.url().is_some_and(|url| url.scheme.is_tls())
                    && !client.shows_certificate()
            });
        urls.iter().any(|url| needs_no_certificate || !url.scheme.is_tls())
            || open_listeners(seen.probe).any(|kind| kind != "peer")
    };
    let open = seen.iter().filter(is_open);
    let open: Vec<String> = open
        .map(|it| format!("{} accepts remote clients that present no certificate", it.name))
        .collect();
    let summary = if open.is_empty() {
        "Authentication is off, so every application may read and write every key."
    } else {
        "Authentication is off, so whoever can connect may change every key, member and user."
    };
    let finding =
        Finding::new(Severity::warning_if(!open.is_empty()), "no-authentication", summary);
    report.add(if open.is_empty() && survey.pods.is_some() {
        finding.advice("To give clients fewer rights, set auth.enabled, auth.roles and auth.users in the chart's values.")
    } else if open.is_empty() {
        finding.advice("To restrict clients, enable authentication as described in the \
            manual's page on users and roles.")
    } else if survey.pods.is_some() {
        finding.evidence(open).advice("Give every client a password, and set auth.enabled and auth.existingSecret in the chart's values.")
    } else {
        let text = "Create a user for every client, and then enable authentication:";
        survey.advise_client(finding.evidence(open), text, ClientTask::EnableAuthentication)
    });
}
