//! The HTTP endpoints beside gRPC: version, health checks, metrics and profiles.

mod audit;
mod checks;
mod cross_origin;
mod health;
mod metrics;
pub mod pprof;
pub mod respond;
pub mod roles;
pub mod v2;
mod vars;

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, Method};
use axum::middleware;
use axum::response::Response;
use axum::routing::any;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::Backend;
pub(crate) use audit::Recorded;

use etcd_base::types::clock::unix_time;
use etcd_base::types::version::{Level, Minor};

/// The HTTP routes of a client listener, with `more` behind the same CORS and host checks.
pub fn client_router(backend: &Arc<Backend>, more: Router) -> Router {
    let mut router = Router::new()
        .route("/version", any(client_version))
        .route("/debug/vars", any(vars::vars))
        .with_state(Arc::clone(backend))
        .merge(shared(backend))
        .merge(more);
    if backend.settings.enable_pprof {
        router = router.merge(pprof::router());
    }
    let gate = middleware::from_fn_with_state(Arc::clone(backend), cross_origin::gate);
    audit::around(by_role(router, backend).layer(gate), backend)
}

/// The routes of a standalone discovery service: its directories and `/health`.
pub fn discovery_router(backend: &Arc<Backend>, discovery: Router) -> Router {
    let health = health::Health::new(Arc::clone(backend));
    audit::around(by_role(discovery.merge(health.router()), backend), backend)
}

/// Serves of `router` what the role in a client's certificate permits.
fn by_role(router: Router, backend: &Arc<Backend>) -> Router {
    let router = router.fallback(respond::not_found_for);
    if !backend.verifies_certificates {
        return router;
    }
    router.layer(middleware::from_fn_with_state(Arc::clone(backend), roles::gate))
}

/// The routes of `--listen-metrics-urls`: metrics and health checks, without CORS or host checks.
pub fn metrics_router(backend: &Arc<Backend>) -> Router {
    shared(backend).fallback(respond::not_found_for)
}

/// The routes that the peer port shares with the client port, and `/raft/probing`.
pub fn peer_router(backend: &Arc<Backend>) -> Router {
    let health = health::Health::new(Arc::clone(backend));
    Router::new()
        .route("/version", any(peer_version))
        .route("/raft/probing", any(probing))
        .with_state(Arc::clone(backend))
        .merge(health.router())
}

/// `/raft/probing`: etcd's liveness and clock probe between members.
async fn probing() -> Response {
    let now = unix_time().as_nanos().cast_signed();
    let now = OffsetDateTime::from_unix_timestamp_nanos(now).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let now = now.format(&Rfc3339).unwrap_or_default();
    respond::json_line(&Probed { ok: true, now })
}

#[derive(serde::Serialize)]
struct Probed {
    #[serde(rename = "OK")]
    ok: bool,
    #[serde(rename = "Now")]
    now: String,
}

fn shared(backend: &Arc<Backend>) -> Router {
    let health = health::Health::new(Arc::clone(backend));
    let checks = checks::Checks::new(Arc::clone(backend));
    let scrapes = metrics::Scrapes::new(&backend.registry);
    let scraped = checks.clone();
    let backend = Arc::clone(backend);
    let scrape = move |state: State<metrics::Scrapes>, headers: HeaderMap| {
        scraped.refresh_gauges();
        backend.refresh_cluster_version();
        backend.reader.refresh_metrics();
        backend.rates.refresh();
        metrics::metrics(state, headers)
    };
    let metrics = Router::new().route("/metrics", any(scrape)).with_state(scrapes);
    metrics.merge(health.router()).merge(checks.router())
}

async fn client_version(State(backend): State<Arc<Backend>>, method: Method) -> Response {
    version(&backend, backend.settings.emulated_version, &method)
}

/// `/version` on the peer port always says 3.5: members of 1.0.2 refuse to join a newer cluster.
async fn peer_version(State(backend): State<Arc<Backend>>, method: Method) -> Response {
    version(&backend, Level::V3_5, &method)
}

fn version(backend: &Backend, level: Level, method: &Method) -> Response {
    if method != Method::GET {
        return respond::method_not_allowed();
    }
    let cluster = level.reported(backend.reader.members().cluster_version()).map(Minor::whole);
    respond::json(&Versions {
        etcdserver: level.release(),
        etcdcluster: cluster.as_deref().unwrap_or("not_decided"),
        storage: level.cluster(),
    })
}

/// The body of `/version`, with etcd's field order.
#[derive(serde::Serialize)]
struct Versions<'a> {
    etcdserver: &'a str,
    etcdcluster: &'a str,
    storage: &'a str,
}
