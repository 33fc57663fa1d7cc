//! Builds watch responses. Headers carry only the revision; the API layer adds member and cluster
//! IDs.

use std::collections::VecDeque;

use prost::Message;

use super::event_source::Source;
use super::limits::REPLAYED_BYTES;
use super::send_queue::{Item, Part, kv_bytes};
use super::watcher::WatchOptions;
use etcd_proto::etcdserverpb::{ResponseHeader, WatchResponse};
use etcd_proto::mvccpb::Event;
use etcd_state::Ranges;

/// etcd's cancel reason for a range that can hold no key.
pub(super) const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
/// etcd's cancel reason for a watch ID that is in use.
pub(super) const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
/// etcd's cancel reason for a range that the user may not read.
pub(super) const PERMISSION_DENIED: &str =
    "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
/// The watch ID of a response that is for no watcher, or for all watchers of a stream.
pub(super) const ALL_WATCHERS: i64 = -1;

fn response(revision: i64, watch_id: i64) -> WatchResponse {
    let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
    WatchResponse { header, watch_id, ..WatchResponse::default() }
}

pub(super) fn created(revision: i64, id: i64) -> WatchResponse {
    WatchResponse { created: true, ..response(revision, id) }
}

pub(super) fn refused(revision: i64, reason: String) -> WatchResponse {
    let refused = response(revision, ALL_WATCHERS);
    WatchResponse { created: true, canceled: true, cancel_reason: reason, ..refused }
}

pub(super) fn canceled(revision: i64, id: i64) -> WatchResponse {
    WatchResponse { canceled: true, ..response(revision, id) }
}

pub(super) fn forbidden(revision: i64, id: i64) -> WatchResponse {
    WatchResponse { cancel_reason: PERMISSION_DENIED.to_owned(), ..canceled(revision, id) }
}

/// Whether a response ends or refuses a watcher for lack of permission.
pub fn is_forbidden(response: &WatchResponse) -> bool {
    response.canceled && response.cancel_reason == PERMISSION_DENIED
}

/// The cancellation of a compacted watcher. As in etcd, its header revision is zero.
pub(super) fn compacted(id: i64, compact_revision: i64) -> WatchResponse {
    WatchResponse { canceled: true, compact_revision, ..response(0, id) }
}

pub(super) fn progress(revision: i64, id: i64) -> WatchResponse {
    response(revision, id)
}

/// Turns a queued item into responses, split into fragments below `fragment_bytes` if the watcher
/// wants that. If previous values make the item too large, also returns its remainder, to be sent
/// next. Events from stored history, which are never decoded, are all remainder.
pub(super) fn write(
    item: Item,
    source: &dyn Source,
    ranges: &Ranges,
    fragment_bytes: usize,
) -> (VecDeque<WatchResponse>, Option<Item>) {
    let (id, options, revision, parts) = match item {
        Item::Control(response) => return (VecDeque::from([*response]), None),
        Item::Stored { .. } | Item::Large(_) => return (VecDeque::new(), Some(item)),
        Item::Synced { id, options, part } => {
            (id, options, part.revision.batch.revision, vec![part])
        }
        Item::Replay { id, options, revision, parts } => (id, options, revision, parts),
    };
    let mut found = Vec::new();
    let mut bytes = 0;
    let mut looked_up = 0;
    let mut parts = parts.into_iter();
    while bytes < REPLAYED_BYTES
        && let Some(part) = parts.next()
    {
        let before = found.len();
        found.extend(events(&part, options, source));
        if options.prev_kv {
            let previous = found.iter().skip(before).filter_map(|event| event.prev_kv.as_ref());
            let read = previous.inspect(|_| looked_up += 1);
            bytes += read.map(kv_bytes).sum::<usize>();
        }
    }
    if looked_up > 0 {
        ranges.add(looked_up);
    }
    let parts: Vec<Part> = parts.collect();
    let rest = (!parts.is_empty()).then_some(Item::Replay { id, options, revision, parts });
    let whole = WatchResponse { events: found, ..response(revision, id) };
    let fragments =
        if options.fragment { split(whole, fragment_bytes) } else { VecDeque::from([whole]) };
    (fragments, rest)
}

fn events<'a>(
    part: &'a Part,
    options: WatchOptions,
    source: &'a dyn Source,
) -> impl Iterator<Item = Event> + 'a {
    let prev_kv = options.want_previous(part.revision.batch.revision);
    part.events().map(move |(index, event)| Event {
        r#type: event.r#type,
        kv: event.kv.clone(),
        prev_kv: if prev_kv { part.revision.previous(index, source) } else { None },
    })
}

/// Splits a response into fragments below `limit` bytes. A single event is never split.
pub(super) fn split(whole: WatchResponse, limit: usize) -> VecDeque<WatchResponse> {
    if whole.events.len() < 2 || whole.encoded_len() < limit {
        return VecDeque::from([whole]);
    }
    let frame = WatchResponse { events: Vec::new(), fragment: true, ..whole };
    let base = frame.encoded_len();
    let mut fragments = VecDeque::from([frame.clone()]);
    let mut size = base;
    for event in whole.events {
        let length = event.encoded_len();
        // Each event adds a protobuf tag byte and a length prefix.
        let added = 1 + prost::length_delimiter_len(length) + length;
        if fragments.back().is_some_and(|fragment| !fragment.events.is_empty())
            && size + added >= limit
        {
            fragments.push_back(frame.clone());
            size = base;
        }
        size += added;
        if let Some(fragment) = fragments.back_mut() {
            fragment.events.push(event);
        }
    }
    if let Some(last) = fragments.back_mut() {
        last.fragment = false;
    }
    fragments
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_proto::mvccpb::KeyValue;

    fn with_events(values: &[usize]) -> WatchResponse {
        let event = |size: &usize| Event {
            kv: Some(KeyValue { value: vec![0; *size].into(), ..KeyValue::default() }),
            ..Event::default()
        };
        WatchResponse { events: values.iter().map(event).collect(), ..response(9, 3) }
    }

    fn shape(fragments: &VecDeque<WatchResponse>) -> Vec<(usize, bool)> {
        fragments.iter().map(|fragment| (fragment.events.len(), fragment.fragment)).collect()
    }

    #[test]
    fn fragments_stay_below_the_limit_and_all_but_the_last_are_marked() {
        let fragments = split(with_events(&[400, 400, 400, 400, 400, 400]), 1_000);
        assert_eq!(shape(&fragments), [(2, true), (2, true), (2, false)]);
        assert!(
            fragments
                .iter()
                .all(|fragment| fragment.watch_id == 3 && fragment.encoded_len() < 1_000)
        );
    }

    #[test]
    fn an_event_larger_than_the_limit_travels_alone() {
        assert_eq!(shape(&split(with_events(&[2_000]), 1_000)), [(1, false)]);
        let fragments = split(with_events(&[10, 2_000, 10]), 1_000);
        assert_eq!(shape(&fragments), [(1, true), (1, true), (1, false)]);
    }

    #[test]
    fn small_responses_stay_whole() {
        assert_eq!(shape(&split(with_events(&[10, 10]), 1_000)), [(2, false)]);
    }
}
