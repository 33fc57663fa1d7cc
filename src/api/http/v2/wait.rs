//! v2 long polls (`wait=true`): the next change of a node or of its descendants.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures::stream;

use super::error::{Code, V2Error};
use super::event::{Event, IMPLIED, REFRESH, Stored};
use super::form::Form;
use super::metrics::CountedWatcher;
use super::path::{Path, is_hidden};
use super::store::Store;
use etcd_base::types::clock::unix_time;
use etcd_net::transport::{ClientIdentity, Departure, DisconnectGuard};
use etcd_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use etcd_proto::mvccpb;
use etcd_proto::mvccpb::event::EventType;
use etcd_state::Reader;
use etcd_state::v2::Numbering;
use etcd_watch::WatchStream;

struct Watched {
    path: Path,
    recursive: bool,
    numbering: Numbering,
}

/// A running v2 long poll. `found` holds events not yet sent, and `goes_on` is `stream=true`.
struct Poll {
    watched: Watched,
    stream: WatchStream,
    reader: Reader,
    found: VecDeque<Event>,
    goes_on: bool,
    is_done: bool,
    /// Detects an HTTP/1.1 client's disconnect, which would otherwise go unnoticed until the next
    /// event.
    _disconnect: Option<DisconnectGuard>,
    _counted: CountedWatcher,
}

/// Sends the headers at once and events in the body. Fails if `waitIndex` is older than the
/// retained history.
pub(super) fn wait(
    store: &Store,
    path: &Path,
    form: &Form,
    departure: Option<&Departure>,
    client: ClientIdentity,
) -> Result<Response, V2Error> {
    let backend = &store.backend;
    let compacted = backend.reader.compacted().max(backend.reader.v2_trimmed());
    let now = store.revision();
    let numbering = store.numbering();
    let index = form.wait_index;
    let from = if index > 0 { numbering.revision(index) } else { Some(now + 1) };
    let Some(from) = from.filter(|from| *from > compacted) else {
        let oldest = numbering.index(compacted).max(numbering.imported_index) + 1;
        let cause = format!("the requested history has been cleared [{oldest}/{index}]");
        return Err(V2Error::new(Code::EventsCleared, cause));
    };
    let mut stream = backend.watch_stream();
    stream.set_client(client);
    let (below, end) = path.below();
    let key = if path.is_root() { below } else { path.key() };
    stream.create(&WatchCreateRequest {
        key,
        range_end: if form.recursive || path.is_root() { end } else { Bytes::new() },
        start_revision: from,
        prev_kv: true,
        ..WatchCreateRequest::default()
    });
    let watched = Watched { path: path.clone(), recursive: form.recursive, numbering };
    let poll = Poll {
        watched,
        stream,
        reader: backend.reader.clone(),
        found: VecDeque::new(),
        goes_on: form.stream,
        is_done: false,
        _disconnect: departure.map(Departure::heed),
        _counted: store.stats.metrics.count_watcher(),
    };
    let mut response = Response::new(Body::from_stream(stream::unfold(poll, next)));
    store.describe(response.headers_mut(), now);
    Ok(response)
}

/// The next line of the response body; `None` ends it.
async fn next(mut poll: Poll) -> Option<(Result<Bytes, Infallible>, Poll)> {
    if poll.is_done {
        return None;
    }
    loop {
        if let Some(event) = poll.found.pop_front() {
            poll.is_done = !poll.goes_on;
            let line = serde_json::to_string(&event).unwrap_or_default() + "\n";
            return Some((Ok(Bytes::from(line)), poll));
        }
        let response = poll.stream.next().await.filter(|response| !response.canceled)?;
        // Events from trimmed v2 history may be missing, so end the response. The client's next
        // long poll gets `EventsCleared`.
        let oldest = response.events.first().and_then(|event| event.kv.as_ref());
        if oldest.is_some_and(|kv| kv.mod_revision <= poll.reader.v2_trimmed()) {
            return None;
        }
        poll.found.extend(poll.watched.events(&response));
    }
}

impl Watched {
    /// Converts a watch response to v2 events, one per revision. Implicitly created directories are
    /// omitted.
    fn events(&self, response: &WatchResponse) -> Vec<Event> {
        let mut events: Vec<(i64, usize, Event)> = Vec::new();
        for change in &response.events {
            let Some(revision) = change.kv.as_ref().map(|kv| kv.mod_revision) else { continue };
            let Some((depth, event)) = self.event(change) else { continue };
            match events.last_mut().filter(|(last, ..)| *last == revision) {
                // When a directory is deleted, only the topmost node is reported.
                Some((_, least, last)) if depth < *least => {
                    *least = depth;
                    *last = event;
                }
                Some(_) => {}
                None => events.push((revision, depth, event)),
            }
        }
        events.into_iter().map(|(_, _, event)| event).collect()
    }

    /// Converts one v3 event to a v2 event, with the depth of its node.
    fn event(&self, change: &mvccpb::Event) -> Option<(usize, Event)> {
        let kv = change.kv.as_ref()?;
        let path = Path::of_key(&kv.key)?;
        let names = path.from(&self.path)?;
        let is_shown =
            names.is_empty() || self.recursive && !names.iter().any(|name| is_hidden(name));
        if !is_shown {
            return None;
        }
        let stored = |kv| Stored::of(kv).map(|node| node.numbered(self.numbering));
        let before = change.prev_kv.as_ref().and_then(stored);
        let event = if change.r#type() == EventType::Delete {
            let before = before?;
            let ends = Duration::from_nanos(before.record.expires);
            let has_ended = !ends.is_zero() && ends <= unix_time();
            let action = if has_ended { "expire" } else { "delete" };
            let node = before.deleted(kv.mod_revision);
            let prev = before.to_node();
            Event { action: action.into(), node: Some(node), prev: Some(prev) }
        } else {
            let node = stored(kv)?;
            if [IMPLIED, REFRESH].contains(&node.record.action.as_str()) {
                return None;
            }
            let prev = before.map(|before| before.to_node());
            Event { action: node.record.action.clone(), node: Some(node.to_node()), prev }
        };
        Some((path.depth(), event))
    }
}
