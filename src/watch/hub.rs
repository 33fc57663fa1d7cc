//! The watch hub: follows committed revisions, owns the watcher table and runs catch-up.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::catchup::Round;
use super::event_source::{HistoryError, Source};
use super::held_history;
use super::history::{self, CatchUpGroup, Scan};
use super::lag::Watchers;
use super::large_revision::{Step, Transfer};
use super::limits::MEMORY_RETRY;
use super::metrics::Metrics;
use super::permissions::Grant;
use super::response;
use super::send_queue::{SendQueue, Totals};
use super::stream::{StreamOptions, WatchStream};
use super::watcher_table::{Store, WatcherTable};
use etcd_base::tasks::blocking::run_blocking;
use etcd_base::tasks::{Stage, Stop, Supervisor};
use etcd_base::telemetry::metrics::{IntCounter, Registry};
use etcd_net::transport::ClientIdentity;
use etcd_proto::etcdserverpb::WatchCreateRequest;
use etcd_state::Ranges;

/// Pause before retrying a failed history read for watchers. A broken store stops the member.
const RETRY: Duration = Duration::from_millis(500);

/// Max revisions dispatched to watchers before the watcher table's lock is released.
const STEP: usize = 256;

/// A transfer that needs its next page, the size of its fragments, the queue of its stream, and
/// where it goes back to.
type PageRequest = (Box<Transfer>, usize, Arc<SendQueue>, oneshot::Sender<(Box<Transfer>, Step)>);
pub(super) type PageReply = oneshot::Receiver<(Box<Transfer>, Step)>;

/// Fans the events of committed revisions out to watch streams. Clones share their state.
#[derive(Clone)]
pub struct Hub {
    inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) source: Arc<dyn Source>,
    /// The newest revision whose events are available. The store's revision may already be higher.
    published: watch::Receiver<i64>,
    pub(super) table: Mutex<WatcherTable>,
    totals: Arc<Totals>,
    /// Counts reads of events' previous values in the metrics of range requests.
    pub(super) ranges: Ranges,
    pub(super) events: IntCounter,
    /// Holds at most one request for each stream.
    pages: mpsc::UnboundedSender<PageRequest>,
    /// Notified when a watch stream opens while no other is open.
    opened: Notify,
    /// Notified when an unsynced watcher may have room in its send queue.
    catch_up: Notify,
}

impl Hub {
    /// Starts dispatching `source`'s events. At shutdown, watch streams drain their queues and end.
    pub fn start(source: impl Source, supervisor: &Supervisor, registry: &Registry) -> Self {
        let metrics = Metrics::new(registry);
        // Subscribe before reading the revision, so that no commit falls between the two.
        let published = source.published();
        let totals = Arc::new(Totals::new(metrics.pending.clone()));
        let ranges = metrics.ranges.clone();
        let events = metrics.events.clone();
        let (pages, requests) = mpsc::unbounded_channel();
        let table =
            Mutex::new(WatcherTable::new(*published.borrow(), metrics, source.auth_changes()));
        let source: Arc<dyn Source> = Arc::new(source);
        let (opened, catch_up) = Default::default();
        let inner =
            Inner { source, published, table, totals, ranges, events, pages, opened, catch_up };
        let inner = Arc::new(inner);
        let stop = supervisor.stop_token(Stage::Watching);
        let serving = supervisor.stop_token(Stage::Serving);
        supervisor.spawn("watch-fan-out", Stage::Watching, {
            let inner = Arc::clone(&inner);
            let stop = stop.clone();
            let published = inner.published.clone();
            async move { inner.follow(published, &stop, &serving).await }
        });
        supervisor.spawn("watch-large-revisions", Stage::Watching, {
            let inner = Arc::clone(&inner);
            let stop = stop.clone();
            async move { inner.run_transfers(requests, &stop).await }
        });
        supervisor.spawn_until_stop("watch-held-history", Stage::Watching, {
            let inner = Arc::clone(&inner);
            let (hold, compactions) = inner.source.hold();
            async move { held_history::follow(&inner, hold, compactions).await }
        });
        supervisor.spawn("watch-catch-up", Stage::Watching, {
            let inner = Arc::clone(&inner);
            async move { inner.run_catch_up(&stop).await }
        });
        Self { inner }
    }

    /// Counts the watchers, and lists up to `limit` of those that lag.
    pub fn watchers(&self, limit: usize) -> Watchers {
        self.inner.table.lock().report(limit)
    }

    /// The newest revision that every watcher of all keys has been sent; `None` if none is behind.
    pub fn sent_to_all(&self) -> Option<i64> {
        let compacted = self.inner.source.compacted();
        self.inner.table.lock().sent_to_all(compacted)
    }

    /// Opens a stream; dropping it cancels its watchers.
    pub fn stream(&self, options: StreamOptions) -> WatchStream {
        let send_queue = Arc::new(SendQueue::new(Arc::clone(&self.inner.totals)));
        let number = self.inner.open(Arc::clone(&send_queue));
        WatchStream::new(Arc::clone(&self.inner), number, send_queue, options)
    }
}

impl Inner {
    async fn follow(&self, mut published: watch::Receiver<i64>, stop: &Stop, serving: &Stop) {
        let mut open = true;
        let mut auth_changes = self.table.lock().auth_changes.clone();
        loop {
            // While no watch stream is open, do not wake up for each new revision: that would cost
            // more than the write itself.
            let has_streams = !self.table.lock().streams.is_empty();
            tokio::select! {
                () = stop.stopped() => break,
                () = serving.stopped(), if open => {
                    // End all watch streams, because their connections cannot shut down before they
                    // do.
                    open = false;
                    self.table.lock().stop();
                }
                () = self.opened.notified() => {}
                Ok(()) = auth_changes.changed() => self.table.lock().cancel_forbidden(&*self.source),
                changed = published.changed(), if has_streams => {
                    if changed.is_err() {
                        break;
                    }
                    published.borrow_and_update();
                    self.dispatch_pending();
                }
            }
        }
        self.table.lock().stop();
    }

    /// The newest committed revision, copied because borrowing the channel blocks its sender.
    fn published(&self) -> i64 {
        *self.published.borrow()
    }

    fn open(&self, send_queue: Arc<SendQueue>) -> Option<u32> {
        let mut table = self.table.lock();
        if table.streams.is_empty() {
            // Revisions were not followed while no watch stream was open; skip to the current one.
            table.skip_to(self.published());
            self.opened.notify_one();
        }
        table.open(send_queue)
    }

    /// Dispatches all committed revisions that are not dispatched yet, releasing the table lock
    /// between steps.
    fn dispatch_pending(&self) {
        let waiting = self.source.recent(self.table.lock().dispatched);
        let Some(batches) = waiting else {
            let mut table = self.table.lock();
            let published = self.published();
            table.cancel_forbidden(&*self.source);
            table.skip_to(published);
            self.catch_up.notify_one();
            return;
        };
        let mut refused = false;
        for step in batches.chunks(STEP) {
            let mut table = self.table.lock();
            table.cancel_forbidden(&*self.source);
            for batch in step {
                refused |= table.dispatch(batch);
            }
        }
        if refused {
            self.catch_up.notify_one();
        }
    }

    async fn run_catch_up(&self, stop: &Stop) {
        while stop.until(self.until_catch_up_is_due()).await.is_some() {
            while !stop.is_stopped() && self.catch_up_round().await {
                // Yield: catching up watchers may have kept this tokio worker for milliseconds.
                tokio::task::yield_now().await;
            }
        }
    }

    async fn until_catch_up_is_due(&self) {
        tokio::select! {
            biased;
            () = self.catch_up.notified() => {}
            () = tokio::time::sleep(MEMORY_RETRY), if self.totals.is_delayed() => {}
        }
        self.totals.clear_delayed();
    }

    /// Runs one catch-up round. Returns `false` if no unsynced watcher has room in its send queue.
    async fn catch_up_round(&self) -> bool {
        let mut round = self.table.lock().round(&*self.source);
        let group = loop {
            match round {
                Round::Idle => return false,
                Round::Done => return true,
                Round::Read(group) => break Arc::new(group),
                Round::Replay(replay) => {
                    tokio::task::yield_now().await;
                    round = self.table.lock().replay(replay);
                }
            }
        };
        match self.read_history(&group).await {
            Ok(scan) => self.table.lock().finish(&group, scan),
            // The next round cancels the watchers whose revision is compacted.
            Err(HistoryError::Compacted { .. }) => {}
            Err(HistoryError::Store(error)) => {
                tracing::error!(error, from = group.from, "cannot read history for watchers");
                tokio::time::sleep(RETRY).await;
            }
        }
        true
    }

    async fn read_history(&self, group: &Arc<CatchUpGroup>) -> Result<Scan, HistoryError> {
        let source = Arc::clone(&self.source);
        let group = Arc::clone(group);
        let read = run_blocking(move || history::read(&group, &*source));
        read.await.map_err(|error| HistoryError::Store(error.to_string()))?
    }

    /// Reads the pages of large revisions in the order of their requests. One at a time, because a
    /// large deletion reaches all streams at once, and they would take every blocking thread.
    async fn run_transfers(&self, mut requests: mpsc::UnboundedReceiver<PageRequest>, stop: &Stop) {
        loop {
            let request = stop.until(requests.recv()).await.flatten();
            let Some((mut transfer, fragment_bytes, queue, reply)) = request else { return };
            if queue.is_congested() {
                let _ = reply.send((transfer, Step::Delayed));
                continue;
            }
            let source = Arc::clone(&self.source);
            let read = run_blocking(move || {
                let step = transfer.step(&*source, fragment_bytes);
                // The stream may have been closed meanwhile.
                let _ = reply.send((transfer, step));
            });
            // A failure drops `reply`, which ends the stream.
            let _ = read.await;
        }
    }

    /// Requests the next page of a large revision.
    pub(super) fn read_page(
        &self,
        transfer: Box<Transfer>,
        fragment_bytes: usize,
        queue: &Arc<SendQueue>,
    ) -> PageReply {
        let (reply, receiver) = oneshot::channel();
        // After the hub has stopped, the request is dropped and the receiver reports that.
        let _ = self.pages.send((transfer, fragment_bytes, Arc::clone(queue), reply));
        receiver
    }

    pub(super) fn end_transfer(&self, transfer: &Transfer, is_sent: bool) {
        self.table.lock().end_transfer(&transfer.of, is_sent);
        self.catch_up.notify_one();
    }

    pub(super) fn create(&self, stream: u32, request: &WatchCreateRequest) {
        if request.start_revision > 0 {
            // Dispatch the committed revisions first, so that the new watcher gets all of them in
            // one catch-up response.
            self.dispatch_pending();
        }
        let mut table = self.table.lock();
        if table.refuse_forbidden(stream, request, &*self.source) {
            return;
        }
        if table.create(stream, request, self.store()) {
            self.catch_up.notify_one();
        }
    }

    pub(super) fn set_client(&self, stream: u32, client: ClientIdentity) {
        if let Some(entry) = self.table.lock().streams.get_mut(stream) {
            entry.client = client;
        }
    }

    pub(super) fn set_user(&self, stream: u32, user: Option<Arc<str>>) {
        if let Some(entry) = self.table.lock().streams.get_mut(stream)
            && entry.grant.as_ref().is_none_or(|grant| grant.user != user)
        {
            entry.grant = Some(Grant::of(user));
        }
    }

    pub(super) fn cancel(&self, stream: u32, id: i64) {
        let mut table = self.table.lock();
        table.cancel(stream, response::canceled(self.source.revision(), id));
    }

    pub(super) fn bytes(&self, stream: u32) -> usize {
        self.table.lock().bytes(stream)
    }

    pub(super) fn progress(&self, stream: u32) {
        // Dispatch pending events first: a client that requests watch progress right after its
        // write expects that revision.
        self.dispatch_pending();
        self.table.lock().progress(stream);
    }

    pub(super) fn tick(&self, stream: u32) {
        self.table.lock().tick(stream);
    }

    pub(super) fn close(&self, stream: u32) {
        self.table.lock().close(stream);
    }

    pub(super) fn room(&self) {
        self.catch_up.notify_one();
    }

    fn store(&self) -> Store {
        Store { revision: self.source.revision(), compacted: self.source.compacted() }
    }
}
