//! The JSON gateway: the client API over HTTP under `/v3/`, for scripts and clients without gRPC.
//!
//! A request is converted to protobuf and served by `Grpc::call`, and the response is converted
//! back. The conversion is driven by tables generated from the `.proto` files.

mod error;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod login;
mod paths;
mod request;
mod request_stream;
mod response;
mod schema;
mod websocket;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method as Verb, StatusCode};
use axum::response::Response;
use axum::routing::any;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::Status;

pub use error::refuse;
pub(crate) use login::is_forwarded;
use request_stream::RequestStream;
use response::JsonBody;
use schema::Method;

use super::backend::Backend;
use super::errors;
use super::grpc::{AuditedCall, CallBody, Deadline, Grpc, Via, parse_timeout};
use super::http::{Recorded, respond};
use etcd_base::types;
use etcd_base::types::certificate::GATEWAY_MARK;
use etcd_net::transport::{Departure, Memory};

/// The factor by which a JSON request may exceed the gRPC message limit, for field names and
/// base64.
pub const JSON_BYTES: usize = 4;
/// How long a client may take to send one request, and how long a request waits for a permit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The gRPC metadata that a request may set with the prefix `Grpc-Metadata-`.
const METADATA: [&str; 6] =
    ["authorization", "token", "hasleader", "client-api-version", "traceparent", "tracestate"];
/// The HTTP headers that become gRPC metadata under their own names.
const FORWARDED: [&str; 3] = ["authorization", "traceparent", "tracestate"];

pub fn rpc(path: &str) -> Option<types::method::Method> {
    paths::method(path).and_then(|method| types::method::Method::find(method.path))
}

/// Converts a JSON text to the protobuf request of the method at `path`.
pub fn message(path: &str, text: &[u8]) -> Result<Vec<u8>, Status> {
    let method = paths::method(path).ok_or_else(|| Status::not_found("Not Found"))?;
    let mut out = Vec::new();
    request::decode(method.input, text, &mut out).map_err(|error| errors::invalid_json(&error))?;
    Ok(out)
}

#[derive(Clone)]
pub struct Gateway {
    grpc: Grpc,
    backend: Arc<Backend>,
    /// One permit per concurrent request of the JSON gateway.
    permits: Arc<Semaphore>,
    max_requests: u32,
}

impl Gateway {
    /// `max_requests` limits concurrent requests: etcd's gateway sends all of them over one gRPC
    /// connection, so `--max-concurrent-streams` applies to their total.
    pub fn new(grpc: Grpc, backend: Arc<Backend>, max_requests: u32) -> Self {
        let permits = usize::try_from(max_requests).unwrap_or(Semaphore::MAX_PERMITS);
        let permits = Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)));
        Self { grpc, backend, permits, max_requests }
    }

    pub fn router(self) -> Router {
        let paths =
            ["/v3/", "/v3/{*method}", "/v3beta/", "/v3beta/{*method}", "/v3alpha/{*method}"];
        let route = |router: Router<Self>, path| router.route(path, any(serve));
        paths.into_iter().fold(Router::new(), route).with_state(self)
    }

    /// Marks a response whose request [`Self::call`] records in the audit log.
    fn recorded(&self, mut response: Response) -> Response {
        if self.backend.audit.is_some() {
            response.extensions_mut().insert(Recorded);
        }
        response
    }

    /// Waits until the JSON gateway's concurrency limit admits another request.
    async fn permit(&self, departure: Option<&Departure>) -> Result<OwnedSemaphorePermit, Status> {
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            return Ok(permit);
        }
        // Detect a disconnect while waiting, so that an abandoned request is not executed later.
        let _disconnect = departure.map(Departure::heed);
        let permit = timeout(REQUEST_TIMEOUT, Arc::clone(&self.permits).acquire_owned()).await;
        permit
            .ok()
            .and_then(Result::ok)
            .ok_or_else(|| errors::too_many_json_requests(self.max_requests))
    }

    /// `via` names the API for the audit log.
    async fn call(
        &self,
        method: &'static Method,
        request: Request,
        via: Via,
    ) -> Result<Response, Status> {
        let (head, body) = request.into_parts();
        let mut call = http::Request::new(());
        *call.uri_mut() = grpc_uri(method, &head);
        *call.headers_mut() = metadata(&head.headers);
        if !login::is_by_certificate(&head) {
            // grpc-gateway's marker header, which makes the gRPC layer ignore the client
            // certificate.
            call.headers_mut().insert(GATEWAY_MARK, HeaderValue::from_static("*/*"));
        }
        call.extensions_mut().extend(head.extensions.clone());
        let mut audit = None;
        if self.backend.audit.is_some() {
            call.extensions_mut().insert(via);
            let known = types::method::Method::find(method.path);
            audit = self.grpc.audit(known, call.headers(), call.extensions()).map(Box::new);
        }
        let result = self.forward(method, &head, call.map(|()| body), &mut audit).await;
        if let (Some(mut audit), Err(status)) = (audit, &result) {
            audit.refuse(status);
        }
        result
    }

    /// Converts the request, calls gRPC and converts the response. `audit` stands for the request
    /// until the gRPC layer records it.
    async fn forward(
        &self,
        method: &'static Method,
        head: &http::request::Parts,
        call: Request,
        audit: &mut Option<Box<AuditedCall>>,
    ) -> Result<Response, Status> {
        let (call, body) = call.into_parts();
        let deadline = Deadline::after(grpc_timeout(&head.headers)?);
        let account = head.extensions.get().cloned().unwrap_or_else(|| Memory::default().account());
        let limit = self.backend.max_message_bytes().saturating_mul(JSON_BYTES);
        let mut requests = RequestStream::new(body, method, limit, REQUEST_TIMEOUT, &account)?;
        let request_error = requests.request_error();
        let departure = head.extensions.get::<Departure>();
        let (body, memory) = if method.takes_many {
            (Body::new(requests), None)
        } else {
            let length = content_length(&head.headers).filter(|_| !paths::may_last(method));
            let has_waited = tokio::select! {
                biased;
                has_waited = requests.reserve(&account, length.unwrap_or(0)) => has_waited,
                status = deadline.passed() => return Err(status),
            };
            let (message, memory) = requests.only().await?;
            if has_waited {
                // The EOF of a client that has given up meanwhile shows only after its body.
                let _disconnect = departure.map(Departure::heed);
                tokio::time::sleep(Duration::from_millis(1)).await;
                // On a busy machine that time can pass before the connection is polled at all.
                tokio::task::yield_now().await;
            }
            (Body::from(message), Some(memory))
        };
        let permit = self.permit(departure).await?;
        let disconnect = departure.filter(|_| paths::may_last(method)).map(Departure::heed);
        if let Some(audit) = audit.take() {
            audit.discard();
        }
        let reply =
            self.grpc.call(Request::from_parts(call, CallBody::Local(body)), deadline).await;
        drop(memory);
        if let Some(status) = Status::from_header_map(reply.headers()) {
            return Err(request_error.get().cloned().unwrap_or(status));
        }
        let mut json =
            JsonBody::new(reply.into_body(), method, account, request_error, permit, disconnect);
        json.begin().await?;
        let body = json.whole().map_or_else(|| Body::new(json), Body::from);
        let headers = [
            (CONTENT_TYPE, HeaderValue::from_static("application/json")),
            (
                HeaderName::from_static("grpc-metadata-content-type"),
                HeaderValue::from_static("application/grpc"),
            ),
        ];
        Ok(respond::with(StatusCode::OK, headers, body))
    }
}

async fn serve(State(gateway): State<Gateway>, mut request: Request) -> Response {
    let method = paths::method(request.uri().path());
    let refusal = if let Some(method) = method.filter(|_| websocket::is_wanted(request.headers())) {
        let accepted = websocket::accept(&gateway, method, &mut request);
        accepted.map_or_else(|status| refuse(&status), |response| gateway.recorded(response))
    } else if request.method() != Verb::POST && method.is_some() {
        let status = Status::unimplemented("Method Not Allowed");
        error::refuse_with(StatusCode::METHOD_NOT_ALLOWED, &status)
    } else if let Some(method) = method {
        let response = gateway.call(method, request, Via("json")).await;
        return gateway.recorded(response.unwrap_or_else(|status| refuse(&status)));
    } else {
        let elsewhere = respond::moved(request.uri());
        elsewhere.unwrap_or_else(|| refuse(&Status::not_found("Not Found")))
    };
    request_stream::drain(request.into_body()).await;
    refusal
}

/// The URI of the gRPC call. It keeps the host that the client named, for the call's span.
fn grpc_uri(method: &Method, head: &http::request::Parts) -> http::Uri {
    let host = head.uri.authority().map(http::uri::Authority::as_str);
    let host = host.or_else(|| head.headers.get(HOST)?.to_str().ok()).unwrap_or_default();
    let uri = http::Uri::builder().scheme("http").authority(host).path_and_query(method.path);
    uri.build().unwrap_or_else(|_| http::Uri::from_static(method.path))
}

/// Extracts the gRPC metadata from the HTTP headers.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for name in FORWARDED {
        if let Some(value) = headers.get(name) {
            metadata.insert(HeaderName::from_static(name), value.clone());
        }
    }
    for name in METADATA {
        if let Some(value) = headers.get(format!("grpc-metadata-{name}")) {
            metadata.insert(HeaderName::from_static(name), value.clone());
        }
    }
    metadata
}

fn content_length(headers: &HeaderMap) -> Option<usize> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

fn grpc_timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = headers.get("grpc-timeout") else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let timeout = parse_timeout(text).ok_or_else(|| errors::invalid_timeout(text))?;
    // In etcd's gateway, zero means no timeout.
    Ok(Some(timeout).filter(|timeout| !timeout.is_zero()))
}
