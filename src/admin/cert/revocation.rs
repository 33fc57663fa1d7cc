//! Gathers the revocations that this machine knows, and reports new ones.

use std::path::Path;

use serde_json::json;

use super::context::timestamp;
use crate::report::Report;
use etcd_base::types::hex::hex;
use etcd_config::Config;
use etcd_installation::CertTask;
use etcd_pki::certs::{CertError, CertificateInfo, Pki, Purpose, Side};
use etcd_storage::datadir::passed_crl_file;

pub(crate) const PROXY_ADVICE: &str = "copy client.crl to each proxy (`etcd grpc-proxy`). You can skip a proxy that reads a member's \
 CRL file directly. A proxy with an issuer.json next to its CRL file downloads the update \
 automatically";

/// Merges the CRLs that this machine's member enforces, including those from other members.
pub(crate) fn merge_revocations(pki: &Pki, config: Option<&Config>) -> Result<(), CertError> {
    let passed = config.iter().flat_map(|config| {
        Side::ALL.map(|side| passed_crl_file(&config.member.data_dir, side.as_str()))
    });
    pki.merge_local_revocations(&passed.collect::<Vec<_>>())
}

/// Reports revoked certificates. `purpose` is `None` for one whose CA has been replaced.
pub(crate) fn show(
    revoked: &[CertificateInfo],
    purpose: impl Fn(&CertificateInfo) -> Option<Purpose>,
    report: &mut Report,
) {
    let mut entries = Vec::new();
    for info in revoked {
        let purpose = purpose(info);
        report.say(format!(
            "revoked   {}  {} {:?}, until {}",
            hex(&info.serial),
            purpose.map_or("certificate of a CA that was replaced, for", Purpose::describe),
            info.name(),
            timestamp(info.not_after)
        ));
        entries.push(json!({
            "serial": hex(&info.serial),
            "name": info.name(),
            "side": purpose.map_or("both", |purpose| purpose.side().as_str()),
        }));
    }
    report.set("revoked", entries.into());
}

/// Reports what a holder still has, which fails the command.
pub(crate) fn show_left(left: &[CertificateInfo], dir: &Path, report: &mut Report) {
    let mut entries = Vec::new();
    for info in left {
        report.code = 1;
        report.warn(not_revoked(info, dir));
        entries.push(json!({ "serial": hex(&info.serial), "name": info.name() }));
    }
    report.set("left", entries.into());
}

pub(crate) fn not_revoked(info: &CertificateInfo, dir: &Path) -> String {
    format!(
        "the {} {:?} is not revoked, although another certificate of the same machine is; if \
         nobody needs the remaining certificate, run on a machine that has the CA keys: {}",
        Purpose::stated_in(info).describe(),
        info.name(),
        CertTask::Revoke { serial: &hex(&info.serial) }.elsewhere(dir)
    )
}
