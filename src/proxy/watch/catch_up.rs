//! Catch-up for a watcher that starts in the past, or reads too slowly to share its range's watch.
//! It gets an upstream watch of its own, paced by its client, until it reaches the shared events.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures::Stream;
use futures::stream::{AbortHandle, abortable, unfold};
use tokio::time::sleep;
use tonic::Status;

use super::entry::revision;
use super::group::WatchSpec;
use super::slots::{Slot, Slots};
use super::upstream_stream::{WatchStream, is_final};
use crate::metadata::Caller;
use crate::upstream::Upstream;
use etcd_proto::etcdserverpb::WatchResponse;

/// Concurrent catch-up watches for all clients. With full HTTP/2 windows they hold 1 GiB.
pub(super) const MAX_CATCH_UPS: usize = 1_024;
/// How long a catch-up watch may run before a waiting one preempts it: far longer than a member
/// takes to send the first old events.
const TIME_SLICE: Duration = Duration::from_secs(10);
/// How often a progress request checks whether the watcher has caught up.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Pause before a catch-up watch is retried, after an error or because too many are running.
const PAUSE: Duration = Duration::from_millis(250);

pub(crate) struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

struct CatchUp {
    upstream: Arc<Upstream>,
    slots: Arc<Slots<WatchStream>>,
    caller: Caller,
    spec: WatchSpec,
    /// The first revision whose events this catch-up watch has not received.
    next: i64,
    slot: Option<Slot<WatchStream>>,
    /// Until the Go etcd has confirmed a watch, it holds back the events, but not a progress response.
    is_confirmed: bool,
}

/// The cluster's responses to a watch that starts at revision `next`.
pub(super) fn watch_from(
    upstream: &Arc<Upstream>,
    slots: &Arc<Slots<WatchStream>>,
    caller: &Caller,
    spec: &WatchSpec,
    next: i64,
) -> (impl Stream<Item = Result<WatchResponse, Status>> + Send + use<>, AbortOnDrop) {
    let upstream = Arc::clone(upstream);
    let slots = Arc::clone(slots);
    let caller = caller.clone();
    let spec = spec.clone();
    let catch_up = CatchUp { upstream, slots, caller, spec, next, slot: None, is_confirmed: false };
    let received = unfold(Some(catch_up), |catch_up| async {
        let mut catch_up = catch_up?;
        let received = catch_up.next().await;
        let is_over = received.as_ref().map_or(true, |response| response.canceled);
        Some((received, (!is_over).then_some(catch_up)))
    });
    let (received, handle) = abortable(received);
    (received, AbortOnDrop(handle))
}

impl CatchUp {
    async fn next(&mut self) -> Result<WatchResponse, Status> {
        let mut time_slice = TIME_SLICE;
        loop {
            let slot = match &self.slot {
                Some(slot) => slot,
                None => self.slot.insert(self.open(time_slice).await?),
            };
            let request_progress = || slot.with(|stream| stream.request_progress());
            let received = tokio::select! {
                received = next_in(slot) => received,
                // This timer also notices a preemption of the catch-up watch, which wakes no task.
                () = sleep(PROGRESS_INTERVAL) => {
                    if self.is_confirmed {
                        request_progress();
                    }
                    continue;
                }
            };
            match received {
                Some(Ok(response)) if response.created && !response.canceled => {
                    self.is_confirmed = true;
                    request_progress();
                }
                Some(Ok(response)) => {
                    let reached = match response.events.last() {
                        Some(event) => revision(event),
                        None => response.header.as_ref().map_or(0, |header| header.revision),
                    };
                    self.next = self.next.max(reached + 1);
                    return Ok(response);
                }
                Some(Err(status)) if is_final(&status, &self.caller) => return Err(status),
                Some(Err(_)) | None => {
                    // Preempting a catch-up watch discards a half-received response, so on a slow
                    // link its next time slice must be longer.
                    time_slice *= if received.is_none() { 2 } else { 1 };
                    self.slot = None;
                    self.is_confirmed = false;
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// Waits for one of the limited slots for catch-up watches, and opens the upstream watch in it.
    async fn open(&self, time_slice: Duration) -> Result<Slot<WatchStream>, Status> {
        loop {
            if let Some(slot) = self.slots.take(Instant::now(), time_slice) {
                let stream = WatchStream::open(&self.upstream, &self.caller)?;
                stream.create(self.spec.request(0, self.next));
                slot.fill(stream);
                return Ok(slot);
            }
            // Poll for a catch-up slot: a queue could hand it to a watcher whose client does not
            // read.
            sleep(PAUSE).await;
        }
    }
}

/// The catch-up watch's next response, or `None` if another watcher has preempted it.
async fn next_in(slot: &Slot<WatchStream>) -> Option<Result<WatchResponse, Status>> {
    poll_fn(|context| {
        let polled = slot.with(|stream| pin!(stream.next()).poll(context));
        polled.map_or(Poll::Ready(None), |polled| polled.map(Some))
    })
    .await
}
