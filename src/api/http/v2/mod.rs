//! Version 2 of etcd's API, behind `--enable-v2`: the keys of old clients, and of members that look for each other
//! with `--discovery`.
//!
//! Its keys are kept as version 3 keys below `/_etcd/v2`, so that they are replicated, stored and backed up like all
//! others. An index is the revision of a change, a time to live is a lease, and a long poll is a watcher. Their old
//! values are trimmed without a compaction, so that the history of other keys stays.

mod cluster;
mod event;
mod fault;
mod form;
mod history;
mod members;
mod path;
mod rate_limit;
mod read;
mod stats;
mod store;
mod tokens;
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

use self::event::Event;
use self::fault::{Code, Fault};
use self::form::Form;
use self::path::Path;
use self::store::Store;
use super::answer;
use crate::api::backend::Backend;
use crate::transport::Departure;

const METHODS: &str = "HEAD,GET,PUT,POST,DELETE";

/// Everything below `/v2`.
pub fn router(backend: &Arc<Backend>) -> Router {
    let store = Store::new(Arc::clone(backend));
    let tokens = tokens::router(&store);
    Router::new()
        .route("/v2/keys", any(root))
        .route("/v2/keys/", any(root))
        .route("/v2/keys/{*path}", any(below_root))
        .merge(stats::router())
        .with_state(store)
        .merge(cluster::router(backend))
        .merge(tokens)
}

/// Only the places where members of new clusters meet, with a word on how to use them.
pub fn discovery(backend: &Arc<Backend>) -> Router {
    tokens::router(&Store::new(Arc::clone(backend))).merge(tokens::welcome())
}

/// What is there without `--enable-v2`.
pub fn switched_off() -> Router {
    let told = || async {
        let text = "404 page not found: API version 2 is served with --enable-v2\n";
        answer::text(StatusCode::NOT_FOUND, text)
    };
    Router::new().route("/v2/{*path}", any(told))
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

/// What a request came to: whether a node is new, the revision of the change or of the state that was read, and what
/// is told.
struct Outcome {
    is_new: bool,
    index: i64,
    event: Event,
}

async fn serve(store: &Store, path: Path, request: Request) -> Response {
    let method = request.method().clone();
    let departure = request.extensions().get::<Departure>().cloned();
    let form = match Form::read(request).await {
        Ok(form) => form,
        Err(fault) => return refused(store, &fault),
    };
    let answered = loop {
        let answered = match method {
            Method::GET | Method::HEAD if form.wait => {
                let polled = wait::wait(store, &path, &form, departure.as_ref());
                return polled.unwrap_or_else(|fault| refused(store, &fault));
            }
            Method::GET | Method::HEAD => read::get(store, &path, &form).await,
            Method::PUT => write::put(store, &path, &form).await,
            Method::POST => write::post(store, &path, &form).await,
            Method::DELETE => write::delete(store, &path, &form).await,
            _ => {
                let allow = [(ALLOW, HeaderValue::from_static(METHODS))];
                return answer::with(StatusCode::METHOD_NOT_ALLOWED, allow, "Method Not Allowed\n");
            }
        };
        // A trim overtook a read. Requests read before they write, so this one can begin again.
        if !answered.as_ref().is_err_and(|fault| fault.code == Code::EventsCleared) {
            break answered;
        }
    };
    store.stats.count(&method, &form, answered.is_ok());
    match answered {
        Ok(told) => {
            let mut response = answer::json_line(&told.event);
            if told.is_new {
                *response.status_mut() = StatusCode::CREATED;
            }
            store.describe(response.headers_mut(), told.index);
            response
        }
        Err(fault) => refused(store, &fault),
    }
}

fn refused(store: &Store, fault: &Fault) -> Response {
    // A malformed request is refused without a look at the state.
    let index = if fault.code.is_of_form() { 0 } else { store.numbering().index(store.revision()) };
    let mut response = answer::json_line(&fault.told(index));
    *response.status_mut() = fault.code.status();
    let headers = response.headers_mut();
    number(headers, "x-etcd-index", &index);
    response
}

/// A header with a number.
fn number(headers: &mut HeaderMap, name: &'static str, value: &dyn Display) {
    if let Ok(value) = HeaderValue::from_str(&value.to_string()) {
        headers.insert(HeaderName::from_static(name), value);
    }
}
