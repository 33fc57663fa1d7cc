//! A watcher that its group cannot serve, because it begins in the past or reads too slowly: it has a watch of its
//! own at the cluster, which goes as fast as its client reads, until it has come to where the group is.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::Stream;
use futures::stream::{AbortHandle, abortable, unfold};
use tokio::time::sleep;
use tonic::Status;

use super::entry::revision;
use super::group::WatchSpec;
use super::places::{Place, Places};
use super::upstream_stream::{WatchStream, is_final};
use crate::proto::etcdserverpb::WatchResponse;
use crate::proxy::metadata::Caller;
use crate::proxy::upstream::Upstream;
use crate::types::clock::Clock;

/// Watches of this kind at a time, for all clients. With their windows full they hold 1 GiB.
pub(super) const MAX_CATCH_UPS: usize = 1_024;
/// How long one of them keeps its place while others wait: far longer than a member takes to begin with old events.
const TURN: Duration = Duration::from_secs(10);
/// How often a progress request asks the cluster whether the watcher has caught up.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// The pause before the cluster, or a place, is tried again.
const PAUSE: Duration = Duration::from_millis(250);

/// Ends the watch when dropped.
pub(in crate::proxy) struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

struct CatchUp {
    upstream: Arc<Upstream>,
    places: Arc<Places<WatchStream>>,
    caller: Caller,
    spec: WatchSpec,
    /// The first revision whose events were not received.
    next: i64,
    place: Option<Place<WatchStream>>,
}

/// Responses of the cluster to a watch from revision `next` on.
pub(super) fn watch_from(
    upstream: &Arc<Upstream>,
    places: &Arc<Places<WatchStream>>,
    caller: &Caller,
    spec: &WatchSpec,
    next: i64,
) -> (impl Stream<Item = Result<WatchResponse, Status>> + Send + use<>, AbortOnDrop) {
    let (upstream, places) = (Arc::clone(upstream), Arc::clone(places));
    let (caller, spec) = (caller.clone(), spec.clone());
    let catch_up = CatchUp { upstream, places, caller, spec, next, place: None };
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
        let mut turn = TURN;
        loop {
            let place = match &self.place {
                Some(place) => place,
                None => self.place.insert(self.open(turn).await?),
            };
            let ask_progress = || place.with(|stream| stream.ask_progress());
            let received = tokio::select! {
                received = next_in(place) => received,
                // This also finds that the place was lost, which wakes nobody.
                () = sleep(PROGRESS_INTERVAL) => {
                    ask_progress();
                    continue;
                }
            };
            match received {
                Some(Ok(response)) if response.created && !response.canceled => {
                    ask_progress();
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
                    // Half a response is lost with its place: on a slow line the next turn has to be longer.
                    turn *= if received.is_none() { 2 } else { 1 };
                    self.place = None;
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// Waits for a place, and begins the watch in it.
    async fn open(&self, turn: Duration) -> Result<Place<WatchStream>, Status> {
        loop {
            if let Some(place) = self.places.take(Clock.now(), turn) {
                let stream = WatchStream::open(&self.upstream, &self.caller)?;
                stream.create(self.spec.request(0, self.next));
                place.fill(stream);
                return Ok(place);
            }
            // Not in a queue: the turn could come to one whose client does not read.
            sleep(PAUSE).await;
        }
    }
}

/// The next response, unless the place was lost.
async fn next_in(place: &Place<WatchStream>) -> Option<Result<WatchResponse, Status>> {
    poll_fn(|context| {
        let polled = place.with(|stream| pin!(stream.next()).poll(context));
        polled.map_or(Poll::Ready(None), |polled| polled.map(Some))
    })
    .await
}
