//! The queue of sealed segments, which waits on disk while the store is slow or unreachable.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::Agent;
use super::monitor::Operation;
use super::revisions::Body;
use crate::ArchiveError;
use crate::names::{End, SegmentName, Time, TimelineId};
use crate::scratch::scratch_file;
use crate::seal::seal;
use etcd_snapshot::spool::Spool;
use etcd_storage::scratch::ScratchFile;

/// The maximum bytes of queued segments in memory; further segments go to the spool.
const MEMORY_BYTES: u64 = 8 << 20;
/// The maximum number of queued segments of any size, which bounds the queue's memory.
const MAX_SEGMENTS: usize = 50_000;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// How far a timeline reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) timeline: TimelineId,
    pub(super) revision: i64,
    /// Every change up to this time is included.
    pub(super) time: Time,
}

#[derive(Clone)]
enum Payload {
    /// Encoded records.
    Plain(Bytes),
    /// Records that are encoded, compressed and possibly encrypted.
    Sealed(Bytes),
    /// The sealed segment is in the spool, as its oldest message.
    Spooled,
    /// Encoded records that are too large for memory, and the header to append to them.
    File { file: ScratchFile, header: Vec<u8> },
}

#[derive(Clone)]
struct Pending {
    path: String,
    payload: Payload,
    bytes: u64,
    position: Position,
}

#[derive(Default)]
struct Queue {
    segments: VecDeque<Pending>,
    memory_bytes: u64,
    bytes: u64,
    /// The queue takes no more until it is empty, because only then is the spool's space freed.
    is_full: bool,
}

pub(super) struct Uploads<'a> {
    agent: &'a Agent,
    queue: Mutex<Queue>,
    spool: Spool,
    is_empty: watch::Sender<bool>,
    /// The position up to which the timeline has been uploaded.
    pub(super) stored: watch::Sender<Option<Position>>,
}

impl<'a> Uploads<'a> {
    pub(super) fn new(agent: &'a Agent) -> Result<Self, ArchiveError> {
        let spool = Spool::new(scratch_file(&agent.settings.scratch_dir)?);
        let is_empty = watch::Sender::new(true);
        let stored = watch::Sender::new(None);
        Ok(Self { agent, queue: Mutex::default(), spool, is_empty, stored })
    }

    /// Queues a segment. `header` follows its records.
    pub(super) fn push(&self, name: &SegmentName, body: Body, header: &[u8], position: Position) {
        let mut queue = self.queue.lock();
        let mut bytes = body.len();
        let payload = match body {
            Body::File(file) => Payload::File { file, header: header.to_vec() },
            Body::Memory(mut plain) => {
                plain.extend_from_slice(header);
                match (queue.memory_bytes >= MEMORY_BYTES).then(|| self.spool(&plain)) {
                    None => Payload::Plain(plain.into()),
                    Some(Ok(sealed)) => {
                        bytes = sealed;
                        Payload::Spooled
                    }
                    Some(Err(error)) => {
                        self.agent.monitor.failed(Operation::Store, error);
                        queue.is_full = true;
                        Payload::Plain(plain.into())
                    }
                }
            }
        };
        if matches!(payload, Payload::Plain(_)) {
            queue.memory_bytes += bytes;
        }
        queue.bytes += bytes;
        let path = name.path(position.timeline);
        queue.segments.push_back(Pending { path, payload, bytes, position });
        queue.is_full |= queue.bytes > self.agent.settings.max_spool_bytes
            || queue.segments.len() >= MAX_SEGMENTS;
        self.agent.monitor.spooled(queue.bytes);
        self.is_empty.send_replace(false);
    }

    /// Queues the end of a timeline, so that it is stored before anything of the next one.
    pub(super) fn push_end(&self, timeline: TimelineId, end: &End) {
        let payload = Payload::Sealed(serde_json::to_vec(end).unwrap_or_default().into());
        let position = Position { timeline, revision: end.revision, time: end.time };
        let pending = Pending { path: timeline.end(), payload, bytes: 0, position };
        self.queue.lock().segments.push_back(pending);
        self.is_empty.send_replace(false);
    }

    /// Returns the segment's size in the spool.
    fn spool(&self, plain: &[u8]) -> Result<u64, ArchiveError> {
        let sealed = self.seal(plain)?;
        let failed = |source| ArchiveError::Io { what: "write the spool in --scratch-dir", source };
        self.spool.add(&sealed).map_err(failed)?;
        Ok(sealed.len() as u64)
    }

    fn seal(&self, plain: &[u8]) -> Result<Bytes, ArchiveError> {
        let sealed = seal(plain, &self.agent.keys.recipients()).map(Bytes::from);
        sealed.map_err(|source| ArchiveError::Io { what: "compress a segment", source })
    }

    pub(super) fn is_full(&self) -> bool {
        self.queue.lock().is_full
    }

    /// Waits until every queued segment has been uploaded.
    pub(super) async fn drained(&self) {
        let _ = self.is_empty.subscribe().wait_for(|is_empty| *is_empty).await;
    }

    /// Advances the time of the newest queued or uploaded position, when the cluster has not
    /// changed since.
    pub(super) fn unchanged_until(&self, position: Position) {
        match self.queue.lock().segments.back_mut() {
            Some(last) => last.position = position,
            None => self.note_stored(position),
        }
    }

    fn note_stored(&self, position: Position) {
        self.agent.monitor.stored(position.revision, position.time);
        self.stored.send_replace(Some(position));
    }

    /// Uploads the segments in order, so that a kill never leaves a hole.
    pub(super) async fn run(&self) -> ! {
        loop {
            let _ = self.is_empty.subscribe().wait_for(|is_empty| !is_empty).await;
            let Some(mut next) = self.queue.lock().segments.front().cloned() else { continue };
            let is_in_memory = matches!(next.payload, Payload::Plain(_));
            let mut uploaded = self.upload(&mut next).await;
            while let Err(error) = uploaded {
                self.agent.monitor.failed(Operation::Upload, error);
                tokio::time::sleep(RETRY_PAUSE).await;
                uploaded = match self.agent.store.has_arrived(&next.path).await {
                    Ok(false) => self.upload(&mut next).await,
                    arrived => arrived.map(drop),
                };
            }
            self.agent.monitor.succeeded(Operation::Upload);
            self.agent.monitor.succeeded(Operation::Store);
            let mut queue = self.queue.lock();
            let position = queue.segments.pop_front().map_or(next.position, |done| done.position);
            queue.memory_bytes -= if is_in_memory { next.bytes } else { 0 };
            queue.bytes -= next.bytes;
            queue.is_full &= !queue.segments.is_empty();
            self.agent.monitor.spooled(queue.bytes);
            self.note_stored(position);
            self.is_empty.send_replace(queue.segments.is_empty());
        }
    }

    async fn upload(&self, next: &mut Pending) -> Result<(), ArchiveError> {
        let store = &self.agent.store;
        let recipients = &self.agent.keys.recipients();
        let sealed = match &mut next.payload {
            Payload::File { file, header } => {
                let failed = |source| ArchiveError::Io { what: "write a scratch file", source };
                file.append(header).map_err(failed)?;
                header.clear();
                return store
                    .upload(&next.path, file.clone(), recipients, |_, _| {})
                    .await
                    .map(drop);
            }
            Payload::Sealed(sealed) => sealed.clone(),
            Payload::Plain(plain) => self.seal(plain)?,
            Payload::Spooled => {
                let failed = |source| ArchiveError::Io { what: "read the spool", source };
                let oldest = self.spool.take::<Bytes>(1).map_err(failed)?.pop();
                oldest.ok_or_else(|| failed(std::io::ErrorKind::UnexpectedEof.into()))?
            }
        };
        next.payload = Payload::Sealed(sealed.clone());
        store.put(&next.path, sealed).await
    }
}
