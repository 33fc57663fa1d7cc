//! The proxy's gRPC handler: routes each call to the cache, the coalesced watches or the cluster.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use tonic::Status;

use super::access::{Access, is_always_permitted, least_role_for_alarm, may_leave};
use super::cache::Cache;
use super::leasing::Leasing;
use super::log::CallLog;
use super::members::Members;
use super::metadata::{Caller, forwarded_metadata};
use super::namespace::Namespace;
use super::ordering::HighestRevision;
use super::read_memory;
use super::read_your_writes::Acknowledged;
use super::upstream::Upstream;
use super::watch::Hub;
use super::{kv, log, readonly, response, stream, watch};
use etcd_api::errors;
use etcd_api::grpc::{
    Body, CALL_BYTES, Deadline, Encoded, Encoding, Frames, Reply, refuse, respond, unknown,
};
use etcd_api::service;
use etcd_base::tasks::Stop;
use etcd_base::types::certificate::CertificateRole;
use etcd_base::types::method::{Kind, Method};
use etcd_net::transport::{Account, Charge, Identity, Memory, RequestBody};

#[derive(Clone)]
pub(super) struct Services(pub(super) Arc<Shared>);

/// The state shared by all gRPC calls through the proxy.
pub(super) struct Shared {
    pub(super) upstream: Arc<Upstream>,
    pub(super) access: Arc<Access>,
    pub(super) namespace: Namespace,
    pub(super) cache: Arc<Cache>,
    pub(super) hub: Arc<Hub>,
    pub(super) members: Arc<Members>,
    pub(super) leasing: Option<Arc<Leasing>>,
    /// The highest revision sent to clients; only under `--experimental-serializable-ordering`.
    pub(super) highest_revision: Option<HighestRevision>,
    pub(super) acknowledged: Acknowledged,
    pub(super) logs_calls: bool,
    pub(super) is_readonly: bool,
    /// The proxy's message size limits, from `--max-send-bytes` and `--max-recv-bytes`.
    pub(super) max_request_bytes: usize,
    pub(super) max_response_bytes: usize,
    /// Ends streams when the proxy stops.
    pub(super) stop: Stop,
}

pub(super) struct Call {
    pub(super) shared: Arc<Shared>,
    pub(super) method: Method,
    pub(super) headers: HeaderMap,
    pub(super) frames: Frames<RequestBody>,
    pub(super) account: Account,
    pub(super) charge: Charge,
    /// The client, if its role has to be checked. Boxed, so that the other calls do not grow.
    restricted: Option<Box<Identity>>,
}

impl service::GrpcHandler for Services {
    fn call(&self, request: Request<RequestBody>, deadline: Deadline) -> Reply {
        let (mut head, body) = request.into_parts();
        let Some(method) = Method::find(head.uri.path()) else {
            return ready_reply(Err(unknown(head.uri.path())));
        };
        let encoding = match Encoding::of(&head.headers) {
            Ok(encoding) => encoding,
            Err(status) => return ready_reply(Err(status)),
        };
        let account = head.extensions.remove().unwrap_or_else(|| Memory::default().account());
        let mut charge = match account.charge_call(CALL_BYTES) {
            Ok(charge) => charge,
            Err(full) => return ready_reply(Err(errors::memory_full(full))),
        };
        let mut frames =
            Frames::new(body, self.0.max_request_bytes, account.clone()).with_encoding(encoding);
        let restricted = head
            .extensions
            .get::<Identity>()
            .filter(|client| {
                method == Method::Alarm || !is_always_permitted(client, method.least_role())
            })
            .map(|client| Box::new(client.clone()));
        // A small request arrives with its headers. A cache hit is then served without a timer or
        // any per-call state.
        let mut early = None;
        if method == Method::Range
            && restricted.is_none()
            && let Poll::Ready(message) = frames.poll_only(&mut Context::from_waker(Waker::noop()))
        {
            early =
                Some(match message.map(|it| kv::cached(&self.0, &head.headers, it, &mut charge)) {
                    Ok(Ok(response)) => return ready_reply(reply(response, charge)),
                    Ok(Err(message)) => Ok(message),
                    Err(status) => Err(status),
                });
        }
        let shared = Arc::clone(&self.0);
        let call =
            Call { shared, method, headers: head.headers, frames, account, charge, restricted };
        Box::pin(async move {
            let logged = call.shared.logs_calls.then(|| CallLog::begin(method));
            let response = call.handle_in_time(early, deadline).await;
            let response = response.unwrap_or_else(|status| refuse(&status));
            match logged {
                Some(logged) => logged.follow(response),
                None => response,
            }
        })
    }
}

fn ready_reply(response: Result<Response<Body>, Status>) -> Reply {
    Box::pin(std::future::ready(response.unwrap_or_else(|status| refuse(&status))))
}

/// A unary response from a length-prefixed message.
fn reply(framed: Bytes, charge: Charge) -> Result<Response<Body>, Status> {
    Encoded::Small(framed).into_body(charge).map(respond)
}

/// A gRPC call's request message, if it arrived together with the headers and was already read.
type EarlyMessage = Option<Result<Bytes, Status>>;

impl Call {
    /// Applies the client's deadline, also to reading the request and to a cluster that hangs.
    async fn handle_in_time(
        self,
        early: EarlyMessage,
        deadline: Deadline,
    ) -> Result<Response<Body>, Status> {
        let is_limited_stream = deadline.is_set() && self.method.kind() != Kind::Unary;
        let departure = self.departure();
        let response = tokio::select! {
            // Poll the deadline first: the upstream call has the same deadline, and would report
            // `Unavailable`.
            biased;
            status = deadline.passed() => Err(status),
            response = self.handle(early, deadline) => response,
        }?;
        let response = match departure {
            Some(departure) => response::until(departure, response),
            None => response,
        };
        Ok(if is_limited_stream { response::until(deadline.passed(), response) } else { response })
    }

    /// For a stream of a member's machine: resolves when that member has left.
    fn departure(&self) -> Option<BoxFuture<'static, Status>> {
        let is_stream = self.method.kind() != Kind::Unary;
        let client = self.restricted.as_deref().filter(|client| is_stream && may_leave(client))?;
        let access = Arc::clone(&self.shared.access);
        Some(Box::pin(access.departure(client.clone(), self.method.least_role())))
    }

    /// The check that the client has the role `needed`; `None` if the call needs no check.
    fn check_role(&self, needed: CertificateRole) -> Option<BoxFuture<'_, Result<(), Status>>> {
        let client = self.restricted.as_deref()?;
        Some(Box::pin(self.shared.access.check(client, needed, Some(self.method))))
    }

    async fn handle(
        mut self,
        early: EarlyMessage,
        deadline: Deadline,
    ) -> Result<Response<Body>, Status> {
        if let Some(check) = self.check_role(self.method.least_role()) {
            check.await?;
        }
        match self.method {
            Method::Watch => return Ok(watch::watch(self)),
            Method::LeaseKeepAlive if self.shared.is_readonly => return Err(readonly::refusal()),
            Method::LeaseKeepAlive => return Box::pin(stream::bidirectional(self)).await,
            // Its index is of use only with other reads at the same member.
            Method::Progress => return Err(errors::unknown_method("load.Load", "Progress")),
            _ => {}
        }
        let message = match early {
            Some(message) => message?,
            None => self.frames.only().await?,
        };
        deadline.check()?;
        if self.method == Method::Alarm
            && let Some(check) = self.check_role(least_role_for_alarm(&message))
        {
            check.await?;
        }
        // The limit on operations per transaction is left to the cluster.
        self.frames.reserve_decoded(self.method, &message, usize::MAX).await?;
        if self.shared.is_readonly && readonly::changes(self.method, &message) {
            return Err(readonly::refusal());
        }
        if self.shared.logs_calls {
            log::log_request(self.method, &message);
        }
        // Boxed, so that a call whose request stalls does not hold the kilobytes of this future.
        Box::pin(self.call_cluster(message)).await
    }

    async fn call_cluster(mut self, message: Bytes) -> Result<Response<Body>, Status> {
        while let Some(leasing) = &self.shared.leasing {
            let method = self.method;
            let metadata = forwarded_metadata(self.headers.clone());
            let received = kv::leased(&self.shared, leasing, method, metadata, message.clone());
            let Some(received) = received.await? else { break };
            if let Some(received) =
                read_memory::admit(method, &message, received, &mut self.charge).await
            {
                return self.reply(received);
            }
        }
        match self.method {
            Method::Range => kv::range(self, message).await,
            Method::MemberList => match self.shared.members.list().await? {
                Some(list) => self.reply(framed(&prost::Message::encode_to_vec(&list))),
                None => self.pass(message).await,
            },
            method => {
                // Evict the written keys from the cache when the response arrives or the client
                // cancels, since the cluster may write in either case.
                let _invalidation = kv::invalidation(&self.shared, method, &message);
                self.pass(message).await
            }
        }
    }

    /// Forwards the call to the cluster.
    pub(super) async fn pass(self, message: Bytes) -> Result<Response<Body>, Status> {
        let message = self.shared.namespace.prefix_request(self.method, message)?;
        let many = self.method.kind() != Kind::Unary;
        if many && self.shared.namespace.rewrites_responses(self.method) {
            return stream::translated(self, message).await;
        }
        let Self { shared, method, headers, frames, mut charge, .. } = self;
        if let Some(highest_revision) =
            shared.highest_revision.as_ref().filter(|_| HighestRevision::concerns(method))
        {
            let metadata = forwarded_metadata(headers);
            let received = loop {
                let received = highest_revision.call(&shared, method, &metadata, &message).await?;
                if let Some(received) =
                    read_memory::admit(method, &message, received, &mut charge).await
                {
                    break received;
                }
            };
            let received = shared.namespace.strip_response(method, message_of(&received))?;
            return reply(framed(&received), charge);
        }
        let stream_client = if many || method.waits_for_others() {
            Some(shared.upstream.stream_client()?)
        } else {
            None
        };
        let metadata = forwarded_metadata(headers);
        let received = if matches!(method, Method::Range | Method::Txn) {
            read_memory::call(&shared, method, &metadata, &message, &mut charge).await?
        } else {
            let client = stream_client.clone().unwrap_or_else(|| shared.upstream.client());
            shared.acknowledged.call(&client, method, metadata, &message).await?
        };
        // Free the request's memory before the response counts against the client's memory limit.
        drop((frames, message));
        if !shared.namespace.rewrites_responses(method) {
            return Ok(response::pass(received, shared.max_response_bytes, stream_client, charge));
        }
        let received = response::read_unary(received, shared.max_response_bytes).await?;
        let received = shared.namespace.strip_response(method, message_of(&received))?;
        reply(framed(&received), charge)
    }

    pub(super) fn reply(self, framed: Bytes) -> Result<Response<Body>, Status> {
        reply(framed, self.charge)
    }

    pub(super) fn caller(&self) -> Caller {
        Caller::of(&self.headers)
    }
}

/// Prepends the gRPC compression flag and length to a message.
pub(super) fn framed(message: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(5 + message.len());
    out.put_u8(0);
    // The length fits a `u32`: requests are limited to less, and responses came with such a length.
    out.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    out.put_slice(message);
    out.freeze()
}

/// Strips the gRPC compression flag and length from a message.
pub(super) fn message_of(framed: &Bytes) -> Bytes {
    framed.slice(framed.len().min(5)..)
}
