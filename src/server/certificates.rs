//! Starts the background tasks for TLS certificates: reloading changed files, warning before
//! expiry, and renewal by an issuer.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::hint::Hints;
use super::listeners::Listeners;
use super::service_status::StatusReporter;
use etcd_base::tasks::{Stage, Supervisor, until_tick};
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::clock::unix_time;
use etcd_cluster::renewal;
use etcd_config::Config;
use etcd_consensus::Node;
use etcd_installation::Advice;
use etcd_net::transport::{Credentials, Expiry};

/// New connections check the files too. Polling covers an idle server, and open connections whose
/// certificate is revoked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the tasks if any listener uses TLS, and returns the credentials of all listeners.
pub(super) fn start(
    listeners: &Listeners,
    config: &Config,
    node: &Node,
    reporter: &StatusReporter,
    registry: &Registry,
    supervisor: &Supervisor,
) -> Vec<Credentials> {
    let credentials = listeners.credentials();
    if credentials.is_empty() {
        return credentials;
    }
    let issuers = renewal::start_trust_updates(config, node, &credentials, registry, supervisor);
    let settings = config.clone();
    let has_timer: renewal::HasTimer =
        Arc::new(move || Hints::of_this_process(&settings).is_packaged());
    renewal::start_renewal(config, &issuers, &has_timer, &credentials, registry, supervisor);
    let reporter = reporter.clone();
    let renewed = renewal::renewed_certificates(config);
    let watched = credentials.clone();
    let counters = listeners.counters().clone();
    let stop = supervisor.stop_token(Stage::Maintenance);
    let config = config.clone();
    let remedy = LazyLock::new(move || {
        let hint = Hints::of_this_process(&config).say("to get a new certificate", &Advice::Rejoin);
        hint.map(|hint| format!("; {hint}")).unwrap_or_default()
    });
    supervisor.spawn("certificates", Stage::Maintenance, async move {
        let mut warnings = ExpiryWarnings::default();
        let mut was_expired = false;
        loop {
            counters.update_client_expiry();
            for credential in &watched {
                credential.refresh();
                for warning in warnings.due(&credential.live().expiries, unix_time()) {
                    tracing::warn!("{warning}");
                }
            }
            let expired =
                expired(&watched, &renewed, unix_time()).map(|cause| cause + remedy.as_str());
            if let Some(problem) = expired.as_ref().filter(|_| !was_expired) {
                tracing::error!("{problem}");
            }
            was_expired = expired.is_some();
            reporter.set_problem(expired.or_else(|| issuers.problem()));
            if stop.sleep(until_tick(POLL_INTERVAL)).await {
                return;
            }
        }
    });
    credentials
}

/// The cause if one of the certificates that an issuer renews has expired. The other
/// members then refuse this one, which otherwise looks like a lost quorum.
fn expired(credentials: &[Credentials], renewed: &[PathBuf], now: Duration) -> Option<String> {
    let expiries = credentials.iter().flat_map(|held| held.live().expiries.to_vec());
    let mut expiries = expiries.filter(|one| one.not_after < now.as_secs().cast_signed());
    let file = expiries.find(|one| renewed.contains(&one.file))?.file;
    Some(format!("{} HAS EXPIRED, so clients and peers reject this member", file.display()))
}

/// The number of expiry warnings already logged for each certificate, by file, name and expiry
/// time.
#[derive(Default)]
struct ExpiryWarnings(HashMap<(PathBuf, String, i64), usize>);

impl ExpiryWarnings {
    /// The warnings that have become due. A new certificate yields none, since loading it logged
    /// its state.
    fn due(&mut self, expiries: &[Expiry], now: Duration) -> Vec<String> {
        let now = now.as_secs().cast_signed();
        let mut messages = Vec::new();
        for expiry in expiries {
            let key = (expiry.file.clone(), expiry.name.clone(), expiry.not_after);
            let notices = expiry.notices(now);
            let before = self.0.entry(key).or_insert(notices);
            if *before < notices {
                *before = notices;
                messages.extend(expiry.warning(now));
            }
        }
        // Forget the expiry warnings of certificates that have been replaced.
        self.0.retain(|(file, _, not_after), _| {
            expiries.iter().all(|one| one.file != *file)
                || expiries.iter().any(|one| one.file == *file && one.not_after == *not_after)
        });
        messages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400;

    #[test]
    fn each_expiry_warning_is_logged_once_per_certificate() {
        let expiry = |not_after: i64| Expiry {
            file: "/pki/server.crt".into(),
            kind: "certificate",
            name: "db1".to_owned(),
            // Certificates are backdated by an hour.
            not_before: not_after - 90 * DAY - 3600,
            not_after,
        };
        let mut warnings = ExpiryWarnings::default();
        let mut at = |day: i64, expiry: &Expiry| {
            warnings
                .due(std::slice::from_ref(expiry), Duration::from_secs((day * DAY) as u64))
                .len()
        };
        let first = expiry(1090 * DAY);
        let messages: Vec<usize> = (1000..1093).map(|day| at(day, &first)).collect();
        let days: Vec<i64> = (0..93).filter(|day| messages[*day as usize] > 0).collect();
        assert_eq!(days, [63, 76, 83, 89, 91], "days since its beginning");
        let second = expiry(1180 * DAY);
        assert_eq!((at(1093, &second), at(1153, &second), at(1153, &second)), (0, 1, 0));
    }
}
