//! etcd's legacy proxy mode: the server forwards client requests to a cluster instead of being a
//! member. `--proxy` selects it, and so does discovery that finds the cluster full.

use std::time::Duration;

use super::error::ServerError;
use super::{Ending, listeners, stop_signal};
use etcd_api::listed_urls::with_tls;
use etcd_base::systemd::Notifier;
use etcd_base::tasks::{Signals, Supervisor};
use etcd_base::telemetry::logging::LogHandle;
use etcd_base::types::url::Url;
use etcd_cluster::startup::{
    ClusterUrls, DiscoveryError, Inquiry, PlanError, cluster_urls, initial_peer_urls,
};
use etcd_config::{Config, ProxyMode, Tls, initial_members};
use etcd_lifecycle::{Step, decide};
use etcd_net::client::Options;
use etcd_net::transport::{Bound, Credentials, Inherited};
use etcd_pki::certs::certificates_in;
use etcd_proxy::{
    self as proxy, Listening, Obstacle, OwnCertificate, Program, Proxy, ProxyError, Settings,
};
use etcd_storage::proxy_dir::ProxyDir;

/// The interval between attempts to reach the cluster, and the minimum refresh interval.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long each shutdown stage may take.
const STAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The idle time after which the connection to a member is pinged.
const KEEPALIVE_TIME: Duration = Duration::from_secs(30);

/// Whether to run as a proxy. As in etcd, an existing data directory overrides `--proxy`.
pub(super) fn is_proxy(config: &Config) -> bool {
    let is_proxy = Inquiry::new(config, None).is_ok_and(|it| decide(&it.facts) == Step::Proxy);
    if !is_proxy && config.proxying.mode != ProxyMode::Off {
        let dir = config.member.data_dir.display();
        tracing::warn!("data-dir" = %dir, "--proxy has no effect: the data directory belongs to a member");
    }
    is_proxy
}

/// The cluster's peer URLs, if `error` says that the discovered cluster is full and the fallback is
/// proxy mode.
pub(super) fn fallback_peer_urls(config: &Config, error: &ServerError) -> Option<Vec<Url>> {
    let ServerError::Plan(PlanError::Discovery(DiscoveryError::Full { members, .. })) = error
    else {
        return None;
    };
    let members = initial_members(members).ok().filter(|_| config.proxying.falls_back)?;
    Some(members.into_iter().flat_map(|(_, urls)| urls).collect())
}

/// Serves until a signal or a failure. `first` has the members' peer URLs if discovery has found
/// them.
pub(super) async fn run(
    config: &Config,
    first: Option<Vec<Url>>,
    inherited: Inherited,
    signals: &mut Signals,
    log: &LogHandle,
    notifier: &Notifier,
) -> Result<Ending, ServerError> {
    let supervisor = Supervisor::with_stall_monitor().map_err(ServerError::Runtime)?;
    let serve_until_error = async {
        match start(config, first, inherited, &supervisor).await {
            Ok(running) => {
                notifier.ready("serving as a proxy");
                notifier.keep_pinging(&supervisor);
                running.follow(config.proxying.refresh_interval.max(RETRY_INTERVAL)).await
            }
            Err(error) => error,
        }
    };
    let ending = tokio::select! {
        error = serve_until_error => {
            tracing::error!(severity = "fatal", %error, "failed to start the proxy");
            Ending::Failed
        }
        signal = stop_signal(signals, log) => {
            tracing::info!(signal = signal.name(), "received signal; shutting down");
            Ending::Signal(signal)
        }
        error = supervisor.failed() => {
            tracing::error!(severity = "fatal", error = error, "the proxy cannot continue");
            Ending::Failed
        }
    };
    notifier.stopping("ending calls");
    supervisor.shutdown(STAGE_TIMEOUT).await;
    Ok(ending)
}

/// A running proxy and the members that it currently forwards to.
struct Running {
    proxy: Proxy,
    dir: ProxyDir,
    members: ClusterUrls,
    peer_ports: PeerPorts,
}

/// Where the proxy reads the member list.
struct PeerPorts {
    credentials: Option<Credentials>,
    /// Whether the proxy has a client certificate of the built-in CAs.
    prefers_tls: bool,
}

impl PeerPorts {
    fn open(config: &Config) -> Result<Self, ServerError> {
        let tls = &config.client_tls;
        let file = tls.client_cert_file.as_deref().or(tls.cert_file.as_deref());
        let chain = file.map(certificates_in).unwrap_or_default();
        let prefers_tls = chain.first().is_some_and(|own| own.client_role().is_some());
        Ok(Self { credentials: listeners::credentials_of_proxy(config)?, prefers_tls })
    }

    /// During a transition to the built-in CAs, the peer ports list plaintext URLs that take TLS too.
    /// Afterwards, the URLs that the proxy has stored take nothing else.
    async fn members(&self, urls: &[Url]) -> Option<ClusterUrls> {
        let credentials = self.credentials.as_ref();
        if !self.prefers_tls {
            return cluster_urls(urls, credentials).await;
        }
        let secured = Vec::from_iter(urls.iter().map(Url::with_tls));
        if let Some(members) = cluster_urls(&secured, credentials).await {
            return Some(ClusterUrls { client_urls: with_tls(&members.client_urls), ..members });
        }
        let plaintext = Vec::from_iter(urls.iter().filter(|url| !url.scheme.is_tls()).cloned());
        cluster_urls(&plaintext, credentials).await
    }
}

async fn start(
    config: &Config,
    first: Option<Vec<Url>>,
    inherited: Inherited,
    supervisor: &Supervisor,
) -> Result<Running, ServerError> {
    if config.audit.output.is_some() {
        let message = "a proxy writes no audit log: set --audit-log-output on the members instead";
        return Err(ServerError::Failed(message.to_owned()));
    }
    if config.encryption.key.is_some() {
        tracing::warn!("--encryption-key has no effect: a proxy stores no keys or values");
    }
    let dir = ProxyDir::open(&config.member.data_dir, config.member.wal_dir.as_deref())?;
    let (listening, tls) = listeners::bind_for_proxy(config, inherited).await?;
    let peer_ports = PeerPorts::open(config)?;
    let known = parsed(&dir.peer_urls());
    let first = match first {
        Some(first) => first,
        None if !known.is_empty() => {
            let file = dir.file().display();
            tracing::info!(
                %file,
                "proxy using peer URLS from cluster file; that file makes this server a proxy"
            );
            known
        }
        None => initial_peer_urls(config).await.map_err(ServerError::Elsewhere)?,
    };
    let members = loop {
        match peer_ports.members(&first).await {
            Some(members) => break members,
            None => {
                let urls: Vec<String> = first.iter().map(ToString::to_string).collect();
                tracing::warn!(
                    "peer-urls" = urls.join(","),
                    "no member serves clients yet; retrying"
                );
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    };
    tracing::info!(endpoints = members.client_urls.join(","), "endpoints found");
    let mut settings = settings(config, tls, &members);
    if !config.proxying.allows_any_client {
        require_certificates(&mut settings, &listening)?;
    }
    dir.remember(&members.peer_urls)?;
    let proxy = proxy::start(&settings, listening, supervisor)?;
    tracing::info!("ready to serve client requests");
    Ok(Running { proxy, dir, members, peer_ports })
}

/// A URL says whether it has TLS, so one without is refused instead of being changed.
fn require_certificates(settings: &mut Settings, listening: &Listening) -> Result<(), ProxyError> {
    let urls =
        Vec::from_iter(listening.clients.iter().chain(&listening.http).flat_map(Bound::urls));
    let towards_members = settings.cluster.tls.as_ref();
    let own = towards_members.and_then(|tls| OwnCertificate::of(tls, Program::Server, &urls));
    let Some(own) = own else { return Ok(()) };
    if let Some(url) = urls.iter().find(|url| !url.scheme.is_tls()) {
        return Err(own.refusal(Obstacle::Plaintext(url.to_string())).into());
    }
    settings.tls = settings.tls.take().map(|tls| own.protect(tls)).transpose()?;
    Ok(())
}

fn parsed(urls: &[String]) -> Vec<Url> {
    urls.iter().filter_map(|url| Url::parse(url).ok()).collect()
}

impl Running {
    /// Periodically refreshes and stores the proxy's member list, since the initial members may be
    /// gone after a restart. Returns only if storing fails.
    async fn follow(mut self, pause: Duration) -> ServerError {
        loop {
            tokio::time::sleep(pause).await;
            let urls = parsed(&self.members.peer_urls);
            let Some(members) = self.peer_ports.members(&urls).await else {
                continue;
            };
            if members.peer_urls != self.members.peer_urls
                && let Err(error) = self.dir.remember(&members.peer_urls)
            {
                return error.into();
            }
            if members.client_urls != self.members.client_urls {
                let endpoints = members.client_urls.join(",");
                match self.proxy.set_endpoints(members.client_urls.clone()) {
                    Ok(()) => tracing::info!(endpoints, "the members of the cluster have changed"),
                    Err(error) => {
                        tracing::warn!(%error, endpoints, "the proxy cannot switch to the members' new client URLs, and keeps \
                             its current endpoints");
                        continue;
                    }
                }
            }
            self.members = members;
        }
    }
}

fn settings(config: &Config, tls: Option<Tls>, members: &ClusterUrls) -> Settings {
    let Config { member, client_tls, peer_tls, proxying, .. } = config;
    let is_encrypted =
        members.client_urls.iter().any(|url| Url::parse(url).is_ok_and(|url| url.scheme.is_tls()));
    // As in etcd, the proxy dials members with the client TLS files, or with the peer files if
    // there are none.
    let own = if client_tls.is_empty() { peer_tls } else { client_tls };
    let own = Tls {
        cert_file: own.cert_file.clone(),
        key_file: own.key_file.clone(),
        client_cert_file: own.client_cert_file.clone(),
        client_key_file: own.client_key_file.clone(),
        trusted_ca_file: own.trusted_ca_file.clone(),
        ..Tls::default()
    };
    Settings {
        cluster: Options {
            endpoints: members.client_urls.clone(),
            tls: is_encrypted.then_some(own),
            insecure_skip_verify: client_tls.auto,
            dial_timeout: proxying.dial_timeout,
            keepalive_time: KEEPALIVE_TIME,
            persistent: true,
            ..Options::default()
        },
        // No endpoint sync: `Running::follow` refreshes them via the peer URLs, without a login.
        sync_interval: Duration::ZERO,
        advertised: String::new(),
        registration: None,
        namespace: Vec::new().into(),
        pprof: member.enable_pprof,
        data_dir: member.data_dir.clone(),
        max_request_bytes: member.max_request_bytes,
        tls,
        tls_limits: config.tls.clone(),
        leasing_prefix: Vec::new().into(),
        ordering: false,
        logs_calls: false,
        limits: listeners::limits(config),
        is_readonly: proxying.mode == ProxyMode::Readonly,
        forwards_http: true,
    }
}
