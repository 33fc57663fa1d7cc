//! The gRPC server: admits a call by its path and metadata, and routes it to its handler.

mod audit;
mod call;
mod call_body;
mod deadline;
mod framing;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod identity;
mod large_responses;
mod metadata;
mod meter;
mod propose;
mod rate_limit;
mod record;
mod request_keys;
mod services;
mod slow_log;
mod slow_reads;
mod spans;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{Extensions, HeaderMap, Request, StatusCode};
use tokio::sync::watch as channel;
use tonic::Status;

use audit::Auditor;
pub(crate) use audit::request::kind as audit_kind;
pub(crate) use audit::{AuditedCall, Via};
pub use call::Reply;
use call::{Call, CallContext};
pub(crate) use call_body::CallBody;
pub use deadline::Deadline;
pub(crate) use deadline::parse_timeout;
pub use framing::body::{Body, Encoded};
pub use framing::body::{refuse, respond, trailers};
pub use framing::encoding::Encoding;
pub use framing::frame::Frames;
use identity::CallCredentials;
pub use identity::USER_HEADER;
use metadata::CallOptions;
pub use metadata::{needs_leader, token};
use meter::Meter;
pub(crate) use propose::{check_prefix_quotas, check_write};
use record::CallRecord;
use services::concurrency::abandoned_waits::AbandonedWaits;
use services::concurrency::{election, lock, observe_leader};
use services::{
    auth, cluster, downgrade, health, keep_alive, kv, lease, limits, maintenance, snapshot, usage,
    watch,
};
pub use slow_log::content;
use slow_reads::ReadLatency;

use super::access::{MACHINES_HEADER, name_machines_in};
use super::backend::Backend;
use super::errors;
use super::metrics::Metrics;
use etcd_base::tasks::{Stage, Stop, Supervisor};
use etcd_base::types::access::ADMINISTRATOR_HEADER;
use etcd_base::types::method::{Kind, Method, ServedBy, Source};
use etcd_config::MetricsMode;
use etcd_net::transport::{Account, Memory};
use etcd_snapshot::export::WITHOUT_KEYS;
use etcd_state::membership::Members;

/// Streams that require a leader end after this many consecutive checks without one, an election
/// timeout apart, as in etcd.
const LEADERLESS_CHECKS: u32 = 3;

/// The memory charged to a connection for each open call: its HTTP/2 stream, its future, its
/// metrics, and a small message in each direction.
pub const CALL_BYTES: usize = 4 << 10;

/// The gRPC services; clones share everything.
#[derive(Clone)]
pub struct Grpc {
    shared: Arc<Shared>,
}

struct Shared {
    backend: Arc<Backend>,
    metrics: Metrics,
    read_latency: ReadLatency,
    abandoned: AbandonedWaits,
    walks: usage::Walks,
    /// True after [`LEADERLESS_CHECKS`] checks without a leader.
    leaderless: channel::Receiver<bool>,
    /// True while a CORRUPT alarm names this member.
    corrupt: channel::Receiver<bool>,
    /// Changes when the members do.
    members: channel::Receiver<Arc<Members>>,
    serving: Stop,
}

impl Shared {
    /// Whether even a small read belongs on the blocking pool.
    fn reads_may_block(&self, now: Instant) -> bool {
        self.read_latency.is_slow(now) || self.backend.disk.is_sluggish()
    }
}

impl Grpc {
    pub fn start(backend: Arc<Backend>, supervisor: &Supervisor) -> Self {
        let (lost, leaderless) = channel::channel(false);
        let (corruption, corrupt) = channel::channel(false);
        let (listed, members) = channel::channel(backend.reader.members());
        supervisor.spawn("stream-watch", Stage::Serving, {
            let backend = Arc::clone(&backend);
            let stop = supervisor.stop_token(Stage::Serving);
            async move { monitor_member(&backend, &lost, &corruption, &listed, &stop).await }
        });
        let is_extensive = backend.settings.metrics == MetricsMode::Extensive;
        let metrics = Metrics::new(&backend.registry, is_extensive);
        let serving = supervisor.stop_token(Stage::Serving);
        let read_latency = ReadLatency::new(Instant::now());
        let abandoned = AbandonedWaits::start(backend.proposer.clone(), supervisor);
        let shared = Shared {
            backend,
            metrics,
            read_latency,
            abandoned,
            walks: usage::Walks::new(),
            leaderless,
            corrupt,
            members,
            serving,
        };
        Self { shared: Arc::new(shared) }
    }

    /// Serves one request. Errors are sent as the gRPC status of the response.
    pub(crate) fn call(&self, request: Request<CallBody>, deadline: Deadline) -> Reply {
        let (mut head, body) = request.into_parts();
        let Some(method) = Method::find(head.uri.path()) else {
            let status = unknown(head.uri.path());
            if let Some(mut call) = self.audit(None, &head.headers, &head.extensions) {
                call.refuse(&status);
            }
            return refused(&status);
        };
        let backend = &self.shared.backend;
        let is_audited = audit::is_wanted(backend, method);
        let mut credentials = CallCredentials::of(&head.headers, head.extensions.get());
        let record = CallRecord::start(backend, method, &head, &credentials, is_audited);
        credentials.record = record.clone();
        let auditor = || Auditor::new(backend, Some(method), &head.extensions, credentials.clone());
        let auditor = is_audited.then(auditor).flatten();
        let mut meter = Meter::start(Arc::clone(&self.shared), method, record);
        let omits_keys = method == Method::Snapshot && head.headers.contains_key(WITHOUT_KEYS);
        let options =
            CallOptions { deadline, needs_leader: needs_leader(&head.headers), omits_keys };
        let account: Account =
            head.extensions.remove().unwrap_or_else(|| Memory::default().account());
        let admitted = self.admit(method, options, &head.headers).and_then(|encoding| {
            // The other kinds of calls are checked once their request has arrived.
            if method.kind() == Kind::BidiStream {
                credentials.holder().check(backend, method.least_role())?;
            }
            Ok((encoding, account.charge_call(CALL_BYTES).map_err(errors::memory_full)?))
        });
        let (encoding, charge) = match admitted {
            Ok(admitted) => admitted,
            Err(status) => {
                if let Some(auditor) = auditor {
                    auditor.into_call().refuse(&status);
                }
                meter.finish(status.code());
                return refused(&status);
            }
        };
        if method.kind() != Kind::Unary {
            meter.auditor = auditor.clone().map(Box::new);
        }
        // A stream of requests has an entry for each of them instead.
        let auditor = auditor.filter(|_| method.kind() != Kind::BidiStream);
        let limit = self.shared.backend.max_message_bytes();
        let frames = body.into_frames(limit, account.clone()).with_encoding(encoding);
        let [to_name, to_confirm] = [USER_HEADER, ADMINISTRATOR_HEADER]
            .map(|name| head.headers.contains_key(name).then(|| credentials.clone()));
        let context = CallContext {
            shared: Arc::clone(&self.shared),
            meter,
            options,
            credentials,
            account,
            charge,
            limited: None,
            audit: auditor.map(|auditor| Box::new(auditor.into_call())),
        };
        let mut reply = route(method, Call { frames, context });
        if method == Method::AuthStatus && head.headers.contains_key(MACHINES_HEADER) {
            reply = name_machines_in(reply, Arc::clone(backend));
        }
        match (to_name, to_confirm) {
            (Some(caller), _) => caller.name_user_in(reply, Arc::clone(backend)),
            (None, Some(caller)) => caller.confirm_administrator_in(reply, Arc::clone(backend)),
            (None, None) => reply,
        }
    }

    /// Starts the audit log's entry of a request that may be refused before [`Self::call`].
    pub(crate) fn audit(
        &self,
        method: Option<Method>,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Option<AuditedCall> {
        let backend = &self.shared.backend;
        backend.audit.as_ref()?;
        let credentials = CallCredentials::of(headers, extensions.get());
        Auditor::new(backend, method, extensions, credentials).map(Auditor::into_call)
    }

    /// Checks whether a gRPC call may start, by its metadata alone; returns its compression.
    fn admit(
        &self,
        method: Method,
        options: CallOptions,
        headers: &HeaderMap,
    ) -> Result<Encoding, Status> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        self.shared.metrics.request(method.kind(), text("client-api-version"));
        let encoding = Encoding::of(headers)?;
        let now = self.shared.backend.node.status();
        if now.is_learner && method.served_by() == ServedBy::Voter {
            return Err(errors::not_for_learners());
        }
        if options.needs_leader && now.leader.is_none() {
            return Err(errors::no_leader());
        }
        if method.source() == Source::Data && self.shared.backend.is_corrupt() {
            return Err(errors::corrupt());
        }
        Ok(encoding)
    }
}

/// Checks the HTTP method and `grpc-timeout` of a call. Returns its deadline, or the response that
/// rejects it, whose status `rejected` gets first.
pub(super) fn check_head<B>(
    request: &Request<B>,
    rejected: impl FnOnce(&Status),
) -> Result<Deadline, Reply> {
    let (code, status) = match deadline::timeout(request.headers()) {
        Err(malformed) => (StatusCode::BAD_REQUEST, malformed),
        Ok(_) if request.method() != http::Method::POST => {
            (StatusCode::METHOD_NOT_ALLOWED, errors::not_post(request.method().as_str()))
        }
        Ok(Some(Duration::ZERO)) => (StatusCode::OK, errors::deadline_exceeded()),
        Ok(timeout) => return Ok(Deadline::after(timeout)),
    };
    rejected(&status);
    let mut response = refuse(&status);
    *response.status_mut() = code;
    Err(Box::pin(std::future::ready(response)))
}

fn refused(status: &Status) -> Reply {
    Box::pin(std::future::ready(refuse(status)))
}

/// The error for a path that names no known method.
pub fn unknown(path: &str) -> Status {
    match path.strip_prefix('/').and_then(|path| path.rsplit_once('/')) {
        Some((service, method)) if Method::has_service(service) => {
            errors::unknown_method(service, method)
        }
        Some((service, _)) => errors::unknown_service(service),
        None => errors::malformed_method(path),
    }
}

fn route(method: Method, call: Call) -> Reply {
    match method {
        Method::Range => call.blocking_unary(kv::range),
        Method::RangeStream => call.blocking_stream(kv::range_stream),
        Method::Put => call.blocking_unary(kv::put),
        Method::DeleteRange => call.blocking_unary(kv::delete_range),
        Method::Txn => call.blocking_unary(kv::txn),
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
        Method::RecordBackup => call.unary(maintenance::record_backup),
        Method::MemberEncryption => call.unary(maintenance::encryption),
        Method::Alarm => call.unary(maintenance::alarm),
        Method::Status => call.unary(maintenance::status),
        Method::Defragment => call.unary(maintenance::defragment),
        Method::Hash => call.unary(maintenance::hash),
        Method::HashKv => call.unary(maintenance::hash_kv),
        Method::Snapshot if call.context.options.omits_keys => {
            call.server_stream(snapshot::without_keys)
        }
        Method::Snapshot => call.server_stream(snapshot::snapshot),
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
        Method::Lock => call.blocking_unary(lock::lock),
        Method::Unlock => call.unary(lock::unlock),
        Method::Campaign => call.blocking_unary(election::campaign),
        Method::Proclaim => call.unary(election::proclaim),
        Method::Leader => call.unary(election::leader),
        Method::Observe => call.blocking_stream(observe_leader::observe),
        Method::Resign => call.unary(election::resign),
        Method::HealthCheck => call.unary(health::check),
        Method::HealthWatch => call.server_stream(health::watch),
        Method::Usage => call.unary(usage::usage),
        Method::List => call.unary(usage::list),
        Method::Activity => call.server_stream(services::activity::activity),
        Method::Progress => services::progress::progress(call),
        Method::LimitSet => call.unary(limits::set),
        Method::LimitDelete => call.unary(limits::delete),
        Method::LimitList => call.unary(limits::list),
    }
}

/// Notifies open streams when the cluster has lost its leader, this member is corrupt, or the members
/// have changed.
async fn monitor_member(
    backend: &Backend,
    lost: &channel::Sender<bool>,
    corruption: &channel::Sender<bool>,
    listed: &channel::Sender<Arc<Members>>,
    stop: &Stop,
) {
    let pause = backend.settings.election_timeout.max(Duration::from_millis(10));
    let mut misses = 0;
    while !stop.sleep(pause).await {
        let leaderless = backend.node.status().leader.is_none();
        misses = if leaderless { misses + 1 } else { 0 };
        let long = misses >= LEADERLESS_CHECKS;
        lost.send_if_modified(|lost| std::mem::replace(lost, long) != long);
        let corrupt = backend.is_corrupt();
        corruption.send_if_modified(|corruption| std::mem::replace(corruption, corrupt) != corrupt);
        let members = backend.reader.members();
        listed.send_if_modified(|listed| !Arc::ptr_eq(&std::mem::replace(listed, members), listed));
    }
}
