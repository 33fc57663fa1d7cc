//! Reads what one revision changed, from the cluster's history or an archive.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::calls::{bounds, failed};
use super::earlier::{self, Earlier, Effect};
use super::{Origin, Undo, UndoError};
use etcd_archive::history::{Source, Target};
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::range::KeyRange;
use etcd_net::client::watch::Watch;
use etcd_proto::etcdserverpb::{StatusRequest, WatchCreateRequest, WatchResponse};
use etcd_proto::mvccpb::event::EventType;
use etcd_proto::mvccpb::{Event, KeyValue};

/// A server ignores progress requests until the watch has caught up, so they are repeated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);
/// How long a watch may be silent, plus [`TIME_PER_REVISION`] for the history that it has to read.
const MIN_SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
const TIME_PER_REVISION: Duration = Duration::from_millis(1);
/// The watch ID of a response to a progress request.
const ALL_WATCHERS: i64 = -1;
pub(super) const WHAT: &str = "read the history";

/// The state before the revision `number`, which must have deleted a key of the range.
pub(super) async fn before(
    undo: &Undo,
    number: i64,
    archive: Option<&Source>,
) -> Result<Earlier, UndoError> {
    let earlier = if earlier::names_timeline(archive) || is_compacted(undo, number - 1).await? {
        compare_states(undo, number, archive).await?
    } else {
        let newest = history_end(undo).await?;
        if number > newest {
            return Err(UndoError::Future { revision: number, newest });
        }
        read(undo, number, newest).await?.ok_or(UndoError::Overtaken)?.into_earlier(newest)
    };
    let has_deletion = earlier.only.iter().flatten().any(|(_, effect)| *effect == Effect::Deleted);
    if has_deletion { Ok(earlier) } else { Err(UndoError::NoDeletionAt { revision: number }) }
}

async fn is_compacted(undo: &Undo, revision: i64) -> Result<bool, UndoError> {
    let newest = undo.header().await?.revision;
    let one_key = KeyRange::Single(undo.range.start().clone());
    match undo.scan(&one_key, revision.min(newest), drop).await {
        Err(UndoError::Overtaken) => Ok(true),
        result => result.map(|()| false),
    }
}

/// Finds what a revision changed from the states before and after it, which an archive has too.
async fn compare_states(
    undo: &Undo,
    number: i64,
    archive: Option<&Source>,
) -> Result<Earlier, UndoError> {
    let before = earlier::at(undo, Target::Revision(number - 1), archive).await?;
    let after = earlier::at(undo, Target::Revision(number), archive).await?.keys;
    let deleted = before.keys.keys().filter(|key| !after.contains_key(*key));
    let mut only: BTreeMap<_, _> = deleted.map(|key| (key.clone(), Effect::Deleted)).collect();
    let written = after.into_iter().filter(|(_, pair)| pair.mod_revision == number);
    only.extend(written.map(|(key, _)| (key, Effect::Written)));
    Ok(Earlier { only: Some(only), ..before })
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
        let origin = Origin::History;
        let effect = |step: &Step| step.after.as_ref().map_or(Effect::Deleted, |_| Effect::Written);
        let only = Some(self.keys.iter().map(|(key, step)| (key.clone(), effect(step))).collect());
        let keys = self.keys.into_iter().filter_map(|(key, step)| Some((key, step.before?)));
        let revision = self.number - 1;
        let keys = keys.collect();
        Earlier { origin, revision, point: None, keys, only, newest, verify: None }
    }
}

/// Reads a revision up to `newest`. `None` if it or the one before is compacted.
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

/// The cluster's revision, if watches can tell when they have reached it.
pub(super) async fn history_end(undo: &Undo) -> Result<i64, UndoError> {
    check_version(undo).await?;
    Ok(undo.header().await?.revision)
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

/// The events of a revision in the range, with the previous values. `None` if it is compacted.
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
        let is_past = has_later || has_reached(&response, revision);
        events.extend(response.events.into_iter().filter(|event| revision_of(event) == revision));
        if is_past || (!events.is_empty() && !response.fragment) {
            return Ok(Some(events));
        }
    }
}

/// Whether the response tells that the watch has sent all events up to `revision`.
pub(super) fn has_reached(response: &WatchResponse, revision: i64) -> bool {
    let reached = response.header.as_ref().map_or(0, |header| header.revision);
    response.watch_id == ALL_WATCHERS && reached >= revision
}

pub(super) fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |pair| pair.mod_revision)
}

/// A watch of the range that keeps requesting progress.
pub(super) struct HistoryWatch {
    watch: Watch,
    silence_timeout: Duration,
}

impl HistoryWatch {
    /// Returns once the server has created the watch. `revisions` is the length of the history that
    /// the watch has to read.
    pub(super) async fn open(
        undo: &Undo,
        create: WatchCreateRequest,
        revisions: i64,
    ) -> Result<Self, Status> {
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

    pub(super) async fn next(&mut self) -> Result<WatchResponse, Status> {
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
