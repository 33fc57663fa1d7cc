//! Long polls: the next change of a node, or of everything below it.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures::stream;

use super::event::{Event, IMPLIED, REFRESH, Stored};
use super::fault::{Code, Fault};
use super::form::Form;
use super::path::{Path, is_hidden};
use super::store::Store;
use crate::proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use crate::proto::mvccpb;
use crate::proto::mvccpb::event::EventType;
use crate::state::Reader;
use crate::state::v2::Numbering;
use crate::transport::{Departure, DisconnectGuard};
use crate::types::clock::Clock;
use crate::watch::{StreamOptions, WatchStream};

/// What a poll is about.
struct Watched {
    path: Path,
    recursive: bool,
    numbering: Numbering,
}

/// A poll under way: the watcher, what it has found and not told yet, and whether it goes on after that.
struct Poll {
    watched: Watched,
    stream: WatchStream,
    reader: Reader,
    found: VecDeque<Event>,
    goes_on: bool,
    is_done: bool,
    /// Over HTTP/1.1 a client that leaves would not be noticed before something happens.
    _heeded: Option<DisconnectGuard>,
    _counted: Arc<()>,
}

/// Answers at once, and tells in the body what happens.
///
/// # Errors
/// What happened since the index that is asked for is not known any more.
pub(super) fn wait(
    store: &Store,
    path: &Path,
    form: &Form,
    departure: Option<&Departure>,
) -> Result<Response, Fault> {
    let backend = &store.backend;
    let compacted = backend.reader.compacted().max(backend.reader.v2_trimmed());
    let (now, numbering, index) = (store.revision(), store.numbering(), form.wait_index);
    let from = if index > 0 { numbering.revision(index) } else { Some(now + 1) };
    let Some(from) = from.filter(|from| *from > compacted) else {
        let oldest = numbering.index(compacted).max(numbering.imported_index) + 1;
        let cause = format!("the requested history has been cleared [{oldest}/{index}]");
        return Err(Fault::new(Code::EventsCleared, cause));
    };
    let mut stream = backend.hub.stream(StreamOptions {
        fragment_bytes: backend.limits.max_message_bytes(),
        progress_interval: backend.limits.watch_progress_interval,
    });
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
        _heeded: departure.map(Departure::heed),
        _counted: Arc::clone(&store.stats.polls),
    };
    let mut response = Response::new(Body::from_stream(stream::unfold(poll, next)));
    store.describe(response.headers_mut(), now);
    Ok(response)
}

/// The next line of the answer; `None` ends it.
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
        // Behind a trim events may be missing. The client polls again, and learns that its index is cleared.
        let oldest = response.events.first().and_then(|event| event.kv.as_ref());
        if oldest.is_some_and(|kv| kv.mod_revision <= poll.reader.v2_trimmed()) {
            return None;
        }
        poll.found.extend(poll.watched.told(&response));
    }
}

impl Watched {
    /// What happened, an event for each revision: directories that were made on the way are not told of.
    fn told(&self, response: &WatchResponse) -> Vec<Event> {
        let mut told: Vec<(i64, usize, Event)> = Vec::new();
        for change in &response.events {
            let Some(revision) = change.kv.as_ref().map(|kv| kv.mod_revision) else { continue };
            let Some((depth, event)) = self.event(change) else { continue };
            match told.last_mut().filter(|(last, ..)| *last == revision) {
                // What is deleted with a directory is not told of either.
                Some((_, least, last)) if depth < *least => (*least, *last) = (depth, event),
                Some(_) => {}
                None => told.push((revision, depth, event)),
            }
        }
        told.into_iter().map(|(_, _, event)| event).collect()
    }

    /// A change as clients of version 2 know it, with the depth of its node.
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
            let has_ended = !ends.is_zero() && ends <= Clock.unix();
            let action = if has_ended { "expire" } else { "delete" };
            let (node, prev) = (before.deleted(kv.mod_revision), before.told());
            Event { action: action.into(), node: Some(node), prev: Some(prev) }
        } else {
            let node = stored(kv)?;
            if [IMPLIED, REFRESH].contains(&node.record.action.as_str()) {
                return None;
            }
            let prev = before.map(|before| before.told());
            Event { action: node.record.action.clone(), node: Some(node.told()), prev }
        };
        Some((path.depth(), event))
    }
}
