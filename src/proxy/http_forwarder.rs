//! Forwards HTTP requests to a member: the v2 API, `/version` and the JSON gateway.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::response::Response;
use http::header::HOST;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Request, StatusCode, Uri, Version};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::readonly;
use super::upstream::Upstream;
use etcd_api::http::respond;
use etcd_base::types::certificate::GATEWAY_MARK;
use etcd_net::transport::Connection;
use etcd_net::transport::http_client::{self, ResponseBody};

/// Lists the proxy's endpoints, as in etcd's v2 proxy.
const ENDPOINTS_PATH: &str = "/v2/config/local/proxy";
/// Headers that apply to one connection and must not be forwarded (RFC 9110, section 7.6.1).
const HOP_BY_HOP_HEADERS: [&str; 8] = [
    "connection",
    "http2-settings",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Forwards each request to any reachable member.
#[derive(Clone)]
pub(super) struct HttpForwarder {
    pub(super) upstream: Arc<Upstream>,
    /// In read-only mode, the largest body that is buffered to check it for writes; otherwise
    /// `None`.
    pub(super) readonly_up_to: Option<usize>,
}

impl HttpForwarder {
    pub(super) async fn forward(self, request: Request<Body>) -> Response {
        if request.uri().path() == ENDPOINTS_PATH {
            return respond::json(&json!({ "endpoints": self.upstream.endpoints() }));
        }
        let request = match self.readonly_up_to {
            Some(max_bytes) => match readonly::admit(request, max_bytes).await {
                Ok(request) => request,
                Err(refused) => return refused,
            },
            None => request,
        };
        match self.send(request).await {
            Ok(response) => {
                let (mut head, body) = response.into_parts();
                remove_hop_by_hop(&mut head.headers);
                head.version = Version::default();
                Response::from_parts(head, Body::new(body))
            }
            Err(error) => {
                let count = self.upstream.endpoints().len();
                tracing::warn!(error = error, "cannot forward an HTTP request to any member");
                let report = format!("httpproxy: unable to get response from {count} endpoint(s)");
                let mut refused = respond::json(&json!({ "message": report }));
                *refused.status_mut() = StatusCode::BAD_GATEWAY;
                refused
            }
        }
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<ResponseBody>, String> {
        let client = self.upstream.client();
        let is_tls = client.endpoints().first().is_some_and(|member| member.url.scheme.is_tls());
        let connection = Box::new(MemberConnection(client.connection().await?));
        // Over TLS, the proxy's connections to members negotiate HTTP/2 by ALPN.
        http_client::send(connection, for_member(request, is_tls)?).await
    }
}

/// Rewrites a request for forwarding. The client's `Host` is kept, because members check it. The
/// mark keeps them from taking the proxy's certificate for the client's.
fn for_member(request: Request<Body>, by_http2: bool) -> Result<Request<Body>, String> {
    let (mut head, body) = request.into_parts();
    let named = head.uri.authority().map(|authority| authority.as_str().to_owned());
    let host = head.headers.get(HOST).and_then(|host| host.to_str().ok()).map(str::to_owned);
    let host = host.or(named).unwrap_or_else(|| "localhost".to_owned());
    let path = head.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    remove_hop_by_hop(&mut head.headers);
    head.headers.insert(GATEWAY_MARK, HeaderValue::from_static("*/*"));
    let uri = if by_http2 {
        head.headers.remove(HOST);
        format!("https://{host}{path}")
    } else {
        let value = HeaderValue::from_str(&host).map_err(|error| error.to_string())?;
        head.headers.insert(HOST, value);
        path.to_owned()
    };
    head.uri = uri.parse::<Uri>().map_err(|error| format!("{uri}: {error}"))?;
    head.version = if by_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
    Ok(Request::from_parts(head, body))
}

fn remove_hop_by_hop(headers: &mut HeaderMap) {
    for name in HOP_BY_HOP_HEADERS {
        headers.remove(name);
    }
}

/// A named wrapper, because rustc cannot prove that a future holding the boxed trait object is
/// `Send`.
struct MemberConnection(Connection);

impl AsyncRead for MemberConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for MemberConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forwarded_request_keeps_its_host_and_loses_hop_by_hop_headers() {
        let request = || {
            let request = Request::get("/v2/keys/a?wait=true").header(HOST, "etcd:2379");
            request
                .header("connection", "keep-alive")
                .header("x-a", "b")
                .body(Body::empty())
                .unwrap()
        };
        let plain = for_member(request(), false).unwrap();
        assert_eq!(plain.uri(), "/v2/keys/a?wait=true");
        assert_eq!(plain.headers()[HOST], "etcd:2379");
        assert!(!plain.headers().contains_key("connection") && plain.headers().contains_key("x-a"));
        let encrypted = for_member(request(), true).unwrap();
        assert_eq!(encrypted.uri(), "https://etcd:2379/v2/keys/a?wait=true");
        assert!(!encrypted.headers().contains_key(HOST));
    }
}
