//! Adds snapshots to the timeline while changes are being recorded, and prunes the archive after
//! each.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::metadata::{Metadata, auth_of};
use super::monitor::{Event, Operation};
use super::timeline::Timeline;
use super::within;
use crate::archive::ArchiveError;
use crate::archive::names::{SnapshotName, Time};
use crate::archive::retention::prune;
use crate::archive::scratch::scratch_file;
use crate::backup::BackupError;
use crate::backup::blocking;
use crate::backup::cluster::Cluster;
use crate::backup::contents::Contents;
use crate::storage::scratch::ScratchFile;
use crate::types::byte_size::byte_size;

/// A snapshot is due early after this many bytes of changes, or after its own size if that is more.
/// This bounds what a restore replays.
const MIN_CHANGE_BYTES: u64 = 4 << 30;
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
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
}

impl Snapshots<'_> {
    pub(super) async fn run(&self) -> ! {
        let agent = self.timeline.agent;
        let stored =
            self.retry(async || agent.store.objects(&self.timeline.id.snapshots()).await).await;
        let stored: Vec<_> =
            stored.iter().filter_map(|(name, _)| SnapshotName::parse(name)).collect();
        let (mut newest, mut size) = match stored.iter().max_by_key(|name| name.time) {
            Some(newest) => (*newest, 0),
            None => self.retry(async || self.take().await).await,
        };
        agent.monitor.has_snapshot(newest.time);
        self.wait_until_stored().await;
        let first = stored.iter().fold(newest.revision, |first, name| first.min(name.revision));
        agent.monitor.report(Event::Restorable(first));
        loop {
            self.prune().await;
            let limit = self.timeline.written() + MIN_CHANGE_BYTES.max(size);
            while Time::now().since(newest.time) < agent.settings.snapshot_interval
                && self.timeline.written() < limit
            {
                sleep(CHECK_INTERVAL).await;
            }
            (newest, size) = self.retry(async || self.take().await).await;
            agent.monitor.has_snapshot(newest.time);
        }
    }

    async fn retry<T>(&self, work: impl AsyncFn() -> Result<T, ArchiveError>) -> T {
        let mut pause = FIRST_PAUSE;
        loop {
            match work().await {
                Ok(done) => {
                    self.timeline.agent.monitor.succeeded(Operation::Snapshot);
                    return done;
                }
                Err(error) => self.timeline.agent.monitor.failed(Operation::Snapshot, &error),
            }
            sleep(pause).await;
            pause = (pause * 2).min(MAX_PAUSE);
        }
    }

    /// Waits until the store has every change and record so far.
    async fn wait_until_stored(&self) {
        let (now, mut stored) = (self.timeline.now(), self.timeline.uploads.stored.subscribe());
        let _ = stored.wait_for(|stored| stored.is_some_and(|stored| stored.time > now)).await;
    }

    /// Returns the new snapshot and its size before compression.
    async fn take(&self) -> Result<(SnapshotName, u64), ArchiveError> {
        let (timeline, agent) = (self.timeline, self.timeline.agent);
        let turn = self.metadata.downloading.lock().await;
        // While the store or the cluster is unreachable, a snapshot would only be wasted work.
        self.wait_until_stored().await;
        let (cluster, _) = agent.connect().await?;
        let file = scratch_file(&agent.settings.scratch_dir)?;
        let time = self.download(&cluster, &file).await?;
        let (sent, copy) = (timeline.revision(), file.clone());
        let header = within(cluster.header()).await?;
        let (revision, auth, v2_trimmed) = blocking(move || {
            let contents = Contents::read(copy, Path::new("the snapshot"), false)?;
            Ok((contents.revision()?, auth_of(&contents)?, contents.v2_trimmed()?))
        })
        .await?;
        if !timeline.accepts(&header, sent) || revision < timeline.start {
            let status = Box::new(Status::aborted("it is not of the archived history"));
            return Err(BackupError::Rpc { what: "use the snapshot", status }.into());
        }
        // If the cluster was restored during the download, the timeline ends here and the snapshot
        // is dropped.
        timeline.caught_up().await;
        let round = self.metadata.after_snapshot(auth, v2_trimmed);
        drop(turn);
        // Upload the changes up to the snapshot first; otherwise the archive would appear to have a
        // gap.
        self.wait_until_stored().await;

        let recipients = &agent.settings.recipients;
        let name = SnapshotName { revision, time, is_encrypted: !recipients.is_empty() };
        let (size, monitor) = (file.len(), Arc::clone(&agent.monitor));
        let progress = move |bytes, all| monitor.report(Event::Uploads { bytes, all });
        let stored =
            agent.store.upload(&name.path(timeline.id), file, recipients, progress).await?;
        let (plain, stored) = (byte_size(size), byte_size(stored));
        agent
            .monitor
            .info(&format!("saved a snapshot of revision {revision}: {plain} as {stored}"));
        let _ = timeout(HASH_TIMEOUT, self.metadata.hashed(round)).await;
        Ok((name, size))
    }

    /// Returns the time at which the first chunk arrived.
    async fn download(&self, cluster: &Cluster, file: &ScratchFile) -> Result<Time, ArchiveError> {
        let (mut first, last) = (None, Mutex::new(Instant::now()));
        let progress = |bytes, all| {
            first.get_or_insert_with(|| self.timeline.now());
            *last.lock() = Instant::now();
            self.timeline.agent.monitor.report(Event::Receives { bytes, all });
        };
        let stalled = async {
            while last.lock().elapsed() < STALL_TIMEOUT {
                sleep(FIRST_PAUSE).await;
            }
            let status = Box::new(Status::deadline_exceeded("the member sends nothing"));
            BackupError::Rpc { what: "get a snapshot", status }
        };
        tokio::select! {
            received = cluster.snapshot(file, progress) => received?,
            error = stalled => return Err(error.into()),
        };
        Ok(first.unwrap_or_else(|| self.timeline.now()))
    }

    async fn prune(&self) {
        let agent = self.timeline.agent;
        match prune(&agent.store, agent.settings.retention, Time::now(), false).await {
            Ok(pruned) if pruned.snapshots + pruned.segments == 0 => {}
            Ok(pruned) => agent.monitor.info(&format!(
                "removed {} snapshots and {} segments, {}",
                pruned.snapshots,
                pruned.segments,
                byte_size(pruned.bytes)
            )),
            Err(error) => agent.monitor.failed(Operation::Prune, &error),
        }
    }
}
