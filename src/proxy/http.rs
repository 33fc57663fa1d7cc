//! What is served over HTTP: metrics and health, of the cluster and of the proxy.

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
use crate::api::http::{answer, pprof};
use crate::proto::etcdserverpb::RangeRequest;
use crate::telemetry::metrics::{self, Registry};

/// How long the cluster may take for a range, and for its metrics.
const HEALTHY: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone)]
struct HttpState {
    upstream: Arc<Upstream>,
    registry: Registry,
}

/// What is served beside gRPC.
pub(super) fn router(
    upstream: &Arc<Upstream>,
    registry: &Registry,
    with_pprof: bool,
    forwarder: Option<HttpForwarder>,
) -> Router {
    let state = HttpState { upstream: Arc::clone(upstream), registry: registry.clone() };
    let router = Router::new()
        .route("/metrics", any(of_cluster))
        .route("/health", any(health))
        .route("/proxy/metrics", any(own))
        .route("/proxy/health", any(health))
        .with_state(state);
    let router = if with_pprof { router.merge(pprof::router()) } else { router };
    match forwarder {
        Some(forwarder) => {
            router.fallback(move |request: Request| forwarder.clone().answer(request))
        }
        None => router.fallback(answer::not_found_for),
    }
}

/// The metrics of one member, any of them.
async fn of_cluster(State(state): State<HttpState>) -> Response {
    // On a thread of its own: a connection that one question is asked on does not move between threads.
    let asked = spawn_blocking(move || {
        let client = state.upstream.client();
        Handle::current().block_on(timeout(PATIENCE, client.page("/metrics")))
    });
    match asked.await {
        Ok(Ok(Ok(text))) => page(text),
        Ok(Ok(Err(why))) => unavailable(&format!("no member tells its metrics: {why}\n")),
        Ok(Err(_)) => unavailable(&format!("no member told its metrics within {PATIENCE:?}\n")),
        Err(error) => unavailable(&format!("the metrics cannot be asked for: {error}\n")),
    }
}

fn unavailable(text: &str) -> Response {
    answer::text(StatusCode::INTERNAL_SERVER_ERROR, text.to_owned())
}

async fn own(State(state): State<HttpState>) -> Response {
    page(state.registry.render())
}

fn page(text: String) -> Response {
    let kind = HeaderValue::from_static(metrics::CONTENT_TYPE);
    answer::with(StatusCode::OK, [(CONTENT_TYPE, kind)], text)
}

/// Whether the cluster answers the proxy.
async fn health(State(state): State<HttpState>, method: Method) -> Response {
    if method != Method::GET {
        return answer::method_not_allowed();
    }
    let request = RangeRequest { key: "a".into(), ..RangeRequest::default() };
    let mut kv = state.upstream.client().once().kv();
    let fault = match timeout(HEALTHY, kv.range(request)).await {
        Ok(Ok(_)) => None,
        // A cluster that wants to know who asks is one that answers.
        Ok(Err(status)) if is_refusal(status.code()) => None,
        Ok(Err(status)) => Some(status.message().to_owned()),
        Err(_) => Some("context deadline exceeded".to_owned()),
    };
    match fault {
        None => answer::bare_text(json!({ "health": "true", "reason": "" }).to_string()),
        Some(why) => {
            tracing::warn!(error = why, "the cluster does not answer the proxy");
            let report = json!({ "health": "false", "reason": format!("GET ERROR:{why}") });
            answer::text(StatusCode::SERVICE_UNAVAILABLE, report.to_string())
        }
    }
}

pub(super) fn is_refusal(code: Code) -> bool {
    matches!(code, Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument)
}
