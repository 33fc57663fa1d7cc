//! The server's task that polls its issuers. It installs new trusted CAs and CRLs, reports which
//! version of them it has loaded, and shows which issuers are reachable.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Poll, TrustUpdater, task};
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::metrics::{IntGauge, IntGaugeVec, Registry};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::url::Url;
use etcd_config::Config;
use etcd_consensus::Node;
use etcd_net::transport::Credentials;
use etcd_pki::certs::{Chains, Layout, Purpose, ServerNames, Side, certificates_in};
use etcd_pki::issuer::{IssuerAddress, IssuerError, PORT};

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// What the last poll of the issuers has brought.
#[derive(Clone, Default)]
pub struct LastPoll {
    /// For each issuer, why it could not be used; `None` if it responded.
    errors: Arc<Mutex<HashMap<Url, Option<String>>>>,
    pub(super) server_names: Arc<Mutex<ServerNames>>,
    pub(super) chains: Arc<Mutex<Chains>>,
}

impl LastPoll {
    /// A phrase for the service's status line; `None` if every issuer has responded.
    pub fn problem(&self) -> Option<String> {
        let issuers = self.errors.lock();
        let down = issuers.iter().filter(|(_, error)| error.is_some());
        let mut down: Vec<&str> = down.map(|(url, _)| url.authority.as_str()).collect();
        down.sort_unstable();
        match down.len() {
            0 => None,
            all if all == issuers.len() => Some("NO ISSUER IS REACHABLE".to_owned()),
            _ => Some(format!("issuer not reachable: {}", down.join(", "))),
        }
    }
}

/// Starts polling the issuers if there is an `issuer.json` next to the peer certificate.
pub fn start_trust_updates(
    config: &Config,
    node: &Node,
    credentials: &[Credentials],
    registry: &Registry,
    supervisor: &Supervisor,
) -> LastPoll {
    let last_poll = LastPoll::default();
    let Some(layout) = layout(config) else { return last_poll };
    let pairs = [Purpose::Peer, Purpose::Server].map(|purpose| layout.pair(purpose, ""));
    let used = task::pairs(config);
    // The peer certificate must come first: it proves to the issuer that a member is reporting.
    if !used.contains(&pairs[0]) {
        return last_poll;
    }
    let pairs = pairs.into_iter().filter(|files| used.contains(files)).collect();
    let mut follower = Follower {
        updater: TrustUpdater {
            layout,
            pairs,
            member: node.id().0,
            credentials: credentials.to_vec(),
            digests: HashMap::new(),
        },
        node: node.clone(),
        credentials: credentials.to_vec(),
        loaded_generation: None,
        generation_gauge: registry.gauge(
            "etcd_rs_tls_trust_generation",
            "The version of the trusted CA list that this member has loaded from the certificate \
             issuer.",
        ),
        roots_gauge: registry.gauge(
            "etcd_rs_tls_trusted_roots",
            "The number of trusted root CAs that this member has from the certificate issuer; 2 \
             during a CA rotation.",
        ),
        up_gauge: registry.gauge_vec(
            "etcd_rs_tls_issuer_up",
            "Whether an issuer of certificates responded to this member's last poll.",
            &["issuer"],
        ),
        last_poll: last_poll.clone(),
        error_log: RateLimitedLog::once_in(Duration::MAX),
    };
    supervisor.spawn_until_stop("trust", Stage::Maintenance, async move {
        loop {
            let pause = follower.round().await;
            tokio::time::sleep(pause).await;
        }
    });
    last_poll
}

/// The certificate directory, if it has an `issuer.json` and the server trusts the CA files in it.
fn layout(config: &Config) -> Option<Layout> {
    let dir = config.peer_tls.cert_file.as_ref()?.parent()?;
    let layout = Layout::of(dir);
    known(&layout)?;
    for (side, tls) in [(Side::Client, &config.client_tls), (Side::Peer, &config.peer_tls)] {
        let own = layout.ca(side);
        let used = tls.trusted_ca_file.as_ref();
        if used.is_some_and(|used| *used != own && *used != layout.root()) {
            tracing::warn!(
                trusted = %used.map(|path| path.display().to_string()).unwrap_or_default(),
                expected = %own.display(),
                "this server uses a custom trusted CA file, which the certificate issuer does not \
                 update; update the custom file by hand when the CAs are replaced"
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
    node: Node,
    credentials: Vec<Credentials>,
    /// The trust bundle version in the loaded TLS credentials; `None` until a reload has succeeded.
    loaded_generation: Option<u64>,
    generation_gauge: IntGauge,
    roots_gauge: IntGauge,
    up_gauge: IntGaugeVec,
    last_poll: LastPoll,
    error_log: RateLimitedLog,
}

impl Follower {
    /// Polls the issuers once, and returns the delay until the next poll.
    async fn round(&mut self) -> Duration {
        let result = self.follow().await;
        match result.as_ref().map_err(ToString::to_string) {
            Ok(_) => self.error_log.reset(),
            Err(error) => self.error_log.log_text(&error, |_| {
                tracing::error!(
                    error,
                    "cannot install the trusted CAs received from the certificate issuer"
                );
            }),
        }
        if result.unwrap_or_default() { Duration::ZERO } else { POLL_INTERVAL }
    }

    /// Returns whether a new trust bundle was installed.
    async fn follow(&mut self) -> Result<bool, IssuerError> {
        let Some(known) = known(&self.updater.layout) else { return Ok(false) };
        self.reload_credentials(&known);
        // Report the version of the trust bundle that is loaded, not one that is only on disk.
        let generation = self.loaded_generation.unwrap_or_default();
        let mut poll = self.updater.poll(&known, generation).await?;
        if poll.reached().is_empty() {
            let found = self.updater.poll(&self.beside_members(&known), generation).await?;
            poll.responses.extend(found.responses.into_iter().filter(|(_, one)| one.is_ok()));
        }
        self.show(&poll, known.is_optional(&self.updater.layout));
        *self.last_poll.chains.lock() = poll.chains();
        if poll.reached().is_empty() {
            return Ok(false);
        }
        *self.last_poll.server_names.lock() = poll.server_names();
        let generation = poll.trust().map(|trust| trust.generation);
        let installed = self.updater.apply(poll, &self.credentials).await?;
        if installed {
            tracing::info!(
                generation,
                "installed the trusted CAs received from the certificate issuer"
            );
        }
        Ok(installed)
    }

    /// The members' hosts with the issuers' port. When all known issuers are lost, one of them may
    /// have taken over; the pinned root tells.
    fn beside_members(&self, known: &IssuerAddress) -> IssuerAddress {
        let port = known.issuers.first().and_then(Url::port).unwrap_or(PORT);
        let peers = self.node.members().into_iter().flat_map(|member| member.peer_urls);
        let peers =
            peers.filter_map(|url| Url::parse(&url).ok()).filter(|url| !url.scheme.is_unix());
        let mut issuers: Vec<Url> = peers.map(|url| Url::https(url.host(), port)).collect();
        issuers.retain(|url| url.host() != "localhost" && !known.issuers.contains(url));
        issuers.dedup();
        IssuerAddress { issuers, ..known.clone() }
    }

    /// Publishes which issuers responded, and logs the changes.
    fn show(&self, poll: &Poll, is_optional: bool) {
        let errors = poll
            .responses
            .iter()
            .map(|(url, one)| (url.clone(), one.as_ref().err().map(IssuerError::reason)));
        let now: HashMap<Url, Option<String>> = errors.collect();
        let before = std::mem::replace(&mut *self.last_poll.errors.lock(), now.clone());
        for gone in before.keys().filter(|url| !now.contains_key(url)) {
            // The series exists, since its URL was in the last poll.
            let _ = self.up_gauge.remove_label_values(&[&gone.to_string()]);
        }
        for (url, error) in &now {
            self.up_gauge.with_label_values(&[&url.to_string()]).set(i64::from(error.is_none()));
            match (error, before.get(url).and_then(Option::as_ref)) {
                (Some(_), None) if is_optional && !before.contains_key(url) => tracing::info!(
                    issuer = %url,
                    "no certificate issuer is running; certificates are renewed with the CA keys \
                     on this machine"
                ),
                (Some(error), None) => {
                    tracing::warn!(issuer = %url, error, "a certificate issuer is not reachable")
                }
                (None, Some(_)) => {
                    tracing::info!(issuer = %url, "a certificate issuer is reachable again")
                }
                _ => {}
            }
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
        self.generation_gauge.set(self.loaded_generation.unwrap_or_default().cast_signed());
        let roots = certificates_in(&self.updater.layout.root()).len();
        self.roots_gauge.set(i64::try_from(roots).unwrap_or(i64::MAX));
    }
}
