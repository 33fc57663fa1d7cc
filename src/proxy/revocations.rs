//! TLS ends at the proxy, so only its own revocation list keeps a revoked client out.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_cluster::renewal::TrustUpdater;
use etcd_config::Tls;
use etcd_net::transport::Credentials;
use etcd_pki::certs::{Layout, Side};
use etcd_pki::issuer::{IssuerAddress, IssuerError};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Adds the machine's shared list to settings that name none.
pub fn with_default_list(tls: Tls) -> Tls {
    let crl_file = tls.crl_file.clone().or_else(|| beside(tls.trusted_ca_file.as_deref()?));
    Tls { crl_file, ..tls }
}

/// The clients' list in the PKI directory that `trusted` belongs to, if it can be read.
fn beside(trusted: &Path) -> Option<PathBuf> {
    let layout = Layout::around(trusted);
    let cas = [layout.ca(Side::Client), layout.root()];
    let is_of_clients = cas.iter().any(|ca| ca.file_name() == trusted.file_name());
    let is_valid = is_of_clients && !layout.revocation_lists(Side::Client).is_empty();
    is_valid.then(|| layout.revocations(Side::Client))
}

/// Starts the tasks that reload the list, which closes the connections of revoked clients, and that
/// fetch it from the issuers, since no member may be running on this machine.
pub(super) fn keep_current(tls: &Tls, credentials: &Credentials, supervisor: &Supervisor) {
    let Some(path) = &tls.crl_file else { return };
    let reloading = reload(credentials.clone());
    supervisor.spawn_until_stop("reload the revocation list", Stage::Maintenance, reloading);
    let following = follow_issuers(Layout::around(path), credentials.clone());
    supervisor.spawn_until_stop("follow the issuers", Stage::Maintenance, following);
}

async fn reload(credentials: Credentials) {
    loop {
        sleep(RELOAD_INTERVAL).await;
        let credentials = credentials.clone();
        let reloaded = spawn_blocking(move || {
            credentials.refresh();
            credentials.write_lists();
        });
        // Both log their own failures.
        let _ = reloaded.await;
    }
}

async fn follow_issuers(layout: Layout, credentials: Credentials) {
    let mut updater = TrustUpdater::anonymous(&layout);
    let error_log = RateLimitedLog::once_in(Duration::MAX);
    loop {
        match poll(&layout, &mut updater, &credentials).await.map_err(|error| error.to_string()) {
            Ok(()) => error_log.reset(),
            Err(error) => error_log.log_text(&error, |_| {
                tracing::warn!(error, "cannot update the revocation list and the trusted CAs");
            }),
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn poll(
    layout: &Layout,
    updater: &mut TrustUpdater,
    credentials: &Credentials,
) -> Result<(), IssuerError> {
    let known = IssuerAddress::read(&layout.issuer())?;
    let Some(known) = known.filter(|known| !known.is_optional(layout)) else { return Ok(()) };
    let poll = updater.poll(&known, known.generation).await?;
    updater.apply(poll, std::slice::from_ref(credentials)).await.map(drop)
}

/// Says at the start which list is in force.
pub(super) fn log(towards_clients: Option<&Tls>, towards_members: Option<&Tls>) {
    match towards_clients.filter(|tls| tls.verifies_callers()).map(|tls| &tls.crl_file) {
        Some(Some(path)) if Layout::around(path).issuer().is_file() => tracing::info!(
            "client-crl-file" = %path.display(),
            "the proxy rejects the client certificates in --client-crl-file, and updates that \
             file automatically from the certificate issuers"
        ),
        Some(Some(path)) => tracing::info!(
            "client-crl-file" = %path.display(),
            "the proxy rejects the client certificates in --client-crl-file, but cannot update \
             that file, because no issuer.json (the addresses of the certificate issuers) is next \
             to it; if no member keeps the revocation list current, replace the list after each \
             revocation"
        ),
        Some(None) => tracing::warn!(
            "this proxy has no revocation list, so it serves revoked clients; specify a current \
             copy of the members' revocation list with --client-crl-file"
        ),
        None if towards_members.is_some_and(|tls| tls.cert_file.is_some()) => tracing::warn!(
            "this proxy accepts any client without a certificate, so it also \
             serves revoked clients; set --trusted-ca-file and --client-crl-file"
        ),
        None => {}
    }
}
