//! What the files of this machine's member show, also when nothing responds: a retirement, expired
//! certificates, and wrong owners.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::issuers::with_token;
use super::judgement::Facts;
use super::report::Report;
use super::security::expiry;
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::files::Account;
use etcd_base::types::clock::unix_time;
use etcd_installation::{Advice, Certificates, Installation, RotationStep};
use etcd_net::transport::Material;
use etcd_pki::certs::{ADMIN, Layout, Purpose, certificates_in};

pub(super) struct MemberFiles {
    installation: Installation,
    pub(super) name: String,
    /// Each certificate file, and the Unix time at which it expires.
    expiries: Vec<(PathBuf, i64)>,
    /// Whether the certificates are ours, and the CA keys are on another machine.
    needs_token: bool,
    /// Whether the certificates are ours, and have expired with their CA.
    has_expired_ca: bool,
    /// Whether the certificates are there without their keys, as `etcd leave` leaves them.
    has_left: bool,
    /// The keys that the member's user cannot read, or that everybody can.
    pub(super) wrong_keys: Vec<PathBuf>,
    pub(super) is_locked_out: bool,
}

impl MemberFiles {
    pub(super) fn read(installation: Installation) -> Self {
        let loaded = installation.load().map(|loaded| loaded.config);
        let mut config = loaded.unwrap_or_else(|_| installation.launch.load_unchecked());
        config.tls.loose_keys = true;
        let ports = [&config.client_tls, &config.peer_tls];
        let paths = |files: [&Option<PathBuf>; 2]| {
            let mut paths: Vec<_> =
                files.into_iter().flatten().map(|file| installation.absolute(file)).collect();
            paths.dedup();
            paths.into_iter()
        };
        let with_expiry = |path: PathBuf| {
            let not_after = certificates_in(&path).first()?.not_after;
            Some((path, not_after))
        };
        let layout = match installation.certificates() {
            Certificates::Ours(dir) => Some(Layout::of(&dir)),
            Certificates::None | Certificates::Foreign | Certificates::Unknown => None,
        };
        let account = installation.user.as_deref().and_then(Account::named);
        // A setting that names another file than the certificate's key gives the user no right to it.
        let keys = ports.map(|tls| {
            let is_wrong = tls
                .key_file
                .as_ref()
                .zip(account)
                .is_some_and(|(key, it)| has_wrong_access(key, it));
            tls.key_file.clone().filter(|_| is_wrong && Material::load(tls, &config.tls).is_ok())
        });

        Self {
            name: config.member.name.clone(),
            expiries: paths(ports.map(|tls| &tls.cert_file)).filter_map(with_expiry).collect(),
            needs_token: layout.as_ref().is_some_and(|layout| !layout.has_ca()),
            has_expired_ca: layout.as_ref().is_some_and(|it| it.has_expired_ca(unix_time())),
            has_left: layout.as_ref().is_some_and(has_left),
            wrong_keys: paths(keys.each_ref()).collect(),
            is_locked_out: Advice::OwnFiles.command(&installation).is_some(),
            installation,
        }
    }

    /// A line for each certificate that has expired by the Unix time `now`.
    pub(super) fn expired(&self, now: f64) -> Vec<String> {
        let left = self.expiries.iter().map(|(path, end)| (path.display(), *end as f64 - now));
        let expired = left.filter(|(_, left)| *left < 0.0);
        expired.map(|(path, left)| format!("{path} {}", expiry(left))).collect()
    }
}

fn has_wrong_access(key: &Path, account: Account) -> bool {
    let Ok(file) = std::fs::metadata(key) else { return false };
    // The user may be in any group but root's.
    let reads_as_group = file.mode() & 0o040 != 0 && (file.gid() != 0 || account.gid == 0);
    let can_read = account.uid == 0 || account.uid == file.uid() || reads_as_group;
    !can_read || file.mode() & 0o007 != 0
}

fn has_left(layout: &Layout) -> bool {
    let pairs = [Purpose::Client, Purpose::Server, Purpose::Peer].map(|it| layout.pair(it, ADMIN));
    layout.pair(Purpose::Peer, "").certificate.exists()
        && !layout.has_ca()
        && pairs.iter().all(|files| files.key.try_exists().is_ok_and(|exists| !exists))
}

/// The whole report for a machine that has left the cluster, or that was shut out from another.
pub(super) fn retirement(facts: &Facts) -> Option<Report> {
    let survey = &facts.survey;
    let files = facts.files.as_ref()?;
    // A member that was removed while it was down still lists itself.
    let is_current = survey.has_leader() || survey.standings.iter().any(|(_, it)| it.has_quorum);
    let is_listed = is_current && survey.members.iter().any(|member| survey.is_own(member));
    let own = facts.service.as_ref().map(|(service, _)| service.peer_urls()).unwrap_or_default();
    if !is_silent(facts) || is_listed {
        return None;
    }
    let evidence = if files.has_left {
        "this machine has certificates but not their private keys; `etcd leave` deletes those keys"
    } else if facts.handshakes.is_own_revoked(own) {
        "the members reject this machine's peer certificate as revoked"
    } else {
        return None;
    };
    let on = &files.installation;
    let summary = "This machine has left the cluster, or its certificate was revoked. Do not \
        start etcd here.";
    let severity = if files.has_left { Severity::Note } else { Severity::Critical };
    let mut finding = Finding::new(severity, "retired", summary).evidence([evidence.to_owned()]);
    if !files.has_left {
        finding = finding.advise("Keep etcd disabled:", &Advice::KeepOff, on);
    }
    let mut report = Report::default();
    "The cluster's fault tolerance is unknown: this machine has left the cluster."
        .clone_into(&mut report.headline);
    report.is_incomplete = true;
    report.unchecked("the health of the cluster: run `etcdctl doctor` on a member's machine");
    report.add(with_token(
        survey,
        finding,
        "Only if you want this machine to be a member again",
        &files.name,
        on,
    ));
    Some(report)
}

fn is_silent(Facts { survey, service, .. }: &Facts) -> bool {
    service.as_ref().map_or(survey.seen().is_empty(), |(_, found)| found.responder.is_none())
}

/// A member that responds reports its certificates itself.
pub(super) fn check(facts @ Facts { files, survey, now, .. }: &Facts, report: &mut Report) {
    let Some(files) = files.as_ref().filter(|_| is_silent(facts)) else { return };
    let expired = files.expired(*now);
    if expired.is_empty() {
        return;
    }
    let summary = "A certificate of the member on this machine has expired.";
    let finding = Finding::new(Severity::Critical, "certificate", summary).evidence(expired);
    let on = &files.installation;
    report.add(if files.has_expired_ca {
        let text = "Its CA has expired too. Unless this machine's clock is wrong, replace the CAs on \
            the one machine that has the root key:";
        let there = if files.needs_token { &on.for_other_machines() } else { on };
        let finding = finding.advise(text, &Advice::RotateCas { step: RotationStep::Start }, there);
        with_token(survey, finding, "If that was done on another machine", &files.name, on)
    } else if files.needs_token {
        with_token(survey, finding, "Unless this machine's clock is wrong", &files.name, on)
    } else {
        let text = "Unless this machine's clock is wrong, renew the certificate:";
        survey.advise_takeover(finding.advise(text, &Advice::RenewCertificates, on))
    });
}
