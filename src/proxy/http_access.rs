//! Refuses the HTTP requests that the role in the client's certificate does not permit.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use futures::StreamExt;
use tonic::Status;

use super::access::{Access, least_role_for_alarm, may_leave};
use etcd_api::http::roles;
use etcd_api::json_gateway;
use etcd_base::types::certificate::CertificateRole;
use etcd_base::types::method::Method;
use etcd_net::transport::Identity;

const MAX_ALARM_BYTES: usize = 4 << 10;

pub(super) async fn gate(
    State(access): State<Arc<Access>>,
    request: Request,
    next: Next,
) -> Response {
    let client = request.extensions().get::<Identity>().filter(|client| client.role.is_some());
    let Some(client) = client.cloned() else { return next.run(request).await };
    let method = json_gateway::rpc(request.uri().path());
    let (request, needed) = match with_least_role(request, method).await {
        Ok(both) => both,
        Err(status) => return json_gateway::refuse(&status),
    };
    match access.check(&client, needed, method).await {
        Err(status) if method.is_some() => json_gateway::refuse(&status),
        Err(status) => roles::refuse(&status),
        Ok(()) if may_leave(&client) => next.run(request).await.map(|body| {
            Body::from_stream(body.into_data_stream().take_until(access.departure(client, needed)))
        }),
        Ok(()) => next.run(request).await,
    }
}

/// The role for a request about alarms depends on its body.
async fn with_least_role(
    request: Request,
    method: Option<Method>,
) -> Result<(Request, CertificateRole), Status> {
    if method != Some(Method::Alarm) {
        let needed = least_role(request.method(), request.uri().path());
        return Ok((request, needed));
    }
    let (head, body) = request.into_parts();
    let text = to_bytes(body, MAX_ALARM_BYTES).await.map_err(|_| {
        let reason =
            format!("the request body is incomplete or larger than {MAX_ALARM_BYTES} bytes");
        Status::invalid_argument(reason)
    })?;
    let needed = least_role_for_alarm(&json_gateway::message(head.uri.path(), &text)?);
    Ok((Request::from_parts(head, Body::from(text)), needed))
}

/// The proxy must not forward a path that a member could take for another request: the Go etcd
/// decodes escapes, and over HTTP/2 the path of a gRPC method is a call.
fn least_role(verb: &http::Method, path: &str) -> CertificateRole {
    let has_escapes = path.contains('%') && !path.starts_with("/v2/keys/");
    if has_escapes || Method::find(path).is_some() {
        return CertificateRole::Administrator;
    }
    roles::least_role(verb, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ambiguous_path_needs_an_administrator() {
        for (path, role) in [
            ("/proxy/health", CertificateRole::Monitor),
            ("/v2/keys/a%20b", CertificateRole::Application),
            ("/v2/%6dembers", CertificateRole::Administrator),
            ("/etcdserverpb.Cluster/MemberAdd", CertificateRole::Administrator),
        ] {
            assert_eq!(least_role(&http::Method::POST, path), role, "{path}");
        }
    }
}
