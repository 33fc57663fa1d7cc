//! Refuses the HTTP requests that the role in the client's certificate does not permit.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{Extensions, HeaderMap, Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tonic::Status;

use super::respond;
use crate::access::Client;
use crate::{Backend, json_gateway};
use etcd_base::types::certificate::CertificateRole;

/// The least role for an HTTP request while authentication is disabled.
pub fn least_role(method: &Method, path: &str) -> CertificateRole {
    if let Some(rpc) = json_gateway::rpc(path) {
        return rpc.least_role();
    }
    let mut segments = path.split('/').skip(1);
    match (segments.next().unwrap_or_default(), segments.next()) {
        ("health" | "livez" | "readyz" | "metrics" | "version", _)
        | ("proxy", Some("health" | "metrics"))
        | ("v2", Some("stats" | "machines")) => CertificateRole::Monitor,
        ("v2", Some("members")) if method.is_safe() => CertificateRole::Monitor,
        ("v2", Some("members")) => CertificateRole::Administrator,
        _ => CertificateRole::Application,
    }
}

/// The response to a request that its role does not permit, in the form of the v2 API's errors.
pub fn refuse(status: &Status) -> Response {
    let body = respond::json_line(&json!({ "message": status.message() }));
    (StatusCode::FORBIDDEN, body).into_response()
}

pub(super) fn client<'a>(uri: &Uri, headers: &HeaderMap, extensions: &'a Extensions) -> Client<'a> {
    Client { connection: extensions.get(), is_forwarded: json_gateway::is_forwarded(uri, headers) }
}

pub(super) async fn gate(
    State(backend): State<Arc<Backend>>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    let client = client(request.uri(), request.headers(), request.extensions());
    let has_role = client.connection.is_some_and(|connection| connection.role.is_some());
    // A request of the JSON gateway is checked and audited as the gRPC call that it becomes.
    if has_role
        && json_gateway::rpc(path).is_none()
        && let Err(status) = client.check(&backend, least_role(request.method(), path))
    {
        return refuse(&status);
    }
    next.run(request).await
}
