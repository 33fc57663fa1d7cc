//! The state that the server holds for each watcher, kept small.

use bytes::Bytes;

use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::WatchCreateRequest;
use etcd_proto::etcdserverpb::watch_create_request::FilterType;
use etcd_proto::mvccpb::Event;
use etcd_proto::mvccpb::event::EventType;

/// The options of a watcher other than its key range.
#[derive(Clone, Copy, Debug)]
pub(super) struct WatchOptions {
    pub(super) prev_kv: bool,
    /// The start revision if it was the compacted one at the watcher's creation, or else zero. As
    /// in etcd its events have no previous values, whether or not those are deleted yet.
    pub(super) compacted_start: i64,
    pub(super) fragment: bool,
    pub(super) progress: bool,
    no_puts: bool,
    no_deletes: bool,
}

impl WatchOptions {
    pub(super) fn of(request: &WatchCreateRequest, compacted: i64) -> Self {
        let filters = |kind: FilterType| request.filters.contains(&(kind as i32));
        Self {
            prev_kv: request.prev_kv,
            compacted_start: if request.start_revision == compacted { compacted } else { 0 },
            fragment: request.fragment,
            progress: request.progress_notify,
            no_puts: filters(FilterType::Noput),
            no_deletes: filters(FilterType::Nodelete),
        }
    }

    /// Whether the events of a revision are sent with their previous values.
    pub(super) fn want_previous(self, revision: i64) -> bool {
        self.prev_kv && revision != self.compacted_start
    }

    /// The highest compaction that leaves all that is sent for a revision.
    pub(super) fn oldest_read(self, revision: i64) -> i64 {
        revision.saturating_sub(i64::from(self.want_previous(revision)))
    }

    pub(super) fn want(self, event: &Event) -> bool {
        self.want_change(event.r#type == EventType::Delete as i32)
    }

    pub(super) fn want_change(self, is_delete: bool) -> bool {
        if is_delete { !self.no_deletes } else { !self.no_puts }
    }
}

/// One watcher's entry in the table of all watchers.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) stream: u32,
    pub(super) id: i64,
    pub(super) range: KeyRange,
    pub(super) options: WatchOptions,
    /// Whether the watcher gets revisions as they are dispatched, rather than from catch-up.
    pub(super) synced: bool,
    /// Whether the watcher has had no event since its stream's last progress tick.
    pub(super) quiet: bool,
    /// The lowest revision that the watcher has not received.
    pub(super) next: i64,
    /// The number of the catch-up pass that is reading history for the watcher; zero for none.
    pub(super) round: u64,
    /// Whether it is unsynced because dispatch skipped revisions. In etcd it would be synced.
    pub(super) is_skipped: bool,
}

/// The range of a create request with copies of its keys; `None` if it can hold no key.
///
/// The copies matter: the request's keys are slices of a network buffer, which an idle watcher would
/// keep alive for as long as it watches.
pub(super) fn range_of(request: &WatchCreateRequest) -> Option<KeyRange> {
    let key = if request.key.is_empty() { b"\0" } else { request.key.as_ref() };
    let range =
        KeyRange::new(Bytes::copy_from_slice(key), Bytes::copy_from_slice(&request.range_end));
    match &range {
        KeyRange::Between(start, end) if start >= end => None,
        _ => Some(range),
    }
}

pub(super) fn range_bytes(range: &KeyRange) -> usize {
    match range {
        KeyRange::Single(key) | KeyRange::From(key) => key.len(),
        KeyRange::Between(start, end) => start.len() + end.len(),
    }
}
