//! Finds the peer certificate that keeps members apart, by calling them as this machine's member.

use std::time::Duration;

use futures::future::join_all;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout_at};

use super::issuers::{create_token, with_token};
use super::judgement::Facts;
use super::report::Report;
use super::security::HANDSHAKE_FAILURES;
use super::service::LocalService;
use super::survey::{Survey, name_of};
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::url::Url;
use etcd_cluster::startup::peer_credentials;
use etcd_config::MemberFile;
use etcd_installation::{Advice, CertTask, Certificates, Installation};
use etcd_net::transport::{
    CertificateAlert, DialError, HandshakeFailure, VerifyFailure, dial, peer_faults,
};
use etcd_proto::etcdserverpb::Member;

const TIMEOUT: Duration = Duration::from_secs(1);

/// The peer URLs at which a handshake has failed.
#[derive(Default)]
pub(super) struct Handshakes(Vec<(Url, HandshakeFailure)>);

impl Handshakes {
    pub(super) fn is_own_revoked(&self, own: &[Url]) -> bool {
        let revoked = HandshakeFailure::Certificate(CertificateAlert::Revoked);
        let listed = HandshakeFailure::Untrusted(VerifyFailure::Revoked);
        self.0.iter().any(|(url, it)| *it == revoked || (*it == listed && own.contains(url)))
    }

    /// Whether the member runs, and a certificate has ended the handshake with it.
    pub(super) fn explains(&self, member: &Member) -> bool {
        self.0.iter().any(|(url, _)| member.peer_ur_ls.contains(&url.to_string()))
    }
}

/// The URLs to call; none while all members reach each other, and none has refused a peer.
pub(super) fn plan(service: Option<&LocalService>, survey: &Survey) -> Vec<Url> {
    let Some(config) = service.and_then(|it| it.config.as_ref()) else { return Vec::new() };
    let reaches_all = |member: &Member| {
        let mut others = survey.members.iter().filter(|other| other.id != member.id);
        let probe = survey.probe_of(member.id);
        probe.is_some_and(|probe| probe.has_leader && others.all(|it| probe.reaches(it.id)))
    };
    // A link counts as up also if only one side can open it.
    let mut failures = survey.probes.iter().flat_map(|probe| probe.metrics.all(HANDSHAKE_FAILURES));
    let has_refused = failures.any(|it| it.label("listener") == "peer" && it.value > 0.0);
    let mut urls = Vec::new();
    if survey.members.is_empty() {
        let file = config.member.member_file.as_deref();
        let file = file.and_then(|path| MemberFile::read(path).ok()?);
        urls.extend(file.into_iter().flat_map(|file| file.members).flat_map(|it| it.peer_urls));
        if urls.is_empty() {
            let initial = config.cluster.initial_members.iter().flat_map(|(_, urls)| urls);
            urls.extend(initial.map(Url::to_string));
        }
    } else if has_refused || !survey.members.iter().all(reaches_all) {
        urls.extend(survey.members.iter().flat_map(|member| member.peer_ur_ls.clone()));
    }
    urls.iter().filter_map(|url| Url::parse(url).ok()).filter(|url| url.scheme.is_tls()).collect()
}

pub(super) async fn call(
    service: Option<&LocalService>,
    urls: Vec<Url>,
    deadline: Instant,
) -> Handshakes {
    let config = service.and_then(|it| it.config.as_ref()).filter(|_| !urls.is_empty());
    let credentials = config.and_then(|config| peer_credentials(config).ok()?);
    let Some(tls) = credentials.and_then(|it| it.live().client) else {
        return Handshakes::default();
    };
    let deadline = deadline.min(Instant::now() + TIMEOUT);
    let failure = async |url: Url| {
        let error = match dial(&url, Some(&tls)).await {
            // In TLS 1.3 the refusal of a caller's certificate arrives after the handshake.
            Ok(mut connection) => {
                let source = connection.read_u8().await.err()?;
                DialError::Handshake { address: url.authority.clone(), source }
            }
            Err(error) => error,
        };
        let failure = error.handshake()?;
        matches!(failure, HandshakeFailure::Certificate(_) | HandshakeFailure::Untrusted(_))
            .then_some((url, failure))
    };
    let calls = urls.into_iter().map(|url| timeout_at(deadline, failure(url)));
    Handshakes(join_all(calls).await.into_iter().flatten().flatten().collect())
}

pub(super) fn check(facts: &Facts, report: &mut Report) {
    let Facts { survey, handshakes, service: Some((service, found)), .. } = facts else { return };
    let Some(config) = &service.config else { return };
    let mut own = Vec::new();
    let mut is_outnumbered = false;
    for (url, failure) in &handshakes.0 {
        let member = survey.members.iter().find(|it| it.peer_ur_ls.contains(&url.to_string()));
        if let Some(member) = member.filter(|_| has_odd_trust(facts, failure)) {
            report.add(distrustful(survey, member, url));
            continue;
        }
        let HandshakeFailure::Untrusted(why) = failure else {
            own.push(format!("{url} refuses this machine's certificate"));
            continue;
        };
        let evidence = format!("the certificate at {url} {}", describe(why));
        // Without any contact to the cluster, the odd CA is more likely this machine's.
        let has_odd_ca = *why == VerifyFailure::UnknownIssuer
            && !survey.probes.iter().any(|probe| probe.is_here && probe.has_leader)
            && handshakes.0.iter().filter(|(_, other)| other == failure).count() > 1;
        is_outnumbered |= has_odd_ca;
        if has_odd_ca || service.peer_urls().contains(url) {
            own.push(evidence);
        } else {
            let initial = config.cluster.initial_members.iter().find(|(_, it)| it.contains(url));
            let name = initial.map_or(url.host(), |(name, _)| name);
            let name = member.map_or_else(|| name.to_owned(), name_of);
            let on = member.map_or_else(|| survey.elsewhere(), |it| survey.installation_of(it));
            // A member publishes its client URLs when it first serves in a cluster.
            let is_stranger = *why == VerifyFailure::UnknownIssuer
                && member.is_some_and(|it| !it.is_learner && it.client_ur_ls.is_empty());
            report.add(if is_stranger {
                stranger(survey, &name, evidence, &on)
            } else {
                wrong(survey, &name, vec![evidence], &on)
            });
        }
    }
    let has_expired = facts.files.as_ref().is_some_and(|it| !it.expired(facts.now).is_empty());
    if !own.is_empty() && !has_expired {
        let tls = &config.peer_tls;
        own.extend(peer_faults(tls, &config.member.initial_advertise_peer_urls));
        own.extend(
            tls.cert_file.iter().map(|file| format!("the certificate is {}", file.display())),
        );
        own.extend(
            tls.trusted_ca_file.iter().map(|it| format!("the trusted CAs are in {}", it.display())),
        );
        let name = &config.member.name;
        let has_data = found.start.as_ref().is_none_or(|start| start.has_data);
        report.add(if is_outnumbered && has_data {
            outnumbered(survey, name, own, &service.installation)
        } else {
            wrong(survey, name, own, &service.installation)
        });
    }
}

/// Whether a member does not know the CA of this machine's certificate, which a majority accepts.
fn has_odd_trust(facts: &Facts, failure: &HandshakeFailure) -> bool {
    let Facts { survey, handshakes, .. } = facts;
    let accepts = |member: &&Member| {
        !handshakes.explains(member) && survey.probe_of(member.id).is_some_and(|it| it.has_leader)
    };
    *failure == HandshakeFailure::Certificate(CertificateAlert::UnknownCa)
        && 2 * survey.voters().filter(accepts).count() > survey.voters().count()
}

fn distrustful(survey: &Survey, member: &Member, url: &Url) -> Finding {
    let name = name_of(member);
    let summary = format!("{name} does not trust the CA of this machine's peer certificate.");
    Finding::new(Severity::Critical, "peer-certificate", summary)
        .evidence([format!("{url} refuses this machine's certificate, which a majority accepts")])
        .advise(
            format!(
                "Give {name} the same --peer-trusted-ca-file as the other members. Then, on its \
                 machine:"
            ),
            &Advice::Restart,
            &survey.installation_of(member),
        )
}

fn describe(why: &VerifyFailure) -> String {
    match why {
        VerifyFailure::UnknownIssuer => "is from a CA that this machine does not trust".to_owned(),
        VerifyFailure::Expired => "has expired, by this machine's clock".to_owned(),
        VerifyFailure::NotYetValid => "is not valid yet, by this machine's clock".to_owned(),
        VerifyFailure::Name(names) if names.is_empty() => "is for another host".to_owned(),
        VerifyFailure::Name(names) => format!("is only for {}", names.join(", ")),
        VerifyFailure::Revoked => "is revoked".to_owned(),
        VerifyFailure::Other(why) => format!("is refused: {why}"),
    }
}

fn wrong(survey: &Survey, name: &str, evidence: Vec<String>, on: &Installation) -> Finding {
    let summary = format!("The peer certificate of {name} fails verification.");
    let finding = Finding::new(Severity::Critical, "peer-certificate", summary).evidence(evidence);
    with_replacement(survey, finding, None, name, on)
}

fn other_cas(name: &str, evidence: Vec<String>) -> Finding {
    let summary =
        format!("{name} and the other members have peer certificates from different CAs.");
    Finding::new(Severity::Critical, "peer-certificate", summary).evidence(evidence)
}

/// Another machine runs with another CA, at the URL of a founder that has never served here.
fn stranger(survey: &Survey, name: &str, evidence: String, on: &Installation) -> Finding {
    let unused = format!("{name} has never served in this cluster");
    let finding = other_cas(name, vec![evidence, unused]).advice(format!(
        "If this cluster was formed by reinstalled machines, {name} may hold the only copy of the \
         earlier data. Do not wipe it, and run `etcdctl doctor` on its machine."
    ));
    with_replacement(
        survey,
        finding,
        Some(&format!("If {name} has no data that you need")),
        name,
        on,
    )
}

/// This member has data, and several others have another CA. Their data cannot be seen from here.
fn outnumbered(survey: &Survey, name: &str, evidence: Vec<String>, on: &Installation) -> Finding {
    let finding = other_cas(name, evidence)
        .advise(
            format!(
                "If the other machines were reinstalled, they may serve an empty cluster, and \
                 {name} holds the only copy of the data. To keep it, run this on each of them:"
            ),
            &Advice::Stop,
            &survey.elsewhere(),
        )
        .advise(
            format!(
                "Then {}recover the cluster on this machine:",
                if on.unit().is_some() { "" } else { "stop this member, and " }
            ),
            &Advice::Recover,
            on,
        );
    let finding = match on.pki_dir() {
        Some(dir) => {
            let text = "Then create a token here for each other member:".to_owned();
            create_token(survey, finding, text, "NAME", true).remedy(
                "Then run this on that member's machine, and confirm that it leaves its cluster:",
                CertTask::Rejoin { force: true }.command(&dir),
            )
        }
        None => finding.advise(
            "Then give all members certificates from one CA, and on each other machine:",
            &Advice::Rejoin,
            &survey.elsewhere(),
        ),
    };
    with_replacement(
        survey,
        finding,
        Some("Only if the other members still have the data"),
        name,
        on,
    )
}

/// Adds how the member `name` gets another certificate.
fn with_replacement(
    survey: &Survey,
    finding: Finding,
    condition: Option<&str>,
    name: &str,
    on: &Installation,
) -> Finding {
    if matches!(survey.here().certificates(), Certificates::Ours(_)) {
        let condition = condition.unwrap_or("To replace the certificate");
        return with_token(survey, finding, condition, name, on);
    }
    let give = condition.map_or("Give".to_owned(), |condition| format!("{condition}, give"));
    finding
        .advice(format!(
            "{give} {name} a certificate from the same CA as the other members. The certificate \
             must include the host of the peer URL, and allow serverAuth and clientAuth."
        ))
        .advise(format!("Then, on the machine of {name}:"), &Advice::Restart, on)
}
