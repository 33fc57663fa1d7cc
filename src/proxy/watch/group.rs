//! A group is one user's watchers of a range: one upstream watch, and a short log of its responses.
//! Each watcher reads the log at its own pace. One that falls behind the start of the log catches
//! up with an upstream watch of its own, then rejoins.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::Waker;

use bytes::Bytes;
use futures::task::AtomicWaker;
use http::HeaderValue;
use parking_lot::Mutex;
use tonic::Status;

use super::entry::Entry;
use crate::metadata::Caller;
use etcd_base::memory::shares;
use etcd_proto::etcdserverpb::watch_create_request::FilterType;
use etcd_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

/// Limits on the responses retained for late and slow watchers, per shared watch.
const MAX_LOG_BYTES: usize = 1 << 20;
const MAX_LOG_ENTRIES: usize = 4_096;
/// A response that a watcher has yet to read is kept until so many bytes or responses follow it,
/// within half of the total. A compaction may keep the watcher from fetching it again, and etcd's
/// proxy buffers as many responses.
const MAX_UNREAD_BYTES: usize = 16 << 20;
const MAX_UNREAD_ENTRIES: usize = 1_024;

/// What must be equal for watchers to share an upstream watch. Keys include the namespace prefix.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct WatchSpec {
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
    prev_kv: bool,
    /// Whether the watch has the `NOPUT` filter, and whether it has `NODELETE`.
    left_out: [bool; 2],
    /// Whether the watch ends when there is no leader.
    needs_leader: bool,
    owner: Owner,
}

/// Whom the cluster records in its audit log for a watch, and whose rate limit paces its events.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Owner {
    User(HeaderValue),
    /// The cluster has named no user, so only clients with the same auth token are known to be one.
    Token(Option<HeaderValue>),
}

impl WatchSpec {
    /// `user` is the cluster's name for `caller`.
    pub(super) fn of(
        request: &WatchCreateRequest,
        caller: &Caller,
        user: Option<HeaderValue>,
    ) -> Self {
        let out = [FilterType::Noput, FilterType::Nodelete]
            .map(|it| request.filters.contains(&it.into()));
        Self {
            key: request.key.clone(),
            range_end: request.range_end.clone(),
            prev_kv: request.prev_kv,
            left_out: out,
            needs_leader: caller.needs_leader,
            owner: user.map_or_else(|| Owner::Token(caller.token.clone()), Owner::User),
        }
    }

    pub(super) fn request(&self, watch_id: i64, start_revision: i64) -> WatchCreateRequest {
        let filters = [FilterType::Noput, FilterType::Nodelete].into_iter().zip(self.left_out);
        WatchCreateRequest {
            key: self.key.clone(),
            range_end: self.range_end.clone(),
            start_revision,
            progress_notify: true,
            filters: filters.filter(|(_, out)| *out).map(|(filter, _)| filter.into()).collect(),
            prev_kv: self.prev_kv,
            watch_id,
            fragment: false,
        }
    }
}

/// Wakes a client's watch stream and records which of its watchers have new responses.
#[derive(Debug, Default)]
pub(super) struct Notifier {
    notified: Mutex<Vec<i64>>,
    pub(super) stream: AtomicWaker,
}

impl Notifier {
    pub(super) fn take(&self) -> Vec<i64> {
        std::mem::take(&mut *self.notified.lock())
    }
}

/// Why an upstream watch ended.
#[derive(Clone, Debug)]
pub(super) enum WatchEnd {
    /// The next revision of the watch has been compacted, or its user was deleted.
    Canceled(Box<WatchResponse>),
    /// The client's whole stream ends with this status. When it reconnects, the new permission
    /// check reports the cause.
    Stream(Status),
}

/// One client watcher's subscription to a shared upstream watch.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) caller: Caller,
    watcher: i64,
    notifier: Arc<Notifier>,
    /// Whether the client's stream was notified of new watch responses and has not read them yet.
    notified: AtomicBool,
    /// The sequence number of the next response that the watcher reads.
    position: AtomicU64,
    ending: Mutex<Option<WatchEnd>>,
}

impl Subscriber {
    pub(super) fn new(caller: Caller, watcher: i64, notifier: Arc<Notifier>) -> Self {
        Self {
            caller,
            watcher,
            notifier,
            notified: AtomicBool::new(false),
            position: AtomicU64::new(0),
            ending: Mutex::default(),
        }
    }

    /// Marks this watcher as having new responses. Returns its stream's waker, unless a wake-up is
    /// already pending.
    fn notify(&self) -> Option<Waker> {
        if self.notified.swap(true, Ordering::AcqRel) {
            return None;
        }
        self.notifier.notified.lock().push(self.watcher);
        self.notifier.stream.take()
    }

    /// Re-arms the watcher's wake-up. Call this before reading the buffered watch responses.
    pub(super) fn acknowledge(&self) {
        self.notified.store(false, Ordering::Release);
    }

    pub(super) fn set_position(&self, at: u64) {
        self.position.store(at, Ordering::Relaxed);
    }

    pub(super) fn end(&self, ending: WatchEnd) {
        *self.ending.lock() = Some(ending);
        self.notify().into_iter().for_each(Waker::wake);
    }

    pub(super) fn ending(&self) -> Option<WatchEnd> {
        self.ending.lock().clone()
    }
}

/// The result of reading a shared watch's buffered responses at one watcher's position.
pub(super) enum Next {
    Entry(Arc<Entry>),
    UpToDate,
    /// The next response that the watcher needs has been evicted from the buffer.
    Behind,
}

#[derive(Debug)]
pub(super) struct Group {
    pub(super) id: i64,
    pub(super) spec: WatchSpec,
    log: Mutex<Log>,
    subscribers: Mutex<HashMap<usize, Arc<Subscriber>>>,
    total_bytes: Arc<AtomicUsize>,
}

#[derive(Debug)]
struct Log {
    entries: VecDeque<Arc<Entry>>,
    /// The sequence number of the oldest buffered watch response.
    first: u64,
    /// The buffered watch responses hold every event from this revision on.
    since: i64,
    /// Every event of the watched range up to this revision has been received and buffered.
    complete: i64,
    bytes: usize,
}

impl Group {
    /// Creates a group of watchers of one range, whose shared events start at revision `since`.
    pub(super) fn new(id: i64, spec: WatchSpec, since: i64, total_bytes: Arc<AtomicUsize>) -> Self {
        let entries = VecDeque::new();
        let log = Log { entries, first: 0, since, complete: since - 1, bytes: 0 };
        Self { id, spec, log: Mutex::new(log), subscribers: Mutex::default(), total_bytes }
    }

    /// The revision at which the upstream watch resumes after a reconnect.
    pub(super) fn next_revision(&self) -> i64 {
        self.log.lock().complete + 1
    }

    /// Adds a watcher that needs all events from revision `next` on, and returns its position in
    /// the buffered responses; `None` if they start later.
    pub(super) fn subscribe(&self, subscriber: &Arc<Subscriber>, next: i64) -> Option<u64> {
        let mut subscribers = self.subscribers.lock();
        let log = self.log.lock();
        if next < log.since {
            return None;
        }
        subscribers.insert(Arc::as_ptr(subscriber) as usize, Arc::clone(subscriber));
        let passed = log.entries.partition_point(|entry| entry.last < next);
        let at = log.first + passed as u64;
        subscriber.set_position(at);
        Some(at)
    }

    /// Removes a watcher, and returns whether it was the last.
    pub(super) fn unsubscribe(&self, subscriber: &Arc<Subscriber>) -> bool {
        let mut subscribers = self.subscribers.lock();
        subscribers.remove(&(Arc::as_ptr(subscriber) as usize));
        subscribers.is_empty()
    }

    /// The subscribers of this shared upstream watch whose own watch has not ended.
    pub(super) fn subscribers(&self) -> Vec<Arc<Subscriber>> {
        self.subscribers
            .lock()
            .values()
            .filter(|subscriber| subscriber.ending().is_none())
            .cloned()
            .collect()
    }

    pub(super) fn next(&self, at: &mut u64) -> Next {
        let log = self.log.lock();
        let Some(index) = at.checked_sub(log.first) else { return Next::Behind };
        match usize::try_from(index).ok().and_then(|index| log.entries.get(index)) {
            Some(entry) => {
                *at += 1;
                Next::Entry(Arc::clone(entry))
            }
            None => Next::UpToDate,
        }
    }

    /// Adds a response of the cluster, and returns how many watchers are notified.
    pub(super) fn publish(&self, entry: Entry) -> usize {
        let subscribers = self.subscribers.lock();
        let mut log = self.log.lock();
        // After a reconnect the cluster may resend events.
        if entry.has_events && entry.last <= log.complete {
            return 0;
        }
        log.complete = log.complete.max(entry.last);
        let bytes = entry.bytes();
        log.bytes += bytes;
        let total_bytes = self.total_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        log.entries.push_back(Arc::new(entry));
        let is_over_limit = |log: &Log| {
            log.bytes > MAX_LOG_BYTES
                || log.entries.len() > MAX_LOG_ENTRIES
                || total_bytes > shares().proxy_events
        };
        let is_awaited = |log: &Log| {
            let following = log.bytes - log.entries.front().map_or(0, |first| first.bytes());
            following <= MAX_UNREAD_BYTES
                && log.entries.len() <= MAX_UNREAD_ENTRIES
                && total_bytes <= shares().proxy_events / 2
                && subscribers.values().any(|it| it.position.load(Ordering::Relaxed) == log.first)
        };
        while log.entries.len() > 1 && is_over_limit(&log) && !is_awaited(&log) {
            self.forget_first(&mut log);
        }
        drop(log);
        // Wake only after marking all subscribers, so that each stream sends for all its watchers
        // in one batch.
        let streams: Vec<Waker> = subscribers.values().filter_map(|it| it.notify()).collect();
        streams.into_iter().for_each(Waker::wake);
        subscribers.len()
    }

    fn forget_first(&self, log: &mut Log) {
        let Some(gone) = log.entries.pop_front() else { return };
        log.first += 1;
        log.bytes -= gone.bytes();
        self.total_bytes.fetch_sub(gone.bytes(), Ordering::Relaxed);
        if gone.has_events {
            log.since = log.since.max(gone.last + 1);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.log.get_mut().bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_proto::mvccpb::{Event, KeyValue};

    #[test]
    fn a_large_response_is_kept_for_its_watcher_until_too_much_follows() {
        let spec = WatchSpec::of(&WatchCreateRequest::default(), &Caller::default(), None);
        let group = Group::new(1, spec, 2, Arc::default());
        let subscriber = Arc::new(Subscriber::new(Caller::default(), 0, Arc::default()));
        assert_eq!(group.subscribe(&subscriber, 2), Some(0));
        let publish = |mod_revision, bytes| {
            let kv = KeyValue { mod_revision, value: vec![0; bytes].into(), ..KeyValue::default() };
            let events = vec![Event { kv: Some(kv), ..Event::default() }];
            group.publish(Entry::of(WatchResponse { events, ..Default::default() }).unwrap());
        };
        publish(2, 2 * MAX_LOG_BYTES);
        publish(3, 1);
        assert!(matches!(group.next(&mut 0), Next::Entry(entry) if entry.last == 2));
        publish(4, MAX_UNREAD_BYTES);
        assert!(matches!(group.next(&mut 0), Next::Behind));
    }
}
