//! The JSON gateway: the client API over HTTP under `/v3/`, for scripts and for clients without gRPC.
//!
//! A request becomes the gRPC request that it stands for and goes the way of all others, through
//! [`Grpc::call`]; what comes back is written as JSON. Nothing here knows a single message: names and types
//! are those of the `.proto` files.

mod answer;
mod error;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod login;
mod paths;
mod request;
mod schema;
mod texts;
mod websocket;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method as Verb, StatusCode};
use axum::response::Response;
use axum::routing::any;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::Status;

use answer::Answer;
pub use error::refuse;
use schema::Method;
use texts::Texts;

use super::backend::Backend;
use super::grpc::{Grpc, parse_timeout};
use super::http::answer as http_answer;
use super::status;
use crate::transport::{Departure, Memory};
use crate::types;

/// How much longer than its message a request may be: names and base64 take their room.
pub const JSON_BYTES: usize = 4;
/// How long a client may take to send a single request, and how long a request waits for its turn.
const PATIENCE: Duration = Duration::from_secs(60);
/// Metadata of gRPC that requests may set: behind `Grpc-Metadata-`, or by its own name where that is one of HTTP.
const METADATA: [&str; 4] = ["authorization", "token", "hasleader", "client-api-version"];

/// The gRPC method that a path under `/v3/` stands for.
pub fn rpc(path: &str) -> Option<types::method::Method> {
    paths::method(path).and_then(|method| types::method::Method::find(method.path))
}

/// The message for the method behind a path that a JSON text describes.
///
/// # Errors
/// If the text is none, or there is no such method.
pub fn message(path: &str, text: &[u8]) -> Result<Vec<u8>, Status> {
    let method = paths::method(path).ok_or_else(|| Status::not_found("Not Found"))?;
    let mut out = Vec::new();
    request::decode(method.input, text, &mut out).map_err(|error| status::invalid_json(&error))?;
    Ok(out)
}

/// The gateway of a member.
#[derive(Clone)]
pub struct Gateway {
    grpc: Grpc,
    backend: Arc<Backend>,
    /// One for each request that may be under way.
    places: Arc<Semaphore>,
    most: u32,
}

impl Gateway {
    /// To these services, for at most so many requests at a time: etcd's gateway makes all of them over one
    /// connection, whose limit of streams holds for them together.
    pub fn new(grpc: Grpc, backend: Arc<Backend>, most: u32) -> Self {
        let places = usize::try_from(most).unwrap_or(Semaphore::MAX_PERMITS);
        let places = Arc::new(Semaphore::new(places.min(Semaphore::MAX_PERMITS)));
        Self { grpc, backend, places, most }
    }

    /// The routes served.
    pub fn router(self) -> Router {
        let paths = ["/v3/", "/v3/{*method}", "/v3beta/", "/v3beta/{*method}"];
        let route = |router: Router<Self>, path| router.route(path, any(serve));
        paths.into_iter().fold(Router::new(), route).with_state(self)
    }

    /// A place among the requests that are under way.
    async fn place(&self, departure: Option<&Departure>) -> Result<OwnedSemaphorePermit, Status> {
        if let Ok(place) = Arc::clone(&self.places).try_acquire_owned() {
            return Ok(place);
        }
        // What a client has asked for is not done after it gave up.
        let _heeded = departure.map(Departure::heed);
        let place = timeout(PATIENCE, Arc::clone(&self.places).acquire_owned()).await;
        place.ok().and_then(Result::ok).ok_or_else(|| status::no_place_for_json(self.most))
    }

    async fn answer(&self, method: &'static Method, request: Request) -> Result<Response, Status> {
        let (head, body) = request.into_parts();
        let mut call = http::Request::new(());
        *call.uri_mut() = http::Uri::from_static(method.path);
        *call.headers_mut() = metadata(&head.headers)?;
        if !login::is_by_certificate(&head) {
            // Marks a gateway's call, whose certificate names no user.
            call.headers_mut().insert("grpcgateway-accept", HeaderValue::from_static("*/*"));
        }
        call.extensions_mut().extend(head.extensions.clone());
        let account = head.extensions.get().cloned().unwrap_or_else(|| Memory::default().account());
        let limit = self.backend.limits.max_message_bytes().saturating_mul(JSON_BYTES);
        let texts = Texts::new(body, method, limit, PATIENCE, &account)?;
        let fault = texts.fault();
        let body =
            if method.takes_many { Body::new(texts) } else { Body::from(texts.only().await?) };
        let departure = head.extensions.get::<Departure>();
        let place = self.place(departure).await?;
        let heeded = departure.filter(|_| paths::may_last(method)).map(Departure::heed);
        let reply = self.grpc.call(call.map(|()| body)).await;
        if let Some(status) = Status::from_header_map(reply.headers()) {
            return Err(fault.get().cloned().unwrap_or(status));
        }
        let mut answer = Answer::new(reply.into_body(), method, account, fault, (place, heeded));
        answer.begin().await?;
        let body = answer.whole().map_or_else(|| Body::new(answer), Body::from);
        let headers = [
            (CONTENT_TYPE, HeaderValue::from_static("application/json")),
            (
                HeaderName::from_static("grpc-metadata-content-type"),
                HeaderValue::from_static("application/grpc"),
            ),
        ];
        Ok(http_answer::with(StatusCode::OK, headers, body))
    }
}

async fn serve(State(gateway): State<Gateway>, mut request: Request) -> Response {
    let method = paths::method(request.uri().path());
    let refusal = if let Some(method) = method.filter(|_| websocket::is_wanted(request.headers())) {
        let accepted = websocket::accept(&gateway, method, &mut request);
        accepted.unwrap_or_else(|status| refuse(&status))
    } else if request.method() != Verb::POST && method.is_some() {
        let status = Status::unimplemented("Method Not Allowed");
        error::refuse_with(StatusCode::METHOD_NOT_ALLOWED, &status)
    } else if let Some(method) = method {
        let answer = gateway.answer(method, request).await;
        return answer.unwrap_or_else(|status| refuse(&status));
    } else {
        let elsewhere = http_answer::moved(request.uri());
        elsewhere.unwrap_or_else(|| refuse(&Status::not_found("Not Found")))
    };
    texts::drain(request.into_body()).await;
    refusal
}

/// What of the headers gRPC has to know.
fn metadata(headers: &HeaderMap) -> Result<HeaderMap, Status> {
    let mut metadata = HeaderMap::new();
    if let Some(value) = headers.get(AUTHORIZATION) {
        metadata.insert(AUTHORIZATION, value.clone());
    }
    for name in METADATA {
        if let Some(value) = headers.get(format!("grpc-metadata-{name}")) {
            metadata.insert(HeaderName::from_static(name), value.clone());
        }
    }
    if let Some(value) = headers.get("grpc-timeout") {
        let text = value.to_str().unwrap_or_default();
        // To etcd's gateway zero is no timeout.
        if !parse_timeout(text).ok_or_else(|| status::invalid_timeout(text))?.is_zero() {
            metadata.insert("grpc-timeout", value.clone());
        }
    }
    Ok(metadata)
}
