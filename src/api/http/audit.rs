//! Records HTTP requests in the audit log: API version 2, and all that never becomes a gRPC call.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::{self, Next};
use axum::response::Response;

use super::{respond, v2};
use crate::{Backend, json_gateway};
use etcd_audit::{AuditLog, Entry, Kind, OK, Pending};

/// The first path segments of health checks and metrics, which must work without the audit log.
const EXEMPT: [&str; 5] = ["health", "livez", "readyz", "metrics", "version"];
/// The first segments of the paths that are recorded. Any other may be a discovery token.
const PUBLIC: [&str; 7] = ["v2", "v3", "v3alpha", "v3beta", "debug", "new", "size"];

/// Marks the response to a request that the JSON gateway has recorded itself.
#[derive(Clone, Copy)]
pub(crate) struct Recorded;

/// Puts the audit log, if it is on, in front of all routes.
pub(super) fn around(router: Router, backend: &Arc<Backend>) -> Router {
    let Some(log) = backend.audit.clone() else { return router };
    router.layer(middleware::from_fn_with_state((Arc::clone(backend), log), record))
}

async fn record(
    State((backend, log)): State<(Arc<Backend>, AuditLog)>,
    mut request: Request,
    next: Next,
) -> Response {
    let first = request.uri().path().split('/').nth(1).unwrap_or_default();
    if EXEMPT.contains(&first) {
        return next.run(request).await;
    }
    let mut entry = describe(&request, first);
    if let Some(method) = json_gateway::rpc(request.uri().path()) {
        let response = next.run(request).await;
        if response.extensions().get::<Recorded>().is_none() {
            entry.kind = crate::grpc::audit_kind(method).unwrap_or(Kind::Read);
            entry.may_touch_any_key();
            let result = result(&mut entry, response.status());
            log.record(&entry, result);
        }
        return response;
    }
    v2::describe_request(&mut entry, &mut request).await;
    let mut pending = Pending::new(log, entry);
    let unavailable = |error| respond::text(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"));
    let response = match pending.begin().await {
        Ok(()) => next.run(request).await,
        Err(error) => unavailable(error),
    };
    if let Some(revision) = v2::revision_of(&backend, &response) {
        pending.entry.number("revision", revision);
    }
    let result = result(&mut pending.entry, response.status());
    pending.finish(result).await.map_or_else(unavailable, |()| response)
}

fn is_write(method: &Method) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

fn describe(request: &Request, first: &str) -> Entry {
    let path = request.uri().path();
    let is_write = is_write(request.method());
    let kind = match first {
        "debug" => Kind::Admin,
        "v2" if is_write && path.starts_with("/v2/members") => Kind::Admin,
        // The discovery service creates directories for a GET.
        "new" | "size" => Kind::Write,
        _ if is_write => Kind::Write,
        _ => Kind::Read,
    };
    let verbs = ["GET", "HEAD", "PUT", "POST", "DELETE", "OPTIONS"];
    let verb = verbs.into_iter().find(|verb| request.method() == *verb).unwrap_or("Unknown");
    let api = if first == "v2" { "v2" } else { "http" };
    let mut entry = Entry::new(kind, api, verb, request.extensions().get().cloned());
    if PUBLIC.contains(&first) {
        // Never the query, which may hold a value.
        entry.text("path", path);
    }
    entry
}

fn result(entry: &mut Entry, status: StatusCode) -> &'static str {
    entry.number("status", status.as_u16().into());
    if status.is_success() { OK } else { status.canonical_reason().unwrap_or("Unknown") }
}
