//! Adds a snapshot to the timeline when one is due or asked for, and when a gap has cut off the
//! last one.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::election::HEARTBEATS;
use super::metadata::{Metadata, auth_of};
use super::monitor::{Event, Operation};
use super::timeline::Timeline;
use super::{Agent, uploads, within};
use crate::ArchiveError;
use crate::catalog::{self, Position};
use crate::chain::Span;
use crate::names::{SnapshotName, Time};
use crate::request::Request;
use crate::scratch::scratch_file;
use etcd_base::tasks::Backoff;
use etcd_base::types::byte_size::byte_size;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::blocking;
use etcd_snapshot::cluster::Cluster;
use etcd_snapshot::contents::Contents;
use etcd_storage::scratch::ScratchFile;

/// A snapshot is due early after this many bytes of changes, or after its own size if that is more.
/// This bounds what a restore replays.
const MIN_CHANGE_BYTES: u64 = 4 << 30;
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A search for gaps is followed by a pause of this many times its duration, which is at least one
/// takeover timeout and at most [`MAX_INSPECTION_PAUSE`] of them.
const INSPECTION_PAUSE_FACTOR: u32 = 200;
const MAX_INSPECTION_PAUSE: u32 = 12;
/// The bounds of the exponential backoff after a failure.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// A download fails if it receives nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for a hash that verifies a new snapshot, before the agent reports the snapshot.
const HASH_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Snapshots<'a> {
    pub(super) timeline: &'a Timeline<'a>,
    pub(super) metadata: &'a Metadata<'a>,
    /// The request that the newest snapshot has served. The store may have failed to delete it.
    pub(super) served: Mutex<Option<Request>>,
}

impl Snapshots<'_> {
    pub(super) async fn run(&self, is_new: bool) -> ! {
        let agent = self.timeline.agent;
        let mut found = None;
        if !is_new {
            self.wait_until_stored().await;
            found = self.retry(async || self.inspect().await).await;
        }
        let (mut newest, mut size) = match found {
            Some(newest) => (newest, 0),
            None => self.retry(async || self.take().await).await,
        };
        self.has(newest);
        self.wait_until_stored().await;
        agent.monitor.report(Event::Restorable(newest.revision));
        loop {
            agent.prune().await;
            let limit = self.timeline.written() + MIN_CHANGE_BYTES.max(size);
            let usable = tokio::select! {
                () = self.until_due(newest, limit) => Some(newest),
                () = self.until_requested() => Some(newest),
                older = self.until_broken(newest) => older,
            };
            (newest, size) = tokio::select! {
                taken = self.retry(async || self.take().await) => taken,
                never = self.search_for_gaps(usable) => never,
            };
            self.has(newest);
        }
    }

    /// Notes a snapshot that leads to the present.
    fn has(&self, snapshot: Position) {
        let monitor = &self.timeline.agent.monitor;
        monitor.has_snapshot(snapshot.time);
        monitor.set_obstacle(None);
    }

    async fn until_due(&self, newest: Position, limit: u64) {
        let interval = self.timeline.agent.settings.snapshot_interval;
        while self.timeline.now().since(newest.time) < interval && self.timeline.written() < limit {
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn until_requested(&self) {
        while !self.is_requested().await {
            sleep(self.timeline.agent.settings.takeover_timeout / HEARTBEATS).await;
        }
    }

    /// Whether the store has a request that no snapshot has served. Deletes one that was served.
    async fn is_requested(&self) -> bool {
        let Agent { store, monitor, .. } = self.timeline.agent;
        // A store that fails is reported by the heartbeats.
        let Ok(found) = Request::read(store).await else { return false };
        let deleted = match found {
            None => Ok(()),
            Some(request) if self.served.lock().as_ref() == Some(&request) => {
                request.delete(store).await
            }
            Some(_) => {
                monitor.succeeded(Operation::Snapshot);
                return true;
            }
        };
        monitor.note(Operation::Snapshot, deleted);
        false
    }

    /// Keeps the agent's health true to the store while a new snapshot is slow or keeps failing.
    async fn search_for_gaps(&self, mut usable: Option<Position>) -> ! {
        while let Some(snapshot) = usable {
            usable = self.until_broken(snapshot).await;
        }
        std::future::pending().await
    }

    /// Waits until `newest` no longer leads to the present. Returns an older snapshot that does.
    async fn until_broken(&self, newest: Position) -> Option<Position> {
        let Agent { monitor, settings, .. } = self.timeline.agent;
        let min = settings.takeover_timeout;
        let mut took = Duration::ZERO;
        loop {
            sleep((took * INSPECTION_PAUSE_FACTOR).clamp(min, min * MAX_INSPECTION_PAUSE)).await;
            let began = Instant::now();
            match self.inspect().await {
                Ok(Some(found)) if found.time >= newest.time => took = began.elapsed(),
                Ok(Some(older)) => {
                    let id = self.timeline.id;
                    let revision = newest.revision;
                    monitor.warn(&format!(
                        "the snapshot of revision {revision} is missing from the archive \
                         (timeline {id}); taking a new snapshot"
                    ));
                    return Some(older);
                }
                Ok(None) => return None,
                Err(error) => monitor.failed(Operation::Store, error),
            }
        }
    }

    /// The newest snapshot, if the store has every segment from it to the last one uploaded.
    async fn inspect(&self) -> Result<Option<Position>, ArchiveError> {
        let Agent { store, monitor, .. } = self.timeline.agent;
        let id = self.timeline.id;
        let stored = *self.timeline.uploads.stored.borrow();
        let written = stored.map(|it| Position { revision: it.revision, time: it.time });
        let obstacle = match catalog::recent(store, id, written).await?.spans().pop() {
            Some(Span { from, gap: None, .. }) => return Ok(Some(from)),
            Some(Span { gap: Some(gap), .. }) => {
                monitor.warn(&format!(
                    "the archived changes have a gap in timeline {id}: {gap}; taking a new \
                     snapshot"
                ));
                Some(gap)
            }
            None => {
                monitor.warn(&format!(
                    "the archive has no snapshot to restore from (timeline {id}); taking a new \
                     snapshot"
                ));
                None
            }
        };
        let text =
            obstacle.map_or("the timeline has no snapshot".to_owned(), |gap| gap.to_string());
        monitor.set_obstacle(Some(text));
        if let Some(gap) = obstacle {
            monitor.restorable_until(gap.from.time);
            // A segment between the gap and the snapshot proves that none after it is missing.
            self.timeline.caught_up().await;
            self.timeline.flush_or_mark();
        }
        Ok(None)
    }

    async fn retry<T>(&self, work: impl AsyncFn() -> Result<T, ArchiveError>) -> T {
        let mut backoff = Backoff::new(FIRST_PAUSE, MAX_PAUSE);
        loop {
            match work().await {
                Ok(done) => {
                    self.timeline.agent.monitor.succeeded(Operation::Snapshot);
                    return done;
                }
                Err(error) => self.timeline.agent.monitor.failed(Operation::Snapshot, error),
            }
            sleep(backoff.next_pause()).await;
        }
    }

    /// Waits until the store has every change and record so far.
    async fn wait_until_stored(&self) {
        let now = self.timeline.now();
        let mut stored = self.timeline.uploads.stored.subscribe();
        let is_past =
            |stored: uploads::Position| stored.timeline == self.timeline.id && stored.time > now;
        let _ = stored.wait_for(|stored| stored.is_some_and(is_past)).await;
    }

    /// Returns the new snapshot and its size before compression.
    async fn take(&self) -> Result<(Position, u64), ArchiveError> {
        let timeline = self.timeline;
        let agent = self.timeline.agent;
        let turn = self.metadata.downloading.lock().await;
        // While the store or the cluster is unreachable, a snapshot would only be wasted work.
        self.wait_until_stored().await;
        // A request that cannot be read does not hold up the snapshots that are due.
        let request = Request::read(&agent.store).await.unwrap_or_default();
        let (cluster, _) = agent.connect().await?;
        let file = scratch_file(&agent.settings.scratch_dir)?;
        let time = self.download(&cluster, &file).await?;
        let sent = timeline.revision();
        let copy = file.clone();
        let header = within(cluster.header()).await?;
        let (revision, auth, v2_trimmed) = blocking(move || {
            let contents = Contents::read(copy, Path::new("the snapshot"), false)?;
            Ok::<_, SnapshotError>((
                contents.revision()?,
                auth_of(&contents)?,
                contents.v2_trimmed()?,
            ))
        })
        .await?;
        if !timeline.accepts(&header, sent) || revision < timeline.start {
            let status = Box::new(Status::aborted(
                "the snapshot does not match the archived changes: the cluster may have been \
                 restored or replaced",
            ));
            return Err(SnapshotError::Rpc { what: "use the snapshot", status }.into());
        }
        // If the cluster was restored during the download, the timeline ends here and the snapshot
        // is dropped.
        timeline.caught_up().await;
        let round = self.metadata.after_snapshot(auth, v2_trimmed);
        drop(turn);
        // Upload the changes up to the snapshot first; otherwise the archive would appear to have a
        // gap.
        self.wait_until_stored().await;

        let recipients = &agent.keys.recipients();
        let name = SnapshotName { revision, time, is_encrypted: !recipients.is_empty() };
        let size = file.len();
        let monitor = Arc::clone(&agent.monitor);
        let progress = move |bytes, all| monitor.report(Event::Uploads { bytes, all });
        let stored =
            agent.store.upload(&name.path(timeline.id), file, recipients, progress).await?;
        let plain = byte_size(size);
        let stored = byte_size(stored);
        agent.monitor.info(&format!(
            "saved a snapshot of revision {revision}: {plain} of data, which takes {stored} \
                 in the archive"
        ));
        // A request that came during the snapshot may be for later changes.
        let waiting = Request::read(&agent.store).await.unwrap_or_default();
        if let Some(served) = waiting.filter(|waiting| request.as_ref() == Some(waiting)) {
            // The wait for the next request repeats a deletion that fails, and reports it.
            let _ = served.delete(&agent.store).await;
        }
        *self.served.lock() = request;
        let _ = timeout(HASH_TIMEOUT, self.metadata.hashed(round)).await;
        Ok((Position { revision, time }, size))
    }

    /// Returns the time at which the first chunk arrived.
    async fn download(&self, cluster: &Cluster, file: &ScratchFile) -> Result<Time, ArchiveError> {
        let mut first = None;
        let last = Mutex::new(Instant::now());
        let progress = |bytes, all| {
            first.get_or_insert_with(|| self.timeline.now());
            *last.lock() = Instant::now();
            self.timeline.agent.monitor.report(Event::Receives { bytes, all });
        };
        let stalled = async {
            while last.lock().elapsed() < STALL_TIMEOUT {
                sleep(FIRST_PAUSE).await;
            }
            let status =
                Box::new(Status::deadline_exceeded("the member stopped sending the snapshot"));
            SnapshotError::Rpc { what: "get a snapshot", status }
        };
        tokio::select! {
            received = cluster.snapshot(file, progress) => received?,
            error = stalled => return Err(error.into()),
        };
        Ok(first.unwrap_or_else(|| self.timeline.now()))
    }
}
