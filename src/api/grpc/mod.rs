//! The gRPC face: from a path and its metadata to the handler of the method.

mod abandoned_waits;
mod audit;
mod auth;
mod body;
mod call;
mod cluster;
mod conditional_write;
mod deadline;
mod decoded_size;
mod downgrade;
mod election;
mod encoding;
mod frame;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod health;
mod identity;
mod keep_alive;
mod kv;
mod large_answers;
mod lease;
mod lock;
mod maintenance;
mod memory_charge;
mod metadata;
mod meter;
mod observe_leader;
mod propose;
mod queue;
mod read_only_txn;
mod slow_log;
mod slow_reads;
mod stream;
mod watch;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode};
use tokio::sync::watch as channel;
use tonic::{Code, Status};

use abandoned_waits::AbandonedWaits;
use audit::Audited;
pub use body::{Body, Encoded};
pub(crate) use body::{refuse, respond, trailers};
pub(crate) use call::Reply;
use call::{Call, Ticket};
pub(crate) use deadline::Deadline;
pub(crate) use encoding::Encoding;
pub(crate) use frame::Frames;
use identity::CallCredentials;
pub(crate) use memory_charge::charged;
use metadata::Terms;
pub(crate) use metadata::{needs_leader, parse_timeout, token};
use meter::Meter;
pub(in crate::api) use propose::check_write;
pub(crate) use slow_log::content;
use slow_reads::ReadLatency;

use super::backend::Backend;
use super::large_answer_budget::Budget;
use super::metrics::Metrics;
use super::status;
use crate::tasks::{Stage, Stop, Supervisor};
use crate::transport::Memory;
use crate::types::clock::Clock;
use crate::types::method::{Answers, Method, Source};

/// Looks at the leader, one election timeout apart, without seeing any, before streams that need
/// one are ended.
const LEADERLESS_LOOKS: u32 = 3;

/// What a call is charged to its connection from its first byte to the last of its answer, in bytes:
/// its place in HTTP/2, its task, its counters, a small message each way.
pub(crate) const CALL_BYTES: usize = 4 << 10;

/// The gRPC services; clones share everything.
#[derive(Clone)]
pub struct Grpc {
    shared: Arc<Shared>,
}

/// What all calls share.
struct Shared {
    backend: Arc<Backend>,
    metrics: Metrics,
    budget: Budget,
    read_latency: ReadLatency,
    /// Those who gave up waiting for a lock or an election.
    abandoned: AbandonedWaits,
    /// Whether there has been no leader for long.
    leaderless: channel::Receiver<bool>,
    /// Whether this member holds other data than the cluster.
    corrupt: channel::Receiver<bool>,
    serving: Stop,
    clock: Clock,
}

impl Grpc {
    /// The services of a member.
    pub fn start(backend: Arc<Backend>, supervisor: &Supervisor) -> Self {
        let (lost, leaderless) = channel::channel(false);
        let (wrong, corrupt) = channel::channel(false);
        supervisor.spawn("stream-watch", Stage::Serving, {
            let (backend, stop) = (Arc::clone(&backend), supervisor.stop_token(Stage::Serving));
            async move { look_after_streams(&backend, &lost, &wrong, &stop).await }
        });
        let limits = backend.limits;
        let metrics = Metrics::new(&backend.registry, limits.extensive_metrics);
        let budget = Budget::new(limits.range_bytes_in_flight, Clock);
        let serving = supervisor.stop_token(Stage::Serving);
        let clock = Clock;
        let read_latency = ReadLatency::new(clock.now());
        let abandoned = AbandonedWaits::start(backend.proposer.clone(), supervisor);
        let shared = Shared {
            backend,
            metrics,
            budget,
            read_latency,
            abandoned,
            leaderless,
            corrupt,
            serving,
            clock,
        };
        Self { shared: Arc::new(shared) }
    }

    /// Answers one request; an error is part of the response.
    pub fn call<B>(&self, request: Request<B>) -> Reply
    where
        B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
    {
        let (mut head, body) = request.into_parts();
        let Some(method) = Method::find(head.uri.path()) else {
            return refused(&unknown(head.uri.path()));
        };
        let audited = Audited::of(method, head.extensions.get());
        let acted = audited.as_ref().map(Audited::user);
        let credentials = CallCredentials::of(&head.headers, head.extensions.get(), acted);
        let mut meter = Meter::start(Arc::clone(&self.shared), method, audited);
        let terms = Terms::of(&head.headers);
        let encoding = match self.admit(method, terms, &head.headers) {
            Ok(encoding) => encoding,
            Err(status) => {
                meter.finish(status.code());
                return refused(&status);
            }
        };
        let account = head.extensions.remove().unwrap_or_else(|| Memory::default().account());
        let charge = match account.charge(CALL_BYTES) {
            Ok(charge) => charge,
            Err(full) => {
                meter.finish(Code::ResourceExhausted);
                return refused(&status::memory_full(full));
            }
        };
        let limit = self.shared.backend.limits.max_message_bytes();
        let frames = Frames::new(body, limit, account.clone()).with_encoding(encoding);
        let ticket =
            Ticket { shared: Arc::clone(&self.shared), meter, terms, credentials, account, charge };
        route(method, Call { frames, ticket })
    }

    /// Refuses what can be refused before the message is read; returns how that is encoded.
    fn admit(&self, method: Method, terms: Terms, headers: &HeaderMap) -> Result<Encoding, Status> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        self.shared.metrics.request(method.kind(), text("client-api-version"));
        let encoding = Encoding::of(headers)?;
        let now = self.shared.backend.node.status();
        if now.is_learner && method.answers() == Answers::Voter {
            return Err(status::not_for_learners());
        }
        if terms.needs_leader && now.leader.is_none() {
            return Err(status::no_leader());
        }
        if method.source() == Source::Data && self.shared.backend.is_corrupt() {
            return Err(status::corrupt());
        }
        Ok(encoding)
    }
}

/// The response to a call whose head breaks the rules of gRPC or leaves it no time; `None` for all others.
pub(super) fn refuse_head<B>(request: &Request<B>) -> Option<Response<Body>> {
    let (code, status) = match deadline::timeout(request.headers()) {
        Err(malformed) => (StatusCode::BAD_REQUEST, malformed),
        Ok(_) if request.method() != http::Method::POST => {
            (StatusCode::METHOD_NOT_ALLOWED, status::not_post(request.method().as_str()))
        }
        Ok(Some(Duration::ZERO)) => (StatusCode::OK, status::deadline_exceeded()),
        Ok(_) => return None,
    };
    let mut response = refuse(&status);
    *response.status_mut() = code;
    Some(response)
}

fn refused(status: &Status) -> Reply {
    Box::pin(std::future::ready(refuse(status)))
}

/// The answer to a call of what is not there.
pub(crate) fn unknown(path: &str) -> Status {
    match path.strip_prefix('/').and_then(|path| path.rsplit_once('/')) {
        Some((service, method)) if Method::has_service(service) => {
            status::unknown_method(service, method)
        }
        Some((service, _)) => status::unknown_service(service),
        None => status::malformed_method(path),
    }
}

fn route<B>(method: Method, call: Call<B>) -> Reply
where
    B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
{
    match method {
        Method::Range => call.unary(kv::range),
        Method::RangeStream => call.server_stream(kv::range_stream),
        Method::Put => call.unary(kv::put),
        Method::DeleteRange => call.unary(kv::delete_range),
        Method::Txn => call.unary(kv::txn),
        Method::Compact => call.unary(kv::compact),
        Method::Watch => watch::watch(call),
        Method::LeaseGrant => call.unary(lease::grant),
        Method::LeaseRevoke => call.unary(lease::revoke),
        Method::LeaseKeepAlive => keep_alive::keep_alive(call),
        Method::LeaseTimeToLive => call.unary(lease::time_to_live),
        Method::LeaseLeases => call.unary(lease::leases),
        Method::MemberAdd => call.unary(cluster::add),
        Method::MemberRemove => call.unary(cluster::remove),
        Method::MemberUpdate => call.unary(cluster::update),
        Method::MemberList => call.unary(cluster::list),
        Method::MemberPromote => call.unary(cluster::promote),
        Method::MemberReplace => call.unary(cluster::replace),
        Method::Alarm => call.unary(maintenance::alarm),
        Method::Status => call.unary(maintenance::status),
        Method::Defragment => call.unary(maintenance::defragment),
        Method::Hash => call.unary(maintenance::hash),
        Method::HashKv => call.unary(maintenance::hash_kv),
        Method::Snapshot => call.server_stream(maintenance::snapshot),
        Method::MoveLeader => call.unary(maintenance::move_leader),
        Method::Downgrade => call.unary(downgrade::downgrade),
        Method::AuthStatus => call.unary(auth::status),
        Method::AuthDisable => call.unary(auth::disable),
        Method::Authenticate => call.unary(auth::authenticate),
        Method::AuthEnable => call.unary(auth::enable),
        Method::UserAdd => call.unary(auth::user_add),
        Method::UserGet => call.unary(auth::user_get),
        Method::UserList => call.unary(auth::user_list),
        Method::UserDelete => call.unary(auth::user_delete),
        Method::UserChangePassword => call.unary(auth::user_change_password),
        Method::UserGrantRole => call.unary(auth::user_grant_role),
        Method::UserRevokeRole => call.unary(auth::user_revoke_role),
        Method::RoleAdd => call.unary(auth::role_add),
        Method::RoleGet => call.unary(auth::role_get),
        Method::RoleList => call.unary(auth::role_list),
        Method::RoleDelete => call.unary(auth::role_delete),
        Method::RoleGrantPermission => call.unary(auth::role_grant_permission),
        Method::RoleRevokePermission => call.unary(auth::role_revoke_permission),
        Method::Lock => call.patient(lock::lock),
        Method::Unlock => call.unary(lock::unlock),
        Method::Campaign => call.patient(election::campaign),
        Method::Proclaim => call.unary(election::proclaim),
        Method::Leader => call.unary(election::leader),
        Method::Observe => call.patient_stream(observe_leader::observe),
        Method::Resign => call.unary(election::resign),
        Method::HealthCheck => call.unary(health::check),
        Method::HealthWatch => call.server_stream(health::watch),
    }
}

/// Tells streams when there has been no leader for some looks in a row, and when what they would tell
/// is not what the cluster holds.
async fn look_after_streams(
    backend: &Backend,
    lost: &channel::Sender<bool>,
    wrong: &channel::Sender<bool>,
    stop: &Stop,
) {
    let pause = backend.limits.election_timeout.max(Duration::from_millis(10));
    let mut misses = 0;
    loop {
        tokio::select! {
            () = stop.stopped() => return,
            () = tokio::time::sleep(pause) => {}
        }
        let leaderless = backend.node.status().leader.is_none();
        misses = if leaderless { misses + 1 } else { 0 };
        let long = misses >= LEADERLESS_LOOKS;
        lost.send_if_modified(|lost| std::mem::replace(lost, long) != long);
        let corrupt = backend.is_corrupt();
        wrong.send_if_modified(|wrong| std::mem::replace(wrong, corrupt) != corrupt);
    }
}
