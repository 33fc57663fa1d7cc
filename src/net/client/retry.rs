//! Decides which gRPC errors are transient, and retries calls.
//!
//! [`Cause`] classifies an error for every caller. [`Transport`] adds each call's metadata and, if
//! enabled, retries where etcd's Go client does: after a new login, or on another endpoint.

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
use etcd_base::types::certificate::GATEWAY_MARK;
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::method::{Changes, Method, Repeat};
use etcd_base::types::phrase::Phrase;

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
/// The pause before a call that a rate limit refused is tried again.
const RATE_LIMIT_PAUSE: Duration = Duration::from_millis(100);

/// Errors of a member that cannot serve at the moment, whatever their code.
const UNAVAILABLE: [EtcdError; 6] = [
    EtcdError::NoLeader,
    EtcdError::LeaderChanged,
    EtcdError::Stopped,
    EtcdError::TimedOut,
    EtcdError::Cancelled,
    EtcdError::OldRevisionInHeader,
];

/// Why a call failed, as far as that matters for a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The auth token has expired or is missing.
    Token,
    /// Users or roles changed while the member handled the call.
    AuthChanged,
    /// The member is a learner, which does not serve this method.
    Learner,
    /// The caller has exceeded its rate limit.
    RateLimit,
    /// The member has too many proposals or logins in progress.
    Overload,
    /// The connection failed, or the member cannot serve at the moment.
    Unavailable,
    /// The call's deadline has passed.
    Deadline,
    /// The same call is expected to fail again.
    Permanent,
}

impl Cause {
    /// Classifies the status of a failed call or stream.
    pub fn of(status: &Status) -> Self {
        let message = status.message();
        let says = |error: EtcdError| error.is_in(message);
        match status.code() {
            _ if says(EtcdError::InvalidToken) || says(EtcdError::UserEmpty) => Self::Token,
            _ if says(EtcdError::OldAuthRevision) => Self::AuthChanged,
            _ if says(EtcdError::NotForLearner) => Self::Learner,
            _ if Phrase::RateLimit.is_in(message) => Self::RateLimit,
            Code::DeadlineExceeded => Self::Deadline,
            Code::Unavailable => Self::Unavailable,
            _ if says(EtcdError::TooManyRequests) || Phrase::TryAgain.is_in(message) => {
                Self::Overload
            }
            _ if is_connection_failure(status) => Self::Unavailable,
            _ if UNAVAILABLE.into_iter().any(says) => Self::Unavailable,
            _ => Self::Permanent,
        }
    }

    /// Whether the call may have taken effect. If not, even a write is safe to repeat.
    pub fn may_have_executed(self) -> bool {
        matches!(self, Self::Unavailable | Self::Deadline | Self::Permanent)
    }
}

/// Whether the same call may succeed later or on another member, without a new login. The failed
/// call may have been executed: see [`Cause::may_have_executed`] before repeating a write.
pub fn is_transient(status: &Status) -> bool {
    match Cause::of(status) {
        Cause::RateLimit | Cause::Overload | Cause::Unavailable | Cause::Deadline => true,
        // A learner that responds with another code tells its clients not to wait.
        Cause::Learner => status.code() == Code::Unavailable,
        Cause::Token | Cause::AuthChanged | Cause::Permanent => false,
    }
}

/// Like [`is_transient`], but also true for a member's unspecific errors, which another member may
/// not have. It is meant for work that is safe to repeat and costly to give up.
pub fn may_succeed_elsewhere(status: &Status) -> bool {
    let is_unspecific = matches!(status.code(), Code::Unknown | Code::Internal | Code::Cancelled);
    is_transient(status) || (is_unspecific && !EtcdError::PermissionDenied.is_in(status.message()))
}

/// Whether the error's text shows that a member has responded.
pub fn is_from_member(status: &Status) -> bool {
    status.message().contains("etcdserver") || status.message().starts_with("auth: ")
}

/// Whether the error is that of a connection that could not be made, broke or stayed silent.
pub fn is_connection_failure(status: &Status) -> bool {
    use Code::{Cancelled, DeadlineExceeded, Internal, Unavailable, Unknown};
    matches!(status.code(), Unavailable | DeadlineExceeded | Cancelled | Unknown | Internal)
        && !is_from_member(status)
}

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
        let cause = Cause::of(status);
        if cause.may_have_executed() && call != Repeat::Always {
            return None;
        }
        match cause {
            Cause::Token | Cause::AuthChanged => Some(Self::Login),
            Cause::Learner => (endpoints > 1).then_some(Self::Voter),
            Cause::RateLimit => Some(Self::Later),
            // etcd's client leaves transient errors with any other code to its caller.
            Cause::Unavailable => (status.code() == Code::Unavailable).then_some(Self::Elsewhere),
            Cause::Overload | Cause::Deadline | Cause::Permanent => None,
        }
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
            // A client that authenticates by certificate retries this too, without a login.
            let is_outdated = failed.as_ref().map(Cause::of) == Some(Cause::AuthChanged);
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
    fn each_error_has_one_cause() {
        use Cause::{AuthChanged, Deadline, Learner, Overload, Permanent, RateLimit, Token};
        let learner = "etcdserver: rpc not supported for learner";
        let limited = "etcdserver: rate limit exceeded for user a; try again";
        let changed = "etcdserver: revision of auth store is old";
        let cancelled = "rpc error: code = Unavailable desc = etcdserver: no leader";
        let not_executed = [
            (Code::Unauthenticated, "etcdserver: invalid auth token", Token, false),
            (Code::Unknown, "auth: invalid auth token", Token, false),
            (Code::InvalidArgument, "etcdserver: user name is empty", Token, false),
            (Code::InvalidArgument, changed, AuthChanged, false),
            (Code::Unavailable, learner, Learner, true),
            (Code::FailedPrecondition, learner, Learner, false),
            (Code::Unavailable, limited, RateLimit, true),
            (Code::Unknown, "etcdserver: too many requests", Overload, true),
            (Code::ResourceExhausted, "etcdserver: too many logins; try again", Overload, true),
        ];
        let maybe_executed = [
            (Code::Unavailable, "etcdserver: request timed out", Cause::Unavailable, true),
            (Code::Unknown, "etcdserver: leader changed", Cause::Unavailable, true),
            (Code::Cancelled, cancelled, Cause::Unavailable, true),
            (Code::Cancelled, "operation was canceled", Cause::Unavailable, true),
            (Code::Unknown, "transport error", Cause::Unavailable, true),
            (Code::Internal, "h2 protocol error", Cause::Unavailable, true),
            (Code::DeadlineExceeded, "context deadline exceeded", Deadline, true),
            (Code::Cancelled, "etcdserver: permission denied", Permanent, false),
            (Code::Unknown, "auth: permission denied", Permanent, false),
            (Code::Internal, "etcdserver: the state is not whole", Permanent, false),
            (
                Code::ResourceExhausted,
                "etcdserver: mvcc: database space exceeded",
                Permanent,
                false,
            ),
        ];
        for (rows, may_have_executed) in [(&not_executed[..], false), (&maybe_executed[..], true)] {
            for &(code, text, cause, transient) in rows {
                let status = Status::new(code, text);
                assert_eq!(Cause::of(&status), cause, "{status}");
                assert_eq!(is_transient(&status), transient, "{status}");
                assert_eq!(cause.may_have_executed(), may_have_executed, "{status}");
                let repeats_write = Retry::of(&status, Repeat::IfRefused, 3).is_some();
                assert!(!(repeats_write && may_have_executed), "{status}");
            }
        }
    }

    #[test]
    fn a_members_error_is_no_connection_failure() {
        assert!(is_connection_failure(&Status::unavailable("tcp connect error")));
        assert!(is_connection_failure(&Status::deadline_exceeded("context deadline exceeded")));
        assert!(!is_connection_failure(&Status::unavailable("etcdserver: no leader")));
        assert!(!is_connection_failure(&Status::unimplemented("unknown service")));
    }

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
