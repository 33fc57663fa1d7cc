//! Serves gRPC and HTTP on one port.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, UNIX_EPOCH};

use axum::Router;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, DATE};
use http::{Request, Response, StatusCode, Version};
use tonic::Status;
use tower::ServiceExt;
use tower::util::Oneshot;

use super::grpc::{Body, CallBody, Deadline, Grpc, Reply, check_head};
use super::json_gateway;
use super::stall::TimedBody;
use super::whole_lines::WholeLines;
use etcd_base::types::clock::unix_time;
use etcd_base::types::method::{Kind, Method};
use etcd_net::transport::{Account, Charge, Full, Refusal, RequestBody};

/// The memory charged to a connection for each HTTP request: the size of the largest response,
/// `/metrics`.
const HTTP_BYTES: usize = 256 << 10;
/// The same for a health check, and for a request of the JSON gateway, which accounts for its messages itself.
const JSON_CALL_BYTES: usize = 8 << 10;

/// How long an HTTP request body may stall. Longer than the JSON gateway's own timeout, whose error
/// is more precise.
const STALL_TIMEOUT: Duration = Duration::from_secs(70);

/// Serves gRPC requests: a member or the gRPC proxy.
pub trait GrpcHandler: Clone {
    /// Serves one request. Errors are sent as the gRPC status of the response.
    fn call(&self, request: Request<RequestBody>, deadline: Deadline) -> Reply;

    /// Learns of a request that is rejected instead of being passed to [`Self::call`].
    fn rejected(&self, _request: &Request<RequestBody>, _status: &Status) {}
}

impl GrpcHandler for Grpc {
    fn call(&self, request: Request<RequestBody>, deadline: Deadline) -> Reply {
        Self::call(self, request.map(CallBody::Connection), deadline)
    }

    fn rejected(&self, request: &Request<RequestBody>, status: &Status) {
        let method = Method::find(request.uri().path());
        if let Some(mut call) = self.audit(method, request.headers(), request.extensions()) {
            call.refuse(status);
        }
    }
}

/// Routes each request to gRPC or HTTP, by its protocol version and content type.
#[derive(Clone)]
pub struct Service<G = Grpc> {
    grpc: Option<G>,
    http: Router,
}

impl<G> Service<G> {
    pub fn new(grpc: G, http: Router) -> Self {
        Self { grpc: Some(grpc), http }
    }
}

impl Service {
    /// A service without gRPC, as on `--listen-client-http-urls` and `--listen-metrics-urls`.
    pub fn http_only(http: Router) -> Self {
        Self { grpc: None, http }
    }
}

fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE);
    request.version() == Version::HTTP_2
        && content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

impl<G: GrpcHandler> tower::Service<Request<RequestBody>> for Service<G> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<RequestBody>) -> Self::Future {
        if let Some(grpc) = self.grpc.as_ref().filter(|_| is_grpc(&request)) {
            let checked = check_head(&request, |status| grpc.rejected(&request, status));
            return ResponseFuture::Grpc(match checked {
                Ok(deadline) => grpc.call(request, deadline),
                Err(rejection) => rejection,
            });
        }
        let account = request.extensions().get::<Account>();
        let kind = json_gateway::rpc(request.uri().path()).map(Method::kind);
        let is_probe = matches!(request.uri().path(), "/health" | "/livez" | "/readyz");
        let bytes = if kind.is_some() || is_probe { JSON_CALL_BYTES } else { HTTP_BYTES };
        let charge = match account.map(|account| account.charge_call(bytes)).transpose() {
            Ok(charge) => charge,
            Err(full) => {
                Refusal::Memory.report(&full);
                return ResponseFuture::Refused(full);
            }
        };
        let is_stream = kind.is_some_and(|kind| kind != Kind::Unary);
        let is_chunked = is_stream && request.version() == Version::HTTP_11;
        let lines = account.filter(|_| is_chunked).cloned();
        let request = request.map(|body| {
            if is_stream {
                axum::body::Body::new(body)
            } else {
                axum::body::Body::new(TimedBody::new(body, STALL_TIMEOUT))
            }
        });
        let response = self.http.clone().oneshot(request);
        if let Some(account) = lines {
            return ResponseFuture::Grpc(Box::pin(async move {
                let Ok(response) = response.await;
                dated(in_lines(response, account)).map(|body| Body::Http(body, charge))
            }));
        }
        ResponseFuture::Http(Box::pin(response), charge)
    }
}

/// Sends a JSON stream as one HTTP chunk per line. Errors and WebSocket upgrades are left
/// unchanged.
fn in_lines(response: axum::response::Response, account: Account) -> axum::response::Response {
    if response.status() != StatusCode::OK {
        return response;
    }
    response.map(|body| axum::body::Body::new(WholeLines::new(body, account)))
}

fn dated<B>(mut response: Response<B>) -> Response<B> {
    if let Ok(now) = httpdate::fmt_http_date(UNIX_EPOCH + unix_time()).try_into() {
        response.headers_mut().entry(DATE).or_insert(now);
    }
    response
}

pub enum ResponseFuture {
    /// A gRPC call, or a streaming call through the JSON gateway.
    Grpc(BoxFuture<'static, Response<Body>>),
    Http(Pin<Box<Oneshot<Router, Request<axum::body::Body>>>>, Option<Charge>),
    /// The request was not served: the memory for clients is full.
    Refused(Full),
}

impl Future for ResponseFuture {
    type Output = Result<Response<Body>, Infallible>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Grpc(reply) => reply.as_mut().poll(context).map(Ok),
            Self::Http(future, charge) => future
                .as_mut()
                .poll(context)
                .map_ok(|response| dated(response).map(|body| Body::Http(body, charge.take()))),
            Self::Refused(full) => {
                let text = axum::body::Body::from(format!("{full}\n"));
                let mut response = Response::new(Body::Http(text, None));
                *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
                Poll::Ready(Ok(dated(response)))
            }
        }
    }
}
