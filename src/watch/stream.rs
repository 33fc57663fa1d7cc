//! One watch stream: requests in, responses out, polled by its connection.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use prost::Message;
use tokio::time::{Sleep, sleep};

use super::encoded::{Output, take_fragments};
use super::hub::{Inner, PageReply};
use super::large_revision::{Failure, Step, Transfer};
use super::limits::{MEMORY_RETRY, WATCHER_BYTES};
use super::response;
use super::send_queue::{Item, SendQueue, Taken};
use etcd_net::transport::{Account, ClientIdentity};
use etcd_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

/// Server settings for watch streams.
#[derive(Clone, Copy, Debug)]
pub struct StreamOptions {
    /// Size in bytes at which a response is split, for watchers that requested fragments.
    pub fragment_bytes: usize,
    /// Interval between progress notifications. Up to 10 % of jitter is added, so that streams do
    /// not tick together.
    pub progress_interval: Duration,
}

/// The server's end of a watch stream.
pub struct WatchStream {
    hub: Arc<Inner>,
    number: Option<u32>,
    send_queue: Arc<SendQueue>,
    options: StreamOptions,
    pending: VecDeque<WatchResponse>,
    /// The unsent rest of an event batch too large for one response; it follows `pending`.
    rest: Option<Item>,
    history: History,
    /// Timer for progress notifications, started by the first watcher that requests them.
    ticker: Option<Pin<Box<Sleep>>>,
}

/// Events from stored history that a stream is sending. Nothing else is sent meanwhile.
#[derive(Default)]
struct History {
    outputs: VecDeque<Output>,
    /// A large revision between two pages. The next is requested once `outputs` have been taken.
    transfer: Option<Box<Transfer>>,
    reading: Option<PageReply>,
    /// The wait after [`Step::Delayed`].
    delay: Option<Pin<Box<Sleep>>>,
    /// The response that [`WatchStream::poll_next`] is putting together, and its missing bytes.
    joined: Option<Box<(WatchResponse, usize)>>,
}

impl WatchStream {
    pub(super) fn new(
        hub: Arc<Inner>,
        number: Option<u32>,
        send_queue: Arc<SendQueue>,
        options: StreamOptions,
    ) -> Self {
        Self {
            hub,
            number,
            send_queue,
            options,
            pending: VecDeque::new(),
            rest: None,
            history: History::default(),
            ticker: None,
        }
    }

    /// Names the client for [`super::Hub::watchers`].
    pub fn set_client(&mut self, client: ClientIdentity) {
        if let Some(number) = self.number {
            self.hub.set_client(number, client);
        }
    }

    /// Names the memory from which responses are sent, so that none is read while that is used up.
    pub fn set_account(&self, account: Account) {
        self.send_queue.set_account(account);
    }

    /// Makes each watcher end once `user` may no longer read its range. For `None`, that is when
    /// authentication is enabled. Without this call, no permissions apply to the stream.
    pub fn set_user(&mut self, user: Option<Arc<str>>) {
        if let Some(number) = self.number {
            self.hub.set_user(number, user);
        }
    }

    /// Whether the watch stream accepts more requests; if not, its responses must be read first.
    pub fn is_open_for_requests(&self) -> bool {
        self.send_queue.is_short()
    }

    /// Creates a watcher. The result, also a rejection, is delivered as a response on the stream.
    pub fn create(&mut self, request: &WatchCreateRequest) {
        let Some(number) = self.number else { return };
        self.hub.create(number, request);
        if request.progress_notify && self.ticker.is_none() {
            self.ticker = Some(Box::pin(sleep(self.interval())));
        }
    }

    /// Memory that this stream's watchers use, in bytes.
    pub fn bytes(&self) -> usize {
        self.number.map_or(0, |number| self.hub.bytes(number))
    }

    /// The memory in bytes that the watcher created by `request` would use.
    pub fn cost(request: &WatchCreateRequest) -> usize {
        WATCHER_BYTES + request.key.len().max(1) + request.range_end.len()
    }

    /// Rejects a request to create a watcher with `reason`, such as a missing permission.
    pub fn refuse(&mut self, reason: String) {
        self.send_queue.push_control(response::refused(self.hub.source.revision(), reason));
    }

    /// Cancels a watcher; an unknown id is ignored.
    pub fn cancel(&mut self, watch_id: i64) {
        if let Some(number) = self.number {
            self.hub.cancel(number, watch_id);
        }
    }

    /// Requests a progress response, which is sent only if all watchers of the stream are synced.
    pub fn request_progress(&mut self) {
        if let Some(number) = self.number {
            self.hub.progress(number);
        }
    }

    /// The next response as a whole, whatever its size; `None` once the stream has ended.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<WatchResponse>> {
        loop {
            let Some(Ok(output)) = ready!(self.poll_output(context)) else {
                return Poll::Ready(None);
            };
            let (mut response, events, rest) = match (output, self.history.joined.take()) {
                (Output::Response(response), _) => return Poll::Ready(Some(response)),
                (Output::Encoded { response, events, rest }, _) => (response, events, rest),
                (Output::More(events), joined) => {
                    let (response, missing) = *joined.unwrap_or_default();
                    let rest = missing.saturating_sub(events.len());
                    (response, events, rest)
                }
            };
            if let Err(error) = response.merge(events) {
                tracing::error!(%error, "cannot read history for watchers");
                return Poll::Ready(None);
            }
            if rest == 0 {
                return Poll::Ready(Some(response));
            }
            self.history.joined = Some(Box::new((response, rest)));
        }
    }

    /// The next response or chunk of one, `None` once the server stops. A header carries only the
    /// revision.
    pub fn poll_output(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Output, Failure>>> {
        loop {
            if let Some(response) = self.pending.pop_front() {
                return Poll::Ready(Some(Ok(Output::Response(response))));
            }
            if let Some(output) = self.history.outputs.pop_front() {
                return Poll::Ready(Some(Ok(output)));
            }
            if let Some(delay) = &mut self.history.delay {
                ready!(delay.as_mut().poll(context));
                self.history.delay = None;
            }
            if let Some(transfer) = self.history.transfer.take() {
                let limit = self.options.fragment_bytes;
                self.history.reading = Some(self.hub.read_page(transfer, limit, &self.send_queue));
            }
            if let Some(reading) = &mut self.history.reading {
                let read = ready!(Pin::new(reading).poll(context));
                self.history.reading = None;
                let Ok((transfer, step)) = read else { return Poll::Ready(None) };
                self.accept(transfer, step)?;
                continue;
            }
            if let Some(item) = self.rest.take() {
                self.write(item);
                continue;
            }
            match self.send_queue.take() {
                Taken::Item(item, room) => {
                    if room {
                        self.hub.room();
                    }
                    self.write(item);
                }
                Taken::Closed => return Poll::Ready(None),
                Taken::Empty(room) => {
                    if room {
                        self.hub.room();
                    }
                    self.send_queue.reader().register(context.waker());
                    // Check again: an item may have been queued before the waker was registered.
                    if !self.send_queue.is_empty() {
                        continue;
                    }
                    if self.poll_tick(context).is_pending() {
                        return Poll::Pending;
                    }
                }
            }
        }
    }

    /// Takes over a page of a large revision.
    fn accept(&mut self, transfer: Box<Transfer>, step: Step) -> Result<(), Failure> {
        let outputs = match step {
            Step::Next(outputs) => {
                self.history.transfer = Some(transfer);
                outputs
            }
            Step::Delayed => {
                self.history.transfer = Some(transfer);
                // Random, so that the streams do not return together.
                self.history.delay = Some(Box::pin(sleep(MEMORY_RETRY.mul_f64(fastrand::f64()))));
                Vec::new()
            }
            Step::Last(outputs) => {
                self.hub.events.inc_by(transfer.counts.0);
                self.hub.ranges.add(transfer.counts.1);
                self.hub.end_transfer(&transfer, true);
                outputs
            }
            // Catch-up cancels the watcher if the revision is compacted, and otherwise tries again.
            Step::Unreadable => {
                self.hub.end_transfer(&transfer, false);
                Vec::new()
            }
            Step::Failed(failure) => return Err(failure),
        };
        self.history.outputs = outputs.into();
        Ok(())
    }

    fn write(&mut self, item: Item) {
        let limit = self.options.fragment_bytes;
        let Inner { source, ranges, .. } = &*self.hub;
        match item {
            Item::Large(large) => self.history.transfer = Some(Box::new(Transfer::new(*large))),
            Item::Stored { id, options, revision, events } => {
                ranges.add(events.previous as u64);
                let response = response::progress(revision, id);
                let mut events = events.bytes;
                if options.fragment {
                    self.history.outputs.extend(take_fragments(&response, &mut events, limit));
                }
                self.history.outputs.push_back(Output::Encoded { response, events, rest: 0 });
            }
            item => (self.pending, self.rest) = response::write(item, &**source, ranges, limit),
        }
    }

    /// As [`Self::poll_next`], for callers that can wait.
    pub async fn next(&mut self) -> Option<WatchResponse> {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_tick(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let interval = self.interval();
        let Some(ticker) = self.ticker.as_mut() else { return Poll::Pending };
        ready!(ticker.as_mut().poll(context));
        ticker.set(sleep(interval));
        if let Some(number) = self.number {
            self.hub.tick(number);
        }
        Poll::Ready(())
    }

    fn interval(&self) -> Duration {
        let interval = self.options.progress_interval;
        interval + interval.mul_f64(fastrand::f64() / 10.0)
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.hub.close(number);
        }
    }
}
