//! The gRPC proxy, which takes load off the members of a cluster, and the independent TCP proxy
//! [`tcp_gateway`].
//!
//! gRPC calls are forwarded unchanged (`services`) with the client's own auth token, so only the cluster
//! checks a user's permissions. The role in a client's certificate is checked here (`access`).
//! Serializable ranges are served from a cache, and a user's watchers of a range
//! are coalesced into one upstream watcher. `namespace` rewrites keys, and `members` replaces the
//! member list by the list of proxies.

mod access;
mod cache;
pub mod command;
mod failover;
mod front;
mod http;
mod http_access;
mod http_forwarder;
mod kv;
mod leasing;
mod log;
mod members;
mod metadata;
mod namespace;
mod ordering;
mod read_memory;
mod read_your_writes;
mod readonly;
mod refresh;
mod response;
mod revocations;
mod services;
mod settings;
mod stream;
mod sync;
pub mod tcp_gateway;
mod upstream;
mod watch;

use std::sync::Arc;

pub use front::{Obstacle, OwnCertificate, Program, Unprotected};
pub use settings::{Listening, Registration, Settings};

use axum::middleware;

use self::access::Access;
use self::cache::Cache;
use self::http_forwarder::HttpForwarder;
use self::leasing::Leasing;
use self::members::Members;
use self::namespace::Namespace;
use self::ordering::HighestRevision;
use self::read_your_writes::Acknowledged;
use self::services::{Services, Shared};
use self::upstream::Upstream;
use self::watch::Hub;
use etcd_api::Service;
use etcd_api::json_gateway::JSON_BYTES;
use etcd_base::memory;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::clock::unix_time;
use etcd_config::Tls;
use etcd_net::client::ClientError;
use etcd_net::transport::{
    BindError, Bound, Credentials, Memory, Metrics, Serving, TlsError, serve,
};
use etcd_pki::certs::{CertError, ensure_self_signed};

#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Certificate(#[from] CertError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error(transparent)]
    Unprotected(#[from] Unprotected),
}

pub struct Proxy(Arc<Upstream>);

impl Proxy {
    /// Replaces the member endpoints to which the proxy forwards new calls.
    pub fn set_endpoints(&self, endpoints: Vec<String>) -> Result<(), ClientError> {
        self.0.set_endpoints(endpoints)
    }
}

/// Starts the tasks that serve clients until the supervisor stops.
pub fn start(
    settings: &Settings,
    listening: Listening,
    supervisor: &Supervisor,
) -> Result<Proxy, ProxyError> {
    let registry = Registry::new();
    registry.watch_process();
    memory::register_metrics(&registry);
    let upstream = Arc::new(Upstream::new(settings.cluster.clone())?);
    let serving = serving(settings, &listening, &registry, supervisor)?;
    serving.memory.follow(supervisor, &registry, || ());
    let services = Services(Arc::new(shared(settings, &upstream, &registry, supervisor)));
    let forwarder = settings.forwards_http.then(|| HttpForwarder {
        upstream: Arc::clone(&upstream),
        readonly_up_to: settings
            .is_readonly
            .then_some(settings.max_request_bytes.saturating_mul(JSON_BYTES)),
    });
    let mut for_clients = http::router(&upstream, &registry, settings.pprof, forwarder);
    if settings.tls.as_ref().is_some_and(Tls::verifies_callers) {
        let access = Arc::clone(&services.0.access);
        for_clients = for_clients.layer(middleware::from_fn_with_state(access, http_access::gate));
    }
    // A metrics listener is seldom protected, so it forwards no requests and serves no profiles.
    let for_metrics = http::router(&upstream, &registry, false, None);
    let limits = serving.limits.with_reserve();
    for (listeners, router) in [(listening.http, &for_clients), (listening.metrics, &for_metrics)] {
        for bound in listeners {
            tracing::info!(address = %bound.url(), "gRPC proxy listening for metrics");
            let memory = Memory::for_metrics();
            let serving =
                Serving { name: "metrics", limits: limits.clone(), memory, ..serving.clone() };
            serve(bound, serving, Service::http_only(router.clone()))?;
        }
    }
    for bound in listening.clients {
        let address = &bound.url().authority;
        tracing::info!(address, "listening for gRPC proxy client requests");
        serve(bound, serving.clone(), Service::new(services.clone(), for_clients.clone()))?;
    }
    let refreshing = refresh::keep_fresh(services.0);
    supervisor.spawn_until_stop("refresh the cache", Stage::Maintenance, refreshing);
    let monitor = failover::monitor(Arc::clone(&upstream));
    supervisor.spawn_until_stop("probe the members", Stage::Maintenance, monitor);
    if !settings.sync_interval.is_zero() {
        let following = sync::follow_members(Arc::clone(&upstream), settings.sync_interval);
        supervisor.spawn_until_stop("follow the members", Stage::Maintenance, following);
    }
    Ok(Proxy(upstream))
}

fn shared(
    settings: &Settings,
    upstream: &Arc<Upstream>,
    registry: &Registry,
    supervisor: &Supervisor,
) -> Shared {
    let namespace = Namespace::new(settings.namespace.clone());
    let members = Arc::new(Members {
        upstream: Arc::clone(upstream),
        namespace: namespace.clone(),
        advertised: settings.advertised.clone(),
        registration: settings.registration.clone(),
    });
    if let Some(registration) = settings.registration.clone() {
        let stop = supervisor.stop_token(Stage::Serving);
        let registering = Arc::clone(&members).stay_registered(registration, stop);
        supervisor.spawn("registration", Stage::Serving, registering);
    }
    let max_response_bytes = settings.cluster.max_answer_bytes;
    let leasing = (!settings.leasing_prefix.is_empty()).then(|| {
        let prefix = settings.leasing_prefix.clone();
        let leasing = Leasing::new(upstream, namespace.clone(), prefix, max_response_bytes);
        let stop = supervisor.stop_token(Stage::Serving);
        supervisor.spawn("own keys", Stage::Serving, Arc::clone(&leasing).run(stop));
        leasing
    });
    Shared {
        upstream: Arc::clone(upstream),
        access: Arc::new(Access::new(Arc::clone(upstream))),
        leasing,
        is_readonly: settings.is_readonly,
        highest_revision: settings.ordering.then(HighestRevision::default),
        acknowledged: Acknowledged::default(),
        logs_calls: settings.logs_calls,
        cache: Cache::new(registry),
        hub: Hub::new(upstream, namespace.clone(), supervisor.clone(), registry),
        namespace,
        members,
        max_request_bytes: settings.max_request_bytes,
        max_response_bytes,
        stop: supervisor.stop_token(Stage::Serving),
    }
}

fn serving(
    settings: &Settings,
    listening: &Listening,
    registry: &Registry,
    supervisor: &Supervisor,
) -> Result<Serving, ProxyError> {
    let metrics = Metrics::new(registry);
    let credentials = match &settings.tls {
        None => None,
        Some(tls) => {
            let tls = if tls.auto && tls.cert_file.is_none() {
                let dir = settings.data_dir.join("fixtures").join("proxy");
                let years = settings.tls_limits.self_signed_cert_validity_years;
                let urls = listening.clients.iter().map(Bound::url);
                let hosts: Vec<String> = urls.map(|url| url.host().to_owned()).collect();
                let pair = ensure_self_signed(&dir, &hosts, years, unix_time())?;
                Tls { cert_file: Some(pair.certificate), key_file: Some(pair.key), ..tls.clone() }
            } else {
                tls.clone()
            };
            let credentials = Credentials::open(tls, settings.tls_limits.clone(), metrics.clone())?;
            revocations::keep_current(&credentials, supervisor);
            Some(credentials)
        }
    };
    revocations::log(settings, credentials.as_ref());
    Ok(Serving {
        name: "client",
        credentials,
        limits: settings.limits.clone(),
        memory: Memory::default(),
        client_time: None,
        metrics,
        supervisor: supervisor.clone(),
        stage: Stage::Serving,
    })
}
