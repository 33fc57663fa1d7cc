//! Applies the rate limit of a client's certificate to `/v2/keys`, which knows no users.

use std::future::poll_fn;
use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::http::header::RETRY_AFTER;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use futures::{StreamExt, stream};
use serde_json::json;

use crate::http::respond;
use crate::rate_limit::{MAX_WAIT, Pacer};
use crate::{Backend, activity};
use etcd_net::transport::ClientIdentity;

/// Runs `execute` for a request of `bytes` once it is within the client's rates, or refuses it.
pub(super) async fn limit(
    backend: &Arc<Backend>,
    client: ClientIdentity,
    bytes: usize,
    execute: impl Future<Output = Response>,
) -> Response {
    let mut is_over = false;
    let admitted = match backend.rates.of(|| client.clone()) {
        Some(limited) => limited.admit(bytes, Some(MAX_WAIT), || is_over = true).await,
        None => Ok(()),
    };
    let mut response = match admitted {
        Ok(()) => execute.await.map(|body| charged(backend, client, body)),
        Err(status) => refusal(status.message()),
    };
    if is_over {
        response.extensions_mut().insert(activity::Limited);
    }
    response
}

/// etcd's v2 client tries another member after a 5xx status, and after no other.
fn refusal(message: &str) -> Response {
    let mut response = respond::json_line(&json!({ "message": message }));
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

/// Counts the bytes of a response, and paces the events of a long poll.
fn charged(backend: &Arc<Backend>, client: ClientIdentity, body: Body) -> Body {
    if let Some(bytes) = body.size_hint().exact() {
        if let Some(limited) = backend.rates.of(|| client) {
            limited.charge(usize::try_from(bytes).unwrap_or(usize::MAX));
        }
        return body;
    }
    let state = (body.into_data_stream(), Pacer::default(), Arc::clone(backend), client);
    Body::from_stream(stream::unfold(state, |(mut lines, mut pacer, backend, client)| async move {
        let line = lines.next().await?;
        poll_fn(|context| pacer.poll_ready(context)).await;
        if let Ok(line) = &line
            && let Some(limited) = backend.rates.of(|| client.clone())
        {
            pacer.sent(limited, line.len());
        }
        Some((line, (lines, pacer, backend, client)))
    }))
}
