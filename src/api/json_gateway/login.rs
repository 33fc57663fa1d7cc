//! Decides whether the client certificate identifies the user of a JSON request without a token.

use axum::http::header::{HOST, ORIGIN};
use axum::http::request::Parts;

use etcd_base::types::certificate::GATEWAY_MARK;
use etcd_net::transport::Identity;

/// True if the certificate names a user, as over gRPC. A browser presents its certificate for any
/// page, so a cross-origin request needs a token whatever `--cors` allows. So does one that a proxy
/// has forwarded.
pub(super) fn is_by_certificate(request: &Parts) -> bool {
    let identity = request.extensions.get::<Identity>();
    identity.is_some_and(|identity| !identity.certificate_name().is_empty())
        && !request.headers.contains_key(GATEWAY_MARK)
        && !is_cross_origin(request)
}

fn is_cross_origin(request: &Parts) -> bool {
    let headers = &request.headers;
    let authority = request.uri.authority().map(|authority| authority.as_str().as_bytes());
    let host = authority.or_else(|| headers.get(HOST).map(|host| host.as_bytes()));
    let is_own = |origin: &[u8]| {
        let hosts = origin.strip_prefix(b"https://").zip(host);
        hosts.is_some_and(|(origin, host)| origin.eq_ignore_ascii_case(host))
    };
    headers.get_all(ORIGIN).iter().any(|origin| !is_own(origin.as_bytes()))
        || headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none")
}
