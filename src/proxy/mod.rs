//! The gRPC proxy: stands between clients and a cluster, and takes work from its members.
//!
//! Most calls are forwarded (`services`) as they came, with the client's own token: the cluster alone checks
//! permissions. Ranges for which any member's answer will do come from a cache. Many watchers of one range
//! are one to the cluster. A namespace and the list of proxies (`members`) change what clients see.

mod answer;
mod cache;
mod failover;
mod http;
mod http_forwarder;
mod kv;
mod leasing;
mod log;
mod members;
mod metadata;
mod namespace;
mod ordering;
mod read_your_writes;
mod readonly;
mod refresh;
mod services;
mod settings;
mod stream;
mod sync;
mod upstream;
mod watch;

use std::sync::Arc;

pub use settings::{Listening, Registration, Settings};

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
use crate::api::Service;
use crate::api::json_gateway::JSON_BYTES;
use crate::certs::{CertError, ensure_self_signed};
use crate::client::ClientError;
use crate::config::Tls;
use crate::tasks::{Stage, Supervisor};
use crate::telemetry::metrics::Registry;
use crate::transport::{BindError, Bound, Credentials, Memory, Metrics, Serving, TlsError, serve};
use crate::types::clock::Clock;

/// Why a proxy does not start.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// The cluster cannot be reached with these settings.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A certificate cannot be made.
    #[error(transparent)]
    Certificate(#[from] CertError),
    /// A certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// An address cannot be served.
    #[error(transparent)]
    Bind(#[from] BindError),
}

/// A proxy that serves.
pub struct Proxy(Arc<Upstream>);

impl Proxy {
    /// Sends calls to other members from now on.
    ///
    /// # Errors
    /// If their addresses cannot be used.
    pub fn set_endpoints(&self, endpoints: Vec<String>) -> Result<(), ClientError> {
        self.0.set_endpoints(endpoints)
    }
}

/// Serves clients until the supervisor stops.
///
/// # Errors
/// If a setting cannot be used; nothing is served then.
pub fn start(
    settings: &Settings,
    listening: Listening,
    supervisor: &Supervisor,
) -> Result<Proxy, ProxyError> {
    let registry = Registry::new();
    registry.watch_process();
    let upstream = Arc::new(Upstream::new(settings.cluster.clone())?);
    let serving = serving(settings, &listening, &registry, supervisor)?;
    let services = Services(Arc::new(shared(settings, &upstream, &registry, supervisor)));
    let forwarder = settings.forwards_http.then(|| HttpForwarder {
        upstream: Arc::clone(&upstream),
        supervisor: supervisor.clone(),
        readonly_up_to: settings
            .is_readonly
            .then_some(settings.max_request_bytes.saturating_mul(JSON_BYTES)),
    });
    let router = |with_pprof| http::router(&upstream, &registry, with_pprof, forwarder.clone());
    // A listener for metrics alone is seldom protected.
    let (for_http, for_clients) =
        (router(settings.pprof && settings.forwards_http), router(settings.pprof));
    for bound in listening.http {
        tracing::info!(address = %bound.url(), "gRPC proxy listening for metrics");
        let serving = Serving { name: "metrics", ..serving.clone() };
        serve(bound, serving, Service::http_only(for_http.clone()))?;
    }
    for bound in listening.clients {
        let address = &bound.url().authority;
        tracing::info!(address, "listening for gRPC proxy client requests");
        serve(bound, serving.clone(), Service::new(services.clone(), for_clients.clone()))?;
    }
    let refreshing = refresh::keep_fresh(services.0, supervisor.stop_token(Stage::Upkeep));
    supervisor.spawn("refresh the cache", Stage::Upkeep, refreshing);
    let monitor = failover::monitor(Arc::clone(&upstream), supervisor.stop_token(Stage::Upkeep));
    supervisor.spawn("probe the members", Stage::Upkeep, monitor);
    if !settings.sync_interval.is_zero() {
        let stop = supervisor.stop_token(Stage::Upkeep);
        let following = sync::follow_members(Arc::clone(&upstream), settings.sync_interval, stop);
        supervisor.spawn("follow the members", Stage::Upkeep, following);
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
                let folder = settings.data_dir.join("fixtures").join("proxy");
                let years = settings.tls_limits.self_signed_cert_validity_years;
                let urls = listening.clients.iter().map(Bound::url);
                let hosts: Vec<String> = urls.map(|url| url.host().to_owned()).collect();
                let pair = ensure_self_signed(&folder, &hosts, years, Clock.unix())?;
                Tls { cert_file: Some(pair.certificate), key_file: Some(pair.key), ..tls.clone() }
            } else {
                tls.clone()
            };
            Some(Credentials::open(tls, settings.tls_limits.clone(), metrics.clone())?)
        }
    };
    Ok(Serving {
        name: "client",
        credentials,
        limits: settings.limits.clone(),
        memory: Memory::default(),
        metrics,
        supervisor: supervisor.clone(),
        stage: Stage::Serving,
    })
}
