//! Tells by its attached trust that a snapshot is of another cluster.

use std::path::Path;

use etcd_pki::certs::{CertificateInfo, Layout, PublicTrust, Purpose, certificates_in};
use etcd_snapshot::contents::Contents;

/// False if that is not known. After a rotation, the server's chain still leads to the former root.
pub(super) fn is_of_other_cas(snapshot: &Contents, pki_dir: &Path) -> bool {
    let Some(roots) = attached_roots(snapshot) else { return false };
    let chain = certificates_in(&Layout::of(pki_dir).pair(Purpose::Server, "").certificate);
    let has_signed = |root: &CertificateInfo| chain.iter().any(|it| it.is_signed_by(root));
    chain.len() > 1 && !roots.iter().any(has_signed)
}

fn attached_roots(snapshot: &Contents) -> Option<Vec<CertificateInfo>> {
    let trust: PublicTrust = serde_json::from_str(&snapshot.attachments().ok()?.trust?).ok()?;
    CertificateInfo::from_pem("the backup's roots", &trust.roots).ok()
}
