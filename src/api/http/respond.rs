//! HTTP responses with the headers that Go's `net/http` gives them.

use axum::body::Body;
use axum::http::header::{ALLOW, CONTENT_TYPE, LOCATION, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri};
use axum::response::Response;
use serde::Serialize;

const PLAIN: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const NOSNIFF: (HeaderName, HeaderValue) =
    (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));

pub fn with<const N: usize>(
    status: StatusCode,
    headers: [(HeaderName, HeaderValue); N],
    body: impl Into<Body>,
) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().extend(headers);
    response
}

/// Plain text with `X-Content-Type-Options: nosniff`, as from Go's `http.Error`.
pub fn text(status: StatusCode, body: impl Into<Body>) -> Response {
    with(status, [(CONTENT_TYPE, PLAIN), NOSNIFF], body)
}

/// Plain text without `nosniff`, as Go sends a body whose type it has detected.
pub fn bare_text(body: String) -> Response {
    with(StatusCode::OK, [(CONTENT_TYPE, PLAIN)], body)
}

pub(crate) fn html(body: &'static str) -> Response {
    let kind = HeaderValue::from_static("text/html; charset=utf-8");
    with(StatusCode::OK, [(CONTENT_TYPE, kind), NOSNIFF], body)
}

/// A 200 response whose JSON body has no trailing newline.
pub fn json(body: &impl Serialize) -> Response {
    let kind = HeaderValue::from_static("application/json");
    // The bodies are plain structs, whose serialization cannot fail.
    let text = serde_json::to_string(body).unwrap_or_default();
    with(StatusCode::OK, [(CONTENT_TYPE, kind)], text)
}

/// A 200 response whose JSON body ends with a newline.
pub fn json_line(body: &impl Serialize) -> Response {
    let kind = HeaderValue::from_static("application/json");
    // A buffer that grows would be in memory twice for a moment.
    let mut length = Length(1);
    let _ = serde_json::to_writer(&mut length, body);
    let mut text = Vec::with_capacity(length.0);
    if serde_json::to_writer(&mut text, body).is_err() {
        text.clear();
    }
    text.push(b'\n');
    with(StatusCode::OK, [(CONTENT_TYPE, kind)], text)
}

/// Counts the bytes that are written to it.
struct Length(usize);

impl std::io::Write for Length {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

pub(crate) fn not_found() -> Response {
    text(StatusCode::NOT_FOUND, "404 page not found\n")
}

/// A redirect if the path has repeated slashes, and otherwise 404.
pub async fn not_found_for(uri: Uri) -> Response {
    moved(&uri).unwrap_or_else(not_found)
}

/// Redirects a path with repeated slashes to its clean form, as when a script joins
/// `http://host:2379/` and `/v3/kv/range`.
pub(crate) fn moved(uri: &Uri) -> Option<Response> {
    let path = uri.path();
    let mut clean = String::with_capacity(path.len());
    for character in path.chars() {
        if character != '/' || !clean.ends_with('/') {
            clean.push(character);
        }
    }
    if clean == path {
        return None;
    }
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let location = HeaderValue::from_str(&(clean + &query)).ok()?;
    Some(with(StatusCode::TEMPORARY_REDIRECT, [(LOCATION, location)], Body::empty()))
}

/// 405 for an endpoint that serves only GET. As in etcd, HEAD is rejected too.
pub fn method_not_allowed() -> Response {
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
    response
}
