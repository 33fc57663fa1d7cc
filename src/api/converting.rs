//! What a member serves while it converts a data directory of the Go etcd.

use axum::Router;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{any, post};
use tokio::sync::{mpsc, watch};

use super::http::respond;
use crate::bootstrap::{PREPARED_PATH, Prepared};

/// The member is alive, so that a liveness probe does not end a long conversion, and nothing more.
pub fn metrics_router() -> Router {
    let live = async || respond::text(StatusCode::OK, "ok\n");
    Router::new().route("/livez", any(live)).fallback(async || unavailable())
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
            _ => unavailable(),
        };
        std::future::ready(response)
    };
    metrics_router().route(PREPARED_PATH, post(exchange))
}

fn unavailable() -> Response {
    let text = "this member converts its data directory, or waits for the others to do so\n";
    respond::text(StatusCode::SERVICE_UNAVAILABLE, text)
}
