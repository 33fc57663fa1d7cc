//! The proxy's HTTP endpoints: metrics and health, of the cluster and of the proxy itself.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;
use axum::routing::any;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::Code;

use super::http_forwarder::HttpForwarder;
use super::upstream::Upstream;
use etcd_api::http::{pprof, respond};
use etcd_base::telemetry::metrics::{self, Registry};
use etcd_proto::etcdserverpb::RangeRequest;

/// Timeout of the range request behind `/health`.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(1);
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
struct HttpState {
    upstream: Arc<Upstream>,
    registry: Registry,
}

pub(super) fn router(
    upstream: &Arc<Upstream>,
    registry: &Registry,
    with_pprof: bool,
    forwarder: Option<HttpForwarder>,
) -> Router {
    let state = HttpState { upstream: Arc::clone(upstream), registry: registry.clone() };
    let router = Router::new()
        .route("/metrics", any(member_metrics))
        .route("/health", any(health))
        .route("/proxy/metrics", any(proxy_metrics))
        .route("/proxy/health", any(health))
        .with_state(state);
    let router = if with_pprof { router.merge(pprof::router()) } else { router };
    match forwarder {
        Some(forwarder) => {
            router.fallback(move |request: Request| forwarder.clone().forward(request))
        }
        None => router.fallback(respond::not_found_for),
    }
}

/// Serves the `/metrics` page of any one member.
async fn member_metrics(State(state): State<HttpState>) -> Response {
    // The future of `Client::page` is not `Send`, so it runs on a blocking thread.
    let fetched = spawn_blocking(move || {
        let client = state.upstream.client();
        Handle::current().block_on(timeout(METRICS_TIMEOUT, client.page("/metrics")))
    });
    match fetched.await {
        Ok(Ok(Ok(text))) => page(text),
        Ok(Ok(Err(reason))) => {
            unavailable(&format!("cannot fetch the metrics of a member: {reason}\n"))
        }
        Ok(Err(_)) => {
            unavailable(&format!("no member sent its metrics within {METRICS_TIMEOUT:?}\n"))
        }
        Err(error) => unavailable(&format!("cannot fetch the metrics: {error}\n")),
    }
}

fn unavailable(text: &str) -> Response {
    respond::text(StatusCode::INTERNAL_SERVER_ERROR, text.to_owned())
}

async fn proxy_metrics(State(state): State<HttpState>) -> Response {
    page(state.registry.render())
}

fn page(text: String) -> Response {
    let kind = HeaderValue::from_static(metrics::CONTENT_TYPE);
    respond::with(StatusCode::OK, [(CONTENT_TYPE, kind)], text)
}

async fn health(State(state): State<HttpState>, method: Method) -> Response {
    if method != Method::GET {
        return respond::method_not_allowed();
    }
    match check_quorum(&state.upstream).await {
        Ok(()) => respond::bare_text(json!({ "health": "true", "reason": "" }).to_string()),
        Err(reason) => {
            tracing::warn!(error = reason, "the proxy's health check of the cluster failed");
            let report = json!({ "health": "false", "reason": format!("GET ERROR:{reason}") });
            respond::text(StatusCode::SERVICE_UNAVAILABLE, report.to_string())
        }
    }
}

/// Passes if a member serves a linearizable read, which takes a quorum. The error says why none does.
pub(super) async fn check_quorum(upstream: &Upstream) -> Result<(), String> {
    // No rate limit applies to a read of this key.
    let request =
        RangeRequest { key: "health".into(), count_only: true, ..RangeRequest::default() };
    let mut kv = upstream.client().once().kv();
    match timeout(HEALTH_TIMEOUT, kv.range(request)).await {
        Ok(Ok(_)) => Ok(()),
        // A member checks permissions only after a quorum has confirmed its read index.
        Ok(Err(status)) if is_refusal(status.code()) => Ok(()),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err("context deadline exceeded".to_owned()),
    }
}

pub(super) fn is_refusal(code: Code) -> bool {
    matches!(code, Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument)
}
