//! The server's listeners: bound early in the start, and served once the member is ready.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;

use super::error::ServerError;
use etcd_api::grpc::Grpc;
use etcd_api::http::{client_router, discovery_router, metrics_router, v2};
use etcd_api::json_gateway::Gateway;
use etcd_api::{Backend, Service};
use etcd_base::tasks::{ClientTime, Stage, Supervisor};
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::clock::unix_time;
use etcd_base::types::url::Url;
use etcd_cluster::renewal;
use etcd_config::{Config, Tls};
use etcd_net::transport::{
    BindOptions, Bound, Credentials, Inherited, Limits, Memory, Metrics, Serving, bind_or_take,
    peer_faults, serve,
};
use etcd_pki::certs::ensure_self_signed;
use etcd_proxy::Listening;
use etcd_storage::datadir::passed_crl_file;

/// grpc-go's lower bound on the interval between server pings.
const MIN_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// How long interim listeners get to send their last responses.
const DRAIN: Duration = Duration::from_millis(200);

/// The listeners that serve before the store is open. They also stop if the start is given up.
pub(super) struct Interim(Supervisor);

impl Interim {
    pub(super) async fn stop(&self) {
        let _overrun = self.0.shutdown(DRAIN).await;
    }
}

impl Drop for Interim {
    fn drop(&mut self) {
        let supervisor = self.0.clone();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { supervisor.shutdown(DRAIN).await });
        }
    }
}

/// The bound sockets and their TLS credentials.
pub(super) struct Listeners {
    /// The client listeners, which serve gRPC, and also HTTP if `client_http` is empty.
    client: Vec<Bound>,
    client_http: Vec<Bound>,
    metrics: Vec<Bound>,
    peer: Vec<Bound>,
    credentials: Option<Credentials>,
    peer_credentials: Option<Credentials>,
    counters: Metrics,
    /// The memory pool shared by all client connections.
    memory: Memory,
    /// All listeners share the connection pool of these limits.
    limits: Limits,
}

/// Binds every configured URL, or takes over the matching socket from systemd's socket activation.
pub(super) async fn bind(
    config: &Config,
    registry: &Registry,
    mut inherited: Inherited,
) -> Result<Listeners, ServerError> {
    let member = &config.member;
    let options = bind_options(config);
    // A crash during a renewal may have left a key and a certificate that do not match.
    renewal::complete_interrupted_renewals(config);
    let counters = Metrics::new(registry);
    for (listener, urls) in [
        ("client", &member.listen_client_urls),
        ("client-http", &member.listen_client_http_urls),
        ("metrics", &member.listen_metrics_urls),
        ("peer", &member.listen_peer_urls),
    ] {
        counters.set_plaintext(listener, urls);
    }
    let urls = [
        &member.listen_client_urls[..],
        &member.listen_client_http_urls,
        &member.listen_metrics_urls,
    ]
    .concat();
    let credentials = client_credentials(config, &urls, &counters)?;
    let peer_credentials = peer_credentials(config, &counters)?;
    for fault in peer_faults(&config.peer_tls, &config.member.initial_advertise_peer_urls) {
        tracing::warn!("{fault}");
    }
    let mut open =
        async |name, urls: &[Url]| bind_or_take(urls, options, name, &mut inherited).await;
    let client = open("client", &member.listen_client_urls).await?;
    let client_http = open("client-http", &member.listen_client_http_urls).await?;
    let metrics = open("metrics", &member.listen_metrics_urls).await?;
    let peer = open("peer", &member.listen_peer_urls).await?;
    inherited.finish()?;
    let mut limits = limits(config);
    limits.max_handshakes =
        limits.max_handshakes.div_ceil((client.len() + client_http.len()).max(1));
    Ok(Listeners {
        client,
        client_http,
        metrics,
        peer,
        credentials,
        peer_credentials,
        counters,
        memory: Memory::default(),
        limits,
    })
}

fn bind_options(config: &Config) -> BindOptions {
    let member = &config.member;
    BindOptions { reuse_port: member.socket_reuse_port, reuse_address: member.socket_reuse_address }
}

/// Binds the client and metrics URLs for proxy mode, and returns their TLS settings.
pub(super) async fn bind_for_proxy(
    config: &Config,
    mut inherited: Inherited,
) -> Result<(Listening, Option<Tls>), ServerError> {
    let member = &config.member;
    let options = bind_options(config);
    let mut open =
        async |name, urls: &[Url]| bind_or_take(urls, options, name, &mut inherited).await;
    let clients = open("client", &member.listen_client_urls).await?;
    let http = open("client-http", &member.listen_client_http_urls).await?;
    let metrics = open("metrics", &member.listen_metrics_urls).await?;
    let urls: Vec<Url> =
        clients.iter().chain(&http).chain(&metrics).flat_map(Bound::urls).collect();
    let is_encrypted = urls.iter().any(|url| url.scheme.is_tls());
    let tls = is_encrypted.then(|| certificates(config, "client", &config.client_tls, &urls));
    Ok((Listening { clients, http, metrics }, tls.transpose()?))
}

/// The peer credentials with which a proxy fetches the member list.
pub(super) fn credentials_of_proxy(config: &Config) -> Result<Option<Credentials>, ServerError> {
    peer_credentials(config, &Metrics::new(&Registry::new()))
}

/// The credentials of the client and metrics listeners, if any of them uses TLS.
fn client_credentials(
    config: &Config,
    urls: &[Url],
    counters: &Metrics,
) -> Result<Option<Credentials>, ServerError> {
    if !urls.iter().any(|url| url.scheme.is_tls()) {
        return Ok(None);
    }
    let tls = certificates(config, "client", &config.client_tls, urls)?;
    Ok(Some(Credentials::open(tls, config.tls.clone(), counters.clone())?))
}

/// The credentials for peer connections, if a peer URL uses TLS or peer certificates are
/// configured.
fn peer_credentials(
    config: &Config,
    counters: &Metrics,
) -> Result<Option<Credentials>, ServerError> {
    let listen = &config.member.listen_peer_urls;
    let named = config.cluster.initial_members.iter().flat_map(|(_, urls)| urls);
    let encrypted = listen.iter().chain(named).any(|url| url.scheme.is_tls());
    let tls = &config.peer_tls;
    let given = tls.auto || tls.cert_file.is_some() || tls.trusted_ca_file.is_some();
    if !encrypted && !given {
        return Ok(None);
    }
    let tls = certificates(config, "peer", tls, listen)?;
    Ok(Some(Credentials::open_for_peers(tls, config.tls.clone(), counters.clone())?))
}

/// Completes `tls` with a self-signed certificate if that is enabled, and with the file for CRLs
/// from other members that cannot go into the configured one: it may be another CA's, or read-only.
fn certificates(config: &Config, side: &str, tls: &Tls, urls: &[Url]) -> Result<Tls, ServerError> {
    let passed = passed_crl_file(&config.member.data_dir, side);
    let tls = Tls { passed_crl_file: Some(passed), ..tls.clone() };
    if tls.auto && tls.cert_file.is_none() {
        self_signed(config, side, &tls, urls)
    } else {
        Ok(tls)
    }
}

/// Generates the certificate of `--auto-tls` or `--peer-auto-tls` under `fixtures/`, as etcd does.
fn self_signed(config: &Config, side: &str, tls: &Tls, urls: &[Url]) -> Result<Tls, ServerError> {
    let dir = config.member.data_dir.join("fixtures").join(side);
    let hosts: Vec<String> = urls
        .iter()
        .filter(|url| url.scheme.is_tls() && !url.scheme.is_unix())
        .map(|url| url.host().to_owned())
        .collect();
    let years = config.tls.self_signed_cert_validity_years;
    let pair = ensure_self_signed(&dir, &hosts, years, unix_time())?;
    if let Some(reason) = &pair.made_because {
        tracing::info!(
            certificate = %pair.certificate.display(),
            %reason,
            "created a self-signed certificate"
        );
    }
    Ok(Tls { cert_file: Some(pair.certificate), key_file: Some(pair.key), ..tls.clone() })
}

impl Listeners {
    /// The client and peer credentials.
    pub(super) fn credentials(&self) -> Vec<Credentials> {
        self.credentials.iter().chain(&self.peer_credentials).cloned().collect()
    }

    pub(super) fn memory(&self) -> &Memory {
        &self.memory
    }

    pub(super) fn counters(&self) -> &Metrics {
        &self.counters
    }

    pub(super) fn peer_credentials(&self) -> Option<&Credentials> {
        self.peer_credentials.as_ref()
    }

    /// Starts the peer listeners, which stop together with Raft.
    pub(super) fn serve_peers(
        &mut self,
        service: &Router,
        supervisor: &Supervisor,
    ) -> Result<(), ServerError> {
        let serving = Serving {
            credentials: self.peer_credentials.clone(),
            // Raft's replication streams never end, so a shutdown does not drain them, and a low limit
            // for clients would leave no stream for votes.
            limits: Limits {
                drain: Duration::ZERO,
                max_concurrent_streams: u32::MAX,
                ..self.limits.with_reserve()
            },
            memory: Memory::for_peers(),
            stage: Stage::Consensus,
            ..self.serving("peer", supervisor)
        };
        for bound in self.peer.drain(..) {
            for url in bound.urls() {
                tracing::info!(address = %url, "serving peer traffic");
            }
            let service = etcd_api::peer::with_http1_warning(service.clone());
            serve(bound, serving.clone(), service)?;
        }
        Ok(())
    }

    /// Serves the peer and the metrics sockets until the result stops. They stay bound after that.
    pub(super) fn serve_for_a_while(
        &self,
        peer: &Router,
        metrics: &Router,
    ) -> Result<Interim, ServerError> {
        let interim = Interim(Supervisor::new());
        let credentials = self.peer_credentials.clone();
        let supervisor = &interim.0;
        let for_peers = Serving { credentials, ..self.serving("peer", supervisor) };
        for bound in &self.peer {
            serve(bound.share()?, for_peers.clone(), Service::http_only(peer.clone()))?;
        }
        for bound in &self.metrics {
            let serving = self.serving("metrics", supervisor);
            serve(bound.share()?, serving, Service::http_only(metrics.clone()))?;
        }
        Ok(interim)
    }

    /// Starts the metrics listeners, which must respond while the member still waits for a quorum.
    pub(super) fn serve_metrics(
        &mut self,
        backend: &Arc<Backend>,
        supervisor: &Supervisor,
    ) -> Result<(), ServerError> {
        let limits = self.limits.with_reserve();
        let serving = Serving {
            limits,
            memory: Memory::for_metrics(),
            ..self.serving("metrics", supervisor)
        };
        for bound in self.metrics.drain(..) {
            serve(bound, serving.clone(), Service::http_only(metrics_router(backend)))?;
        }
        Ok(())
    }

    /// The options for serving a client listener.
    fn serving(&self, name: &'static str, supervisor: &Supervisor) -> Serving {
        Serving {
            name,
            credentials: self.credentials.clone(),
            limits: self.limits.clone(),
            memory: self.memory.clone(),
            client_time: None,
            metrics: self.counters.clone(),
            supervisor: supervisor.clone(),
            stage: Stage::Serving,
        }
    }

    /// Starts the client listeners.
    pub(super) fn serve(
        self,
        backend: &Arc<Backend>,
        config: &Config,
        supervisor: &Supervisor,
    ) -> Result<(), ServerError> {
        tracing::info!("current-rev" = backend.reader.revision(), "ready to serve client requests");
        if config.member.discovery_only {
            return self.serve_discovery(backend, supervisor);
        }
        let grpc = Grpc::start(Arc::clone(backend), supervisor);
        let flooding = backend.registry.counter(
            "etcd_rs_network_flooding_milliseconds_total",
            "Time during which a client connection was throttled because it flooded the server.",
        );
        let count = move |time: Duration| flooding.inc_by(time.as_millis() as u64);
        let client_time = Some(ClientTime::new(count));
        let serving = Serving { client_time, ..self.serving("client", supervisor) };
        let split = !self.client_http.is_empty();
        for bound in self.client {
            let http = if split { Router::new() } else { router(backend, config, &grpc) };
            announce(&bound, if split { "grpc" } else { "grpc+http" });
            let limits = Limits {
                ping_interval: Some(config.member.grpc_keepalive_min_time),
                // etcd serves a TLS port that also has HTTP with Go's net/http, which does not
                // limit pings. So clients that ping often must work there.
                encrypted_ping_freely: !split,
                ..serving.limits.clone()
            };
            let serving = Serving { limits, ..serving.clone() };
            serve(bound, serving, Service::new(grpc.clone(), http))?;
        }
        for bound in self.client_http {
            announce(&bound, "http");
            let http = router(backend, config, &grpc);
            serve(bound, serving.clone(), Service::http_only(http))?;
        }
        Ok(())
    }

    /// Serves only the discovery protocol, so that untrusted clients cannot reach other keys.
    fn serve_discovery(
        self,
        backend: &Arc<Backend>,
        supervisor: &Supervisor,
    ) -> Result<(), ServerError> {
        let serving = self.serving("client", supervisor);
        let http = discovery_router(backend, v2::discovery(backend));
        for bound in self.client.into_iter().chain(self.client_http) {
            announce(&bound, "discovery");
            serve(bound, serving.clone(), Service::http_only(http.clone()))?;
        }
        Ok(())
    }
}

fn router(backend: &Arc<Backend>, config: &Config, grpc: &Grpc) -> Router {
    let mut more = if config.member.enable_v2 {
        v2::counted(v2::router(backend), backend)
    } else {
        v2::switched_off(backend)
    };
    if config.member.enable_grpc_gateway {
        let max_streams = config.member.max_concurrent_streams;
        more = more.merge(Gateway::new(grpc.clone(), Arc::clone(backend), max_streams).router());
    }
    client_router(backend, more)
}

pub(super) fn limits(config: &Config) -> Limits {
    let member = &config.member;
    let limits = Limits {
        max_concurrent_streams: member.max_concurrent_streams,
        ..Limits::within_open_files()
    };
    let interval = member.grpc_keepalive_interval;
    let timeout = member.grpc_keepalive_timeout;
    if interval.is_zero() || timeout.is_zero() {
        // As in etcd, a zero keepalive interval or timeout selects grpc-go's defaults for both.
        return limits;
    }
    let keepalive_interval = interval.max(MIN_KEEPALIVE_INTERVAL);
    Limits { keepalive_interval, keepalive_timeout: timeout, ..limits }
}

/// Logs a client listener in etcd's words, which scripts wait for.
fn announce(bound: &Bound, traffic: &str) {
    for url in bound.urls() {
        let address = &url.authority;
        if url.scheme.is_tls() {
            tracing::info!(traffic, address, "serving client traffic securely");
        } else {
            tracing::info!(
                traffic,
                address,
                "serving client traffic insecurely; this is strongly discouraged!"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zero_keepalive_setting_selects_the_grpc_defaults() {
        let seconds = |(interval, timeout)| {
            let mut config = Config::default();
            config.member.grpc_keepalive_interval = Duration::from_secs(interval);
            config.member.grpc_keepalive_timeout = Duration::from_secs(timeout);
            let limits = limits(&config);
            (limits.keepalive_interval.as_secs(), limits.keepalive_timeout.as_secs())
        };
        assert_eq!([(30, 5), (0, 5), (30, 0)].map(seconds), [(30, 5), (7200, 20), (7200, 20)]);
    }
}
