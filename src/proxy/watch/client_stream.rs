use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use futures::stream::{BoxStream, FuturesOrdered, SelectAll};
use futures::{FutureExt, Stream, StreamExt};
use http::Response;
use prost::Message;
use tonic::{Code, Status};

use super::catch_up::watch_from;
use super::entry::Entry;
use super::group::{Next, Notifier, Subscriber, WatchEnd, WatchSpec};
use super::permission_check::Permitted;
use super::send_buffer::SendBuffer;
use super::watcher::{EventSource, Watcher};
use crate::metadata::Caller;
use crate::response;
use crate::services::{Call, Shared};
use etcd_api::errors;
use etcd_api::grpc::{Body, Frames, refuse};
use etcd_base::types::range::UNBOUNDED;
use etcd_net::transport::{Charge, Refusal, RequestBody};
use etcd_proto::etcdserverpb::watch_request::RequestUnion;
use etcd_proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};

/// Maximum requests of one client's watch stream whose permission checks run concurrently.
const MAX_PENDING: usize = 64;
/// Estimated memory of a watcher, excluding its keys.
const WATCHER_BYTES: usize = 512;
/// The watch ID of responses that concern no single watcher.
const ALL_WATCHERS: i64 = -1;
/// As in etcd, a response is fragmented above the request size limit plus this overhead.
const OVERHEAD_BYTES: usize = 512 << 10;
/// The `cancel_reason` texts that etcd sends for an invalid watch create request.
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

pub(crate) fn watch(call: Call) -> Response<Body> {
    let caller = call.caller();
    let Call { shared, frames, account, charge, .. } = call;
    let watchers = match account.charge(0) {
        Ok(charge) => charge,
        Err(full) => return refuse(&errors::memory_full(full)),
    };
    let stop = shared.stop.clone();
    let client_stream = ClientStream {
        shared,
        caller,
        frames: Some(frames),
        pending: FuturesOrdered::new(),
        watchers: HashMap::new(),
        next_id: 0,
        last_range: None,
        notifier: Arc::default(),
        notified: VecDeque::new(),
        catching_up: SelectAll::new(),
        has_new_catch_up: false,
        progress: None,
        buffer: SendBuffer::default(),
        watcher_memory: watchers,
        stopped: async move { stop.stopped().await }.boxed(),
    };
    response::stream(client_stream, account, charge)
}

struct ClientStream {
    shared: Arc<Shared>,
    caller: Caller,
    /// The client's requests; `None` after it has half-closed the stream, which does not end the
    /// watches.
    frames: Option<Frames<RequestBody>>,
    /// Requests in arrival order, each waiting for its permission check.
    pending: FuturesOrdered<BoxFuture<'static, PendingRequest>>,
    watchers: HashMap<i64, Watcher>,
    next_id: i64,
    last_range: Option<(Bytes, Bytes)>,
    notifier: Arc<Notifier>,
    /// The IDs of the watchers whose shared upstream watch may have new responses for them.
    notified: VecDeque<i64>,
    /// Responses for watchers that lag their range's shared watch and so have one of their own.
    catching_up: SelectAll<BoxStream<'static, (i64, Result<WatchResponse, Status>)>>,
    /// Whether a lagging watcher's upstream watch was added to `catching_up` since the last poll.
    has_new_catch_up: bool,
    /// The header for a pending progress response, which is sent once every watcher has delivered
    /// all events up to its revision.
    progress: Option<ResponseHeader>,
    buffer: SendBuffer,
    watcher_memory: Charge,
    stopped: BoxFuture<'static, ()>,
}

enum PendingRequest {
    Create(Box<WatchCreateRequest>, Result<Permitted, Status>),
    Cancel(i64),
    Progress(Result<Permitted, Status>),
}

impl ClientStream {
    /// Reads a client's watch requests, and has the cluster check its permission for their ranges.
    fn read_requests(&mut self, context: &mut Context<'_>) -> Result<(), Status> {
        while self.pending.len() < MAX_PENDING
            && let Some(frames) = &mut self.frames
            && let Poll::Ready(message) = frames.poll_next(context)
        {
            let Some(message) = message else {
                self.frames = None;
                break;
            };
            let request = WatchRequest::decode(message?).map_err(|it| errors::undecodable(&it))?;
            let permissions = &self.shared.hub.permissions;
            let prepared = match request.request_union {
                Some(RequestUnion::CreateRequest(mut request)) => {
                    if request.key.is_empty() && request.range_end.is_empty() {
                        request.key = Bytes::from_static(UNBOUNDED);
                    }
                    self.shared.namespace.span(&mut request.key, &mut request.range_end);
                    self.last_range = Some((request.key.clone(), request.range_end.clone()));
                    let permission =
                        permissions.check(&self.caller, &request.key, &request.range_end);
                    permission
                        .map(|permission| PendingRequest::Create(Box::new(request), permission))
                        .boxed()
                }
                Some(RequestUnion::CancelRequest(request)) => {
                    ready(PendingRequest::Cancel(request.watch_id)).boxed()
                }
                Some(RequestUnion::ProgressRequest(_)) => {
                    // Get the current revision for the progress response from a permission check.
                    let Some((key, range_end)) = &self.last_range else { continue };
                    permissions
                        .check(&self.caller, key, range_end)
                        .map(PendingRequest::Progress)
                        .boxed()
                }
                None => continue,
            };
            self.pending.push_back(prepared);
        }
        Ok(())
    }

    fn create(
        &mut self,
        request: &WatchCreateRequest,
        permission: Result<Permitted, Status>,
    ) -> Result<(), Status> {
        let Permitted { header: present, user } = match permission {
            Ok(permitted) => permitted,
            Err(status) if is_about_the_caller(&status) => {
                self.refuse(errors::as_go_prints(&status));
                return Ok(());
            }
            Err(status) => return Err(status),
        };
        self.shared.hub.update_header(&present);
        let key = &request.key;
        let end = &request.range_end;
        if !end.is_empty() && end != UNBOUNDED && key >= end {
            self.refuse(EMPTY_RANGE.to_owned());
            return Ok(());
        }
        let id = match request.watch_id {
            0 => self.free_id(),
            requested => requested,
        };
        if self.watchers.contains_key(&id) {
            self.refuse(DUPLICATE_ID.to_owned());
            return Ok(());
        }
        if let Err(full) = self.watcher_memory.resize(self.watcher_memory.bytes() + cost(key, end))
        {
            Refusal::Memory.report(&full);
            self.refuse(format!("mvcc: {full}"));
            return Ok(());
        }
        let wants_now = request.start_revision <= 0;
        let max_bytes = self.shared.max_request_bytes + OVERHEAD_BYTES;
        let watcher = Watcher {
            id,
            spec: WatchSpec::of(request, &self.caller, user),
            next: if wants_now { present.revision + 1 } else { request.start_revision },
            progress_notify: request.progress_notify,
            fragment_bytes: request.fragment.then_some(max_bytes),
            source: EventSource::None,
        };
        self.buffer.write(&WatchResponse {
            header: Some(present),
            watch_id: id,
            created: true,
            ..WatchResponse::default()
        });
        self.watchers.insert(id, watcher);
        if !self.join(id, present.revision) {
            self.start_catch_up(id);
        }
        Ok(())
    }

    fn free_id(&mut self) -> i64 {
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    fn refuse(&mut self, reason: String) {
        self.buffer.write(&WatchResponse {
            header: Some(self.shared.hub.header()),
            watch_id: ALL_WATCHERS,
            created: true,
            canceled: true,
            cancel_reason: reason,
            ..WatchResponse::default()
        });
    }

    /// Subscribes a watcher to the shared watch of its range. Returns false if the responses
    /// retained for that watch start after the watcher's next revision.
    fn join(&mut self, id: i64, present: i64) -> bool {
        let Some(watcher) = self.watchers.get_mut(&id) else { return true };
        let subscriber = Subscriber::new(self.caller.clone(), id, Arc::clone(&self.notifier));
        let subscription = self.shared.hub.join(&watcher.spec, subscriber, watcher.next, present);
        let Some(subscription) = subscription else { return false };
        if self.progress.as_ref().is_some_and(|requested| watcher.next <= requested.revision) {
            self.shared.hub.request_progress(&subscription.group);
        }
        watcher.source = EventSource::Group(subscription);
        self.notified.push_back(id);
        true
    }

    /// Gives a watcher a watch of its own at the cluster.
    fn start_catch_up(&mut self, id: i64) {
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        let upstream = &self.shared.upstream;
        let slots = &self.shared.hub.catch_ups;
        let (received, guard) =
            watch_from(upstream, slots, &self.caller, &watcher.spec, watcher.next);
        self.catching_up.push(received.map(move |received| (id, received)).boxed());
        watcher.source = EventSource::CatchUp { _watch: guard };
        self.has_new_catch_up = true;
    }

    fn cancel(&mut self, id: i64) {
        if self.remove(id) {
            self.buffer.write(&WatchResponse {
                header: Some(self.shared.hub.header()),
                watch_id: id,
                canceled: true,
                ..WatchResponse::default()
            });
        }
    }

    /// Removes a watcher; returns whether it existed.
    fn remove(&mut self, id: i64) -> bool {
        let Some(Watcher { spec, .. }) = self.watchers.remove(&id) else { return false };
        let cost = cost(&spec.key, &spec.range_end);
        // Releasing the watcher's part of the memory reservation never fails.
        let _ = self.watcher_memory.resize(self.watcher_memory.bytes().saturating_sub(cost));
        true
    }

    fn handle_requests(&mut self, context: &mut Context<'_>) -> Result<(), Status> {
        while !self.buffer.is_full()
            && let Poll::Ready(Some(prepared)) = self.pending.poll_next_unpin(context)
        {
            match prepared {
                PendingRequest::Create(request, permission) => self.create(&request, permission)?,
                PendingRequest::Cancel(id) => self.cancel(id),
                PendingRequest::Progress(permission) => {
                    self.progress = Some(permission?.header);
                    self.request_progress();
                }
            }
        }
        Ok(())
    }

    /// Sends lagging watchers their responses, and moves those that caught up to the shared watch.
    fn forward_catch_up(&mut self, context: &mut Context<'_>) -> Result<(), Status> {
        self.has_new_catch_up = false;
        while !self.buffer.is_full()
            && let Poll::Ready(Some((id, received))) = self.catching_up.poll_next_unpin(context)
        {
            let mut response = received?;
            if response.canceled {
                self.end(id, &response);
                continue;
            }
            self.shared.namespace.events(&mut response.events);
            let present = response.header.as_ref().map_or(0, |header| header.revision);
            if let (Some(watcher), Some(entry)) = (self.watchers.get_mut(&id), Entry::of(response))
            {
                watcher.send(&entry, &mut self.buffer);
            }
            self.join(id, present);
        }
        Ok(())
    }

    /// Sends each watcher the new responses of the shared upstream watch for its range.
    fn send_group_events(&mut self) -> Result<(), Status> {
        self.notified.extend(self.notifier.take());
        let mut got_progress = false;
        while !self.buffer.is_full()
            && let Some(id) = self.notified.pop_front()
        {
            let Some(watcher) = self.watchers.get_mut(&id) else { continue };
            let EventSource::Group(subscription) = &mut watcher.source else { continue };
            subscription.subscriber.acknowledge();
            match subscription.group.next(&mut subscription.at) {
                Next::Entry(entry) => {
                    subscription.subscriber.set_position(subscription.at);
                    watcher.send(&entry, &mut self.buffer);
                    self.notified.push_front(id);
                    // The member that sent the progress response may be behind the revision that
                    // the client waits for, so request progress again.
                    got_progress |= entry.is_progress_response;
                }
                Next::Behind => self.start_catch_up(id),
                Next::UpToDate => match subscription.subscriber.ending() {
                    None => {}
                    Some(WatchEnd::Stream(status)) => return Err(status),
                    Some(WatchEnd::Canceled(response)) => {
                        let is_forbidden = response.compact_revision == 0;
                        if is_forbidden || watcher.next < response.compact_revision {
                            self.end(id, &response);
                        } else {
                            // The events this watcher needs were not compacted: it can catch up.
                            self.start_catch_up(id);
                        }
                    }
                },
            }
        }
        if got_progress {
            self.request_progress();
        }
        Ok(())
    }

    /// Forwards the cluster's cancellation of a watcher to the client.
    fn end(&mut self, id: i64, response: &WatchResponse) {
        self.remove(id);
        self.buffer.write(&WatchResponse { watch_id: id, created: false, ..response.clone() });
    }

    fn request_progress(&self) {
        let Some(requested) = &self.progress else { return };
        for watcher in self.watchers.values().filter(|watcher| watcher.next <= requested.revision) {
            if let EventSource::Group(subscription) = &watcher.source {
                self.shared.hub.request_progress(&subscription.group);
            }
        }
    }

    /// Sends the pending progress response once every watcher has delivered all events up to its
    /// revision.
    fn send_progress(&mut self) {
        let Some(requested) = &self.progress else { return };
        if self.watchers.values().all(|watcher| watcher.next > requested.revision) {
            let header = self.progress.take();
            self.buffer.write(&WatchResponse {
                header,
                watch_id: ALL_WATCHERS,
                ..WatchResponse::default()
            });
        }
    }
}

fn cost(key: &Bytes, range_end: &Bytes) -> usize {
    WATCHER_BYTES + key.len() + range_end.len()
}

/// Whether the error concerns this client's request or credentials, not the proxy's connection.
fn is_about_the_caller(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::PermissionDenied
            | Code::Unauthenticated
            | Code::InvalidArgument
            | Code::FailedPrecondition
    )
}

impl Stream for ClientStream {
    type Item = Result<Bytes, Status>;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        if let Some(chunk) = self.buffer.take() {
            return Poll::Ready(Some(Ok(chunk)));
        }
        if self.stopped.poll_unpin(context).is_ready() {
            return Poll::Ready(Some(Err(errors::stopped())));
        }
        self.notifier.stream.register(context.waker());
        loop {
            self.read_requests(context)?;
            let was_full = self.pending.len() >= MAX_PENDING;
            self.handle_requests(context)?;
            self.forward_catch_up(context)?;
            self.send_group_events()?;
            self.send_progress();
            let has_more = self.has_new_catch_up || (was_full && self.pending.len() < MAX_PENDING);
            match self.buffer.take() {
                Some(chunk) => return Poll::Ready(Some(Ok(chunk))),
                // Return `Pending` only if no watcher has work left: nothing would wake us for it.
                None if self.notified.is_empty() && !has_more => return Poll::Pending,
                None => {}
            }
        }
    }
}
