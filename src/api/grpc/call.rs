//! Runs one gRPC call: reads its request, checks permissions, calls the handler and sends the
//! response.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, OptionFuture};
use futures::{Stream, TryStreamExt};
use http::{HeaderValue, Response};
use prost::Message;
use tokio::sync::watch as channel;
use tonic::{Code, Status};

use super::Shared;
use super::audit::AuditedCall;
use super::call_body::CallBody;
use super::framing::body::{Body, Encoded, IntoEncoded, refuse, respond};
use super::framing::frame::Frames;
use super::framing::stream::{Messages, StreamMemory, Yield};
use super::identity::CallCredentials;
use super::metadata::CallOptions;
use super::meter::Meter;
use super::rate_limit::StreamPace;
use crate::errors;
use crate::rate_limit::Limited;
use etcd_base::types::certificate::CertificateRole;
use etcd_base::types::method::{Guard, Method, Source};
use etcd_net::transport::{Account, Charge};
use etcd_state::Demand;
use etcd_state::v2::SERVED_HEADER;

/// An admitted call: its request messages and its context.
pub(super) struct Call {
    pub(super) frames: Frames<CallBody>,
    pub(super) context: CallContext,
}

pub(super) struct CallContext {
    pub(super) shared: Arc<Shared>,
    pub(super) meter: Meter,
    pub(super) options: CallOptions,
    pub(super) credentials: CallCredentials,
    pub(super) account: Account,
    /// The memory charged to the connection for the open call, see [`super::CALL_BYTES`].
    pub(super) charge: Charge,
    /// The rate limits that admitted the request, and are charged for its response.
    pub(super) limited: Option<Box<Limited>>,
    /// The entry of a call with one request, if the audit log wants it.
    pub(super) audit: Option<Box<AuditedCall>>,
}

/// The context of a handler that may wait for memory, or for other clients as `Lock` does.
pub(super) struct WaitingCaller {
    pub(super) shared: Arc<Shared>,
    pub(super) credentials: CallCredentials,
    /// The connection's memory account, charged for what the handler holds while it waits.
    pub(super) account: Account,
}

pub type Reply = BoxFuture<'static, Response<Body>>;

impl Call {
    pub(super) fn unary<Q, A, F, H>(self, handler: H) -> Reply
    where
        Q: Message + Default,
        A: IntoEncoded,
        F: Future<Output = Result<A, Status>> + Send + 'static,
        H: FnOnce(Arc<Shared>, CallCredentials, Q) -> F + Send + 'static,
    {
        self.run_unary(|context, request| {
            handler(Arc::clone(&context.shared), context.credentials(), request)
        })
    }

    /// Like [`Self::unary`], for a handler that may wait for memory or for other clients.
    pub(super) fn blocking_unary<Q, A, F, H>(self, handler: H) -> Reply
    where
        Q: Message + Default,
        A: IntoEncoded,
        F: Future<Output = Result<A, Status>> + Send + 'static,
        H: FnOnce(WaitingCaller, Q) -> F + Send + 'static,
    {
        self.run_unary(|context, request| handler(context.waiting_caller(), request))
    }

    fn run_unary<Q, A, F, H>(mut self, handler: H) -> Reply
    where
        Q: Message + Default,
        A: IntoEncoded,
        F: Future<Output = Result<A, Status>> + Send + 'static,
        H: FnOnce(&mut CallContext, Q) -> F + Send + 'static,
    {
        Box::pin(async move {
            let deadline = self.context.options.deadline;
            let mut result = deadline
                .limit(pin!(async {
                    let request = decode(self.only().await?)?;
                    self.context.admit().await?;
                    deadline.check()?;
                    handler(&mut self.context, request).await?.encode()
                }))
                .await;
            // Free the request's memory before waiting for the audit log.
            drop(self.frames);
            self.context.audit_response(&mut result).await;
            self.context.finish(result)
        })
    }

    pub(super) fn server_stream<Q, Y, S, F, H>(self, handler: H) -> Reply
    where
        Q: Message + Default,
        Y: Yield + 'static,
        S: Stream<Item = Result<Y, Status>> + Send + Unpin + 'static,
        F: Future<Output = Result<S, Status>> + Send + 'static,
        H: FnOnce(Arc<Shared>, CallCredentials, Q) -> F + Send + 'static,
    {
        self.stream(|context, request| {
            handler(Arc::clone(&context.shared), context.credentials(), request)
        })
    }

    /// Like [`Self::server_stream`], for a handler that may wait for memory or for other clients.
    pub(super) fn blocking_stream<Q, Y, S, F, H>(self, handler: H) -> Reply
    where
        Q: Message + Default,
        Y: Yield + 'static,
        S: Stream<Item = Result<Y, Status>> + Send + Unpin + 'static,
        F: Future<Output = Result<S, Status>> + Send + 'static,
        H: FnOnce(WaitingCaller, Q) -> F + Send + 'static,
    {
        self.stream(|context, request| handler(context.waiting_caller(), request))
    }

    fn stream<Q, Y, S, F, H>(mut self, handler: H) -> Reply
    where
        Q: Message + Default,
        Y: Yield + 'static,
        S: Stream<Item = Result<Y, Status>> + Send + Unpin + 'static,
        F: Future<Output = Result<S, Status>> + Send + 'static,
        H: FnOnce(&mut CallContext, Q) -> F + Send + 'static,
    {
        Box::pin(async move {
            let deadline = self.context.options.deadline;
            // The handler takes them, and the stream's rate limits need them too.
            let credentials = self.context.credentials.clone();
            let mut started = deadline
                .limit(pin!(async {
                    let request = decode(self.only().await?)?;
                    self.context.admit().await?;
                    handler(&mut self.context, request).await
                }))
                .await;
            if let Some(mut audit) = self.context.audit.take() {
                let error = started.as_ref().err().cloned();
                started = Box::pin(audit.open(error.as_ref())).await.and(started);
            }
            self.context.credentials = credentials;
            match started {
                Ok(source) => self.context.stream(source),
                Err(status) => self.context.finish(Err(status)),
            }
        })
    }

    async fn only(&mut self) -> Result<Bytes, Status> {
        let message = self.frames.only().await?;
        let CallContext { meter, shared, audit, charge, .. } = &mut self.context;
        meter.received(message.len());
        meter.request = message.len();
        if meter.method.waits_for_others() {
            // This may wait for days, so it must hold no memory for which other requests wait.
            charge.resize(charge.bytes() + self.frames.release()).map_err(errors::memory_full)?;
        }
        let max_ops = shared.backend.settings.max_txn_ops;
        self.frames.reserve_decoded(meter.method, &message, max_ops).await?;
        // Keep the request for the slow-request log only after memory for its decoded size is
        // reserved: that log decodes it again.
        meter.keep(&message);
        if let Some(trace) = meter.trace() {
            trace.start_operation(meter.method, &message);
        }
        if let Some(audit) = audit {
            audit.describe(&message);
        }
        Ok(message)
    }
}

fn decode<Q: Message + Default>(message: Bytes) -> Result<Q, Status> {
    Q::decode(message).map_err(|error| errors::undecodable(&error))
}

impl CallContext {
    fn credentials(&mut self) -> CallCredentials {
        std::mem::take(&mut self.credentials)
    }

    fn waiting_caller(&mut self) -> WaitingCaller {
        let shared = Arc::clone(&self.shared);
        let account = self.account.clone();
        WaitingCaller { shared, credentials: self.credentials(), account }
    }

    /// Everything that may refuse or delay a decoded request before its handler runs.
    async fn admit(&mut self) -> Result<(), Status> {
        self.limit_rate().await?;
        self.guard().await?;
        self.announce().await
    }

    /// Records the response in the audit log; replaces it with an error if that fails.
    async fn audit_response(&mut self, result: &mut Result<Encoded, Status>) {
        if let Some(receipt) = self.audit.take().and_then(|mut audit| audit.respond(result))
            && let Err(error) = Box::pin(receipt.stored()).await
        {
            *result = Err(errors::unrecorded(error));
        }
    }

    /// If the audit log refuses what it cannot record, waits until the call may be executed.
    async fn announce(&mut self) -> Result<(), Status> {
        match &mut self.audit {
            Some(audit) if audit.refuses() => Box::pin(audit.begin()).await,
            _ => Ok(()),
        }
    }

    /// Rejects callers whose certificate or user may not call the method.
    async fn guard(&self) -> Result<(), Status> {
        let backend = &self.shared.backend;
        let method = self.meter.method;
        let holder = self.credentials.holder();
        let mut is_auth_enabled = backend.reader.is_auth_enabled();
        if holder.decide(backend, method.least_role(), is_auth_enabled).is_err() {
            // This member may lag behind a join, or behind the enabling of auth. And a health check
            // takes the refusal of its read as proof of a quorum.
            Box::pin(backend.linear.read_index()).await.map_err(errors::of_linear)?;
            is_auth_enabled = backend.reader.is_auth_enabled();
        }
        if is_auth_enabled {
            self.check_role(true)?;
            is_auth_enabled = self.check_user().await?;
        }
        if is_auth_enabled { Ok(()) } else { self.check_role(false) }
    }

    fn check_role(&self, is_auth_enabled: bool) -> Result<(), Status> {
        let method = self.meter.method;
        let holder = self.credentials.holder();
        let decided = holder.decide(&self.shared.backend, method.least_role(), is_auth_enabled);
        decided.map(drop).map_err(|refused| errors::of_role_in(method, holder.connection, refused))
    }

    /// Rejects callers who lack the login or the role that the method's [`Guard`] requires. Returns
    /// whether auth was still enabled at that check.
    async fn check_user(&self) -> Result<bool, Status> {
        let method = self.meter.method;
        let has_role = self.credentials.connection().is_some_and(|it| it.role.is_some());
        let demand = match method.guard() {
            // The check of the log entry would pass if auth were disabled before it is applied.
            Guard::PerKey if has_role && method.least_role() == CertificateRole::Administrator => {
                Demand::Administer
            }
            Guard::Open | Guard::PerKey => return Ok(true),
            Guard::User => Demand::Authenticated,
            Guard::Root | Guard::RootRaw => method.role().map_or(Demand::Administer, Demand::Role),
        };
        let is_raw = method.guard() == Guard::RootRaw;
        let invalid = |own| if is_raw { errors::invalid_maintenance_token() } else { own };
        let refused = if is_raw { errors::of_maintenance } else { errors::of_apply };
        let backend = &self.shared.backend;
        let caller = self.credentials.resolve(backend).await.map_err(invalid)?;
        Ok(backend.reader.auth_for(&caller, demand).map_err(refused)?.is_enabled())
    }

    fn finish(mut self, result: Result<Encoded, Status>) -> Response<Body> {
        let charge = self.charge;
        let body = result.and_then(|encoded| {
            let length = encoded.len();
            encoded.into_body(charge).map(|body| (body, length))
        });
        match body {
            Ok((body, length)) => {
                if let Some(limited) = &self.limited {
                    limited.charge(length);
                }
                self.meter.sent(length);
                let serves_v2 =
                    self.shared.backend.settings.enable_v2 && self.meter.method == Method::Range;
                self.meter.finish(Code::Ok);
                let mut response = respond(body);
                if serves_v2 {
                    response.headers_mut().insert(SERVED_HEADER, HeaderValue::from_static("true"));
                }
                response
            }
            Err(status) => {
                self.meter.finish(status.code());
                refuse(&status)
            }
        }
    }

    /// Responds with a stream, which also ends for the reasons in [`ending`].
    pub(super) fn stream<Y, S>(self, source: S) -> Response<Body>
    where
        Y: Yield + 'static,
        S: Stream<Item = Result<Y, Status>> + Send + Unpin + 'static,
    {
        let source = source.map_ok(Y::into_parts);
        let of_machine = self.credentials.holder().may_leave().then(|| self.credentials.clone());
        let ending = ending(Arc::clone(&self.shared), self.meter.method, self.options, of_machine);
        let memory = StreamMemory::new(self.account, self.charge);
        let pace = StreamPace::new(self.shared, self.meter.method, self.credentials);
        respond(Body::Stream(Box::pin(Messages::new(source, self.meter, memory, pace, ending))))
    }
}

/// Resolves when a stream must end: its deadline has passed, it requires a leader and there is
/// none, this member is corrupt, the machine of its client has left the cluster, or the server stops.
fn ending(
    shared: Arc<Shared>,
    method: Method,
    options: CallOptions,
    of_machine: Option<CallCredentials>,
) -> BoxFuture<'static, Status> {
    // Boxed, so that the streams of applications do not grow.
    let departure =
        of_machine.map(|client| Box::pin(departure(Arc::clone(&shared), method, client)));
    Box::pin(async move {
        let leader_lost = wait_until_set(options.needs_leader, shared.leaderless.clone());
        let corrupt = wait_until_set(method.source() == Source::Data, shared.corrupt.clone());
        tokio::select! {
            status = options.deadline.passed() => status,
            () = leader_lost => errors::no_leader(),
            () = corrupt => errors::corrupt(),
            Some(status) = OptionFuture::from(departure) => status,
            () = shared.serving.stopped() => errors::stopped(),
        }
    })
}

/// Resolves when a change of the members has ended the client's right to call `method`.
async fn departure(shared: Arc<Shared>, method: Method, client: CallCredentials) -> Status {
    let mut changes = shared.members.clone();
    while changes.changed().await.is_ok() {
        if let Err(status) = client.holder().check(&shared.backend, method.least_role()) {
            return status;
        }
    }
    std::future::pending().await
}

/// Resolves once `flag` is true; never if `enabled` is false or the sender is gone.
async fn wait_until_set(enabled: bool, mut flag: channel::Receiver<bool>) {
    if !enabled || flag.wait_for(|there| *there).await.is_err() {
        std::future::pending::<()>().await;
    }
}
