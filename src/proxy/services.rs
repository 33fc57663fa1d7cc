//! The gRPC services of the proxy: from a client's request to the module that answers it.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderMap, Request, Response};
use tonic::Status;

use super::cache::Cache;
use super::leasing::Leasing;
use super::log::CallLog;
use super::members::Members;
use super::metadata::{Caller, forwarded_metadata};
use super::namespace::Namespace;
use super::ordering::HighestRevision;
use super::read_your_writes::Acknowledged;
use super::upstream::{Upstream, call};
use super::watch::Hub;
use super::{answer, kv, log, readonly, stream, watch};
use crate::api::grpc::{
    Body, CALL_BYTES, Deadline, Encoded, Encoding, Frames, Reply, refuse, respond, unknown,
};
use crate::api::service;
use crate::api::status;
use crate::client::Client;
use crate::tasks::Stop;
use crate::transport::{Account, Charge, Memory, RequestBody};
use crate::types::method::{Kind, Method};

/// All gRPC services; clones share their state.
#[derive(Clone)]
pub(super) struct Services(pub(super) Arc<Shared>);

/// State of all calls.
pub(super) struct Shared {
    pub(super) upstream: Arc<Upstream>,
    pub(super) namespace: Namespace,
    pub(super) cache: Arc<Cache>,
    pub(super) hub: Arc<Hub>,
    pub(super) members: Arc<Members>,
    pub(super) leasing: Option<Arc<Leasing>>,
    /// The highest revision in an answer, if later answers must not be older.
    pub(super) highest_revision: Option<HighestRevision>,
    pub(super) acknowledged: Acknowledged,
    pub(super) logs_calls: bool,
    /// Whether writes are refused.
    pub(super) is_readonly: bool,
    /// The largest request of a client and the largest response of the cluster.
    pub(super) max_request_bytes: usize,
    pub(super) max_response_bytes: usize,
    /// Ends streams when the proxy stops.
    pub(super) stop: Stop,
}

/// One call of a client.
pub(super) struct Call {
    pub(super) shared: Arc<Shared>,
    pub(super) method: Method,
    pub(super) headers: HeaderMap,
    pub(super) frames: Frames<RequestBody>,
    pub(super) account: Account,
    /// Memory of the call.
    pub(super) charge: Charge,
}

impl service::GrpcHandler for Services {
    fn call(&self, request: Request<RequestBody>) -> Reply {
        let (mut head, body) = request.into_parts();
        let Some(method) = Method::find(head.uri.path()) else {
            return at_once(Err(unknown(head.uri.path())));
        };
        let encoding = match Encoding::of(&head.headers) {
            Ok(encoding) => encoding,
            Err(status) => return at_once(Err(status)),
        };
        let account = head.extensions.remove().unwrap_or_else(|| Memory::default().account());
        let charge = match account.charge(CALL_BYTES) {
            Ok(charge) => charge,
            Err(full) => return at_once(Err(status::memory_full(full))),
        };
        let mut frames =
            Frames::new(body, self.0.max_request_bytes, account.clone()).with_encoding(encoding);
        // A small request comes with its head. Answered from the cache here, it needs no timer and no state.
        let mut arrived = None;
        if method == Method::Range
            && let Poll::Ready(message) = frames.poll_only(&mut Context::from_waker(Waker::noop()))
        {
            arrived = Some(match message.map(|it| kv::cached(&self.0, &head.headers, it)) {
                Ok(Ok(answer)) => return at_once(reply(answer, charge)),
                Ok(Err(message)) => Ok(message),
                Err(status) => Err(status),
            });
        }
        let shared = Arc::clone(&self.0);
        let call = Call { shared, method, headers: head.headers, frames, account, charge };
        Box::pin(async move {
            let logged = call.shared.logs_calls.then(|| CallLog::begin(method));
            let answer = call.answer_in_time(arrived).await;
            let answer = answer.unwrap_or_else(|status| refuse(&status));
            match logged {
                Some(logged) => logged.follow(answer),
                None => answer,
            }
        })
    }
}

fn at_once(answer: Result<Response<Body>, Status>) -> Reply {
    Box::pin(std::future::ready(answer.unwrap_or_else(|status| refuse(&status))))
}

/// Answers with a message that has its prefix.
fn reply(framed: Bytes, charge: Charge) -> Result<Response<Body>, Status> {
    Encoded::Small(framed).into_body(charge).map(respond)
}

/// The one message of a call, if it was read already.
type Arrived = Option<Result<Bytes, Status>>;

impl Call {
    /// The client's deadline also ends the wait for the rest of its request, and for a cluster that hangs.
    async fn answer_in_time(self, arrived: Arrived) -> Result<Response<Body>, Status> {
        let deadline = Deadline::of(&self.headers);
        let is_limited_stream = deadline.is_set() && self.method.kind() != Kind::Unary;
        tokio::select! {
            // First: the call to the cluster has the same deadline, and would call the cluster unavailable.
            biased;
            status = deadline.passed() => Err(status),
            response = self.answer(arrived, deadline) => {
                if is_limited_stream { Ok(answer::until(deadline, response?)) } else { response }
            }
        }
    }

    async fn answer(
        mut self,
        arrived: Arrived,
        deadline: Deadline,
    ) -> Result<Response<Body>, Status> {
        match self.method {
            Method::Watch => return Ok(watch::watch(self)),
            Method::LeaseKeepAlive if self.shared.is_readonly => return Err(readonly::refusal()),
            Method::LeaseKeepAlive => return Box::pin(stream::both_ways(self)).await,
            _ => {}
        }
        let message = match arrived {
            Some(message) => message?,
            None => self.frames.only().await?,
        };
        deadline.check()?;
        // How many operations are too many is for the cluster to say.
        self.frames.charge_decoded(self.method, &message, usize::MAX)?;
        if self.shared.is_readonly && readonly::changes(self.method, &message) {
            return Err(readonly::refusal());
        }
        if self.shared.logs_calls {
            log::log_request(self.method, &message);
        }
        // Boxed, or a call whose request stalls would hold the kilobytes that this future takes.
        Box::pin(self.ask_cluster(message)).await
    }

    async fn ask_cluster(self, message: Bytes) -> Result<Response<Body>, Status> {
        if let Some(leasing) = self.shared.leasing.clone() {
            let (metadata, message) = (forwarded_metadata(self.headers.clone()), message.clone());
            let received =
                kv::leased(&self.shared, &leasing, self.method, metadata, message).await?;
            if let Some(received) = received {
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
                // Dropped when the answer is there, or when the client gives up: the cluster may still write.
                let _written = kv::written(&self.shared, method, &message);
                self.pass(message).await
            }
        }
    }

    /// Forwards the call to the cluster.
    pub(super) async fn pass(self, message: Bytes) -> Result<Response<Body>, Status> {
        let message = self.shared.namespace.enter(self.method, message)?;
        let many = self.method.kind() != Kind::Unary;
        if many && self.shared.namespace.changes_answers(self.method) {
            return stream::translated(self, message).await;
        }
        let Self { shared, method, headers, frames, charge, .. } = self;
        if let Some(highest_revision) =
            shared.highest_revision.as_ref().filter(|_| HighestRevision::concerns(method))
        {
            let received = highest_revision
                .ask(&shared, method, &forwarded_metadata(headers), &message)
                .await?;
            let received = shared.namespace.leave(method, message_of(&received))?;
            return reply(framed(&received), charge);
        }
        let stream_client = if many || method.waits_for_others() {
            Some(shared.upstream.stream_client()?)
        } else {
            None
        };
        let client = stream_client.clone().unwrap_or_else(|| shared.upstream.client());
        let metadata = forwarded_metadata(headers);
        let answered = shared.acknowledged.call(&client, method, metadata, &message).await?;
        // Frees the memory of the request for the answer.
        drop((frames, message));
        if !shared.namespace.changes_answers(method) {
            return Ok(answer::pass(answered, shared.max_response_bytes, stream_client, charge));
        }
        let received = answer::whole(answered, shared.max_response_bytes).await?;
        let received = shared.namespace.leave(method, message_of(&received))?;
        reply(framed(&received), charge)
    }

    /// Answers with a message that has its prefix.
    pub(super) fn reply(self, framed: Bytes) -> Result<Response<Body>, Status> {
        reply(framed, self.charge)
    }

    pub(super) fn caller(&self) -> Caller {
        Caller::of(&self.headers)
    }
}

/// Sends one message to a method of the cluster.
pub(super) async fn ask(
    client: &Client,
    method: Method,
    metadata: HeaderMap,
    message: &[u8],
) -> Result<Response<tonic::body::Body>, Status> {
    let body = tonic::body::Body::new(axum::body::Body::from(framed(message)));
    ask_with(client, method, metadata, body).await
}

/// Calls a method of the cluster with a body of messages.
pub(super) async fn ask_with(
    client: &Client,
    method: Method,
    metadata: HeaderMap,
    body: tonic::body::Body,
) -> Result<Response<tonic::body::Body>, Status> {
    let path = format!("/{}/{}", method.service(), method.name());
    call(client, &path, metadata, body).await
}

/// A message with flag and length before it.
pub(super) fn framed(message: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(5 + message.len());
    out.put_u8(0);
    // Requests are limited to less than that, and answers came with such a length.
    out.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    out.put_slice(message);
    out.freeze()
}

/// The message behind its flag and length.
pub(super) fn message_of(framed: &Bytes) -> Bytes {
    framed.slice(framed.len().min(5)..)
}
