//! etcd's v2 API (`--enable-v2`), for old clients and for `--discovery`.
//!
//! v2 nodes are stored as v3 keys below `/_etcd/v2`, so they are replicated and backed up like
//! other keys. An index is a revision, a TTL is a lease, and a long poll is a watcher. Old v2
//! values are trimmed without a compaction, which preserves the history of other keys.

mod activity;
mod audit;
mod client_rate;
mod cluster;
mod discovery;
mod error;
mod event;
mod form;
mod history;
mod limits;
mod members;
mod memory;
mod metrics;
mod path;
mod rate_limit;
mod read;
mod stats;
mod store;
mod wait;
mod write;

use std::fmt::Display;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Path as Captured, Request, State};
use axum::http::header::ALLOW;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::Response;
use axum::routing::any;

pub use self::activity::counted;
pub(super) use self::audit::{describe_request, revision_of};
use self::error::{Code, V2Error};
use self::event::Event;
use self::form::Form;
use self::path::Path;
use self::store::Store;
use super::respond;
use crate::backend::Backend;
use etcd_net::transport::{ClientIdentity, Departure, Memory};

const METHODS: &str = "HEAD,GET,PUT,POST,DELETE";

pub fn router(backend: &Arc<Backend>) -> Router {
    let store = Store::new(Arc::clone(backend));
    let tokens = discovery::router(&store);
    Router::new()
        .route("/v2/keys", any(root))
        .route("/v2/keys/", any(root))
        .route("/v2/keys/{*path}", any(below_root))
        .merge(stats::router())
        .with_state(store)
        .merge(cluster::router(backend))
        .merge(tokens)
}

/// The routes of the v2 discovery service alone, with its usage page.
pub fn discovery(backend: &Arc<Backend>) -> Router {
    discovery::router(&Store::new(Arc::clone(backend))).merge(discovery::welcome())
}

/// The `/v2` routes without `--enable-v2`: a 404 that names the flag. The metrics stay at 0.
pub fn switched_off(backend: &Backend) -> Router {
    metrics::Metrics::register(&backend.registry);
    let handler = || async {
        let text = "404 page not found: API version 2 is disabled; to enable it, start etcd with \
             --enable-v2\n";
        respond::text(StatusCode::NOT_FOUND, text)
    };
    Router::new().route("/v2/{*path}", any(handler))
}

async fn root(State(store): State<Store>, request: Request) -> Response {
    serve(&store, Path::default(), request).await
}

async fn below_root(
    State(store): State<Store>,
    Captured(path): Captured<String>,
    request: Request,
) -> Response {
    serve(&store, Path::parse(&path), request).await
}

/// The result of a v2 request: whether it created a node, the revision written or read, and the
/// response body.
struct Outcome {
    is_new: bool,
    index: i64,
    event: Event,
}

async fn serve(store: &Store, path: Path, request: Request) -> Response {
    let method = request.method().clone();
    let departure = request.extensions().get::<Departure>().cloned();
    let client = ClientIdentity::of(request.extensions().get());
    let target = request.uri().path().len();
    let account =
        request.extensions().get().cloned().unwrap_or_else(|| Memory::default().account());
    let (form, _reserved) = match memory::read_form(&account, request).await {
        Ok(read) => read,
        Err(error) => return refused(store, &error),
    };
    let bytes = target
        + [&form.value, &form.prev_value].into_iter().flatten().map(String::len).sum::<usize>();
    // A refresh is the lease renewal of this API.
    let is_exempt = form.refresh && method == Method::PUT;
    let read_path = (method.is_safe() && !form.wait).then(|| path.clone());
    let execution = Box::pin(execute(store, method, path, form, departure, client.clone()));
    let execution = async {
        match &read_path {
            Some(path) => memory::respond(store, &account, path, execution).await,
            None => execution.await,
        }
    };
    if is_exempt {
        execution.await
    } else {
        client_rate::limit(&store.backend, client, bytes, execution).await
    }
}

async fn execute(
    store: &Store,
    method: Method,
    path: Path,
    form: Form,
    departure: Option<Departure>,
    client: ClientIdentity,
) -> Response {
    let result = loop {
        let result = match method {
            Method::GET | Method::HEAD if form.wait => {
                let polled = wait::wait(store, &path, &form, departure.as_ref(), client);
                return polled.unwrap_or_else(|error| refused(store, &error));
            }
            Method::GET | Method::HEAD => read::get(store, &path, &form).await,
            Method::PUT => write::put(store, &path, &form).await,
            Method::POST => write::post(store, &path, &form).await,
            Method::DELETE => write::delete(store, &path, &form).await,
            _ => {
                let allow = [(ALLOW, HeaderValue::from_static(METHODS))];
                return respond::with(
                    StatusCode::METHOD_NOT_ALLOWED,
                    allow,
                    "Method Not Allowed\n",
                );
            }
        };
        // `EventsCleared` means that the v2 history was trimmed past the revision being read. A
        // request reads before it writes, so it is safe to retry.
        if !result.as_ref().is_err_and(|error| error.code == Code::EventsCleared) {
            break result;
        }
    };
    store.stats.count(&method, &form, result.is_ok());
    match result {
        Ok(outcome) => {
            let mut response = respond::json_line(&outcome.event);
            if outcome.is_new {
                *response.status_mut() = StatusCode::CREATED;
            }
            store.describe(response.headers_mut(), outcome.index);
            response
        }
        Err(error) => refused(store, &error),
    }
}

fn refused(store: &Store, error: &V2Error) -> Response {
    // As in etcd, the error for a malformed request has index zero.
    let index = if error.code.is_of_form() { 0 } else { store.numbering().index(store.revision()) };
    let mut response = respond::json_line(&error.body(index));
    *response.status_mut() = error.code.status();
    let headers = response.headers_mut();
    number(headers, "x-etcd-index", &index);
    response
}

/// Sets a numeric response header.
fn number(headers: &mut HeaderMap, name: &'static str, value: &dyn Display) {
    if let Ok(value) = HeaderValue::from_str(&value.to_string()) {
        headers.insert(HeaderName::from_static(name), value);
    }
}
