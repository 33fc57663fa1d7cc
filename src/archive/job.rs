//! Reads an archive from a blocking thread, while the runtime downloads ahead of it.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::ArchiveError;
use super::catalog::{Catalog, Listed};
use super::decode::decode;
use super::folder;
use super::history::{Point, Source};
use super::names::{SegmentName, SnapshotName, TimelineId};
use super::seal::unseal;
use super::sealed_keys;
use super::verify::Verdict;
use etcd_proto::archive::Record;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::contents::Contents;
use etcd_snapshot::known_schema;
use etcd_storage::scratch::ScratchFile;

/// Limits for the segments that are downloaded ahead.
const BATCH_BYTES: u64 = 4 << 20;
const MAX_PREFETCHED_BATCHES: usize = 4;
const MAX_PREFETCHED_BYTES: u64 = 32 << 20;
/// Interval for checking the stop flag while waiting for the store.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Progress reports of a restore or a verification.
#[derive(Clone, Debug)]
pub enum Step {
    /// The target was found, and will be restored.
    Found(Point),
    Downloads {
        bytes: u64,
        all: u64,
    },
    /// The records of a snapshot, or the changes after it, are written.
    Writes {
        revision: i64,
        last: i64,
    },
    /// Compacted records are deleted.
    Compacts,
    Hashes,
    Verified(Verdict),
    Warning(String),
}

pub(super) struct Job {
    pub(super) source: Source,
    runtime: Handle,
    stop: Arc<AtomicBool>,
    report: Box<dyn Fn(Step) + Send + Sync>,
}

impl Job {
    /// Runs `work` on tokio's blocking pool. It ends with `Interrupted` soon after `stop` is set.
    pub(super) async fn run<R: Send + 'static>(
        source: &Source,
        stop: Arc<AtomicBool>,
        report: impl Fn(Step) + Send + Sync + 'static,
        work: impl FnOnce(&Self) -> Result<R, ArchiveError> + Send + 'static,
    ) -> Result<R, ArchiveError> {
        let source = source.clone();
        let report = Box::new(report);
        let mut job = Self { source, runtime: Handle::current(), stop, report };
        let running = move || {
            let Source { store, identities, .. } = &job.source;
            job.source.identities = job.wait(sealed_keys::unseal(store, identities))?;
            work(&job)
        };
        match tokio::task::spawn_blocking(running).await {
            Ok(done) => done,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => Err(ArchiveError::Interrupted),
        }
    }

    pub(super) fn report(&self, step: Step) {
        (self.report)(step);
    }

    pub(super) fn stop_flag(&self) -> &AtomicBool {
        &self.stop
    }

    pub(super) fn check_stop(&self) -> Result<(), ArchiveError> {
        if self.stop.load(Ordering::Relaxed) { Err(ArchiveError::Interrupted) } else { Ok(()) }
    }

    pub(super) fn wait<R>(
        &self,
        work: impl Future<Output = Result<R, ArchiveError>>,
    ) -> Result<R, ArchiveError> {
        let stopped = async {
            loop {
                self.check_stop()?;
                tokio::time::sleep(STOP_POLL_INTERVAL).await;
            }
        };
        self.runtime.block_on(async {
            tokio::select! {
                done = work => done,
                stopped = stopped => stopped,
            }
        })
    }

    pub(super) fn catalog(&self) -> Result<Catalog, ArchiveError> {
        self.wait(Catalog::read(&self.source.store))
    }

    /// Downloads a snapshot into the empty `file`, and checks it.
    pub(super) fn snapshot(
        &self,
        timeline: TimelineId,
        name: SnapshotName,
        file: ScratchFile,
    ) -> Result<Contents, ArchiveError> {
        let object = name.path(timeline);
        let Source { store, identities, .. } = &self.source;
        let progress = |bytes, all| self.report(Step::Downloads { bytes, all });
        self.wait(store.download(&object, &file, identities, progress))?;
        let path = Path::new("the snapshot");
        let contents = Contents::read(file, path, true)
            .and_then(|contents| contents.check_is_etcds(path).map(|()| contents))
            .map_err(|error| match error {
                SnapshotError::Open { .. } => error.into(),
                error => ArchiveError::Damaged { object, why: error.to_string() },
            })?;
        known_schema::check(&contents)?;
        Ok(contents)
    }

    /// The records of each of `segments`, in their order.
    pub(super) fn segments(
        &self,
        timeline: TimelineId,
        segments: impl IntoIterator<Item = Listed<SegmentName>>,
    ) -> Segments<'_> {
        Segments {
            job: self,
            timeline,
            waiting: segments.into_iter().collect(),
            requested: VecDeque::new(),
            requested_bytes: 0,
            received: VecDeque::new(),
            downloads: JoinSet::new(),
        }
    }
}

type Download = oneshot::Receiver<Result<Vec<Option<Bytes>>, ArchiveError>>;

/// Yields segments with their records. Dropping it cancels the downloads.
pub(super) struct Segments<'a> {
    job: &'a Job,
    timeline: TimelineId,
    waiting: VecDeque<Listed<SegmentName>>,
    /// Batches of segments of one folder each.
    requested: VecDeque<(Vec<Listed<SegmentName>>, Download)>,
    requested_bytes: u64,
    /// The rest of the batch that is being read.
    received: VecDeque<(SegmentName, Option<Bytes>)>,
    /// Downloads run as tasks, so that a request does not time out while the reader is busy.
    downloads: JoinSet<()>,
}

impl Segments<'_> {
    fn prefetch(&mut self) {
        while self.downloads.try_join_next().is_some() {}
        while self.requested.len() < MAX_PREFETCHED_BATCHES
            && self.requested_bytes < MAX_PREFETCHED_BYTES
            && let Some(first) = self.waiting.front().map(|first| first.name.folder)
        {
            let mut bytes = 0;
            let fits = |segment: &&Listed<SegmentName>| {
                let fits = segment.name.folder == first && bytes < BATCH_BYTES;
                bytes += if fits { segment.bytes } else { 0 };
                fits
            };
            let count = self.waiting.iter().take_while(fits).count();
            let batch: Vec<_> = self.waiting.drain(..count).collect();
            let names: Vec<_> = batch.iter().map(|segment| segment.name).collect();
            let store = self.job.source.store.clone();
            let timeline = self.timeline;
            let (done, download) = oneshot::channel();
            // Sending fails only if the batch is no longer wanted.
            let task =
                async move { drop(done.send(folder::fetch(&store, timeline, &names).await)) };
            self.downloads.spawn_on(task, &self.job.runtime);
            self.requested_bytes += bytes;
            self.requested.push_back((batch, download));
        }
    }

    fn read(&self, name: &SegmentName, sealed: Option<Bytes>) -> Result<Vec<Record>, ArchiveError> {
        self.job.check_stop()?;
        let object = name.path(self.timeline);
        let damaged = |why| ArchiveError::Damaged { object: object.clone(), why };
        let sealed = sealed.ok_or_else(|| {
            damaged("the object was deleted from the archive before it could be read".to_owned())
        })?;
        let bytes = unseal(&object, &sealed, &self.job.source.identities)?;
        decode(self.timeline, name, bytes.into()).map_err(damaged)
    }
}

impl Iterator for Segments<'_> {
    type Item = (SegmentName, Result<Vec<Record>, ArchiveError>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.received.is_empty() {
            self.prefetch();
            let (batch, download) = self.requested.pop_front()?;
            self.requested_bytes -= batch.iter().map(|segment| segment.bytes).sum::<u64>();
            let mut names = batch.into_iter().map(|segment| segment.name);
            match self.job.wait(async { download.await.unwrap_or(Err(ArchiveError::Interrupted)) })
            {
                Ok(sealed) => self.received.extend(names.zip(sealed)),
                Err(error) => return Some((names.next()?, Err(error))),
            }
        }
        let (name, sealed) = self.received.pop_front()?;
        Some((name, self.read(&name, sealed)))
    }
}
