//! The tower service under the gRPC stubs. It adds each call's metadata and, if enabled, retries
//! failed calls where etcd's Go client does: after a new login, or on another endpoint.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::to_bytes;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::transport::Error;
use tonic::{Code, Status};
use tower::{Service, ServiceExt};

use super::connection::SharedChannel;
use super::login::Login;
use crate::transport::random;
use crate::types::certificate::GATEWAY_MARK;
use crate::types::method::{Changes, Method, Repeat};

/// How long a call is retried; a leader election takes less.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a call is retried after a new login. A token may live for under a second and expire in
/// transit.
const MAX_LOGINS: usize = 5;
/// How long a call that a learner or a rate limit refused is retried; shorter than the command
/// timeout, so that the error can be printed.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between retries of a call after each pass over all endpoints.
const PAUSE: Duration = Duration::from_millis(25);
/// The server's errors for an expired, an outdated and a missing auth token.
const TOKEN_ERRORS: [&str; 3] = ["invalid auth token", OUTDATED, "user name is empty"];
/// The server's error when users or roles changed while it handled a call.
const OUTDATED: &str = "revision of auth store is old";
/// The error with which a learner refuses a call, before executing anything.
const LEARNER_ERROR: &str = "rpc not supported for learner";
/// The start of the error with which a rate limit refuses a call, before executing anything.
const RATE_LIMIT_ERROR: &str = "rate limit exceeded";
/// The pause before a call that a rate limit refused is tried again.
const RATE_LIMIT_PAUSE: Duration = Duration::from_millis(100);

/// The tower service through which a [`Client`](super::Client)'s stubs send their calls.
#[derive(Clone)]
pub struct Transport {
    pub(super) shared: Arc<SharedChannel>,
    pub(super) login: Arc<Login>,
    pub(super) require_leader: bool,
    /// Whether failed calls are retried.
    pub(super) persistent: bool,
    /// Whether the calls are a proxy's. They disown its certificate, and retries leave out the
    /// writes that etcd's client repeats blindly, such as lease grants and revocations.
    pub(super) is_proxy: bool,
}

type CallResult = Result<Response<Body>, Error>;

/// The retry policy of a gRPC method; unknown methods are retried only if they were refused.
fn repeat(path: &str) -> Repeat {
    Method::find(path).map_or(Repeat::IfRefused, Method::repeat)
}

fn is_write(path: &str) -> bool {
    Method::find(path).is_none_or(|method| method.changes() != Changes::Nothing)
}

/// How a failed call can be retried: after a login, on another endpoint, on a voting member, or
/// after a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retry {
    Login,
    Elsewhere,
    Voter,
    Later,
}

impl Retry {
    fn of(status: &Status, call: Repeat, endpoints: usize) -> Option<Self> {
        let says = |text: &str| status.message().ends_with(text);
        if TOKEN_ERRORS.into_iter().any(says) {
            return Some(Self::Login);
        }
        if says(LEARNER_ERROR) {
            return (endpoints > 1).then_some(Self::Voter);
        }
        let reason = status.message().split_once(": ").map_or("", |(_, reason)| reason);
        if reason.starts_with(RATE_LIMIT_ERROR) {
            return Some(Self::Later);
        }
        let is_transient = call == Repeat::Always && status.code() == Code::Unavailable;
        is_transient.then_some(Self::Elsewhere)
    }

    /// How long after a call's first attempt it may still be retried in this way.
    fn timeout(self) -> Duration {
        if matches!(self, Self::Voter | Self::Later) { REFUSAL_TIMEOUT } else { RETRY_TIMEOUT }
    }
}

/// The status of a call that failed before its response body, if it did.
fn failure(result: &CallResult) -> Option<Status> {
    match result {
        Ok(response) => Status::from_header_map(response.headers()),
        Err(_) => Some(Status::unavailable("the connection broke")),
    }
}

/// [`PAUSE`] with 10 % jitter, so that clients which failed together do not retry together.
fn pause() -> Duration {
    let chance = random().map_or(0, |[byte]: [u8; 1]| byte);
    PAUSE.mul_f64(0.9 + f64::from(chance) / 1_275.0)
}

impl Transport {
    /// Fetches an auth token if a user is configured.
    pub(super) async fn log_in(&self) -> Result<Option<Status>, Status> {
        self.renew(self.login.token().await.as_ref()).await
    }

    /// Logs in again to replace the auth token `old`, if a user is configured.
    async fn renew(&self, old: Option<&HeaderValue>) -> Result<Option<Status>, Status> {
        let anonymous = Self { login: Arc::default(), ..self.clone() };
        self.login.renew(old, anonymous).await
    }

    async fn once(&self, mut request: Request<Body>, token: Option<HeaderValue>) -> CallResult {
        let headers = request.headers_mut();
        if self.require_leader {
            headers.insert("hasleader", HeaderValue::from_static("true"));
        }
        if self.is_proxy {
            headers.insert(GATEWAY_MARK, HeaderValue::from_static("*/*"));
        }
        if let Some(token) = token {
            headers.insert("token", token);
        }
        self.shared.channel().oneshot(request).await
    }

    /// Opens a stream after a fresh login. The token may have expired during the previous stream,
    /// and the server would report that only inside the new one.
    async fn open(&self, request: Request<Body>) -> CallResult {
        match self.log_in().await {
            Ok(_) => self.once(request, self.login.token().await).await,
            Err(status) => Ok(status.into_http()),
        }
    }

    /// Makes a call and retries it until it succeeds or no retry applies.
    async fn call_with_retries(&self, request: Request<Body>, call: Repeat) -> CallResult {
        let (head, body) = request.into_parts();
        let body = match to_bytes(axum::body::Body::new(body), usize::MAX).await {
            Ok(body) => body,
            Err(error) => return Ok(Status::from_error(error.into()).into_http()),
        };
        let endpoints = self.shared.dialer.endpoints.len();
        let begun = Instant::now();
        let mut tries = 0;
        let mut logins = 0;
        loop {
            let token = self.login.token().await;
            let body = Body::new(axum::body::Body::from(body.clone()));
            let result = self.once(Request::from_parts(head.clone(), body), token.clone()).await;
            tries += 1;
            let failed = failure(&result);
            // A client that authenticates by certificate also retries after `OUTDATED`, without a
            // login.
            let is_outdated =
                failed.as_ref().is_some_and(|status| status.message().ends_with(OUTDATED));
            match failed.and_then(|status| Retry::of(&status, call, endpoints)) {
                Some(Retry::Login)
                    if logins < MAX_LOGINS && (is_outdated || self.login.has_user()) =>
                {
                    if let Err(status) = self.renew(token.as_ref()).await {
                        return Ok(status.into_http());
                    }
                    logins += 1;
                }
                Some(Retry::Later) if begun.elapsed() < Retry::Later.timeout() => {
                    tokio::time::sleep(RATE_LIMIT_PAUSE).await;
                }
                Some(retry) if retry != Retry::Login && begun.elapsed() < retry.timeout() => {
                    self.shared.move_on();
                    if tries % endpoints == 0 {
                        tokio::time::sleep(pause()).await;
                    }
                }
                _ => return result,
            }
        }
    }
}

impl Service<Request<Body>> for Transport {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, CallResult>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        // Always ready, because each attempt of a call waits for the gRPC channel itself.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let transport = self.clone();
        Box::pin(async move {
            match repeat(request.uri().path()) {
                _ if !transport.persistent => {
                    let token = transport.login.token().await;
                    transport.once(request, token).await
                }
                Repeat::Stream => transport.open(request).await,
                Repeat::Always if transport.is_proxy && is_write(request.uri().path()) => {
                    transport.call_with_retries(request, Repeat::IfRefused).await
                }
                call => transport.call_with_retries(request, call).await,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_safe_calls_are_retried() {
        let again = |path, status: &Status, endpoints| {
            Retry::of(status, repeat(&format!("/etcdserverpb.KV/{path}")), endpoints)
        };
        let no_vote = Status::unavailable("etcdserver: rpc not supported for learner");
        let changed = Status::unavailable("etcdserver: leader changed");
        let compacted =
            Status::out_of_range("etcdserver: mvcc: required revision has been compacted");
        let expired = Status::unauthenticated("etcdserver: invalid auth token");
        let limited = Status::unavailable("etcdserver: rate limit exceeded for user a; try again");
        for (path, status, endpoints, retry) in [
            ("Put", &limited, 1, Some(Retry::Later)),
            ("Range", &changed, 1, Some(Retry::Elsewhere)),
            ("Put", &changed, 3, None),
            ("Txn", &no_vote, 2, Some(Retry::Voter)),
            ("Txn", &no_vote, 1, None),
            ("Range", &no_vote, 1, None),
            ("Range", &compacted, 3, None),
            ("Put", &expired, 1, Some(Retry::Login)),
        ] {
            assert_eq!(again(path, status, endpoints), retry, "{path}: {status}");
        }
    }
}
