//! Who leads an election, and each leader after that.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, stream};
use tokio::task::spawn_blocking;
use tonic::Status;

use super::Shared;
use super::call::Patient;
use super::identity::Lasting;
use super::queue::{FEW, WAITER_BYTES, reading, watch};
use crate::api::{header, status};
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::watch_create_request::FilterType;
use crate::proto::etcdserverpb::{RangeRequest, WatchCreateRequest};
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::proto::v3electionpb::{LeaderRequest, LeaderResponse};
use crate::state::lock_queue::{bounds, keys_of};
use crate::state::{ReadError, Reader};
use crate::transport::Charge;
use crate::types::range::KeyRange;
use crate::watch::WatchStream;

/// Bytes of an election of the past that are read to find out who led it.
const MOST_BYTES: usize = 2 << 20;

/// The oldest key of a queue at a revision, or in the newest state; and the revision it was found at, which is
/// a newer one if the history is gone or large.
pub(super) async fn oldest(
    shared: &Shared,
    caller: &mut Lasting,
    queue: &KeyRange,
    at: Option<i64>,
) -> Result<(i64, Option<KeyValue>), Status> {
    let backend = &shared.backend;
    caller.admit(backend, reading(queue)).await?;
    let is_quick = !shared.read_latency.is_slow(shared.clock.now());
    let found = if is_quick && backend.reader.count(queue) <= FEW {
        read_oldest(&backend.reader, queue, at)
    } else {
        let (reader, queue) = (backend.reader.clone(), queue.clone());
        let read = spawn_blocking(move || read_oldest(&reader, &queue, at)).await;
        read.map_err(|error| status::internal(&error))?
    };
    found.map_err(|error| status::of_read(&error))
}

fn read_oldest(
    reader: &Reader,
    queue: &KeyRange,
    at: Option<i64>,
) -> Result<(i64, Option<KeyValue>), ReadError> {
    let newest = read_newest(reader, queue)?;
    let Some(revision) = at.filter(|at| *at < newest.0) else { return Ok(newest) };
    let (key, range_end) = bounds(queue);
    let request = RangeRequest {
        key: Bytes::copy_from_slice(key),
        range_end: Bytes::copy_from_slice(range_end),
        revision,
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..RangeRequest::default()
    };
    match reader.range_within(&request, MOST_BYTES) {
        Err(ReadError::Compacted | ReadError::TooLarge(_)) => Ok(newest),
        found => Ok((revision, found?.kvs.into_iter().next())),
    }
}

fn read_newest(reader: &Reader, queue: &KeyRange) -> Result<(i64, Option<KeyValue>), ReadError> {
    loop {
        let mut oldest: Option<(i64, Bytes)> = None;
        let revision = reader.created(queue, |key, created, _| {
            if oldest.as_ref().is_none_or(|(first, _)| created < *first) {
                oldest = Some((created, Bytes::copy_from_slice(key)));
            }
        });
        let Some((_, key)) = oldest else { return Ok((revision, None)) };
        match reader.range(&RangeRequest { key, revision, ..RangeRequest::default() }) {
            // It was compacted since the look at the keys.
            Err(ReadError::Compacted) => {}
            found => return Ok((revision, found?.kvs.into_iter().next())),
        }
    }
}

pub(super) async fn observe(
    caller: Patient,
    request: LeaderRequest,
) -> Result<impl Stream<Item = Result<LeaderResponse, Status>> + Send + Unpin, Status> {
    let Patient { shared, credentials, account } = caller;
    let charge = account.charge(WAITER_BYTES).map_err(status::memory_full)?;
    let current = shared.backend.linear.read_index().await.map_err(status::of_linear);
    current.map_err(status::of_recipe)?;
    let observer = Observer {
        shared,
        caller: Lasting::new(credentials),
        queue: keys_of(&request.name),
        watched: None,
        is_led: false,
        events: VecDeque::new(),
        told: None,
        charge,
    };
    Ok(Box::pin(stream::try_unfold(observer, |mut observer| async move {
        let leader = observer.next().await.map_err(status::of_recipe)?;
        Ok(Some((leader, observer)))
    })))
}

/// Follows the key of the leader. When that is deleted, the history has the leaders from that revision on, so that
/// no leader is missed, however short its time.
struct Observer {
    shared: Arc<Shared>,
    caller: Lasting,
    queue: KeyRange,
    /// Events of the leader's key; of all keys while there is no leader. `None` if it must be found out who leads.
    watched: Option<WatchStream>,
    is_led: bool,
    events: VecDeque<Event>,
    /// The key that the client was last sent and the revision of its value: after a compaction it may still lead.
    told: Option<(Bytes, i64)>,
    charge: Charge,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            let next = match (self.events.pop_front(), &mut self.watched) {
                (Some(event), _) => self.take_in(event).await?,
                (None, None) => self.look(None).await?,
                (None, Some(watched)) => {
                    let answer = watched.next().await.ok_or_else(status::stopped)?;
                    self.events = answer.events.into();
                    if answer.canceled {
                        // Its revision is compacted.
                        self.watched = None;
                    }
                    continue;
                }
            };
            let Some((revision, leader)) = next else { continue };
            let telling = Some((leader.key.clone(), leader.mod_revision));
            if self.told != telling {
                self.told = telling;
                let header = header::at(&self.shared.backend, revision);
                return Ok(LeaderResponse { header, kv: Some(leader) });
            }
        }
    }

    /// What an event says of the leader.
    async fn take_in(&mut self, event: Event) -> Result<Option<(i64, KeyValue)>, Status> {
        let is_put = event.r#type() == EventType::Put;
        let Some(kv) = event.kv else { return Ok(None) };
        let revision = kv.mod_revision;
        if self.is_led && is_put {
            return Ok(Some((revision, kv)));
        }
        // The next watcher sends what follows.
        self.events.clear();
        self.look(Some(revision)).await
    }

    /// Finds out who leads, and watches that key; or all keys if there are none.
    async fn look(&mut self, at: Option<i64>) -> Result<Option<(i64, KeyValue)>, Status> {
        let (revision, leader) = oldest(&self.shared, &mut self.caller, &self.queue, at).await?;
        let (range, ignored) = match &leader {
            Some(leader) => (&KeyRange::Single(leader.key.clone()), None),
            None => (&self.queue, Some(FilterType::Nodelete.into())),
        };
        let (key, range_end) = bounds(range);
        let mut watched = watch(&self.shared);
        watched.create(&WatchCreateRequest {
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(range_end),
            start_revision: revision + 1,
            filters: ignored.into_iter().collect(),
            ..WatchCreateRequest::default()
        });
        self.charge.resize(WAITER_BYTES + watched.bytes()).map_err(status::memory_full)?;
        self.watched = Some(watched);
        self.is_led = leader.is_some();
        Ok(leader.map(|leader| (revision, leader)))
    }
}
