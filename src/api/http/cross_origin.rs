//! CORS and the `--host-whitelist` check, applied to every HTTP request on a client listener.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST,
    ORIGIN,
};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;

use super::respond;
use crate::Backend;
use etcd_net::transport::Identity;

const ANY: &str = "*";

/// Rejects unlisted hosts, responds to preflight requests and adds the CORS headers.
pub(super) async fn gate(
    State(backend): State<Arc<Backend>>,
    request: Request,
    next: Next,
) -> Response {
    if let Err(host) = check_host(&backend.settings.host_whitelist, &request) {
        tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
        return respond::text(StatusCode::MISDIRECTED_REQUEST, refusal(&host));
    }
    let origin = allowed_origin(&backend.settings.cors, &request);
    let mut response = if request.method() == Method::OPTIONS {
        Response::new(Body::empty())
    } else {
        next.run(request).await
    };
    if let Some(origin) = origin {
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, methods);
        let names = HeaderValue::from_static("accept, content-type, authorization");
        headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, names);
    }
    response
}

/// Guards against DNS rebinding: a page can make its own name resolve to this server, but cannot
/// forge the `Host` header. With TLS, the certificate already proves the name.
fn check_host(list: &[String], request: &Request) -> Result<(), String> {
    let encrypted = request.extensions().get::<Identity>().is_some_and(|caller| caller.tls);
    if encrypted || list.is_empty() || list.iter().any(|host| host == ANY) {
        return Ok(());
    }
    let header = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let authority = request.uri().authority().map(|authority| authority.as_str());
    let host = without_port(header.or(authority).unwrap_or_default());
    if list.iter().any(|allowed| allowed == host) { Ok(()) } else { Err(String::from(host)) }
}

/// `name`, `name:port`, `[v6]` and `[v6]:port` without port and brackets.
fn without_port(host: &str) -> &str {
    if let Some((address, _)) = host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return address;
    }
    match host.split_once(':') {
        // More than one colon means an IPv6 address without a port.
        Some((name, port)) if !port.contains(':') => name,
        _ => host,
    }
}

fn allowed_origin(cors: &[String], request: &Request) -> Option<HeaderValue> {
    if cors.iter().any(|allowed| allowed == ANY) {
        return Some(HeaderValue::from_static(ANY));
    }
    let origin = request.headers().get(ORIGIN)?;
    cors.iter().any(|allowed| allowed.as_bytes() == origin.as_bytes()).then(|| origin.clone())
}

fn refusal(host: &str) -> String {
    format!(
        "\netcd received your request, but the Host header was unrecognized.\n\n\
         Either serve TLS, where the certificate proves the name, or allow this name:\n\
         \x20 - e.g. etcd --host-whitelist \"{host}\"\n\n\
         The rule keeps web pages from reaching etcd by DNS rebinding (CVE-2018-5702).\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_counts_where_no_certificate_proves_it() {
        let whitelist = ["known".to_owned()];
        let refused = |tls| {
            let mut request = Request::new(Body::empty());
            request.headers_mut().insert(HOST, HeaderValue::from_static("rebound"));
            let caller = Identity::anonymous(Arc::from("@"), tls);
            request.extensions_mut().insert(caller);
            check_host(&whitelist, &request).is_err()
        };
        assert_eq!((refused(true), refused(false)), (false, true));
    }

    #[test]
    fn the_port_does_not_count() {
        for (host, name) in [
            ("a.b:2379", "a.b"),
            ("a.b", "a.b"),
            ("[::1]:2379", "::1"),
            ("[::1]", "::1"),
            ("::1", "::1"),
            ("", ""),
        ] {
            assert_eq!(without_port(host), name);
        }
    }
}
