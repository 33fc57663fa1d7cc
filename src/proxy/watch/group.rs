//! All watchers of the same range: one watch at the cluster, and a short log of its responses. Each watcher reads the
//! log at a pace of its own. One that falls behind its beginning catches up by a watch of its own and joins again.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Waker;

use bytes::Bytes;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tonic::Status;

use super::entry::Entry;
use crate::proto::etcdserverpb::watch_create_request::FilterType;
use crate::proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use crate::proxy::metadata::Caller;

/// What one log keeps for late and for slow watchers, and all logs together.
const KEPT_BYTES: usize = 1 << 20;
const KEPT_BYTES_IN_ALL: usize = 256 << 20;
const KEPT_ENTRIES: usize = 4_096;

/// What is watched, with the keys of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct WatchSpec {
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
    prev_kv: bool,
    /// Whether puts and deletions are left out.
    left_out: [bool; 2],
    /// Whether the watch ends when there is no leader.
    needs_leader: bool,
}

impl WatchSpec {
    pub(super) fn of(request: &WatchCreateRequest, caller: &Caller) -> Self {
        let out = [FilterType::Noput, FilterType::Nodelete]
            .map(|it| request.filters.contains(&it.into()));
        Self {
            key: request.key.clone(),
            range_end: request.range_end.clone(),
            prev_kv: request.prev_kv,
            left_out: out,
            needs_leader: caller.needs_leader,
        }
    }

    /// The request for it, from a revision on.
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

/// Wakes the stream of a client, and says for which of its watchers.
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

/// Why a watch at the cluster has ended.
#[derive(Clone, Debug)]
pub(super) enum WatchEnd {
    /// What comes next was compacted.
    Compacted(Box<WatchResponse>),
    /// The client's whole stream ends. When the client opens another one, the cluster's answer to that tells why.
    Stream(Status),
}

/// One watcher of a client in its group.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) caller: Caller,
    watcher: i64,
    notifier: Arc<Notifier>,
    /// Whether the client's stream was notified and has not read the log since.
    notified: AtomicBool,
    ending: Mutex<Option<WatchEnd>>,
}

impl Subscriber {
    pub(super) fn new(caller: Caller, watcher: i64, notifier: Arc<Notifier>) -> Self {
        Self {
            caller,
            watcher,
            notifier,
            notified: AtomicBool::new(false),
            ending: Mutex::default(),
        }
    }

    /// Says that there is news for it. Returns the waker of its stream, unless somebody else has that.
    fn notify(&self) -> Option<Waker> {
        if self.notified.swap(true, Ordering::AcqRel) {
            return None;
        }
        self.notifier.notified.lock().push(self.watcher);
        self.notifier.stream.take()
    }

    /// The client's stream reads the log, and is notified of entries after that.
    pub(super) fn acknowledge(&self) {
        self.notified.store(false, Ordering::Release);
    }

    pub(super) fn end(&self, ending: WatchEnd) {
        *self.ending.lock() = Some(ending);
        self.notify().into_iter().for_each(Waker::wake);
    }

    pub(super) fn ending(&self) -> Option<WatchEnd> {
        self.ending.lock().clone()
    }
}

/// What the next look at the log brings.
pub(super) enum Next {
    Entry(Arc<Entry>),
    /// Nothing new.
    UpToDate,
    /// What comes next is gone.
    Behind,
}

#[derive(Debug)]
pub(super) struct Group {
    /// The ID of its watch at the cluster.
    pub(super) id: i64,
    pub(super) spec: WatchSpec,
    log: Mutex<Log>,
    subscribers: Mutex<HashMap<usize, Arc<Subscriber>>>,
    total_bytes: Arc<AtomicUsize>,
}

#[derive(Debug)]
struct Log {
    entries: VecDeque<Arc<Entry>>,
    /// The number of the first entry.
    first: u64,
    /// From this revision on nothing is missing.
    since: i64,
    /// Up to this revision all events are in the log, or were.
    complete: i64,
    bytes: usize,
}

impl Group {
    /// One whose log begins at a revision.
    pub(super) fn new(id: i64, spec: WatchSpec, since: i64, total_bytes: Arc<AtomicUsize>) -> Self {
        let entries = VecDeque::new();
        let log = Log { entries, first: 0, since, complete: since - 1, bytes: 0 };
        Self { id, spec, log: Mutex::new(log), subscribers: Mutex::default(), total_bytes }
    }

    /// The revision from which the cluster has to go on.
    pub(super) fn next_revision(&self) -> i64 {
        self.log.lock().complete + 1
    }

    /// Adds a watcher that wants all events from revision `next` on, and returns where in the log it begins.
    /// `None` if that is too far back.
    pub(super) fn subscribe(&self, subscriber: &Arc<Subscriber>, next: i64) -> Option<u64> {
        let mut subscribers = self.subscribers.lock();
        let log = self.log.lock();
        if next < log.since {
            return None;
        }
        subscribers.insert(Arc::as_ptr(subscriber) as usize, Arc::clone(subscriber));
        let passed = log.entries.partition_point(|entry| entry.last < next);
        Some(log.first + passed as u64)
    }

    /// Removes a watcher, and returns whether it was the last.
    pub(super) fn unsubscribe(&self, subscriber: &Arc<Subscriber>) -> bool {
        let mut subscribers = self.subscribers.lock();
        subscribers.remove(&(Arc::as_ptr(subscriber) as usize));
        subscribers.is_empty()
    }

    /// The watchers whose watch has not ended.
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
        let mut log = self.log.lock();
        // After a new connection the cluster may repeat itself.
        if entry.has_events && entry.last <= log.complete {
            return 0;
        }
        log.complete = log.complete.max(entry.last);
        let bytes = entry.bytes();
        log.bytes += bytes;
        let total_bytes = self.total_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        log.entries.push_back(Arc::new(entry));
        let is_much = |log: &Log| {
            log.bytes > KEPT_BYTES
                || log.entries.len() > KEPT_ENTRIES
                || total_bytes > KEPT_BYTES_IN_ALL
        };
        while log.entries.len() > 1 && is_much(&log) {
            self.forget_first(&mut log);
        }
        drop(log);
        let subscribers = self.subscribers.lock();
        // Afterwards, so that each stream and connection sends for all its watchers at once.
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
