//! One watch stream to the cluster, for all coalesced watches that use one caller's token. If it
//! breaks it is reopened, and each watch resumes at its next revision.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Extensions, Request, Response, Status, Streaming};

use super::entry::Entry;
use super::group::{Group, WatchEnd};
use super::hub::Hub;
use crate::metadata::Caller;
use crate::upstream::{self, Upstream};
use etcd_base::tasks::{Backoff, Stop};
use etcd_proto::etcdserverpb::watch_request::RequestUnion;
use etcd_proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};

/// Backoff before a broken watch stream to the cluster is reopened.
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// A progress request is repeated after this time: a member ignores it while one of the stream's
/// watches is catching up.
const PROGRESS_PAUSE: Duration = Duration::from_millis(100);

pub(super) enum StreamCommand {
    Open(Arc<Group>),
    /// Cancels the shared upstream watch with this ID.
    Close(i64),
    /// Requests progress: up to which revision the shared watch with this ID has all events.
    Progress(i64),
}

pub(super) struct UpstreamStream {
    hub: Weak<Hub>,
    upstream: Arc<Upstream>,
    caller: Caller,
    /// The shared watches on this upstream stream, by watch ID.
    watches: HashMap<i64, UpstreamWatch>,
    /// Watches that the cluster has not created yet, in the order of their requests.
    unconfirmed: VecDeque<i64>,
    progress: Progress,
}

/// A watch that clients share, and its state on the current stream to the cluster.
struct UpstreamWatch {
    group: Arc<Group>,
    /// How many progress requests were sent before this watch's create request.
    requests_before: u64,
    /// The cluster's revision when it created the watch; `i64::MAX` until then.
    created_at: i64,
}

/// Counts the progress requests and responses on the current watch stream to the cluster.
#[derive(Default)]
struct Progress {
    requests: u64,
    responses: u64,
    /// The IDs of the shared watches that wait for a progress response.
    awaited: HashSet<i64>,
    /// When the progress request is repeated, while one is outstanding.
    again: Option<Instant>,
}

/// A gRPC watch stream to the cluster, which sends its response headers only after the first
/// request.
pub(super) struct WatchStream {
    requests: UnboundedSender<WatchRequest>,
    responses: Responses,
    /// Counts this gRPC stream against its HTTP/2 connection's limit of concurrent streams.
    _client: upstream::StreamClient,
}

enum Responses {
    Opening(BoxFuture<'static, Result<Response<Streaming<WatchResponse>>, Status>>),
    Open(Box<Streaming<WatchResponse>>),
}

impl WatchStream {
    pub(super) fn open(upstream: &Upstream, caller: &Caller) -> Result<Self, Status> {
        let stream_client = upstream.stream_client()?;
        let (requests, receiver) = unbounded_channel();
        let metadata = MetadataMap::from_headers(caller.metadata());
        let stream = UnboundedReceiverStream::new(receiver);
        let request = Request::from_parts(metadata, Extensions::new(), stream);
        let mut client = stream_client.watch();
        let responses = Responses::Opening(Box::pin(async move { client.watch(request).await }));
        Ok(Self { requests, responses, _client: stream_client })
    }

    pub(super) fn create(&self, request: WatchCreateRequest) {
        self.send(RequestUnion::CreateRequest(request));
    }

    pub(super) fn request_progress(&self) {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }

    fn send(&self, request: RequestUnion) {
        // Sending fails only if the watch stream has ended, and then `next` returns the reason.
        let _ = self.requests.send(WatchRequest { request_union: Some(request) });
    }

    /// The cluster's next response on this watch stream. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<WatchResponse, Status> {
        if let Responses::Opening(opening) = &mut self.responses {
            let opened = opening.await?.into_inner();
            self.responses = Responses::Open(Box::new(opened));
        }
        let Responses::Open(responses) = &mut self.responses else {
            return Err(Status::unavailable("the stream is not open"));
        };
        let ended = || Status::unavailable("the cluster ended the stream");
        responses.message().await?.ok_or_else(ended)
    }
}

/// Whether a stream's error is permanent, so that reconnecting would not help.
pub(super) fn is_final(status: &Status, caller: &Caller) -> bool {
    let refused = matches!(
        status.code(),
        Code::Unauthenticated
            | Code::PermissionDenied
            | Code::InvalidArgument
            | Code::Unimplemented
    );
    // A client that sent `hasleader` must see the error instead of a silent reconnect.
    refused || caller.needs_leader
}

impl UpstreamStream {
    pub(super) fn new(hub: Weak<Hub>, upstream: Arc<Upstream>, caller: Caller) -> Self {
        let watches = HashMap::new();
        let unconfirmed = VecDeque::new();
        let progress = Progress::default();
        Self { hub, upstream, caller, watches, unconfirmed, progress }
    }

    /// Runs the upstream watch stream until its command channel is closed or the server stops.
    pub(super) async fn run(mut self, mut commands: UnboundedReceiver<StreamCommand>, stop: Stop) {
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let ended = stop.until(self.run_stream(&mut commands, &mut backoff)).await;
            let Some(status) = ended.flatten() else { return };
            if is_final(&status, &self.caller) {
                for (_, watch) in std::mem::take(&mut self.watches) {
                    self.end(&watch.group, &WatchEnd::Stream(status.clone()));
                }
                continue;
            }
            tracing::debug!(%status, "the proxy's watch stream to the cluster broke");
            if stop.sleep(backoff.next_pause()).await {
                return;
            }
        }
    }

    /// Opens a watch stream to the cluster once there is a watch, and runs it until it fails.
    /// `None` if the command channel is closed.
    async fn run_stream(
        &mut self,
        commands: &mut UnboundedReceiver<StreamCommand>,
        backoff: &mut Backoff,
    ) -> Option<Status> {
        while self.watches.is_empty() {
            self.handle_command(commands.recv().await?, None);
        }
        let mut stream = match WatchStream::open(&self.upstream, &self.caller) {
            Ok(stream) => stream,
            Err(status) => return Some(status),
        };
        self.unconfirmed.clear();
        // Repeat a progress request that was outstanding on the previous stream.
        let awaited = std::mem::take(&mut self.progress.awaited);
        let again = (!awaited.is_empty()).then(Instant::now);
        self.progress = Progress { awaited, again, ..Progress::default() };
        for (id, watch) in &mut self.watches {
            let group = &watch.group;
            stream.create(group.spec.request(*id, group.next_revision()));
            self.unconfirmed.push_back(*id);
            watch.requests_before = 0;
            watch.created_at = i64::MAX;
        }
        loop {
            let again = self.progress.again;
            tokio::select! {
                () = sleep_until(again.unwrap_or_else(Instant::now)), if again.is_some() => {
                    self.request_progress(&stream);
                }
                command = commands.recv() => self.handle_command(command?, Some(&stream)),
                received = stream.next() => match received {
                    Ok(response) => {
                        backoff.reset();
                        self.handle_response(response);
                    }
                    Err(status) => return Some(status),
                },
            }
        }
    }

    fn handle_command(&mut self, command: StreamCommand, stream: Option<&WatchStream>) {
        match command {
            StreamCommand::Open(group) => {
                let id = group.id;
                if let Some(stream) = stream {
                    stream.create(group.spec.request(id, group.next_revision()));
                    self.unconfirmed.push_back(id);
                }
                let requests_before = self.progress.requests;
                let watch = UpstreamWatch { group, requests_before, created_at: i64::MAX };
                self.watches.insert(id, watch);
            }
            StreamCommand::Close(watch_id) => {
                if self.watches.remove(&watch_id).is_some()
                    && let Some(stream) = stream
                {
                    stream.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
                }
            }
            StreamCommand::Progress(id) => {
                self.progress.awaited.insert(id);
                // A progress response covers all watches, so one outstanding request is enough.
                if self.progress.again.is_none()
                    && let Some(stream) = stream
                {
                    self.request_progress(stream);
                }
            }
        }
    }

    fn request_progress(&mut self, stream: &WatchStream) {
        stream.request_progress();
        self.progress.requests += 1;
        self.progress.again = Some(Instant::now() + PROGRESS_PAUSE);
    }

    fn handle_response(&mut self, mut response: WatchResponse) {
        let Some(hub) = self.hub.upgrade() else { return };
        if let Some(header) = &response.header {
            hub.update_header(header);
        }
        let reached = response.header.as_ref().map_or(0, |header| header.revision);
        let confirmed = if response.created { self.unconfirmed.pop_front() } else { None };
        if let Some(watch) = confirmed.and_then(|id| self.watches.get_mut(&id)) {
            watch.created_at = reached;
        }
        if response.canceled {
            let id = confirmed.unwrap_or(response.watch_id);
            let Some(UpstreamWatch { group, .. }) = self.watches.remove(&id) else { return };
            // Only a lost permission cancels a running watch with a reason.
            let is_forbidden = !response.created && !response.cancel_reason.is_empty();
            let ending = if is_forbidden || response.compact_revision > 0 {
                WatchEnd::Canceled(Box::new(response))
            } else {
                let reason = &response.cancel_reason;
                let text = format!("the cluster cancelled a watch: {reason}");
                WatchEnd::Stream(Status::unavailable(text))
            };
            self.end(&group, &ending);
        } else if response.watch_id < 0 {
            self.progress.responses += 1;
            self.progress.again = None;
            for id in std::mem::take(&mut self.progress.awaited) {
                let Some(watch) = self.watches.get(&id) else { continue };
                // A progress response from before the watch was created does not cover the events
                // that the watch has yet to deliver. Nor does one that overtakes its confirmation.
                let covers_watch = watch.created_at != i64::MAX
                    && (self.progress.responses > watch.requests_before
                        || reached > watch.created_at);
                let reached = if covers_watch { reached } else { 0 };
                publish_progress(&watch.group, response.clone(), reached);
            }
        } else if !response.created
            && let Some(UpstreamWatch { group, .. }) = self.watches.get(&response.watch_id)
        {
            if response.events.is_empty() {
                publish_progress(group, response, reached);
                return;
            }
            hub.namespace.events(&mut response.events);
            let events = response.events.len();
            let subscribers = Entry::of(response).map_or(0, |entry| group.publish(entry));
            hub.events.inc_by(events as u64 * subscribers.saturating_sub(1) as u64);
        }
    }

    fn end(&self, group: &Arc<Group>, ending: &WatchEnd) {
        if let Some(hub) = self.hub.upgrade() {
            hub.watch_ended(group, &self.caller, ending);
        }
    }
}

/// Announces that a shared watch has all events up to `reached`, or up to its last one if later.
fn publish_progress(group: &Group, mut response: WatchResponse, reached: i64) {
    // Report at least revision 1, that of an empty store: `Entry::of` discards revision 0.
    let complete = reached.max(group.next_revision() - 1).max(1);
    response.header.get_or_insert_default().revision = complete;
    Entry::of(response).map(|entry| group.publish(entry));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::namespace::Namespace;
    use crate::watch::group::{Next, WatchSpec};
    use etcd_base::tasks::Supervisor;
    use etcd_base::telemetry::metrics::Registry;
    use etcd_net::client::Options;
    use etcd_proto::etcdserverpb::ResponseHeader;
    use etcd_proto::mvccpb::{Event, KeyValue};

    fn response(watch_id: i64, revision: i64) -> WatchResponse {
        let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
        WatchResponse { header, watch_id, ..WatchResponse::default() }
    }

    #[tokio::test]
    async fn progress_that_overtakes_the_confirmation_of_a_watch_hides_none_of_its_events() {
        let upstream = Arc::new(Upstream::new(Options::default()).unwrap());
        let hub = Hub::new(&upstream, Namespace::default(), Supervisor::new(), &Registry::new());
        let caller = Caller::default();
        let mut stream = UpstreamStream::new(Arc::downgrade(&hub), upstream, caller.clone());
        let spec = WatchSpec::of(&WatchCreateRequest::default(), &caller, None);
        let group = Arc::new(Group::new(7, spec, 5, Arc::default()));
        stream.handle_command(StreamCommand::Open(Arc::clone(&group)), None);
        stream.handle_command(StreamCommand::Progress(7), None);
        stream.handle_response(response(-1, 6));
        assert_eq!(group.next_revision(), 5);
    }

    #[tokio::test]
    async fn progress_from_before_a_watch_hides_none_of_its_events() {
        let upstream = Arc::new(Upstream::new(Options::default()).unwrap());
        let hub = Hub::new(&upstream, Namespace::default(), Supervisor::new(), &Registry::new());
        let caller = Caller::default();
        let mut stream = UpstreamStream::new(Arc::downgrade(&hub), upstream, caller.clone());
        let spec = WatchSpec::of(&WatchCreateRequest::default(), &caller, None);
        let group = Arc::new(Group::new(7, spec, 5, Arc::default()));
        // A progress request precedes the watch's creation, and its response follows the creation.
        stream.progress.requests = 1;
        stream.handle_command(StreamCommand::Open(Arc::clone(&group)), None);
        stream.unconfirmed.push_back(7);
        stream.handle_response(WatchResponse { created: true, ..response(7, 6) });
        stream.handle_command(StreamCommand::Progress(7), None);
        stream.handle_response(response(-1, 6));
        assert_eq!(group.next_revision(), 5);
        let kv = Some(KeyValue { mod_revision: 5, ..KeyValue::default() });
        let events = vec![Event { kv, ..Event::default() }];
        stream.handle_response(WatchResponse { events, ..response(7, 6) });
        let mut at = 0;
        assert!(matches!(group.next(&mut at), Next::Entry(progress) if progress.last == 4));
        assert!(matches!(group.next(&mut at), Next::Entry(event) if event.last == 5));
        // Progress requested after the watch was created counts, but a lagging member's response
        // does not lower the revision.
        for revision in [6, 3] {
            stream.handle_command(StreamCommand::Progress(7), None);
            stream.handle_response(response(-1, revision));
            assert_eq!(group.next_revision(), 7);
        }
    }
}
