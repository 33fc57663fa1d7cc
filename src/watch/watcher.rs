//! The state that the server holds for each watcher, kept small.

use bytes::Bytes;

use crate::proto::etcdserverpb::WatchCreateRequest;
use crate::proto::etcdserverpb::watch_create_request::FilterType;
use crate::proto::mvccpb::Event;
use crate::proto::mvccpb::event::EventType;
use crate::types::range::KeyRange;

/// The options of a watcher other than its key range.
#[derive(Clone, Copy, Debug)]
pub(super) struct WatchOptions {
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
    pub(super) progress: bool,
    no_puts: bool,
    no_deletes: bool,
}

impl WatchOptions {
    pub(super) fn of(request: &WatchCreateRequest) -> Self {
        let filters = |kind: FilterType| request.filters.contains(&(kind as i32));
        Self {
            prev_kv: request.prev_kv,
            fragment: request.fragment,
            progress: request.progress_notify,
            no_puts: filters(FilterType::Noput),
            no_deletes: filters(FilterType::Nodelete),
        }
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
    /// Whether its stream has a large revision to send; catch-up passes over it until that is done.
    pub(super) has_transfer: bool,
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
