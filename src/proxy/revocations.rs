//! TLS ends at the proxy, so only its own revocation list keeps a revoked client out.

use std::path::{Path, PathBuf};

use etcd_config::Tls;
use etcd_pki::certs::{Layout, RevocationList, Side};

/// The clients' list in the PKI directory that `trusted` belongs to, if it can be read.
pub(super) fn beside(trusted: &Path) -> Option<PathBuf> {
    let layout = Layout::around(trusted);
    let cas = [layout.ca(Side::Client), layout.root()];
    let is_of_clients = cas.iter().any(|ca| ca.file_name() == trusted.file_name());
    let path = layout.revocations(Side::Client);
    let is_valid =
        || std::fs::read(&path).is_ok_and(|pem| RevocationList::all_from_pem("", &pem).is_ok());
    (is_of_clients && is_valid()).then_some(path)
}

/// Says at the start which list is in force.
pub(super) fn log(towards_clients: Option<&Tls>, towards_members: Option<&Tls>) {
    match towards_clients.filter(|tls| tls.verifies_callers()).map(|tls| &tls.crl_file) {
        Some(Some(path)) => tracing::info!(
            "client-crl-file" = %path.display(),
            "refusing the clients that this file revokes; the members do not send their lists to a proxy"
        ),
        Some(None) => tracing::warn!(
            "this proxy has no revocation list, so it serves revoked clients; name a current copy of \
             the members' list with --client-crl-file"
        ),
        None if towards_members.is_some_and(|tls| tls.cert_file.is_some()) => tracing::warn!(
            "this proxy demands no certificates, so it serves revoked clients and all others; give \
             it --trusted-ca-file and --client-crl-file"
        ),
        None => {}
    }
}
