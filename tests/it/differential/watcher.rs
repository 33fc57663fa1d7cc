//! Collects one watcher's events in order, however they were batched, and checks each response
//! against the watch guarantees.

use etcd::proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use etcd::proto::mvccpb::Event;

use super::normalize;

/// A watcher's events since they were last drained.
pub(super) struct Collected {
    /// The create request, with an absolute start revision.
    pub(super) request: WatchCreateRequest,
    /// Whether a compaction cancelled the watcher. Its ID stays in use until the client cancels it.
    pub(super) ended: bool,
    events: Vec<Event>,
    /// Revision of the newest event.
    newest: i64,
    /// A progress notification has promised that all events up to this revision were sent.
    promised: i64,
    /// Whether the last response was a fragment, so that its revision continues in the next.
    open: bool,
}

impl Collected {
    pub(super) fn new(request: WatchCreateRequest) -> Self {
        Self { request, ended: false, events: Vec::new(), newest: 0, promised: 0, open: false }
    }

    /// Records a progress notification for `revision`.
    pub(super) fn promised(&mut self, revision: i64) {
        self.promised = self.promised.max(revision);
    }

    /// The events since the last call, as text.
    pub(super) fn drain(&mut self) -> Vec<String> {
        self.events.drain(..).map(|event| normalize::event(&event)).collect()
    }

    /// Checks a response for this watcher and collects its events.
    pub(super) fn take(&mut self, response: WatchResponse, violations: &mut Vec<String>) {
        let header = response.header.as_ref().map_or(0, |header| header.revision);
        let mut violation = |what: &str| {
            let events: Vec<String> = response.events.iter().map(normalize::event).collect();
            violations.push(format!(
                "{what}: watcher {} of {:?}, header {header}, fragment {}, promised {}: {events:?}",
                response.watch_id, self.request, response.fragment, self.promised
            ));
        };
        if self.ended {
            violation("a response after the end");
        }
        if response.fragment && !self.request.fragment {
            violation("a fragment nobody wanted");
        }
        let revisions: Vec<i64> = response
            .events
            .iter()
            .map(|event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision))
            .collect();
        let first = revisions.first().copied();
        let last = revisions.last().copied();
        if first.is_none() && !self.request.progress_notify {
            violation("progress nobody wanted");
        }
        let follows = |first| first > self.newest || (self.open && first == self.newest);
        if !first.is_none_or(follows) || !revisions.is_sorted() {
            violation("a revision out of order, or in two responses");
        }
        if first.is_some_and(|first| first <= self.promised || first < self.request.start_revision)
        {
            violation("an event that was promised not to come");
        }
        if last.is_some_and(|last| last > header) {
            violation("an event newer than the header");
        }
        match last {
            Some(last) => {
                self.newest = last;
                self.open = response.fragment;
            }
            None => self.promised(header),
        }
        self.events.extend(response.events);
    }
}
