//! The in-memory store and the helpers that the tests of the watch hub share.

mod catchup;
mod held_history;
mod install_snapshot;
mod large_revision;
mod many;
mod permissions;
mod streams;
mod unwatched;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;
use tokio::time::timeout;

use super::event_source::{HistoryError, Source};
use super::limits::QUEUED_RESPONSES;
use super::{Hub, StreamOptions, WatchStream};
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::revision::Revision;
use etcd_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use etcd_proto::mvccpb::event::EventType;
use etcd_proto::mvccpb::{Event, KeyValue};
use etcd_state::auth::ReadAccess;
use etcd_state::mvcc::holds::Hold;
use etcd_state::mvcc::recent_events::RevisionEvents;
use etcd_state::reader::{Candidate, Change, Changes, Choice, Choose};

/// A timeout that only a hang can reach.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone)]
struct Store {
    state: Arc<Mutex<State>>,
    published: watch::Sender<i64>,
    auth_changes: watch::Sender<()>,
}

struct State {
    /// The events of each revision; index 0 holds revision 2.
    batches: Vec<Arc<RevisionEvents>>,
    compacted: i64,
    /// How many recent revisions the simulated store keeps in memory.
    ring: usize,
    history_reads: usize,
    /// How many changes the reads of stored history have passed.
    scanned: usize,
    /// How often recent revisions were read from memory rather than from stored history.
    ring_reads: usize,
    /// Whether the newest revision is committed but its events are not published yet.
    late: bool,
    /// The user that may read nothing.
    denied: Option<&'static str>,
}

impl State {
    fn kv(&self, at: Revision) -> &KeyValue {
        self.batches[at.main as usize - 2].events[at.sub as usize].kv.as_ref().unwrap()
    }

    /// The put that gave a key its value before revision `modified`.
    fn put_before(&self, key: &[u8], modified: i64) -> Option<Revision> {
        let (at, event) = self.batches[..modified as usize - 2].iter().rev().find_map(|batch| {
            let sub =
                batch.events.iter().rposition(|event| event.kv.as_ref().unwrap().key == key)?;
            Some((Revision::new(batch.revision, sub as i64), &batch.events[sub]))
        })?;
        (event.r#type == EventType::Put as i32).then_some(at)
    }
}

impl Store {
    fn new(ring: usize) -> Self {
        let batches = Vec::new();
        let compacted = -1;
        let state = State {
            batches,
            compacted,
            ring,
            history_reads: 0,
            scanned: 0,
            ring_reads: 0,
            late: false,
            denied: None,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            published: watch::Sender::new(1),
            auth_changes: watch::Sender::new(()),
        }
    }

    fn put(&self, key: &str, value: &str) -> i64 {
        self.commit(&[(key, Some(value))])
    }

    fn commit(&self, changes: &[(&str, Option<&str>)]) -> i64 {
        let revision = self.commit_unpublished(changes);
        self.publish(revision);
        revision
    }

    /// Publishes the events of a revision that was committed with `commit_unpublished`.
    fn publish(&self, revision: i64) {
        self.state.lock().late = false;
        self.published.send_replace(revision);
    }

    /// Commits a revision without publishing its events.
    fn commit_unpublished(&self, changes: &[(&str, Option<&str>)]) -> i64 {
        let mut state = self.state.lock();
        let revision = state.batches.len() as i64 + 2;
        let event = |(key, value): &(&str, Option<&str>)| Event {
            r#type: if value.is_some() { EventType::Put } else { EventType::Delete } as i32,
            kv: Some(KeyValue {
                key: key.as_bytes().to_vec().into(),
                value: value.unwrap_or_default().as_bytes().to_vec().into(),
                mod_revision: revision,
                ..KeyValue::default()
            }),
            prev_kv: None,
        };
        let events = changes.iter().map(event).collect();
        state.batches.push(Arc::new(RevisionEvents { revision, events, ..Default::default() }));
        state.late = true;
        revision
    }

    fn deny(&self, user: &'static str) {
        self.state.lock().denied = Some(user);
        self.auth_changes.send_replace(());
    }

    fn compact(&self, revision: i64) {
        self.state.lock().compacted = revision;
    }
}

impl Source for Store {
    fn revision(&self) -> i64 {
        self.state.lock().batches.len() as i64 + 1
    }

    fn compacted(&self) -> i64 {
        self.state.lock().compacted
    }

    /// This store compacts like one that can no longer wait for its readers.
    fn retained(&self) -> i64 {
        self.compacted()
    }

    fn hold(&self) -> (Hold, watch::Receiver<i64>) {
        (Hold::default(), watch::channel(-1).1)
    }

    fn auth_changes(&self) -> watch::Receiver<()> {
        self.auth_changes.subscribe()
    }

    fn read_access(&self, user: Option<&Arc<str>>) -> ReadAccess {
        let is_denied = user.is_some_and(|user| self.state.lock().denied == Some(user));
        if is_denied { ReadAccess::nothing() } else { ReadAccess::default() }
    }

    fn published(&self) -> watch::Receiver<i64> {
        self.published.subscribe()
    }

    fn recent(&self, revision: i64) -> Option<Vec<Arc<RevisionEvents>>> {
        let mut state = self.state.lock();
        state.ring_reads += 1;
        let skip = usize::try_from(revision - 1).ok()?;
        let oldest = state.batches.len().saturating_sub(state.ring);
        let published_count = state.batches.len() - usize::from(state.late);
        (skip >= oldest)
            .then(|| state.batches[..published_count].iter().skip(skip).cloned().collect())
    }

    fn history(
        &self,
        from: Revision,
        to: i64,
        choose: &mut Choose<'_>,
    ) -> Result<Changes, HistoryError> {
        let mut state = self.state.lock();
        state.history_reads += 1;
        if from.main < state.compacted {
            return Err(HistoryError::Compacted { compacted: state.compacted });
        }
        let mut changes = Vec::new();
        let batches = state.batches.clone();
        for batch in batches.iter().filter(|batch| (from.main..=to).contains(&batch.revision)) {
            let first = if batch.revision == from.main { from.sub } else { 0 };
            for (sub, event) in (0..).zip(&batch.events).skip(first as usize) {
                let at = Revision::new(batch.revision, sub);
                let kv = event.kv.as_ref().unwrap();
                let is_delete = event.r#type == EventType::Delete as i32;
                state.scanned += 1;
                match choose(Candidate { at, is_delete, key: &kv.key, bytes: kv.encoded_len() }) {
                    Choice::Skip => {}
                    Choice::Take { prev_kv } => {
                        let mod_revision = if is_delete { 0 } else { at.main };
                        let record = KeyValue { mod_revision, ..kv.clone() }.encode_to_vec().into();
                        let prev = prev_kv.then(|| state.put_before(&kv.key, at.main)).flatten();
                        changes.push(Change { at, is_delete, record, prev });
                    }
                    Choice::Stop => return Ok(Changes { changes, next: at.main }),
                }
            }
        }
        Ok(Changes { changes, next: to + 1 })
    }

    fn previous_records(&self, changes: &[Change], limit: usize) -> Option<Vec<Option<Bytes>>> {
        let state = self.state.lock();
        let record = |change: &Change| {
            let at = change.prev.filter(|_| change.at.main > state.compacted)?;
            Some(Bytes::from(state.kv(at).encode_to_vec()))
        };
        let records: Vec<_> = changes.iter().map(record).collect();
        (records.iter().flatten().map(Bytes::len).sum::<usize>() <= limit).then_some(records)
    }

    fn previous(&self, batch: &RevisionEvents, index: usize) -> Option<KeyValue> {
        let state = self.state.lock();
        let at = state.put_before(&batch.events[index].kv.as_ref().unwrap().key, batch.revision)?;
        Some(state.kv(at).clone())
    }
}

struct Bench {
    store: Store,
    hub: Hub,
    supervisor: Supervisor,
    registry: Registry,
}

fn bench(ring: usize) -> Bench {
    let store = Store::new(ring);
    let supervisor = Supervisor::new();
    let registry = Registry::new();
    let hub = Hub::start(store.clone(), &supervisor, &registry);
    Bench { store, hub, supervisor, registry }
}

impl Bench {
    fn stream(&self) -> WatchStream {
        self.hub.stream(StreamOptions {
            fragment_bytes: 2 << 20,
            progress_interval: Duration::from_millis(20),
        })
    }

    fn metric(&self, name: &str) -> String {
        let text = self.registry.render();
        let line = text.lines().find_map(|line| line.strip_prefix(&format!("{name} ")));
        line.unwrap_or("absent").to_owned()
    }
}

fn on(key: &'static str, end: &'static str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        key: key.into(),
        range_end: end.into(),
        start_revision,
        ..WatchCreateRequest::default()
    }
}

async fn next(stream: &mut WatchStream) -> WatchResponse {
    timeout(TIMEOUT, stream.next()).await.expect("no response came").expect("the stream ended")
}

fn revision(response: &WatchResponse) -> i64 {
    response.header.as_ref().unwrap().revision
}

/// Key and revision of each event.
fn events(response: &WatchResponse) -> Vec<(String, i64)> {
    let shown = |event: &Event| {
        let kv = event.kv.as_ref().unwrap();
        (String::from_utf8(kv.key.to_vec()).unwrap(), kv.mod_revision)
    };
    response.events.iter().map(shown).collect()
}

fn event(key: &str, revision: i64) -> (String, i64) {
    (key.to_owned(), revision)
}
