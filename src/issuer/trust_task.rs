//! The server's task that follows CA rotations: it polls the issuer, installs new trusted CAs, and
//! reports which version of them it has loaded.

use std::time::Duration;

use tokio::task::spawn_blocking;

use super::{IssuerAddress, TrustUpdater, renewal_task, take_trust};
use crate::certs::{Layout, Purpose, Side};
use crate::config::Config;
use crate::tasks::{Stage, Supervisor};
use crate::telemetry::metrics::{IntGauge, Registry};
use crate::transport::Credentials;
use crate::types::ids::MemberId;

/// How often the issuer is polled, and how often while it is unreachable; it need not always run.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// Starts polling for new trusted CAs if there is an `issuer.json` next to the peer certificate.
pub fn start_trust_updates(
    config: &Config,
    member: MemberId,
    credentials: &[Credentials],
    registry: &Registry,
    supervisor: &Supervisor,
) {
    let Some(layout) = layout(config) else { return };
    let pairs = [Purpose::Peer, Purpose::Server].map(|purpose| layout.pair(purpose, ""));
    let used = renewal_task::pairs(config);
    // The peer certificate must come first: it proves to the issuer that a member is reporting.
    if !used.contains(&pairs[0]) || known(&layout).is_none() {
        return;
    }
    let pairs = pairs.into_iter().filter(|files| used.contains(files)).collect();
    let gauge = registry.gauge(
        "etcd_rs_tls_trust_generation",
        "The generation of trusted CAs that this member has loaded, as its issuer counts them.",
    );
    let mut follower = Follower {
        updater: TrustUpdater { layout, pairs, member: member.0 },
        credentials: credentials.to_vec(),
        loaded_generation: None,
        gauge,
        last_error: None,
    };
    let stop = supervisor.stop_token(Stage::Maintenance);
    supervisor.spawn("trust", Stage::Maintenance, async move {
        loop {
            let pause = tokio::select! {
                () = stop.stopped() => return,
                pause = follower.round() => pause,
            };
            tokio::select! {
                () = stop.stopped() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    });
}

/// The certificate directory, if it has an `issuer.json` and the server trusts the CA files in it.
fn layout(config: &Config) -> Option<Layout> {
    let dir = config.peer_tls.cert_file.as_ref()?.parent()?;
    let layout = Layout::of(dir);
    known(&layout)?;
    for (side, tls) in [(Side::Client, &config.client_tls), (Side::Peer, &config.peer_tls)] {
        let (own, used) = (layout.ca(side), tls.trusted_ca_file.as_ref());
        if used.is_some_and(|used| *used != own) {
            tracing::warn!(
                trusted = %used.map(|path| path.display().to_string()).unwrap_or_default(),
                expected = %own.display(),
                "this server trusts another file than its issuer maintains; when the CAs are \
                 replaced, that has to be done by hand"
            );
            return None;
        }
    }
    Some(layout)
}

fn known(layout: &Layout) -> Option<IssuerAddress> {
    // Ignore an invalid `issuer.json` here: the certificate renewal task logs the error.
    IssuerAddress::read(&layout.issuer()).ok().flatten()
}

struct Follower {
    updater: TrustUpdater,
    credentials: Vec<Credentials>,
    /// The trust bundle version in the loaded TLS credentials; `None` until a reload has succeeded.
    loaded_generation: Option<u64>,
    gauge: IntGauge,
    /// The last error from polling the issuer, kept so that it is logged only once.
    last_error: Option<String>,
}

impl Follower {
    /// Polls the issuer once and installs a new trust bundle. Returns the delay until the next
    /// poll.
    async fn round(&mut self) -> Duration {
        let Some(known) = known(&self.updater.layout) else { return RETRY_INTERVAL };
        self.reload_credentials(&known);
        // Report the version of the trust bundle that is loaded, not one that is only on disk.
        let loaded_generation = self.loaded_generation.unwrap_or_default();
        let trust = match self.updater.poll(&known, loaded_generation).await {
            Ok(None) => {
                self.last_error = None;
                return POLL_INTERVAL;
            }
            Ok(Some(trust)) => trust,
            Err(error) => {
                let text = error.to_string();
                if self.last_error.as_ref() != Some(&text) {
                    tracing::info!(error = text, "cannot fetch the trusted CAs from the issuer");
                    self.last_error = Some(text);
                }
                return RETRY_INTERVAL;
            }
        };
        if trust.generation <= known.generation && self.loaded_generation != Some(known.generation)
        {
            // This trust bundle is already on disk but failed to load; `reload` has logged why.
            return POLL_INTERVAL;
        }
        let (layout, generation) = (self.updater.layout.clone(), trust.generation);
        let written = spawn_blocking(move || take_trust(&layout, &known, &trust)).await;
        match written {
            Ok(Ok(())) => {
                tracing::info!(generation, "installed the trusted CAs of the issuer");
                Duration::ZERO
            }
            Ok(Err(error)) => {
                tracing::error!(%error, generation, "cannot install the trusted CAs of the issuer");
                RETRY_INTERVAL
            }
            Err(_) => RETRY_INTERVAL,
        }
    }

    /// Reloads the TLS credentials if the trust bundle on disk is not the loaded version.
    fn reload_credentials(&mut self, known: &IssuerAddress) {
        if self.loaded_generation == Some(known.generation) {
            return;
        }
        let mut good = true;
        for held in &self.credentials {
            // A failed reload of TLS credentials is already logged by `reload`.
            good = held.reload().is_ok() && good;
        }
        self.loaded_generation = good.then_some(known.generation);
        self.gauge.set(self.loaded_generation.unwrap_or_default().cast_signed());
    }
}
