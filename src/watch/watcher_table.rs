//! The table of all watchers and the logic on it. It never blocks, reads the disk or reads a clock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::watch;

use super::limits::WATCHER_BYTES;
use super::metrics::Metrics;
use super::permissions::Grant;
use super::response;
use super::send_queue::{EventIndexes, Item, Part, Revision, SendQueue};
use super::slab::Slab;
use super::watcher::{WatchOptions, Watcher, range_bytes, range_of};
use super::watcher_index::WatcherIndex;
use etcd_base::types::range::KeyRange;
use etcd_net::transport::ClientIdentity;
use etcd_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use etcd_state::mvcc::recent_events::RevisionEvents;

/// Slot number that marks a watcher cancelled by compaction. Its watch ID stays in use until the
/// client cancels it.
const ENDED: u32 = u32::MAX;

/// The watcher table's record of one watch stream.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) send_queue: Arc<SendQueue>,
    pub(super) client: ClientIdentity,
    /// `None` if no user or role limits the watchers.
    pub(super) grant: Option<Grant>,
    pub(super) ids: BTreeMap<i64, u32>,
    next_id: i64,
    range_bytes: usize,
    /// The first watch ID whose progress notification did not fit in the queue; the next tick
    /// starts there.
    first_unnotified: i64,
    /// How many watchers are skipped, and whether a progress request waits for them.
    skipped: usize,
    wants_progress: bool,
}

pub(super) struct WatcherTable {
    by_key: WatcherIndex,
    pub(super) watchers: Slab<Watcher>,
    pub(super) streams: Slab<Entry>,
    /// Watchers that need catch-up.
    pub(super) unsynced: BTreeSet<u32>,
    /// Watchers whose stream has a large revision to send. They return to `unsynced` after it.
    pub(super) transferring: BTreeSet<u32>,
    /// The newest revision that the synced watchers have received.
    pub(super) dispatched: i64,
    /// The revision that was last found to be slow to scan, or that all watchers missed at once.
    pub(super) shared_scan: i64,
    /// The watcher at which the next catch-up round starts, for round-robin fairness.
    pub(super) cursor: u32,
    /// How many unsynced watchers were scanned since catch-up found one whose send queue had room.
    pub(super) scanned_without_room: usize,
    pub(super) round: u64,
    hits: Vec<(u32, u32)>,
    pub(super) metrics: Metrics,
    pub(super) auth_changes: watch::Receiver<()>,
    stopped: bool,
}

/// The newest and the compacted revision of the store at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Store {
    pub(super) revision: i64,
    pub(super) compacted: i64,
}

impl WatcherTable {
    pub(super) fn new(
        dispatched: i64,
        metrics: Metrics,
        auth_changes: watch::Receiver<()>,
    ) -> Self {
        Self {
            by_key: WatcherIndex::default(),
            watchers: Slab::default(),
            streams: Slab::default(),
            unsynced: BTreeSet::new(),
            transferring: BTreeSet::new(),
            dispatched,
            shared_scan: 0,
            cursor: 0,
            scanned_without_room: 0,
            round: 0,
            hits: Vec::new(),
            metrics,
            auth_changes,
            stopped: false,
        }
    }

    /// Adds a stream. After the hub has stopped, new streams are closed at once.
    pub(super) fn open(&mut self, send_queue: Arc<SendQueue>) -> Option<u32> {
        if self.stopped {
            send_queue.close();
        }
        let entry = Entry {
            send_queue,
            client: ClientIdentity::default(),
            grant: None,
            ids: BTreeMap::new(),
            next_id: 0,
            range_bytes: 0,
            first_unnotified: 0,
            skipped: 0,
            wants_progress: false,
        };
        let stream = self.streams.insert(entry);
        self.count();
        stream
    }

    pub(super) fn close(&mut self, stream: u32) {
        let Some(entry) = self.streams.remove(stream) else { return };
        for watcher in entry.ids.into_values() {
            self.drop_watcher(watcher);
        }
        self.count();
    }

    /// Ends all streams, now and in future.
    pub(super) fn stop(&mut self) {
        self.stopped = true;
        for (_, entry) in self.streams.iter_mut() {
            entry.send_queue.close();
        }
    }

    /// Handles a create request. Returns `true` if the new watcher needs catch-up.
    pub(super) fn create(
        &mut self,
        stream: u32,
        request: &WatchCreateRequest,
        store: Store,
    ) -> bool {
        let Some(entry) = self.streams.get_mut(stream) else { return false };
        let (id, range) = match admit(entry, request) {
            Ok(admitted) => admitted,
            Err(reason) => {
                entry.send_queue.push_control(response::refused(store.revision, reason));
                return false;
            }
        };
        let start = request.start_revision;
        let next = if start == 0 { store.revision + 1 } else { start };
        let watcher = Watcher {
            stream,
            id,
            range: range.clone(),
            options: WatchOptions::of(request, store.compacted),
            synced: next > self.dispatched,
            quiet: true,
            next,
            round: 0,
            is_skipped: false,
        };
        let synced = watcher.synced;
        entry.range_bytes += range_bytes(&range);
        entry.send_queue.push_control(response::created(store.revision, id));
        let Some(number) = self.watchers.insert(watcher) else { return false };
        entry.ids.insert(id, number);
        entry.send_queue.set_watchers(entry.ids.len());
        self.by_key.insert(&range, number);
        if !synced {
            self.unsynced.insert(number);
        }
        if next < store.compacted {
            self.end_by_compaction(number, store.compacted);
        }
        self.count();
        !synced
    }

    /// Ends a watcher with its `last` response. An unknown watch ID is ignored.
    pub(super) fn cancel(&mut self, stream: u32, last: WatchResponse) {
        let Some(entry) = self.streams.get_mut(stream) else { return };
        let Some(number) = entry.ids.remove(&last.watch_id) else { return };
        entry.send_queue.set_watchers(entry.ids.len());
        entry.send_queue.push_control(last);
        if let Some(watcher) = self.drop_watcher(number)
            && let Some(entry) = self.streams.get_mut(stream)
        {
            entry.range_bytes -= range_bytes(&watcher.range);
            if watcher.is_skipped {
                self.end_skip(stream);
            }
        }
        self.count();
    }

    pub(super) fn bytes(&self, stream: u32) -> usize {
        let taken = |entry: &Entry| entry.ids.len() * WATCHER_BYTES + entry.range_bytes;
        self.streams.get(stream).map_or(0, taken)
    }

    /// Records that a skipped watcher of a stream is synced again, or gone.
    pub(super) fn end_skip(&mut self, stream: u32) {
        let Some(entry) = self.streams.get_mut(stream) else { return };
        entry.skipped -= 1;
        if entry.wants_progress {
            self.progress(stream);
        }
    }

    /// Sends a progress response if every watcher of the stream is synced. The request waits for
    /// skipped watchers, because etcd would respond to it.
    pub(super) fn progress(&mut self, stream: u32) {
        let Some(entry) = self.streams.get_mut(stream) else { return };
        entry.wants_progress = entry.skipped > 0;
        if entry.wants_progress {
            return;
        }
        let Some(entry) = self.streams.get(stream) else { return };
        let mut current = entry.ids.values().filter_map(|number| self.watchers.get(*number));
        let mut any = false;
        let all = current.all(|watcher| {
            any = true;
            self.is_current(watcher)
        });
        if any && all {
            entry
                .send_queue
                .push_control(response::progress(self.dispatched, response::ALL_WATCHERS));
        }
    }

    /// Sends progress notifications to the watchers that requested them and had no event since the
    /// last tick.
    pub(super) fn tick(&mut self, stream: u32) {
        let Some(entry) = self.streams.get(stream) else { return };
        let mut first_unnotified = None;
        for (id, number) in entry
            .ids
            .range(entry.first_unnotified..)
            .chain(entry.ids.range(..entry.first_unnotified))
        {
            let Some(watcher) = self.watchers.get(*number) else { continue };
            if !watcher.options.progress {
                continue;
            }
            if watcher.quiet && self.is_current(watcher) {
                if entry.send_queue.is_short() {
                    entry.send_queue.push_control(response::progress(self.dispatched, *id));
                } else {
                    first_unnotified = first_unnotified.or(Some(*id));
                }
            }
            if let Some(watcher) = self.watchers.get_mut(*number) {
                watcher.quiet = true;
            }
        }
        if let (Some(entry), Some(first_unnotified)) =
            (self.streams.get_mut(stream), first_unnotified)
        {
            entry.first_unnotified = first_unnotified;
        }
    }

    /// Whether a watcher may be sent the dispatched revision as progress. One that starts in the
    /// future may not: the lower revision would make its client resume too early.
    fn is_current(&self, watcher: &Watcher) -> bool {
        watcher.synced && watcher.next <= self.dispatched + 1
    }

    /// Queues a revision for the synced watchers. Returns `true` if a full queue made one of them
    /// unsynced.
    pub(super) fn dispatch(&mut self, batch: &Arc<RevisionEvents>) -> bool {
        let revision = batch.revision;
        if revision <= self.dispatched {
            // Another task has already dispatched this revision to the synced watchers.
            return false;
        }
        self.dispatched = revision;
        let hits = self.hits(batch, |watcher| watcher.next <= revision);
        let mut shared = None;
        let mut refused = false;
        for run in hits.chunk_by(|a, b| a.0 == b.0) {
            let Some((number, _)) = run.first() else { continue };
            if let Some(watcher) = self.watchers.get(*number).filter(|watcher| !watcher.synced) {
                if let Some(entry) = self.streams.get(watcher.stream) {
                    entry.send_queue.miss(revision);
                }
                continue;
            }
            let shared = shared.get_or_insert_with(|| Arc::new(Revision::new(Arc::clone(batch))));
            let part = Part { revision: Arc::clone(shared), indexes: indexes(run) };
            if !self.offer_live(*number, part) {
                self.fall_behind(*number, revision);
                refused = true;
            }
        }
        self.hits = hits;
        refused
    }

    fn offer_live(&mut self, number: u32, part: Part) -> bool {
        let Some(watcher) = self.watchers.get_mut(number) else { return true };
        let Some(entry) = self.streams.get(watcher.stream) else { return true };
        let events = part.indexes.as_slice().len() as u64;
        let item = Item::Synced { id: watcher.id, options: watcher.options, part };
        let taken = entry.send_queue.offer(item);
        if taken {
            watcher.quiet = false;
            self.metrics.events.inc_by(events);
        }
        taken
    }

    /// Returns (watcher, event index) pairs for the matching watchers that pass `chosen`, grouped
    /// by watcher.
    pub(super) fn hits(
        &mut self,
        batch: &RevisionEvents,
        chosen: impl Fn(&Watcher) -> bool,
    ) -> Vec<(u32, u32)> {
        let mut hits = std::mem::take(&mut self.hits);
        hits.clear();
        for (index, event) in (0..).zip(&batch.events) {
            let Some(kv) = &event.kv else { continue };
            self.by_key.visit(&kv.key, &mut |number| {
                let wanted = |watcher: &&Watcher| chosen(watcher) && watcher.options.want(event);
                if self.watchers.get(number).filter(wanted).is_some() {
                    hits.push((number, index));
                }
            });
        }
        if batch.events.len() > 1 {
            hits.sort_unstable();
        }
        hits
    }

    /// Takes back the vector that [`Self::hits`] returned, to reuse its allocation.
    pub(super) fn recycle(&mut self, hits: Vec<(u32, u32)>) {
        self.hits = hits;
    }

    fn fall_behind(&mut self, number: u32, next: i64) {
        if let Some(watcher) = self.watchers.get_mut(number) {
            watcher.synced = false;
            watcher.next = watcher.next.max(next);
            self.unsynced.insert(number);
            self.count();
        }
    }

    /// Skips event dispatch ahead to `revision` when earlier revisions are no longer in memory.
    /// Watchers that miss revisions become unsynced.
    pub(super) fn skip_to(&mut self, revision: i64) {
        let from = self.dispatched + 1;
        self.dispatched = self.dispatched.max(revision);
        for (number, watcher) in self.watchers.iter_mut() {
            if watcher.synced {
                watcher.next = watcher.next.max(from);
                watcher.synced = watcher.next > self.dispatched;
                if !watcher.synced {
                    self.unsynced.insert(number);
                    self.shared_scan = self.dispatched;
                    watcher.is_skipped = true;
                    if let Some(entry) = self.streams.get_mut(watcher.stream) {
                        entry.skipped += 1;
                    }
                }
            }
        }
        self.count();
    }

    /// Cancels a watcher whose next revision is compacted, and sends it the compacted revision.
    pub(super) fn end_by_compaction(&mut self, number: u32, compacted: i64) {
        let Some(watcher) = self.drop_watcher(number) else { return };
        if let Some(entry) = self.streams.get_mut(watcher.stream) {
            entry.range_bytes -= range_bytes(&watcher.range);
            entry.ids.insert(watcher.id, ENDED);
            entry.send_queue.push_control(response::compacted(watcher.id, compacted));
        }
        if watcher.is_skipped {
            self.end_skip(watcher.stream);
        }
        self.count();
    }

    fn drop_watcher(&mut self, number: u32) -> Option<Watcher> {
        let watcher = self.watchers.remove(number)?;
        self.by_key.remove(&watcher.range, number);
        self.unsynced.remove(&number);
        self.transferring.remove(&number);
        Some(watcher)
    }

    pub(super) fn count(&self) {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        self.metrics.watchers.set(number(self.watchers.len()));
        self.metrics.streams.set(number(self.streams.len()));
        self.metrics.unsynced.set(number(self.unsynced.len() + self.transferring.len()));
    }
}

/// Validates a create request and assigns its watch ID. The error is the cancel reason for the
/// client.
fn admit(entry: &mut Entry, request: &WatchCreateRequest) -> Result<(i64, KeyRange), String> {
    let range = range_of(request).ok_or_else(|| response::EMPTY_RANGE.to_owned())?;
    if request.watch_id != 0 && entry.ids.contains_key(&request.watch_id) {
        return Err(response::DUPLICATE_ID.to_owned());
    }
    if request.watch_id != 0 {
        return Ok((request.watch_id, range));
    }
    while entry.ids.contains_key(&entry.next_id) {
        entry.next_id += 1;
    }
    entry.next_id += 1;
    Ok((entry.next_id - 1, range))
}

/// Collects the event indexes from one watcher's (watcher, event index) pairs.
pub(super) fn indexes(run: &[(u32, u32)]) -> EventIndexes {
    match run {
        [(_, index)] => EventIndexes::One(*index),
        _ => EventIndexes::Several(run.iter().map(|(_, index)| *index).collect()),
    }
}
