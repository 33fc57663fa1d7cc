//! `Election.Observe` and `Election.Leader`: the current leader of an election and its successors.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::{Stream, stream};
use tokio::task::spawn_blocking;
use tonic::Status;

use super::queue::{MAX_INLINE_KEYS, WAITER_BYTES, reading};
use crate::grpc::Shared;
use crate::grpc::call::WaitingCaller;
use crate::grpc::identity::LongLivedCaller;
use crate::{errors, header};
use etcd_base::types::range::KeyRange;
use etcd_net::transport::Charge;
use etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd_proto::etcdserverpb::watch_create_request::FilterType;
use etcd_proto::etcdserverpb::{RangeRequest, WatchCreateRequest};
use etcd_proto::mvccpb::event::EventType;
use etcd_proto::mvccpb::{Event, KeyValue};
use etcd_proto::v3electionpb::{LeaderRequest, LeaderResponse};
use etcd_state::lock_queue::{bounds, keys_of};
use etcd_state::{ReadError, Reader};
use etcd_watch::WatchStream;

/// The most bytes read from an old revision to find the election's leader at that time.
const MAX_HISTORY_BYTES: usize = 2 << 20;

/// The oldest key of a lock or election queue at revision `at` (default: current), and the revision
/// that was read. That is the current revision if `at` is compacted or too large to read.
pub(crate) async fn oldest(
    shared: &Shared,
    caller: &mut LongLivedCaller,
    queue: &KeyRange,
    at: Option<i64>,
) -> Result<(i64, Option<KeyValue>), Status> {
    let backend = &shared.backend;
    caller.admit(backend, reading(queue)).await?;
    let is_quick = !shared.reads_may_block(Instant::now());
    let found = if is_quick && backend.reader.count(queue) <= MAX_INLINE_KEYS {
        read_oldest(&backend.reader, queue, at)
    } else {
        let reader = backend.reader.clone();
        let queue = queue.clone();
        let read = spawn_blocking(move || read_oldest(&reader, &queue, at)).await;
        read.map_err(|error| errors::internal(&error))?
    };
    found.map_err(|error| errors::of_read(&error))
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
    match reader.range_within(&request, MAX_HISTORY_BYTES) {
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
            // The revision was compacted after the index scan; scan again.
            Err(ReadError::Compacted) => {}
            found => return Ok((revision, found?.kvs.into_iter().next())),
        }
    }
}

pub(crate) async fn observe(
    caller: WaitingCaller,
    request: LeaderRequest,
) -> Result<impl Stream<Item = Result<LeaderResponse, Status>> + Send + Unpin, Status> {
    let WaitingCaller { shared, credentials, account } = caller;
    let charge = account.charge(WAITER_BYTES).map_err(errors::memory_full)?;
    let current = shared.backend.linear.read_index().await.map_err(errors::of_linear);
    current.map_err(errors::of_recipe)?;
    let observer = Observer {
        shared,
        caller: LongLivedCaller::new(credentials),
        queue: keys_of(&request.name),
        watched: None,
        is_led: false,
        events: VecDeque::new(),
        last_sent: None,
        charge,
    };
    Ok(Box::pin(stream::try_unfold(observer, |mut observer| async move {
        let leader = observer.next().await.map_err(errors::of_recipe)?;
        Ok(Some((leader, observer)))
    })))
}

/// Watches the leader's key. When it is deleted, the successor is read at the revision of the
/// deletion, so that not even a short-lived leader is missed.
struct Observer {
    shared: Arc<Shared>,
    caller: LongLivedCaller,
    queue: KeyRange,
    /// A watch on the leader's key, or on the whole queue while there is no leader. `None` until
    /// the leader has been looked up.
    watched: Option<WatchStream>,
    is_led: bool,
    events: VecDeque<Event>,
    /// The leader key and mod revision last sent, so that none is sent twice after a compaction.
    last_sent: Option<(Bytes, i64)>,
    charge: Charge,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            let next = match (self.events.pop_front(), &mut self.watched) {
                (Some(event), _) => self.handle_event(event).await?,
                (None, None) => self.find_leader(None).await?,
                (None, Some(watched)) => {
                    let response = watched.next().await.ok_or_else(errors::stopped)?;
                    self.events = response.events.into();
                    if response.canceled {
                        // The revision was compacted, or the permission was revoked.
                        self.watched = None;
                    }
                    continue;
                }
            };
            let Some((revision, leader)) = next else { continue };
            let current = Some((leader.key.clone(), leader.mod_revision));
            if self.last_sent != current {
                self.last_sent = current;
                let header = header::at(&self.shared.backend, revision);
                return Ok(LeaderResponse { header, kv: Some(leader) });
            }
        }
    }

    /// Returns the leader and revision that follow from a watch event.
    async fn handle_event(&mut self, event: Event) -> Result<Option<(i64, KeyValue)>, Status> {
        let is_put = event.r#type() == EventType::Put;
        let Some(kv) = event.kv else { return Ok(None) };
        let revision = kv.mod_revision;
        if self.is_led && is_put {
            return Ok(Some((revision, kv)));
        }
        // Drop the buffered events: the next watch on the election's leader delivers them again.
        self.events.clear();
        self.find_leader(Some(revision)).await
    }

    /// Finds the leader and watches its key, or the whole queue if it is empty.
    async fn find_leader(&mut self, at: Option<i64>) -> Result<Option<(i64, KeyValue)>, Status> {
        let (revision, leader) = oldest(&self.shared, &mut self.caller, &self.queue, at).await?;
        let (range, ignored) = match &leader {
            Some(leader) => (&KeyRange::Single(leader.key.clone()), None),
            None => (&self.queue, Some(FilterType::Nodelete.into())),
        };
        let (key, range_end) = bounds(range);
        let mut watched = self.caller.watch_stream(&self.shared.backend);
        watched.create(&WatchCreateRequest {
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(range_end),
            start_revision: revision + 1,
            filters: ignored.into_iter().collect(),
            ..WatchCreateRequest::default()
        });
        self.charge.resize(WAITER_BYTES + watched.bytes()).map_err(errors::memory_full)?;
        self.watched = Some(watched);
        self.is_led = leader.is_some();
        Ok(leader.map(|leader| (revision, leader)))
    }
}
