//! Writes a watch of all keys into the timeline, through whichever member responds.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::continuity::{Divergence, Overlap};
use super::feed::Feed;
use super::metadata::Metadata;
use super::monitor::Operation;
use super::probe::Probe;
use super::revisions::Assembler;
use super::timeline::Timeline;
use super::{REQUEST_TIMEOUT, within};
use crate::ArchiveError;
use etcd_proto::etcdserverpb::ResponseHeader;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::cluster::Cluster;

/// Interval of the linearizable reads that show how far the watch is behind.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// The maximum timeout for a watch to deliver a revision that is known to exist. The timeout
/// doubles up to this, because the Go etcd assembles a whole revision before it sends any of it.
const MAX_STALL: Duration = Duration::from_secs(300);

/// The agent stops sending heartbeats after this many watches have failed in a row.
const MAX_FAILURES: u32 = 3;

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

impl From<SnapshotError> for End {
    fn from(error: SnapshotError) -> Self {
        Self::Failed(error.into())
    }
}

pub(super) struct Changes<'a> {
    pub(super) timeline: &'a Timeline<'a>,
    pub(super) metadata: &'a Metadata<'a>,
    /// Whether the timeline is new, and so has no revisions to compare with the cluster's.
    pub(super) is_new: bool,
    /// Watches that have failed since the timeline was last confirmed.
    pub(super) failures: u32,
}

impl Changes<'_> {
    /// Records until the cluster's history no longer continues the timeline.
    pub(super) async fn record(mut self) -> Divergence {
        let monitor = &self.timeline.agent.monitor;
        let uploads = self.timeline.uploads;
        loop {
            let confirmed = self.timeline.progress.borrow().confirmed;
            let Err(end) = self.connect().await;
            if self.timeline.progress.borrow().confirmed > confirmed {
                self.failures = 0;
            }
            self.is_new = false;
            self.timeline.flush();
            match end {
                End::Diverged(divergence) => return divergence,
                End::Failed(error) => {
                    self.failures += 1;
                    monitor.failed(Operation::Cluster, error);
                }
                End::Stalled => {
                    let mut limit = self.timeline.agent.stall_timeout.lock();
                    let why = format!("the watch sent nothing for {:?}", *limit);
                    monitor.failed(Operation::Cluster, ArchiveError::Unrestorable(why));
                    *limit = (*limit * 2).min(MAX_STALL);
                }
                End::SpoolFull => {
                    monitor.warn(
                        "the buffer of changes waiting for upload is full: the archive agent \
                         pauses until the archive accepts uploads; if the cluster compacts during \
                         the pause, the archive will have a gap",
                    );
                    uploads.drained().await;
                }
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    async fn connect(&self) -> Result<Infallible, End> {
        let agent = self.timeline.agent;
        let (cluster, header) = agent.connect().await?;
        // Keep the heartbeats going while the watch catches up, which may take long. An agent whose
        // watches keep failing lets another agent take over instead.
        let staying_active = async {
            loop {
                sleep(PROBE_INTERVAL).await;
                if self.failures < MAX_FAILURES
                    && agent.last_seen().0.elapsed() > PROBE_INTERVAL * 2
                    && let Ok(header) = within(cluster.header()).await
                {
                    agent.saw(&header);
                }
            }
        };
        tokio::select! {
            ended = self.watch(&cluster, header) => ended,
            never = staying_active => never,
        }
    }

    async fn watch(&self, cluster: &Cluster, header: ResponseHeader) -> Result<Infallible, End> {
        let timeline = self.timeline;
        let compacted = within(cluster.compacted()).await?;
        let mut overlap = if self.is_new {
            timeline.check(&header, timeline.start)?;
            Overlap::none(timeline.start)
        } else {
            timeline.overlap(&header, compacted)?
        };
        let feed = within(Feed::open(timeline.agent, cluster, overlap.next)).await?;
        let scratch = timeline.agent.settings.scratch_dir.clone();
        let assembler = Assembler::new(timeline.agent.salt.clone(), scratch);
        let mut watcher = Watcher { cluster, feed, assembler };
        while !overlap.is_done() {
            match self.receive(&mut watcher, &mut overlap, header.revision).await {
                // Older Go etcds drop the deletions of the compacted revision.
                Err(End::Stalled) if compacted >= overlap.next => {
                    return Err(Divergence::Overtaken(compacted).into());
                }
                received => received?,
            }
        }
        let newest = Cell::new(header.revision);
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
            Err(end) = probe(metadata, cluster, &newest) => end,
            never = metadata.poll(cluster) => never,
        })
    }

    /// Handles the next response, if one arrives in time. A timeout is an error only while revision
    /// `newest` has not been delivered.
    async fn receive(
        &self,
        watcher: &mut Watcher<'_>,
        overlap: &mut Overlap,
        newest: i64,
    ) -> Result<(), End> {
        let is_due = newest >= overlap.next;
        let stall_timeout = &self.timeline.agent.stall_timeout;
        let limit = if is_due { *stall_timeout.lock() } else { PROBE_INTERVAL };
        let Ok(received) = timeout(limit, watcher.feed.next(overlap.next)).await else {
            return if is_due { Err(End::Stalled) } else { Ok(()) };
        };
        let response = received?;
        let time = self.timeline.now();
        let late = self.timeline.is_late();
        let used = self.metadata.inspect(&response.events);
        let mut revisions = Vec::new();
        for revision in watcher.assembler.push(response, time, late)? {
            if overlap.accept(&revision)? {
                revisions.push(revision);
            }
        }
        if !revisions.is_empty() {
            *stall_timeout.lock() = REQUEST_TIMEOUT;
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
    feed: Feed,
    assembler: Assembler,
}

/// Periodically confirms that the timeline is complete: once the watch has delivered the revision
/// of a linearizable read, no change from before that read is missing.
async fn probe(
    metadata: &Metadata<'_>,
    cluster: &Cluster,
    newest: &Cell<i64>,
) -> Result<Infallible, End> {
    let timeline = metadata.timeline;
    let mut probe = Probe::new(cluster.clone());
    loop {
        timeline.check_clock()?;
        let sent = timeline.now();
        let revision = timeline.revision();
        let probed = probe.next().await?;
        let header = probed.header;
        timeline.check(&header, revision)?;
        timeline.agent.heard(&header);
        metadata.probed.send_replace(probed);
        newest.set(header.revision);
        timeline.reached(header.revision).await;
        timeline.confirm(sent);
        timeline.agent.note_alive(&header);
        timeline.agent.monitor.succeeded(Operation::Cluster);
        sleep(PROBE_INTERVAL).await;
    }
}
