//! What a member serves before its store is open: while it converts a data directory of the Go
//! etcd, waits for its cluster, or finds out whether the other members call it.

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use axum::routing::{any, post};
use tokio::sync::{Notify, mpsc, watch};

use super::http::respond;
use etcd_cluster::startup::{GO_LOG_PATH, GoLogEnd, Identity, PREPARED_PATH, Prepared};
use etcd_consensus::recipient;
use etcd_lifecycle::Starting;

const CONVERTING: &str = "this member is converting its data directory from the Go etcd's format, or is waiting for \
     the other members to finish their conversion\n";
const STARTING: &str = "this member is starting\n";

pub fn converting() -> Router {
    only_live(CONVERTING).fallback(async || holding(Starting::WithData, CONVERTING))
}

/// Tells the members that wait for this one that it has no data.
pub fn empty() -> Router {
    starting().fallback(async || holding(Starting::Empty, STARTING))
}

pub fn waiting() -> Router {
    only_live("this pod is waiting for its cluster; see the pod's log for the reason\n")
}

pub fn starting() -> Router {
    only_live(STARTING)
}

/// Notifies `called` when a peer request for the member `own` arrives.
pub fn awaiting_call(own: Identity, called: Arc<Notify>) -> Router {
    starting().fallback(async move |headers: HeaderMap| {
        if recipient(&headers) == Some(own) {
            called.notify_one();
        }
        holding(Starting::WithData, STARTING)
    })
}

/// The member is alive, so that a liveness probe does not end a long wait, and nothing more.
fn only_live(reason: &'static str) -> Router {
    let live = async || respond::text(StatusCode::OK, "ok\n");
    Router::new().route("/livez", any(live)).fallback(async move || unavailable(reason))
}

/// Exchanges [`Prepared`] with the other members, once this one has it.
pub fn peer_router(
    own: watch::Receiver<Option<Prepared>>,
    callers: mpsc::Sender<Prepared>,
) -> Router {
    let exchange = move |body: Bytes| {
        let response = match (own.borrow().as_ref(), serde_json::from_slice(&body)) {
            (Some(own), Ok(caller)) => {
                // A caller that finds the queue full is polled later.
                let _ = callers.try_send(caller);
                respond::json_line(own)
            }
            _ => unavailable(CONVERTING),
        };
        std::future::ready(response)
    };
    converting().route(PREPARED_PATH, post(exchange))
}

/// What a converted member adds to its peer port, until it has served once and starts again.
pub fn go_log(end: Option<GoLogEnd>) -> Router {
    let Some(end) = end else { return Router::new() };
    Router::new().route(GO_LOG_PATH, any(move || std::future::ready(respond::json_line(&end))))
}

fn holding(contents: Starting, reason: &'static str) -> Response {
    let mut response = unavailable(reason);
    response.headers_mut().insert(Starting::HEADER, HeaderValue::from_static(contents.as_str()));
    response
}

/// The gRPC status UNAVAILABLE makes a member's streaming call fail at once, instead of at its first
/// message.
fn unavailable(reason: &'static str) -> Response {
    let mut response = respond::text(StatusCode::SERVICE_UNAVAILABLE, reason);
    response.headers_mut().insert("grpc-status", HeaderValue::from_static("14"));
    response
}
