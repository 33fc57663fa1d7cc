//! Writes a watch of all keys into the timeline, through whichever member responds.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::{Status, Streaming};

use super::continuity::{Divergence, Overlap};
use super::metadata::Metadata;
use super::monitor::Operation;
use super::revisions::Assembler;
use super::timeline::Timeline;
use super::{REQUEST_TIMEOUT, within};
use crate::backup::BackupError;
use crate::backup::archive::ArchiveError;
use crate::backup::cluster::Cluster;
use crate::proto::etcdserverpb::WatchResponse;

/// Interval of the linearizable reads that show how far the watch is behind.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// The longest wait for a revision that exists. The wait doubles up to this, because the Go etcd
/// assembles a whole revision before it sends any of it.
const MAX_STALL: Duration = Duration::from_secs(300);

/// Why a watch ended.
enum End {
    Diverged(Divergence),
    Failed(ArchiveError),
    Stalled,
    SpoolFull,
}

impl From<Divergence> for End {
    fn from(divergence: Divergence) -> Self {
        Self::Diverged(divergence)
    }
}

impl From<ArchiveError> for End {
    fn from(error: ArchiveError) -> Self {
        Self::Failed(error)
    }
}

impl From<BackupError> for End {
    fn from(error: BackupError) -> Self {
        Self::Failed(error.into())
    }
}

fn watch_failed(status: Status) -> BackupError {
    BackupError::Rpc { what: "watch the keys", status: Box::new(status) }
}

pub(super) struct Changes<'a> {
    pub(super) timeline: &'a Timeline<'a>,
    pub(super) metadata: &'a Metadata<'a>,
    /// The timeline has just begun, and there is nothing to recognise yet.
    pub(super) is_new: bool,
    pub(super) stall_timeout: Duration,
}

impl Changes<'_> {
    /// Records until the cluster's history no longer continues the timeline.
    pub(super) async fn record(mut self) -> Divergence {
        let (monitor, uploads) = (&self.timeline.agent.monitor, self.timeline.uploads);
        loop {
            let Err(end) = self.connect().await;
            self.is_new = false;
            self.timeline.flush();
            match end {
                End::Diverged(divergence) => return divergence,
                End::Failed(error) => monitor.failed(Operation::Cluster, &error),
                End::Stalled => {
                    let why = format!("the watch sent nothing for {:?}", self.stall_timeout);
                    monitor.failed(Operation::Cluster, &why);
                    self.stall_timeout = (self.stall_timeout * 2).min(MAX_STALL);
                }
                End::SpoolFull => {
                    monitor.warn(
                        "the spool is full: recording waits for the store, and a compaction meanwhile leaves a gap",
                    );
                    uploads.drained().await;
                }
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    async fn connect(&mut self) -> Result<std::convert::Infallible, End> {
        let timeline = self.timeline;
        let (cluster, header) = timeline.agent.connect().await?;
        let compacted = within(cluster.compacted()).await?;
        let mut overlap = if self.is_new {
            timeline.check(&header, timeline.start)?;
            Overlap::none(timeline.start)
        } else {
            timeline.overlap(&header, compacted)?
        };
        let watch = async { cluster.watch_all(overlap.next, true).await.map_err(watch_failed) };
        let (_requests, stream) = within(watch).await?;
        let scratch = timeline.agent.settings.scratch_dir.clone();
        let assembler = Assembler::new(timeline.agent.salt.clone(), scratch);
        let mut watcher = Watcher { cluster: &cluster, stream, assembler };
        while !overlap.is_done() {
            match self.receive(&mut watcher, &mut overlap, header.revision).await {
                // Older Go etcds drop the deletions of the compacted revision.
                Err(End::Stalled) if compacted >= overlap.next => {
                    return Err(Divergence::Overtaken(compacted).into());
                }
                received => received?,
            }
        }
        let newest = std::cell::Cell::new(header.revision);
        let metadata = self.metadata;
        let receiving = async {
            loop {
                if let Err(end) = self.receive(&mut watcher, &mut overlap, newest.get()).await {
                    return end;
                }
            }
        };
        Err(tokio::select! {
            end = receiving => end,
            Err(end) = probe(timeline, &cluster, &newest) => end,
            never = metadata.poll(&cluster) => never,
        })
    }

    /// Handles the next response, if one comes in time. One must if `newest` has not arrived yet.
    async fn receive(
        &mut self,
        watcher: &mut Watcher<'_>,
        overlap: &mut Overlap,
        newest: i64,
    ) -> Result<(), End> {
        let is_due = newest >= overlap.next;
        let limit = if is_due { self.stall_timeout } else { PROBE_INTERVAL };
        let Ok(received) = timeout(limit, watcher.stream.message()).await else {
            return if is_due { Err(End::Stalled) } else { Ok(()) };
        };
        let ended = || watch_failed(Status::unavailable("the watch ended"));
        let response = received.map_err(watch_failed)?.ok_or_else(ended)?;
        if response.compact_revision > 0 {
            let why = format!("revision {} has been compacted", overlap.next);
            return Err(watch_failed(Status::out_of_range(why)).into());
        }
        if response.canceled {
            return Err(watch_failed(Status::cancelled(response.cancel_reason)).into());
        }
        let (time, late) = (self.timeline.now(), self.timeline.is_late());
        let used = self.metadata.inspect(&response.events);
        let mut revisions = Vec::new();
        for revision in watcher.assembler.push(response, time, late)? {
            self.stall_timeout =
                if overlap.is_done() { REQUEST_TIMEOUT } else { self.stall_timeout };
            if overlap.accept(&revision)? {
                revisions.push(revision);
            }
        }
        if overlap.is_done() {
            self.metadata.add_leases(watcher.cluster, used).await;
        }
        self.timeline.add_revisions(revisions);
        if self.timeline.uploads.is_full() { Err(End::SpoolFull) } else { Ok(()) }
    }
}

struct Watcher<'a> {
    cluster: &'a Cluster,
    stream: Streaming<WatchResponse>,
    assembler: Assembler,
}

/// Confirms the timeline again and again: once the watch has delivered the revision of a
/// linearizable read, nothing from before that read is missing.
async fn probe(
    timeline: &Timeline<'_>,
    cluster: &Cluster,
    newest: &std::cell::Cell<i64>,
) -> Result<std::convert::Infallible, End> {
    loop {
        let (sent, revision) = (timeline.now(), timeline.revision());
        let header = within(cluster.header()).await?;
        timeline.check(&header, revision)?;
        timeline.agent.saw(&header);
        newest.set(header.revision);
        timeline.reached(header.revision).await;
        timeline.confirm(sent);
        timeline.agent.monitor.succeeded(Operation::Cluster);
        sleep(PROBE_INTERVAL).await;
    }
}
