//! TLS ends at the proxy, so only its own revocation list keeps a revoked client out.

use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Settings;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_cluster::renewal::TrustUpdater;
use etcd_net::transport::Credentials;
use etcd_pki::certs::Layout;
use etcd_pki::issuer::{IssuerAddress, IssuerError};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Starts the tasks that reload the list, which closes the connections of revoked clients, and that
/// fetch it from the issuers, since no member may be running on this machine.
pub(super) fn keep_current(credentials: &Credentials, supervisor: &Supervisor) {
    let files = credentials.list_files();
    let Some(path) = files.first() else { return };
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
pub(super) fn log(settings: &Settings, credentials: Option<&Credentials>) {
    let towards_members = settings.cluster.tls.as_ref();
    let verifying = settings.tls.as_ref().filter(|tls| tls.verifies_callers()).and(credentials);
    let list = |credentials: &Credentials| {
        credentials.list_files().into_iter().find(|path| path.is_file())
    };
    match verifying.map(list) {
        Some(Some(path)) if Layout::around(&path).issuer().is_file() => tracing::info!(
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
