//! The bounded queue of responses waiting to be sent on one watch stream.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use futures::task::AtomicWaker;
use parking_lot::Mutex;

use super::encoded::Events;
use super::event_source::Source;
use super::large_revision::LargeRevision;
use super::limits::{
    EVENT_BYTES, MISSED_REVISIONS, QUEUED_BYTES, QUEUED_RESPONSES, REPLAYED_BYTES,
    SMALL_RESPONSE_BYTES, WATCHER_BYTES,
};
use super::watcher::WatchOptions;
use etcd_base::memory::shares;
use etcd_base::telemetry::metrics::IntGauge;
use etcd_net::transport::Account;
use etcd_proto::etcdserverpb::WatchResponse;
use etcd_proto::mvccpb::{Event, KeyValue};
use etcd_state::mvcc::recent_events::RevisionEvents;

/// One revision's events, shared by all streams that receive them, with a cache of previous values.
#[derive(Debug)]
pub(super) struct Revision {
    pub(super) batch: Arc<RevisionEvents>,
    /// Previous values by event index, allocated on first use because most revisions never need
    /// them.
    previous: OnceLock<Box<[OnceLock<Option<KeyValue>>]>>,
}

impl Revision {
    pub(super) fn new(batch: Arc<RevisionEvents>) -> Self {
        Self { batch, previous: OnceLock::new() }
    }

    /// The previous value of an event's key, read once and then cached for other watchers.
    pub(super) fn previous(&self, index: usize, source: &dyn Source) -> Option<KeyValue> {
        let unknown = || self.batch.events.iter().map(|_| OnceLock::new()).collect();
        let known = self.previous.get_or_init(unknown).get(index)?;
        known.get_or_init(|| source.previous(&self.batch, index)).clone()
    }
}

/// The events of one revision that go to one watcher.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) revision: Arc<Revision>,
    pub(super) indexes: EventIndexes,
}

/// Indexes of events within a revision, without an allocation for the usual single event.
#[derive(Debug)]
pub(super) enum EventIndexes {
    One(u32),
    Several(Box<[u32]>),
}

impl EventIndexes {
    pub(super) fn as_slice(&self) -> &[u32] {
        match self {
            Self::One(index) => std::slice::from_ref(index),
            Self::Several(indexes) => indexes,
        }
    }
}

impl Part {
    pub(super) fn events(&self) -> impl Iterator<Item = (usize, &Event)> {
        let indexes = self.indexes.as_slice().iter().map(|index| *index as usize);
        indexes.filter_map(|index| Some((index, self.revision.batch.events.get(index)?)))
    }

    /// Approximate size of these events in a watch response, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.events().filter_map(|(_, event)| event.kv.as_ref()).map(kv_bytes).sum()
    }

    /// Approximate size of the previous values of these events, if the watcher wants them.
    fn previous_bytes(&self, options: WatchOptions) -> usize {
        if !options.prev_kv {
            return 0;
        }
        let batch = &self.revision.batch;
        batch.prev_bytes / batch.events.len().max(1) * self.indexes.as_slice().len()
    }
}

pub(super) fn kv_bytes(kv: &KeyValue) -> usize {
    kv.key.len() + kv.value.len() + EVENT_BYTES
}

/// A queued watch response that has not been built yet.
#[derive(Debug)]
pub(super) enum Item {
    /// A response without events: created, cancelled or progress.
    Control(Box<WatchResponse>),
    /// Events of one revision, for a synced watcher.
    Synced { id: i64, options: WatchOptions, part: Part },
    /// Events of several past revisions, for a watcher that is catching up. `revision`, for the
    /// response header, is the newest one dispatched to watchers.
    Replay { id: i64, options: WatchOptions, revision: i64, parts: Vec<Part> },
    /// Like `Replay`, for events from stored history.
    Stored { id: i64, options: WatchOptions, revision: i64, events: Box<Events> },
    /// A revision that the stream reads from stored history when its turn has come.
    Large(Box<LargeRevision>),
}

impl Item {
    fn cost(&self) -> usize {
        match self {
            Self::Control(_) => size_of::<WatchResponse>(),
            Self::Synced { part, options, .. } => part.bytes().max(part.previous_bytes(*options)),
            Self::Replay { parts, options, .. } => {
                let bytes: usize = parts.iter().map(Part::bytes).sum();
                let previous: usize = parts.iter().map(|part| part.previous_bytes(*options)).sum();
                bytes.max(previous.min(REPLAYED_BYTES))
            }
            // The larger of the two parts, so that one round never fills a half-empty queue.
            Self::Stored { events, .. } => {
                events.previous_bytes.max(events.bytes.len() - events.previous_bytes)
            }
            Self::Large(_) => size_of::<LargeRevision>(),
        }
    }

    /// The oldest revision at which the store is read while this item is sent.
    fn oldest_read(&self) -> Option<i64> {
        let (options, part) = match self {
            Self::Control(_) | Self::Stored { .. } => return None,
            Self::Large(large) => return Some(large.options.oldest_read(large.revision)),
            Self::Synced { options, part, .. } => (options, part),
            Self::Replay { options, parts, .. } => (options, parts.first()?),
        };
        options.prev_kv.then(|| options.oldest_read(part.revision.batch.revision))
    }

    pub(super) fn events(&self) -> usize {
        match self {
            Self::Stored { events, .. } => events.count,
            Self::Control(_) | Self::Large(_) => 0,
            Self::Synced { part, .. } => part.indexes.as_slice().len(),
            Self::Replay { parts, .. } => {
                parts.iter().map(|part| part.indexes.as_slice().len()).sum()
            }
        }
    }
}

/// Queued bytes and events, summed over all watch streams.
#[derive(Debug)]
pub(super) struct Totals {
    /// Includes the responses that the streams are sending.
    bytes: AtomicUsize,
    max_bytes: usize,
    /// Whether catch-up has passed over a stream because other streams wait for memory.
    is_delayed: AtomicBool,
    /// The pending events gauge, updated on every push and pop.
    events: IntGauge,
}

impl Totals {
    pub(super) fn new(events: IntGauge) -> Self {
        let max_bytes = shares().queued_events;
        Self { bytes: AtomicUsize::new(0), max_bytes, is_delayed: AtomicBool::new(false), events }
    }

    pub(super) fn is_delayed(&self) -> bool {
        self.is_delayed.load(Ordering::Relaxed)
    }

    pub(super) fn clear_delayed(&self) {
        self.is_delayed.store(false, Ordering::Relaxed);
    }

    fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.max_bytes
    }
}

/// The queue of responses waiting to be sent on one watch stream.
#[derive(Debug)]
pub(super) struct SendQueue {
    queue: Mutex<Queue>,
    reader: AtomicWaker,
    totals: Arc<Totals>,
    account: OnceLock<Account>,
}

#[derive(Debug, Default)]
struct Queue {
    items: VecDeque<(usize, Item)>,
    bytes: usize,
    /// A watcher found this queue full, so catch-up must be woken once it drains.
    starved: bool,
    closed: bool,
    /// The number of the stream's watchers, with which the queue's limits grow.
    watchers: usize,
    /// How many revisions found the queue full since a response was taken, and the last of them.
    missed: usize,
    last_missed: i64,
    /// [`Item::oldest_read`] of the item that is being sent, and whether it is a large revision.
    sending: Option<(i64, bool)>,
    /// The cost of the item that is being sent; zero while the stream waits for one.
    sending_bytes: usize,
}

impl Queue {
    fn max_items(&self) -> usize {
        QUEUED_RESPONSES.max(2 * self.watchers)
    }

    fn max_bytes(&self) -> usize {
        QUEUED_BYTES.max(WATCHER_BYTES * self.watchers)
    }

    fn is_half_empty(&self) -> bool {
        self.items.len() <= self.max_items() / 2 && self.bytes <= self.max_bytes() / 2
    }
}

pub(super) enum Taken {
    /// The next queued response, and whether the queue has drained enough to wake watcher catch-up.
    Item(Item, bool),
    /// The watch stream's send queue is empty but still open, and whether to wake catch-up.
    Empty(bool),
    Closed,
}

impl SendQueue {
    pub(super) fn new(totals: Arc<Totals>) -> Self {
        Self {
            queue: Mutex::default(),
            reader: AtomicWaker::new(),
            totals,
            account: OnceLock::new(),
        }
    }

    pub(super) fn set_account(&self, account: Account) {
        self.account.get_or_init(|| account);
    }

    /// Whether events that are read for this stream now would only wait for the memory to be sent.
    pub(super) fn is_congested(&self) -> bool {
        self.account.get().is_some_and(Account::has_waiting_streams)
    }

    /// Queues a watch response without events, regardless of limits. Their number is bounded
    /// because the stream reads requests only while [`Self::is_short`].
    pub(super) fn push_control(&self, response: WatchResponse) {
        self.push(&mut self.queue.lock(), Item::Control(Box::new(response)));
        self.reader.wake();
    }

    /// Queues watch events if there is room; otherwise watcher catch-up is woken once there is.
    pub(super) fn offer(&self, item: Item) -> bool {
        let mut queue = self.queue.lock();
        // Catch-up has checked this before it read its events.
        let must_wait = self.totals.is_full()
            && matches!(item, Item::Synced { .. })
            && item.cost() > SMALL_RESPONSE_BYTES
            && !self.can_send(&queue);
        if must_wait || !self.has_room(&queue) {
            queue.starved = true;
            return false;
        }
        self.push(&mut queue, item);
        drop(queue);
        self.reader.wake();
        true
    }

    /// Whether the send queue has room for a round of catch-up, which is woken once it has. With
    /// less room, history would be read for watchers whose events are then refused.
    pub(super) fn is_ready(&self) -> bool {
        let mut queue = self.queue.lock();
        let ready = self.has_room(&queue)
            && queue.is_half_empty()
            && (!self.totals.is_full() || self.can_send(&queue));
        queue.starved |= !ready;
        ready
    }

    pub(super) fn set_watchers(&self, watchers: usize) {
        self.queue.lock().watchers = watchers;
    }

    /// Records that a revision has events for an unsynced watcher of this stream.
    pub(super) fn miss(&self, revision: i64) {
        let mut queue = self.queue.lock();
        if queue.starved && queue.last_missed != revision {
            queue.missed += 1;
            queue.last_missed = revision;
        }
    }

    /// Whether the client has left more unread than etcd would have buffered for it.
    pub(super) fn is_slow(&self) -> bool {
        self.queue.lock().missed > MISSED_REVISIONS
    }

    /// The oldest revision at which the store will be read for the queued responses. etcd also reads
    /// previous values only as it sends them, so those do not count for a slow client.
    pub(super) fn oldest_read(&self) -> Option<i64> {
        let queue = self.queue.lock();
        let reads = queue.items.iter().filter_map(|(_, item)| pending_read(item));
        let counts = |&(_, is_large): &(i64, bool)| is_large || queue.missed <= MISSED_REVISIONS;
        reads.chain(queue.sending).filter(counts).map(|(revision, _)| revision).min()
    }

    /// Whether the queue is short enough for the stream to read more requests.
    pub(super) fn is_short(&self) -> bool {
        self.queue.lock().items.len() < QUEUED_RESPONSES
    }

    pub(super) fn is_empty(&self) -> bool {
        let queue = self.queue.lock();
        queue.items.is_empty() && !queue.closed
    }

    /// Closes the queue. The stream still sends what is queued, then ends.
    pub(super) fn close(&self) {
        self.queue.lock().closed = true;
        self.reader.wake();
    }

    pub(super) fn take(&self) -> Taken {
        let mut queue = self.queue.lock();
        queue.sending = queue.items.front().and_then(|(_, item)| pending_read(item));
        queue.missed = 0;
        let sent = std::mem::take(&mut queue.sending_bytes);
        if sent > 0 {
            self.totals.bytes.fetch_sub(sent, Ordering::Relaxed);
        }
        let Some((cost, item)) = queue.items.pop_front() else {
            queue.items.shrink_to(QUEUED_RESPONSES);
            let has_freed = sent > SMALL_RESPONSE_BYTES && self.totals.is_delayed();
            let wake = std::mem::take(&mut queue.starved) || has_freed;
            return if queue.closed { Taken::Closed } else { Taken::Empty(wake) };
        };
        queue.bytes -= cost;
        queue.sending_bytes = cost;
        self.totals.events.sub(signed(item.events()));
        let wake = queue.starved && queue.is_half_empty();
        queue.starved &= !wake;
        Taken::Item(item, wake)
    }

    /// The waker of the task that polls this stream.
    pub(super) fn reader(&self) -> &AtomicWaker {
        &self.reader
    }

    fn has_room(&self, queue: &Queue) -> bool {
        queue.items.is_empty()
            || (queue.items.len() < queue.max_items()
                && queue.bytes < queue.max_bytes()
                && !self.totals.is_full())
    }

    /// Whether the stream would send a response at once. If not, catch-up runs again: when the stream
    /// has sent what it has, or after a delay.
    fn can_send(&self, queue: &Queue) -> bool {
        if queue.sending_bytes > 0 {
            return false;
        }
        let is_congested = self.is_congested();
        self.totals.is_delayed.fetch_or(is_congested, Ordering::Relaxed);
        !is_congested
    }

    fn push(&self, queue: &mut Queue, item: Item) {
        let cost = item.cost();
        queue.bytes += cost;
        self.totals.bytes.fetch_add(cost, Ordering::Relaxed);
        self.totals.events.add(signed(item.events()));
        queue.items.push_back((cost, item));
    }
}

impl Drop for SendQueue {
    fn drop(&mut self) {
        let queue = self.queue.get_mut();
        let events = queue.items.iter().map(|(_, item)| item.events()).sum();
        self.totals.bytes.fetch_sub(queue.bytes + queue.sending_bytes, Ordering::Relaxed);
        self.totals.events.sub(signed(events));
    }
}

fn pending_read(item: &Item) -> Option<(i64, bool)> {
    Some((item.oldest_read()?, matches!(item, Item::Large(_))))
}

fn signed(events: usize) -> i64 {
    i64::try_from(events).unwrap_or(i64::MAX)
}
