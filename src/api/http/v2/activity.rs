//! Counts the requests of API version 2 for `Load.Activity`.

use std::sync::Arc;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Path as Captured, Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::{RequestExt, Router};
use futures::TryStreamExt;

use super::path::Path;
use crate::Backend;
use crate::activity::{ClientNames, Limited, Operation};
use etcd_net::transport::ClientIdentity;
use etcd_proto::load::Traffic;

/// Counts the requests of all routes of `router`.
pub fn counted(router: Router, backend: &Arc<Backend>) -> Router {
    router.route_layer(middleware::from_fn_with_state(Arc::clone(backend), count))
}

struct Exchange {
    backend: Arc<Backend>,
    client: ClientIdentity,
    operation: Operation,
    key: Option<Bytes>,
}

impl Exchange {
    fn count(&self, traffic: Traffic) {
        let activity = &self.backend.activity;
        if activity.is_viewed() {
            let keys = self.key.as_deref().map(|key| move || vec![key]);
            activity.count(ClientNames::of(&self.client), self.operation, traffic, keys);
        }
    }
}

async fn count(State(backend): State<Arc<Backend>>, mut request: Request, next: Next) -> Response {
    let mut key = None;
    // Other paths may hold a discovery token, which is secret.
    if backend.activity.is_viewed() && request.uri().path().starts_with("/v2/keys") {
        let captured = request.extract_parts::<Captured<String>>().await;
        key = Some(captured.map(|Captured(text)| Path::parse(&text)).unwrap_or_default().key());
    }
    // The length of the body is what the client has announced.
    let body = request.body().size_hint().lower().min(backend.max_message_bytes() as u64);
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    let client = ClientIdentity::of(request.extensions().get());
    let operation = Operation::v2(request.method().as_str());
    let mut exchange = Exchange { backend, client, operation, key };
    let response = next.run(request).await;
    let length = response.body().size_hint().exact();
    exchange.count(Traffic {
        requests: 1,
        received_bytes: body + target as u64,
        sent_bytes: length.unwrap_or(0),
        limited: response.extensions().get::<Limited>().is_some().into(),
    });
    if length.is_some() {
        return response;
    }
    // As for any watcher, the events of a long poll count for no key.
    exchange.key = None;
    let sent = move |chunk: &Bytes| {
        exchange.count(Traffic { sent_bytes: chunk.len() as u64, ..Traffic::default() });
    };
    response.map(|body| Body::from_stream(body.into_data_stream().inspect_ok(sent)))
}
