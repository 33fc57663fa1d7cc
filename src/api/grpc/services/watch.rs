//! The `Watch` service. One task reads the requests and writes the responses of a stream.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use futures::Stream;
use futures::future::BoxFuture;
use prost::Message;
use tokio::task::coop::poll_proceed;
use tonic::Status;

use crate::grpc::audit::{AuditedCall, Auditor};
use crate::grpc::call::{Call, Reply};
use crate::grpc::framing::frame::{self, Frames};
use crate::grpc::framing::stream::{Outgoing, Yield, prefix};
use crate::grpc::identity::CallCredentials;
use crate::grpc::{CallBody, Shared, rate_limit, refused};
use crate::{errors, header};
use etcd_audit::Access;
use etcd_base::types::method::Method;
use etcd_base::types::range::UNBOUNDED;
use etcd_net::transport::{Charge, Refusal, Reservation};
use etcd_proto::etcdserverpb::watch_request::RequestUnion;
use etcd_proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use etcd_state::Demand;
use etcd_state::auth::Caller;
use etcd_watch::limits::MAX_MESSAGE_BYTES;
use etcd_watch::{Failure, Output, WatchStream, is_forbidden};

pub(crate) fn watch(call: Call) -> Reply {
    let Call { frames, context: call_context } = call;
    let stream = call_context.shared.backend.watch_stream();
    stream.set_account(call_context.account.clone());
    let shared = Arc::clone(&call_context.shared);
    let watchers = match call_context.account.charge(0) {
        Ok(charge) => charge,
        Err(full) => return refused(&errors::memory_full(full)),
    };
    let credentials = call_context.credentials.clone();
    let auditor = call_context.meter.auditor.clone();
    let watch_call = WatchCall {
        shared,
        credentials,
        auditor,
        frames: Some(frames),
        stream,
        watchers,
        waiting: None,
        slowed: None,
        is_anonymous: false,
    };
    Box::pin(std::future::ready(call_context.stream(watch_call)))
}

struct WatchCall {
    shared: Arc<Shared>,
    credentials: CallCredentials,
    auditor: Option<Box<Auditor>>,
    /// The watch requests; `None` once the client has half-closed, which does not end its watchers.
    frames: Option<Frames<CallBody>>,
    stream: WatchStream,
    /// The memory charge for the stream's watchers.
    watchers: Charge,
    /// A watch create request that waits for this member to apply the entry that issued its token,
    /// or for its line in the audit log.
    waiting: Option<Waiting>,
    /// A request that waits for its client's rate limit.
    slowed: Option<BoxFuture<'static, Result<Bytes, Status>>>,
    /// Whether the watchers have no user, because they were created while authentication was disabled.
    is_anonymous: bool,
}

struct Waiting {
    request: WatchCreateRequest,
    admitted: BoxFuture<'static, Result<Caller, Status>>,
}

/// Checks that the caller may read the range of a watcher.
fn admit(
    shared: &Shared,
    caller: Result<Caller, Status>,
    request: &WatchCreateRequest,
) -> Result<Caller, Status> {
    let caller = caller?;
    let demand = Demand::Read { key: &first_key(request), range_end: &request.range_end };
    shared.backend.reader.authorize(&caller, demand).map_err(errors::of_apply)?;
    Ok(caller)
}

/// A watcher treats an empty key as the smallest key.
fn first_key(request: &WatchCreateRequest) -> Bytes {
    if request.key.is_empty() { Bytes::from_static(UNBOUNDED) } else { request.key.clone() }
}

/// Records the verdict on a watcher, and returns it once the client may know.
async fn record(
    mut audit: AuditedCall,
    request: &WatchCreateRequest,
    admitted: Result<Caller, Status>,
) -> Result<Caller, Status> {
    audit.entry().key(Access::Watch, first_key(request), request.range_end.clone());
    if request.start_revision > 0 {
        audit.entry().number("at_revision", request.start_revision);
    }
    audit.begin().await?;
    audit.open(admitted.as_ref().err()).await.and(admitted)
}

impl WatchCall {
    /// Reads watch requests while the stream has room for their responses.
    fn read_requests(&mut self, context: &mut Context<'_>) -> Result<(), Status> {
        while self.stream.is_open_for_requests() {
            // One request may scan all watchers of the stream, so yield to other tasks by tokio's
            // cooperative budget.
            let Poll::Ready(turn) = poll_proceed(context) else { break };
            if let Some(waiting) = &mut self.waiting {
                let Poll::Ready(admitted) = waiting.admitted.as_mut().poll(context) else { break };
                if let Some(Waiting { request, .. }) = self.waiting.take() {
                    self.create_if(admitted, &request)?;
                }
            }
            if let Some(slowed) = &mut self.slowed {
                let Poll::Ready(message) = slowed.as_mut().poll(context) else { break };
                self.slowed = None;
                self.handle(message?)?;
                continue;
            }
            let Some(frames) = &mut self.frames else { break };
            match frames.poll_next(context) {
                Poll::Pending => break,
                Poll::Ready(None) => self.frames = None,
                Poll::Ready(Some(message)) => {
                    turn.made_progress();
                    let message = message?;
                    self.slowed =
                        rate_limit::stream_request(&self.shared, &self.credentials, &message);
                    if self.slowed.is_none() {
                        self.handle(message)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn create(&mut self, request: WatchCreateRequest) -> Result<(), Status> {
        let audit = self.auditor.as_ref().and_then(|auditor| auditor.stream_request());
        if audit.is_none()
            && let Some(caller) = self.credentials.at_once(&self.shared.backend)
        {
            return self.create_if(admit(&self.shared, caller, &request), &request);
        }
        let credentials = self.credentials.clone();
        let shared = Arc::clone(&self.shared);
        let wanted = request.clone();
        let admitted = Box::pin(async move {
            let admitted = admit(&shared, credentials.resolve(&shared.backend).await, &wanted);
            match audit {
                Some(audit) => record(audit, &wanted, admitted).await,
                None => admitted,
            }
        });
        self.waiting = Some(Waiting { request, admitted });
        Ok(())
    }

    /// Creates a watcher if the caller may read its range. Otherwise it sends a cancellation and
    /// the stream continues.
    fn create_if(
        &mut self,
        admitted: Result<Caller, Status>,
        request: &WatchCreateRequest,
    ) -> Result<(), Status> {
        let _span = self.credentials.trace().map(|trace| trace.watch(request));
        match admitted {
            Ok(Caller::User { name, .. }) => {
                self.is_anonymous = false;
                self.stream.set_user(Some(name));
            }
            // Authentication is disabled, but may be enabled while the watcher runs.
            Ok(Caller::Nobody) => {
                let user = self.credentials.user_by_certificate(&self.shared.backend);
                self.is_anonymous = user.is_none();
                self.stream.set_user(user);
            }
            Ok(Caller::Member | Caller::Administrator(_)) => {}
            Err(refused) => {
                self.stream.refuse(errors::as_go_prints(&refused));
                return Ok(());
            }
        }
        if self.watchers.bytes() == 0 {
            self.stream.set_client(self.credentials.client(&self.shared.backend));
        }
        let cost = WatchStream::cost(request);
        if let Err(full) = self.watchers.resize(self.watchers.bytes() + cost) {
            Refusal::Memory.report(&full);
            self.stream.refuse(format!("mvcc: {full}"));
            return Ok(());
        }
        self.stream.create(request);
        self.resize_charge()
    }

    /// Adjusts the connection's memory charge to the stream's current watchers.
    fn resize_charge(&mut self) -> Result<(), Status> {
        self.watchers.resize(self.stream.bytes()).map_err(errors::memory_full)
    }

    fn handle(&mut self, message: Bytes) -> Result<(), Status> {
        self.shared.metrics.received(Method::Watch, message.len());
        self.credentials.count_received(&self.shared.backend, 1, message.len(), Some(&message));
        let request = WatchRequest::decode(message).map_err(|e| errors::undecodable(&e))?;
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create)?,
            Some(RequestUnion::CancelRequest(cancel)) => {
                self.stream.cancel(cancel.watch_id);
                self.resize_charge()?;
            }
            Some(RequestUnion::ProgressRequest(_)) => self.stream.request_progress(),
            // etcd ignores an empty watch request.
            None => {}
        }
        Ok(())
    }
}

impl Stream for WatchCall {
    type Item = Result<Part, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let began = Instant::now();
        if let Err(status) = this.read_requests(context) {
            return Poll::Ready(Some(Err(status)));
        }
        this.stream.poll_output(context).map(|output| {
            let mut output = match output {
                None => return Some(Err(errors::stopped())),
                Some(Err(Failure::Interrupted)) => return Some(Err(errors::watch_interrupted())),
                Some(Err(Failure::TooLarge)) => {
                    return Some(Err(errors::watch_response_too_large(MAX_MESSAGE_BYTES)));
                }
                Some(Ok(Output::Response(response)))
                    if this.is_anonymous && is_forbidden(&response) =>
                {
                    return Some(Err(errors::watch_needs_login()));
                }
                Some(Ok(output)) => output,
            };
            let events = output.count();
            if let Output::Response(response) | Output::Encoded { response, .. } = &mut output {
                response.header = header::complete(&this.shared.backend, response.header.take());
                this.shared.metrics.watch_send.observe(response, events, began.elapsed());
            }
            Some(Ok(Part(output)))
        })
    }
}

/// A watch response, or a part of a large one.
pub(crate) struct Part(Output);

impl Yield for Part {
    type Message = Self;

    fn into_parts(self) -> (Self, Option<Reservation>) {
        (self, None)
    }
}

impl Outgoing for Part {
    fn bytes(&self) -> usize {
        match &self.0 {
            Output::Response(response) => response.encoded_len(),
            Output::Encoded { response, events, .. } => response.encoded_len() + events.len(),
            Output::More(events) => events.len(),
        }
    }

    fn write(&self, out: &mut BytesMut) -> Result<(), Status> {
        match &self.0 {
            Output::Response(response) => frame::write(response, out)?,
            Output::Encoded { response, events, rest } => {
                let bytes = self.bytes();
                let prefix = prefix(self.bytes() + rest)?;
                out.reserve(prefix.len() + bytes);
                out.extend_from_slice(&prefix);
                frame::append(response, out)?;
                out.extend_from_slice(events);
            }
            Output::More(events) => out.extend_from_slice(events),
        }
        Ok(())
    }

    fn is_continuation(&self) -> bool {
        matches!(self.0, Output::More(_))
    }
}
