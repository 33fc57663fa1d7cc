//! The finding about peer ports that have TLS and verify nobody. One without TLS is `plaintext`.

use super::report::Report;
use super::survey::{Seen, Survey};
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::url::Url;

pub(super) fn check(survey: &Survey, report: &mut Report) {
    let mut evidence = Vec::new();
    let mut is_public = false;
    for Seen { id, name, probe, .. } in survey.seen() {
        let listed = survey.members.iter().filter(|member| member.id == id);
        let urls = listed.flat_map(|member| &member.peer_ur_ls);
        for url in urls.filter_map(|url| Url::parse(url).ok()).filter(|url| url.scheme.is_tls()) {
            match probe.setting("peer-client-cert-auth") {
                Some("false") => {
                    is_public |= !url.is_local();
                    evidence.push(format!("{name} demands no certificate at {url}"));
                }
                Some(_) => {}
                None => report.unchecked(format!(
                    "whether {name} verifies its peers' certificates: the member does not \
                     report this"
                )),
            }
        }
    }
    if !evidence.is_empty() {
        let summary =
            "A peer port does not verify certificates, so whoever reaches it can act as a member.";
        let finding = Finding::new(Severity::warning_if(is_public), "peers-unverified", summary);
        report.add(survey.advise_takeover(finding.evidence(evidence).advice(
            "Replace --peer-auto-tls with certificates from a single CA on \
                all members, and set --peer-trusted-ca-file to that CA. Until \
                then, let only members reach the peer port.",
        )));
    }
}
