//! Findings about where the keys of the CAs are, and about their replacement.

use std::collections::BTreeSet;
use std::path::PathBuf;

use tokio::time::Instant;

use super::blocking;
use super::issuers::{self, create_token};
use super::report::Report;
use super::survey::Survey;
use etcd_admin::cert::copied_ca;
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::clock::unix_time;
use etcd_base::types::url::Url;
use etcd_installation::{Advice, CertTask, RotationStep};
use etcd_pki::certs::{CertError, Layout, Phase, Pki};

/// What a machine that can issue holds.
pub(super) struct CaKeys {
    root_key: Option<PathBuf>,
    phase: Phase,
    /// The directory, if another machine's first start has made its CAs.
    copied: Option<PathBuf>,
}

impl CaKeys {
    pub(super) fn is_rotating(&self) -> bool {
        self.phase != Phase::Settled
    }
}

pub(super) async fn read(layout: Layout, deadline: Instant) -> Result<CaKeys, String> {
    if !layout.has_ca() {
        return Err("run `etcdctl doctor` as root on a machine that has the CA keys".to_owned());
    }
    let read = blocking(deadline, move || -> Result<CaKeys, CertError> {
        let root_key = Some(layout.root_key()).filter(|path| path.is_file());
        let copied = copied_ca::is_copied(&layout).then(|| layout.dir().to_owned());
        Ok(CaKeys { root_key, copied, phase: Pki::open(layout, unix_time())?.trusted()?.phase })
    });
    read.await.ok_or("the CA files could not be read in time")?.map_err(|error| error.to_string())
}

pub(super) fn check(keys: Option<&Result<CaKeys, String>>, survey: &Survey, report: &mut Report) {
    report.add_all(sole_issuer(survey));
    let keys = match keys {
        Some(Ok(keys)) => keys,
        Some(Err(why)) => return report.unchecked(format!("the CA keys: {why}")),
        None => return,
    };
    report.checked("this machine's CA keys");
    if let Some(dir) = &keys.copied {
        let summary =
            "The CAs were created on another machine, and every clone of it has their keys.";
        let finding = Finding::new(Severity::Warning, "ca-exposed", summary)
            .evidence(["etcd first started on a machine with another machine ID".to_owned()]);
        let text = "Create new CAs. Clients then need new certificates:";
        report.add(finding.remedy(text, CertTask::ReplaceCas.command(dir)).advise(
            "Then:",
            &Advice::Restart,
            &survey.for_certificates(),
        ));
    }
    if let Some(path) = &keys.root_key {
        let summary = "The key of the root CA is still on this machine.";
        let finding = Finding::new(Severity::Note, "root-key", summary);
        report.add(finding.evidence([format!("the key is in {}", path.display())]).advice(
            "Move the root CA's private key to a safe place off this machine. You need \
             that key to recover lost CAs, but not to renew certificates.",
        ));
    }
    let finish = RotationStep::Finish;
    let repeat = "If the CA rotation was interrupted, run this command on the machine where you \
        started the rotation:";
    let (text, step) = match keys.phase {
        Phase::Settled => return,
        Phase::Trusting => (repeat, RotationStep::Start),
        Phase::Reissuing => ("Once all clients have new certificates, drop the old CAs:", finish),
        Phase::Finishing => (repeat, finish),
    };
    let severity = Severity::warning_if(keys.phase != Phase::Reissuing);
    let summary = "The CA rotation is unfinished, so the old CAs are still trusted.";
    let finding = Finding::new(severity, "ca-rotation", summary);
    let phase = format!("the rotation is in the phase {}", keys.phase.as_str());
    report.add(finding.evidence([phase]).advise(
        text,
        &Advice::RotateCas { step },
        &survey.for_certificates(),
    ));
}

fn sole_issuer(survey: &Survey) -> Option<Finding> {
    let seen = survey.seen();
    let mut urls = issuers::known(survey);
    // A member may know its own issuer by a loopback address, and the others know it by another.
    if !urls.iter().all(Url::is_local) {
        urls.retain(|url| !url.is_local());
    }
    let issuers: BTreeSet<String> = urls.iter().map(ToString::to_string).collect();
    (seen.len() > 1 && issuers::count_machines(survey) == 1).then(|| {
        let summary = "Only one machine has the CA keys. If that machine is lost, \
            certificates can no longer be renewed.";
        let finding = Finding::new(Severity::Note, "sole-issuer", summary).evidence(
            issuers
                .iter()
                .map(|url| format!("the only certificate issuer known to the members is {url}")),
        );
        let text = "To add a second issuer, create a token on the current issuer's machine. \
            Replace NAME with the member that will run the second issuer:"
            .to_owned();
        create_token(survey, finding, text, "NAME", true).advise(
            "Then, on that member's machine:",
            &Advice::Join,
            &survey.elsewhere(),
        )
    })
}
