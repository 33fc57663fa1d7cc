//! Finds the newest deletion in the cluster's history, with watches.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::calls::{bounds, failed};
use super::earlier::Earlier;
use super::{Origin, Undo, UndoError};
use etcd_base::types::etcd_error::EtcdError;
use etcd_net::client::watch::Watch;
use etcd_proto::etcdserverpb::watch_create_request::FilterType;
use etcd_proto::etcdserverpb::{StatusRequest, WatchCreateRequest, WatchResponse};
use etcd_proto::mvccpb::event::EventType;
use etcd_proto::mvccpb::{Event, KeyValue};

/// A watch only reads forward, so the search starts this many revisions back, and multiplies that
/// distance by [`GROWTH`] after each miss.
const FIRST_WINDOW: i64 = 1_000;
const GROWTH: i64 = 8;
/// A server ignores progress requests until the watch has caught up, so they are repeated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);
/// How long a watch may be silent, plus [`TIME_PER_REVISION`] for the history that it has to read.
const MIN_SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
const TIME_PER_REVISION: Duration = Duration::from_millis(1);
/// The watch ID of a response to a progress request.
const ALL_WATCHERS: i64 = -1;
const WHAT: &str = "read the history";

/// The newest revision with a deletion, and the cluster's newest revision.
pub(super) async fn newest(undo: &Undo) -> Result<(Revision, i64), UndoError> {
    check_version(undo).await?;
    let newest = undo.header().await?.revision;
    let revision = read(undo, find(undo, newest).await?, newest).await?;
    Ok((revision.ok_or(UndoError::Overtaken)?, newest))
}

/// What one revision changed in the range.
pub(super) struct Revision {
    pub(super) number: i64,
    pub(super) has_deletion: bool,
    pub(super) keys: BTreeMap<Bytes, Step>,
}

/// A key before and after a revision; `None` if it did not exist.
pub(super) struct Step {
    pub(super) before: Option<KeyValue>,
    pub(super) after: Option<KeyValue>,
}

impl Revision {
    /// The keys that it changed, as they were before it.
    pub(super) fn into_earlier(self, newest: i64) -> Earlier {
        let origin = Origin::Deletion;
        let only = Some(self.keys.keys().cloned().collect());
        let keys = self.keys.into_iter().filter_map(|(key, step)| Some((key, step.before?)));
        let revision = self.number - 1;
        let keys = keys.collect();
        Earlier { origin, revision, point: None, keys, only, newest, verify: None }
    }
}

/// Reads a revision that changed the range. `None` if it or the one before is compacted.
pub(super) async fn read(
    undo: &Undo,
    number: i64,
    newest: i64,
) -> Result<Option<Revision>, UndoError> {
    let events = undo.retry(async || events_of(undo, number, newest).await).await;
    let Some(events) = events.map_err(failed(WHAT))? else { return Ok(None) };
    let mut revision = Revision { number, has_deletion: false, keys: BTreeMap::new() };
    for event in events {
        let is_deletion = event.r#type() == EventType::Delete;
        let Some(pair) = event.kv else { continue };
        // A transaction may change a key twice; each event has the state before the revision.
        let step = match revision.keys.entry(pair.key.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(_) if event.prev_kv.is_none() && pair.create_revision != number => {
                return Ok(None);
            }
            Entry::Vacant(new) => new.insert(Step { before: event.prev_kv, after: None }),
        };
        step.after = (!is_deletion).then_some(pair);
        revision.has_deletion |= is_deletion;
    }
    Ok(Some(revision))
}

async fn check_version(undo: &Undo) -> Result<(), UndoError> {
    match undo.call(async || undo.client.maintenance().status(StatusRequest {}).await).await {
        Ok(status) if has_early_progress(&status.version) => {
            Err(UndoError::TooOld { version: status.version })
        }
        // Only releases whose progress notifications are reliable deny `Status` to some users.
        Err(status) if EtcdError::PermissionDenied.is_in(status.message()) => Ok(()),
        result => result.map(drop).map_err(failed("get the status")),
    }
}

/// Whether a release may send a progress notification ahead of pending events, or never send one.
fn has_early_progress(version: &str) -> bool {
    let numbers: Vec<u32> = version.split('.').map_while(|part| part.parse().ok()).collect();
    matches!(numbers[..], [3, 0..=3, _] | [3, 4, 0..=30] | [3, 5, 0..=12])
}

/// The newest revision up to `newest` that deleted a key of the range.
async fn find(undo: &Undo, newest: i64) -> Result<i64, UndoError> {
    // Undoing a revision needs the one before it, so the compacted revision itself is of no use.
    let mut window = FIRST_WINDOW;
    let mut compacted = 0;
    while compacted < newest {
        let start = newest.saturating_sub(window).max(compacted + 1);
        let found = undo.retry(async || search(undo, start, newest).await).await;
        match found.map_err(failed(WHAT))? {
            // `start` may be the compacted revision, which only a watch from further back shows.
            Found::Deletion(revision) if revision == start && start > compacted + 1 => window += 1,
            Found::Deletion(revision) => return Ok(revision),
            Found::Compaction(revision) => compacted = revision,
            Found::Nothing if start == compacted + 1 => break,
            Found::Nothing => window = window.saturating_mul(GROWTH),
        }
    }
    Err(if compacted > 0 {
        UndoError::NoDeletionSince { compacted }
    } else {
        UndoError::NeverDeleted
    })
}

enum Found {
    Deletion(i64),
    Compaction(i64),
    Nothing,
}

/// Searches the revisions `start..=end`.
async fn search(undo: &Undo, start: i64, end: i64) -> Result<Found, Status> {
    let filters = vec![FilterType::Noput.into()];
    let create = WatchCreateRequest { start_revision: start, filters, ..Default::default() };
    let mut watch = HistoryWatch::open(undo, create, end - start).await?;
    let mut found = Found::Nothing;
    loop {
        let response = watch.next().await?;
        if response.compact_revision > 0 {
            return Ok(Found::Compaction(response.compact_revision));
        }
        for revision in response.events.iter().map(revision_of) {
            if revision > end {
                return Ok(found);
            }
            found = Found::Deletion(revision);
        }
        let reached = response.header.map_or(0, |header| header.revision);
        if response.watch_id == ALL_WATCHERS && reached >= end {
            return Ok(found);
        }
    }
}

/// The events of a revision that changed the range, with the previous values. `None` if it is
/// compacted.
async fn events_of(undo: &Undo, revision: i64, newest: i64) -> Result<Option<Vec<Event>>, Status> {
    let create =
        WatchCreateRequest { start_revision: revision, prev_kv: true, ..Default::default() };
    let mut watch = HistoryWatch::open(undo, create, newest - revision).await?;
    let mut events = Vec::new();
    loop {
        let response = watch.next().await?;
        if response.compact_revision > 0 {
            return Ok(None);
        }
        let has_later = response.events.last().is_some_and(|last| revision_of(last) > revision);
        events.extend(response.events.into_iter().filter(|event| revision_of(event) == revision));
        if has_later || (!events.is_empty() && !response.fragment) {
            return Ok(Some(events));
        }
    }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |pair| pair.mod_revision)
}

/// A watch of the range that keeps requesting progress.
struct HistoryWatch {
    watch: Watch,
    silence_timeout: Duration,
}

impl HistoryWatch {
    /// Returns once the server has created the watch. `revisions` is the length of the history that
    /// the watch has to read.
    async fn open(undo: &Undo, create: WatchCreateRequest, revisions: i64) -> Result<Self, Status> {
        let (key, range_end) = bounds(&undo.range);
        let create = WatchCreateRequest { key, range_end, fragment: true, ..create };
        let created = timeout(undo.timeout, async {
            let mut watch = Watch::open(&undo.client, create).await?;
            checked(watch.responses.message().await?).map(|_| watch)
        });
        let watch =
            created.await.map_err(|_| Status::deadline_exceeded("context deadline exceeded"))??;
        let reading = TIME_PER_REVISION * u32::try_from(revisions).unwrap_or(u32::MAX);
        let silence_timeout = undo.timeout.max(MIN_SILENCE_TIMEOUT + reading);
        Ok(Self { watch, silence_timeout })
    }

    async fn next(&mut self) -> Result<WatchResponse, Status> {
        let began = Instant::now();
        while began.elapsed() < self.silence_timeout {
            if let Ok(response) = timeout(PROGRESS_INTERVAL, self.watch.responses.message()).await {
                return checked(response?);
            }
            self.watch.request_progress();
        }
        Err(Status::aborted(
            "the watch returned no response; connect to a member instead of a proxy, or raise \
             --command-timeout",
        ))
    }
}

fn checked(response: Option<WatchResponse>) -> Result<WatchResponse, Status> {
    match response {
        None => Err(Status::unavailable("the watch ended")),
        Some(response) if response.canceled && response.compact_revision == 0 => {
            Err(Status::aborted(response.cancel_reason))
        }
        Some(response) => Ok(response),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_with_unreliable_progress_are_recognised() {
        for version in ["3.3.27", "3.4.23", "3.5.0", "3.5.12"] {
            assert!(has_early_progress(version), "{version}");
        }
        for version in ["3.4.31", "3.5.13", "3.6.0", "3.7.0-rc.1", ""] {
            assert!(!has_early_progress(version), "{version}");
        }
    }
}
