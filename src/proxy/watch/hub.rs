//! The registry of the watches that clients share, and of the upstream streams that feed them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::catch_up::MAX_CATCH_UPS;
use super::group::{Group, Subscriber, WatchEnd, WatchSpec};
use super::permission_check::PermissionChecker;
use super::slots::Slots;
use super::upstream_stream::{StreamCommand, UpstreamStream, WatchStream};
use crate::metadata::Caller;
use crate::namespace::Namespace;
use crate::upstream::Upstream;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::metrics::{IntCounter, IntGauge, Registry};
use etcd_proto::etcdserverpb::ResponseHeader;

/// How many revisions in the past a new shared watch may start. More would delay watchers that only
/// want new events.
const MAX_START_LAG: i64 = 10_000;
/// Shared watches on one stream to the cluster. A connection has at most 100 streams, so its
/// watchers take less than half of the memory that a member allows it.
const GROUPS_PER_STREAM: usize = 1_024;

/// The credentials of a stream to the cluster, and its number among the streams with those.
type StreamKey = (Caller, usize);

pub(crate) struct Hub {
    pub(super) upstream: Arc<Upstream>,
    pub(super) permissions: Arc<PermissionChecker>,
    pub(super) namespace: Namespace,
    /// Limits the concurrent upstream watches that lagging watchers get to catch up.
    pub(super) catch_ups: Arc<Slots<WatchStream>>,
    supervisor: Supervisor,
    state: Mutex<State>,
    /// Bytes of responses buffered for all shared watches together.
    total_bytes: Arc<AtomicUsize>,
    watchers: IntGauge,
    pub(super) events: IntCounter,
}

#[derive(Default)]
struct State {
    groups: HashMap<WatchSpec, WatchedGroup>,
    last_group: i64,
    streams: HashMap<StreamKey, OpenStream>,
    /// The newest response header received from the cluster.
    header: ResponseHeader,
}

/// A shared watch, and the stream on which it is opened at the cluster.
struct WatchedGroup {
    group: Arc<Group>,
    stream: StreamKey,
}

/// A watch stream to the cluster, and how many shared watches it carries.
struct OpenStream {
    commands: UnboundedSender<StreamCommand>,
    groups: usize,
}

/// A watcher's subscription to a shared upstream watch; dropping it unsubscribes.
pub(super) struct Subscription {
    hub: Arc<Hub>,
    pub(super) group: Arc<Group>,
    pub(super) subscriber: Arc<Subscriber>,
    /// This watcher's position in the buffered responses of the shared watch.
    pub(super) at: u64,
}

impl Hub {
    pub(crate) fn new(
        upstream: &Arc<Upstream>,
        namespace: Namespace,
        supervisor: Supervisor,
        registry: &Registry,
    ) -> Arc<Self> {
        Arc::new(Self {
            upstream: Arc::clone(upstream),
            permissions: PermissionChecker::new(Arc::clone(upstream), supervisor.clone()),
            namespace,
            catch_ups: Slots::new(MAX_CATCH_UPS),
            supervisor,
            state: Mutex::default(),
            total_bytes: Arc::default(),
            watchers: registry.gauge(
                "etcd_grpc_proxy_watchers_coalescing_total",
                "Client watchers that share one upstream watch.",
            ),
            events: registry.counter(
                "etcd_grpc_proxy_events_coalescing_total",
                "Events sent to additional watchers of a shared watch.",
            ),
        })
    }

    /// Subscribes a watcher that needs all events from revision `next` on; `None` if it must catch
    /// up first. `present` is the cluster's current revision.
    pub(super) fn join(
        self: &Arc<Self>,
        spec: &WatchSpec,
        subscriber: Subscriber,
        next: i64,
        present: i64,
    ) -> Option<Subscription> {
        let subscriber = Arc::new(subscriber);
        let mut state = self.state.lock();
        let group = match state.groups.get(spec) {
            Some(watched) => Arc::clone(&watched.group),
            None if present - next > MAX_START_LAG => return None,
            None => {
                // Start a shared watch at the cluster's next revision at the latest, so that others
                // can join it even if its first watcher wants a future revision.
                let since = next.min(present + 1);
                state.last_group += 1;
                let id = state.last_group;
                let total_bytes = Arc::clone(&self.total_bytes);
                let group = Group::new(id, spec.clone(), since, total_bytes);
                let group = Arc::new(group);
                self.watch(&mut state, &subscriber.caller, &group);
                group
            }
        };
        let at = group.subscribe(&subscriber, next)?;
        self.watchers.inc();
        Some(Subscription { hub: Arc::clone(self), group, subscriber, at })
    }

    /// Registers a shared watch and opens it on an upstream stream of `caller` that has room.
    fn watch(self: &Arc<Self>, state: &mut State, caller: &Caller, group: &Arc<Group>) {
        let mut key = (caller.clone(), 0);
        while state.streams.get(&key).is_some_and(|stream| stream.groups >= GROUPS_PER_STREAM) {
            key.1 += 1;
        }
        let watched = WatchedGroup { group: Arc::clone(group), stream: key.clone() };
        state.groups.insert(group.spec.clone(), watched);
        let stream = state.streams.entry(key).or_insert_with(|| {
            let (commands, receiver) = unbounded_channel();
            let stream = UpstreamStream::new(
                Arc::downgrade(self),
                Arc::clone(&self.upstream),
                caller.clone(),
            );
            let stop = self.supervisor.stop_token(Stage::Watching);
            self.supervisor.spawn(
                "watch at the cluster",
                Stage::Watching,
                stream.run(receiver, stop),
            );
            OpenStream { commands, groups: 0 }
        });
        stream.groups += 1;
        // The send fails only when the proxy is shutting down.
        let _ = stream.commands.send(StreamCommand::Open(Arc::clone(group)));
    }

    pub(super) fn request_progress(&self, group: &Group) {
        let state = self.state.lock();
        let stream = state.groups.get(&group.spec).and_then(|it| state.streams.get(&it.stream));
        if let Some(stream) = stream {
            let _ = stream.commands.send(StreamCommand::Progress(group.id));
        }
    }

    /// Handles the end of a shared upstream watch, which ran with the token of `caller`.
    /// Subscribers with other tokens continue on a new watch.
    pub(super) fn watch_ended(
        self: &Arc<Self>,
        group: &Arc<Group>,
        caller: &Caller,
        ending: &WatchEnd,
    ) {
        let mut state = self.state.lock();
        // A refusal ends only the watchers with the refused credentials; a cancellation ends all.
        let for_all = matches!(ending, WatchEnd::Canceled(_));
        let (ended, others): (Vec<_>, Vec<_>) = group
            .subscribers()
            .into_iter()
            .partition(|subscriber| for_all || subscriber.caller == *caller);
        // The shared watch is no longer registered if all its watchers have left meanwhile.
        let is_watched =
            |it: &WatchedGroup| Arc::ptr_eq(&it.group, group) && it.stream.0 == *caller;
        if state.groups.get(&group.spec).is_some_and(is_watched)
            && let Some(watched) = state.groups.remove(&group.spec)
        {
            Self::release_stream(&mut state, &watched.stream);
            if let Some(other) = others.first() {
                self.watch(&mut state, &other.caller, group);
            }
        }
        drop(state);
        ended.iter().for_each(|subscriber| subscriber.end(ending.clone()));
    }

    fn release_stream(state: &mut State, key: &StreamKey) {
        let Some(stream) = state.streams.get_mut(key) else { return };
        stream.groups -= 1;
        if stream.groups == 0 {
            state.streams.remove(key);
        }
    }

    fn unsubscribe(&self, group: &Arc<Group>, subscriber: &Arc<Subscriber>) {
        self.watchers.dec();
        let mut state = self.state.lock();
        let is_watched = |it: &&WatchedGroup| Arc::ptr_eq(&it.group, group);
        if group.unsubscribe(subscriber)
            && let Some(key) =
                state.groups.get(&group.spec).filter(is_watched).map(|it| it.stream.clone())
        {
            state.groups.remove(&group.spec);
            if let Some(stream) = state.streams.get(&key) {
                let _ = stream.commands.send(StreamCommand::Close(group.id));
            }
            Self::release_stream(&mut state, &key);
        }
    }

    /// The cluster's newest response header, for watch responses that the proxy generates itself.
    pub(super) fn header(&self) -> ResponseHeader {
        self.state.lock().header
    }

    pub(super) fn update_header(&self, header: &ResponseHeader) {
        let mut state = self.state.lock();
        if header.revision >= state.header.revision {
            state.header = *header;
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.hub.unsubscribe(&self.group, &self.subscriber);
    }
}
