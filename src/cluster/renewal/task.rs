//! The server's task that renews its certificates at two thirds of their validity, through the
//! issuer named by `issuer.json` in their directory. Without that file nothing is renewed. If an
//! optional issuer does not run, the server signs with the CA keys in that directory.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;

use super::trust_task::LastPoll;
use super::{Renewal, Signer, request_admin};
use etcd_base::tasks::{Backoff, Stage, Supervisor};
use etcd_base::telemetry::metrics::{IntCounterVec, Registry};
use etcd_base::types::clock::unix_time;
use etcd_config::{Config, Tls};
use etcd_net::transport::Credentials;
use etcd_pki::certs::{
    CertError, Files, Layout, Pki, Present, Purpose, Reason, TrustState, Verdict, Wanted,
    own_names, verdict,
};
use etcd_pki::issuer::{IssuerAddress, IssuerError, removal};

/// How often a certificate is reread: it, or its CA, may have been replaced by hand.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Bounds of the backoff after a failed renewal.
const MAX_BACKOFF: Duration = Duration::from_secs(300);
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);

/// Logged when a freshly renewed certificate is already due again.
const IN_VAIN: &str = "the renewed certificate is already due for renewal; compare the clocks of this machine and \
     the certificate issuer, and list the signing CA first in the trusted CA files";

/// Tells whether the package's timer renews this machine's certificates, so that the server never
/// needs to load a CA key. It may block.
pub type HasTimer = Arc<dyn Fn() -> bool + Send + Sync>;

/// A certificate and key, and the issuer that renews them.
struct Renewer {
    files: Files,
    known: IssuerAddress,
    /// Whether this is the administrator's certificate, which a member can always get anew.
    is_admin: bool,
    last_poll: LastPoll,
    /// The names of this machine and of its client URLs, which stay whatever the cluster removes.
    own_hosts: Vec<String>,
    has_timer: HasTimer,
}

/// Starts a renewal task for each configured certificate that has an `issuer.json` in its
/// directory, and for the administrator's certificate beside the peer certificate.
pub fn start_renewal(
    config: &Config,
    last_poll: &LastPoll,
    has_timer: &HasTimer,
    credentials: &[Credentials],
    registry: &Registry,
    supervisor: &Supervisor,
) {
    let count = registry.counter_vec(
        "etcd_rs_tls_certificate_renewals_total",
        "The total number of certificate renewal requests to an issuer, by result.",
        &["result"],
    );
    let admin = admin_pair(config);
    let urls = config.member.advertise_client_urls.iter().chain(&config.member.listen_client_urls);
    let own_hosts: Vec<String> = urls.map(|url| url.host().to_owned()).chain(own_names()).collect();
    for files in pairs(config).into_iter().chain(admin.clone()) {
        let Some(known) = known(&files) else { continue };
        let is_admin = admin.as_ref() == Some(&files);
        let credentials = credentials.to_vec();
        let count = count.clone();
        let renewer = Renewer {
            files,
            known,
            is_admin,
            last_poll: last_poll.clone(),
            own_hosts: own_hosts.clone(),
            has_timer: Arc::clone(has_timer),
        };
        supervisor.spawn_until_stop("renewal", Stage::Maintenance, async move {
            renewer.run(&credentials, &count).await;
        });
    }
}

/// The configured certificates that an issuer renews.
pub fn renewed_certificates(config: &Config) -> Vec<PathBuf> {
    let has_issuer = |files: &Files| Layout::around(&files.certificate).issuer().is_file();
    pairs(config).into_iter().filter(has_issuer).map(|files| files.certificate).collect()
}

/// Completes renewals that were interrupted between writing the key and renaming the certificate.
/// Call this before the TLS files are first loaded.
pub fn complete_interrupted_renewals(config: &Config) {
    for files in pairs(config) {
        if known(&files).is_some()
            && let Err(error) = files.complete()
        {
            let file = files.certificate.display();
            tracing::warn!(%error, certificate = %file, "cannot complete an interrupted certificate renewal");
        }
    }
}

/// The distinct certificate and key pairs that the configuration names.
pub(super) fn pairs(config: &Config) -> Vec<Files> {
    let pair = |certificate: &Option<PathBuf>, key: &Option<PathBuf>| {
        let certificate = certificate.clone()?;
        let key = key.clone()?;
        Some(Files { certificate, key })
    };
    let both = |tls: &Tls| {
        [pair(&tls.cert_file, &tls.key_file), pair(&tls.client_cert_file, &tls.client_key_file)]
    };
    let all = [both(&config.client_tls), both(&config.peer_tls)].into_iter().flatten().flatten();
    let mut found: Vec<Files> = Vec::new();
    for files in all {
        if !found.contains(&files) {
            found.push(files);
        }
    }
    found
}

/// The administrator's certificate of a member that `etcd cert` or the package has set up.
fn admin_pair(config: &Config) -> Option<Files> {
    let layout = Layout::around(config.peer_tls.cert_file.as_ref()?);
    let is_managed = config.member.member_file == Some(layout.member_file());
    (is_managed && pairs(config).contains(&layout.pair(Purpose::Peer, ""))).then(|| layout.admin())
}

/// Reads the `issuer.json` next to a certificate. An invalid file is logged and treated as missing.
fn known(files: &Files) -> Option<IssuerAddress> {
    match IssuerAddress::read(&Layout::around(&files.certificate).issuer()) {
        Ok(known) => known,
        Err(error) => {
            tracing::warn!(%error, "cannot read the certificate issuer's address from issuer.json, so the certificates \
                 next to that file will not be renewed");
            None
        }
    }
}

impl Renewer {
    /// Rereads the issuer's address and pinned root key from disk; a CA rotation changes the key.
    fn known(&self) -> IssuerAddress {
        known(&self.files).unwrap_or_else(|| self.known.clone())
    }

    async fn run(&self, credentials: &[Credentials], count: &IntCounterVec) {
        let file = self.files.certificate.display().to_string();
        let mut backoff = BACKOFF;
        // Whether "still due" was warned of.
        let mut in_vain = false;
        loop {
            let reason = match self.judge() {
                Verdict::Replace(reason) => reason,
                Verdict::Keep { until } => {
                    backoff.reset();
                    in_vain = false;
                    tokio::time::sleep(time_until(until).clamp(MIN_BACKOFF, CHECK_INTERVAL)).await;
                    continue;
                }
            };
            let expiry = Present::read(&self.files).certificate.map_or(0, |info| info.not_after);
            let pause = next_pause(&mut backoff, time_until(expiry));
            match self.renew(&reason).await {
                Ok(signer) => {
                    count.with_label_values(&["success"]).inc();
                    let reason = format!("the old certificate {reason}");
                    tracing::info!(certificate = file, reason, "renewed by {signer}");
                    for held in credentials {
                        // Ignore the result: reloading TLS credentials logs its own errors.
                        let _ = held.reload();
                    }
                    if self.judge().is_keep() {
                        continue;
                    }
                    if !in_vain {
                        tracing::warn!(certificate = file, "{IN_VAIN}");
                    }
                    in_vain = true;
                }
                Err(error) => {
                    count.with_label_values(&["failure"]).inc();
                    tracing::warn!(
                        %error,
                        certificate = file,
                        "next-try-in" = ?pause,
                        "not renewed by the issuer"
                    );
                }
            }
            self.pause(pause).await;
        }
    }

    /// Waits before the next attempt, but no longer than the certificate stays due: root may renew
    /// it meanwhile.
    async fn pause(&self, pause: Duration) {
        let end = tokio::time::Instant::now() + pause;
        while tokio::time::Instant::now() < end && !self.judge().is_keep() {
            tokio::time::sleep_until(end.min(tokio::time::Instant::now() + CHECK_INTERVAL)).await;
        }
    }

    /// Returns who has signed, for the log.
    async fn renew(&self, reason: &Reason) -> Result<&'static str, IssuerError> {
        match self.request(reason).await {
            Err(IssuerError::Unreachable(_)) if self.sign_locally().await? => Ok("the local CA"),
            requested => requested.map(|()| "the issuer"),
        }
    }

    /// Does what `etcd cert renew` would for a certificate that is due or has expired, if nothing
    /// else on this machine does. Returns whether it has signed.
    async fn sign_locally(&self) -> Result<bool, IssuerError> {
        let files = self.files.clone();
        let known = self.known();
        let has_timer = Arc::clone(&self.has_timer);
        let signed = spawn_blocking(move || -> Result<bool, CertError> {
            let layout = Layout::around(&files.certificate);
            if !known.is_optional(&layout) || has_timer() || removal(&layout)?.is_some() {
                return Ok(false);
            }
            let pki = Pki::open(layout, unix_time())?;
            let is_due =
                matches!(pki.judge(&files, &[])?, Verdict::Replace(Reason::Due | Reason::Expired));
            if is_due {
                pki.renew(&files, &[], None)?;
            }
            Ok(is_due)
        });
        Ok(signed.await.map_err(|error| IssuerError::BadResponse(error.to_string()))??)
    }

    async fn request(&self, reason: &Reason) -> Result<(), IssuerError> {
        let known = self.known();
        if self.is_admin && matches!(reason, Reason::Missing | Reason::Expired) {
            return request_admin(&known, &Layout::around(&self.files.certificate)).await;
        }
        let renewal = Renewal {
            signer: Signer::Remote { address: &known, key_type: None },
            trust: self.trust(),
            now: unix_time(),
            force: false,
        };
        renewal.ensure(&self.files, &self.wanted()).await.map(drop)
    }

    fn wanted(&self) -> Wanted {
        let chains = self.last_poll.chains.lock().clone();
        if self.files != Layout::around(&self.files.certificate).pair(Purpose::Server, "") {
            return Wanted { chains, ..Wanted::default() };
        }
        let mut wanted = self.last_poll.server_names.lock().wanted();
        wanted
            .removed_hosts
            .retain(|host| !self.own_hosts.iter().any(|own| own.eq_ignore_ascii_case(host)));
        Wanted { chains, ..wanted }
    }

    /// Without the CRLs: a server can do nothing about a revocation.
    fn trust(&self) -> TrustState {
        TrustState {
            cas: Layout::around(&self.files.certificate).current_cas(),
            ..TrustState::default()
        }
    }

    fn judge(&self) -> Verdict {
        let present = Present::read(&self.files).or_key_elsewhere();
        verdict(&present, &self.wanted(), &self.trust(), unix_time().as_secs().cast_signed())
    }
}

/// Exponential backoff, capped at a tenth of the time `left` so that about ten attempts remain
/// before expiry. An expired certificate is retried without that cap.
fn next_pause(backoff: &mut Backoff, left: Duration) -> Duration {
    let longest = if left.is_zero() { MAX_BACKOFF } else { left / 10 };
    backoff.next_pause().min(longest).max(MIN_BACKOFF)
}

fn time_until(moment: i64) -> Duration {
    Duration::from_secs(moment.max(0).cast_unsigned()).saturating_sub(unix_time())
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_pki::certs::Leaf;

    #[test]
    fn backoff_grows_but_leaves_ten_attempts_before_expiry() {
        let day = Duration::from_secs(86_400);
        let seconds = |tries, left| {
            let mut backoff = BACKOFF;
            std::iter::repeat_with(|| next_pause(&mut backoff, left)).nth(tries).unwrap().as_secs()
        };
        let pauses: Vec<u64> = (0..12).map(|tries| seconds(tries, 30 * day)).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300, 300]);
        assert_eq!((seconds(1000, 30 * day), seconds(9, day / 864)), (300, 10));
        let over: Vec<u64> = (0..12).map(|tries| seconds(tries, Duration::ZERO)).collect();
        assert_eq!(over, pauses, "an expired certificate gets the normal backoff");
    }

    #[test]
    fn a_certificate_that_is_not_valid_yet_is_renewed_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::of(dir.path());
        let files = layout.pair(Purpose::Server, "");
        let day = Duration::from_secs(86_400);
        let due_when_made_at = |now: Duration| {
            let pki = Pki::create(layout.clone(), None, now).unwrap();
            pki.ensure_cas(365 * day, false).unwrap();
            let common_name = "db1".to_owned();
            let validity = pki.validity(90 * day);
            let hosts = Vec::new();
            let purpose = Purpose::Server;
            pki.ensure_leaf(&files, &Leaf { common_name, hosts, purpose, validity }, true).unwrap();
            let known = IssuerAddress { issuers: Vec::new(), root: Vec::new(), generation: 0 };
            Renewer {
                files: files.clone(),
                known,
                is_admin: false,
                last_poll: LastPoll::default(),
                own_hosts: Vec::new(),
                has_timer: Arc::new(|| false),
            }
            .judge()
        };
        assert!(
            matches!(due_when_made_at(unix_time()), Verdict::Keep { until } if time_until(until) > 50 * day)
        );
        assert_eq!(due_when_made_at(unix_time() + day), Verdict::Replace(Reason::NotYetValid));
    }
}
