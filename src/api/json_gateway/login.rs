//! Decides whether the client certificate identifies the user of a JSON request without a token.

use axum::http::header::{HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Uri};

use etcd_base::types::certificate::GATEWAY_MARK;
use etcd_net::transport::Identity;

/// True if the certificate names a user, as over gRPC.
pub(super) fn is_by_certificate(request: &Parts) -> bool {
    let identity = request.extensions.get::<Identity>();
    identity.is_some_and(|identity| !identity.certificate_name().is_empty())
        && !is_forwarded(&request.uri, &request.headers)
}

/// Whether the certificate is that of a proxy, or of a browser, which presents it for any page. A
/// cross-origin request therefore needs a token whatever `--cors` allows.
pub(crate) fn is_forwarded(uri: &Uri, headers: &HeaderMap) -> bool {
    headers.contains_key(GATEWAY_MARK) || is_cross_origin(uri, headers)
}

fn is_cross_origin(uri: &Uri, headers: &HeaderMap) -> bool {
    let authority = uri.authority().map(|authority| authority.as_str().as_bytes());
    let host = authority.or_else(|| headers.get(HOST).map(|host| host.as_bytes()));
    let is_own = |origin: &[u8]| {
        let hosts = origin.strip_prefix(b"https://").zip(host);
        hosts.is_some_and(|(origin, host)| origin.eq_ignore_ascii_case(host))
    };
    headers.get_all(ORIGIN).iter().any(|origin| !is_own(origin.as_bytes()))
        || headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none")
}
