//! What the stubs send through: the connection of the moment, and the metadata of every call. On request,
//! failed calls are repeated where etcd's client does so: after a new login, or at another endpoint.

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

use super::connection::Line;
use super::login::Login;
use crate::transport::random;
use crate::types::method::{Changes, Method, Repeat};

/// For how long a call is made again: a change of leader takes less.
const PATIENCE: Duration = Duration::from_secs(10);
/// How often a call is made again after a new login. A token may live for less than a second, and run out on its way.
const LOGINS: usize = 5;
/// For how long a member with a vote is looked for: less than commands wait, so that they can print why.
const SEARCH: Duration = Duration::from_secs(3);
/// The pause after all endpoints were asked.
const PAUSE: Duration = Duration::from_millis(25);
/// What servers say to a token that has run out, is older than the users, or is missing.
const NOT_KNOWN: [&str; 3] = ["invalid auth token", OUTDATED, "user name is empty"];
/// What servers say when users changed while they worked on a call.
const OUTDATED: &str = "revision of auth store is old";
/// What a member without a vote says, which has done nothing then.
const NO_VOTE: &str = "rpc not supported for learner";

/// What the stubs send through.
#[derive(Clone)]
pub struct Transport {
    pub(super) line: Arc<Line>,
    pub(super) login: Arc<Login>,
    pub(super) require_leader: bool,
    /// Whether calls that failed are made again.
    pub(super) persistent: bool,
    /// Whether that includes the writes that etcd's client repeats blindly, such as grants and revocations of leases.
    pub(super) repeats_writes: bool,
}

type Answer = Result<Response<Body>, Error>;

/// When a call may be made again; one that is not in the table only if it was refused.
fn repeat(path: &str) -> Repeat {
    Method::find(path).map_or(Repeat::IfRefused, Method::repeat)
}

fn is_write(path: &str) -> bool {
    Method::find(path).is_none_or(|method| method.changes() != Changes::Nothing)
}

/// What may help a call that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remedy {
    Login,
    Elsewhere,
    Voter,
}

impl Remedy {
    fn of(status: &Status, call: Repeat, endpoints: usize) -> Option<Self> {
        let says = |text: &str| status.message().ends_with(text);
        if NOT_KNOWN.into_iter().any(says) {
            return Some(Self::Login);
        }
        if says(NO_VOTE) {
            return (endpoints > 1).then_some(Self::Voter);
        }
        let passing = call == Repeat::Always && status.code() == Code::Unavailable;
        passing.then_some(Self::Elsewhere)
    }

    /// For how long after the first attempt it is tried.
    fn patience(self) -> Duration {
        if self == Self::Voter { SEARCH } else { PATIENCE }
    }
}

/// Why a call failed, as far as that is known before its answer is read.
fn failure(answer: &Answer) -> Option<Status> {
    match answer {
        Ok(response) => Status::from_header_map(response.headers()),
        Err(_) => Some(Status::unavailable("the connection broke")),
    }
}

/// A tenth more or less by chance, so that clients which failed together do not come back together.
fn pause() -> Duration {
    let chance = random().map_or(0, |[byte]: [u8; 1]| byte);
    PAUSE.mul_f64(0.9 + f64::from(chance) / 1_275.0)
}

impl Transport {
    /// Fetches a token, if there is a name to do it with.
    pub(super) async fn log_in(&self) -> Result<Option<Status>, Status> {
        self.renew(self.login.token().await.as_ref()).await
    }

    /// Fetches another token than this one, if there is a name to do it with.
    async fn renew(&self, old: Option<&HeaderValue>) -> Result<Option<Status>, Status> {
        let anonymous = Self { login: Arc::default(), ..self.clone() };
        self.login.renew(old, anonymous).await
    }

    async fn once(&self, mut request: Request<Body>, token: Option<HeaderValue>) -> Answer {
        let headers = request.headers_mut();
        if self.require_leader {
            headers.insert("hasleader", HeaderValue::from_static("true"));
        }
        if let Some(token) = token {
            headers.insert("token", token);
        }
        self.line.channel().oneshot(request).await
    }

    /// Opens a stream. The last one may have outlived its token, and the server's error for that comes
    /// only on the stream: so each begins with a login.
    async fn open(&self, request: Request<Body>) -> Answer {
        match self.log_in().await {
            Ok(_) => self.once(request, self.login.token().await).await,
            Err(status) => Ok(status.into_http()),
        }
    }

    /// Makes a call until it succeeds, or nothing is left that may help.
    async fn insist(&self, request: Request<Body>, call: Repeat) -> Answer {
        let (head, body) = request.into_parts();
        let body = match to_bytes(axum::body::Body::new(body), usize::MAX).await {
            Ok(body) => body,
            Err(error) => return Ok(Status::from_error(error.into()).into_http()),
        };
        let endpoints = self.line.dialer.endpoints.len();
        let (begun, mut tries, mut logins) = (Instant::now(), 0, 0);
        loop {
            let token = self.login.token().await;
            let body = Body::new(axum::body::Body::from(body.clone()));
            let answer = self.once(Request::from_parts(head.clone(), body), token.clone()).await;
            tries += 1;
            let failed = failure(&answer);
            // A certificate that stands for a user does so again, without a login.
            let is_outdated =
                failed.as_ref().is_some_and(|status| status.message().ends_with(OUTDATED));
            match failed.and_then(|status| Remedy::of(&status, call, endpoints)) {
                Some(Remedy::Login)
                    if logins < LOGINS && (is_outdated || self.login.has_user()) =>
                {
                    if let Err(status) = self.renew(token.as_ref()).await {
                        return Ok(status.into_http());
                    }
                    logins += 1;
                }
                Some(remedy) if remedy != Remedy::Login && begun.elapsed() < remedy.patience() => {
                    self.line.move_on();
                    if tries % endpoints == 0 {
                        tokio::time::sleep(pause()).await;
                    }
                }
                _ => return answer,
            }
        }
    }
}

impl Service<Request<Body>> for Transport {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Answer>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        // Each attempt waits for its own connection.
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
                Repeat::Always if !transport.repeats_writes && is_write(request.uri().path()) => {
                    transport.insist(request, Repeat::IfRefused).await
                }
                call => transport.insist(request, call).await,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_does_no_harm_is_done_again() {
        let again = |path, status: &Status, endpoints| {
            Remedy::of(status, repeat(&format!("/etcdserverpb.KV/{path}")), endpoints)
        };
        let no_vote = Status::unavailable("etcdserver: rpc not supported for learner");
        let changed = Status::unavailable("etcdserver: leader changed");
        let compacted =
            Status::out_of_range("etcdserver: mvcc: required revision has been compacted");
        let expired = Status::unauthenticated("etcdserver: invalid auth token");
        for (path, status, endpoints, remedy) in [
            ("Range", &changed, 1, Some(Remedy::Elsewhere)),
            ("Put", &changed, 3, None),
            ("Txn", &no_vote, 2, Some(Remedy::Voter)),
            ("Txn", &no_vote, 1, None),
            ("Range", &no_vote, 1, None),
            ("Range", &compacted, 3, None),
            ("Put", &expired, 1, Some(Remedy::Login)),
        ] {
            assert_eq!(again(path, status, endpoints), remedy, "{path}: {status}");
        }
    }
}
