//! The WAL's sync thread: writes all queued calls, syncs once, and then runs the callbacks in order.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tracing::error;

use super::encrypted::encrypt;
use super::frame::{self, Content, Kind, Stamp};
use super::header::{BLOCK, Header, Marks};
use super::map::{Location, Segment};
use super::recover::Opened;
use super::segment_pool::{SegmentPool, named, wanted};
use super::shared::{Batch, Call, Failure, Shared, Task};
use super::types::{Observer, PosRef, Synced, WalOptions};
use crate::encryption::Cipher;
use etcd_base::failpoint::{self, Point};

/// The capacity that the write buffer keeps after use.
const KEEP_BUFFER: usize = 1 << 20;
/// A payload of this size is not copied to the write buffer; two more system calls cost less.
pub(super) const UNCOPIED_PAYLOAD: usize = 64 << 10;
/// From this mean size of a write on, no segments are prepared. Their zeros would double what the
/// disk must write, which then costs more than the faster syncs save.
const LARGE_WRITE: u64 = 32 << 10;
/// The number of writes over which their mean size moves.
const AVERAGED_WRITES: u64 = 256;

/// An update of where Raft entries lie in the WAL's segments, shown to readers after the fsync.
enum Change {
    Segment(Arc<Segment>),
    Entry(u64, Location),
    Truncate(u64),
    Purge(u64),
}

/// Appends frames to the active segment.
pub(crate) struct Writer {
    shared: Arc<Shared>,
    spares: Arc<SegmentPool>,
    fsync: bool,
    observer: Option<Observer>,
    cipher: Option<Cipher>,
    /// The WAL's state, including the frames still in `buffer`.
    marks: Marks,
    active: Arc<Segment>,
    unzeroed: bool,
    /// Offset in the active segment at which `buffer` will be written.
    offset: u64,
    /// Sequence number of the next WAL frame.
    seq: u64,
    /// Sequence number of the newest WAL frame known to be on disk.
    durable: u64,
    buffer: Vec<u8>,
    /// Large payloads, each with the position in `buffer` at which it belongs, and their sum.
    uncopied: Vec<(usize, Bytes)>,
    uncopied_bytes: u64,
    /// The moving mean size of a write, times [`AVERAGED_WRITES`].
    recent_bytes: u64,
    changes: Vec<Change>,
    /// The last request to the thread that prepares spare WAL segments: how many, and if urgent.
    wanted: (usize, bool),
    /// Whether WAL frames were synced that no later frame records as durable yet.
    unconfirmed: bool,
    /// Whether the last write to the active WAL segment has not been fsynced yet.
    unsynced: bool,
    /// The WAL's first I/O error. Later operations are not written; their callbacks get it.
    fault: Option<Failure>,
}

/// The main loop of the sync thread.
pub(super) fn run(writer: &Mutex<Writer>, shared: Arc<Shared>, idle_timeout: Option<Duration>) {
    let guard = Guard(shared);
    loop {
        let task = guard.0.next(idle_timeout);
        let stops = matches!(task, Task::Stop(_));
        writer.lock().run_task(task);
        if stops {
            return;
        }
    }
}

/// Fails the queue if the sync thread ends by a panic.
struct Guard(Arc<Shared>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.abandon(&io::Error::other("the sync thread has ended"));
    }
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        spares: Arc<SegmentPool>,
        options: &WalOptions,
        opened: Opened,
    ) -> Self {
        Self {
            shared,
            spares,
            fsync: options.fsync,
            observer: options.observer.clone(),
            cipher: options.cipher.clone(),
            marks: opened.marks,
            active: opened.active,
            unzeroed: opened.unzeroed,
            offset: opened.offset,
            seq: opened.seq,
            durable: opened.durable,
            buffer: Vec::new(),
            uncopied: Vec::new(),
            uncopied_bytes: 0,
            recent_bytes: 0,
            changes: Vec::new(),
            wanted: (0, false),
            unconfirmed: false,
            unsynced: false,
            fault: None,
        }
    }

    /// Performs one task of the WAL's sync thread, and records the first I/O error.
    pub(super) fn run_task(&mut self, task: Task) {
        let outcome = match task {
            Task::Write(batch) => self.serve(batch),
            _ if self.fault.is_some() => Ok(()),
            Task::Idle => self.confirm(),
            Task::Stop(committed) => self.finish(committed),
        };
        if let (None, Err(error)) = (&self.fault, outcome) {
            self.fault = Some(self.record_failure(&error));
        }
        self.shared.written(self.unconfirmed && self.fault.is_none());
    }

    fn record_failure(&self, error: &io::Error) -> Failure {
        error!(%error, segment = %self.active.path.display(), "the Raft log failed");
        let fault = Failure::new(error);
        self.shared.state.lock().fault = Some(fault.clone());
        fault
    }

    /// Writes and syncs a batch, publishes the new entry locations, and runs the callbacks.
    fn serve(&mut self, batch: Batch) -> io::Result<()> {
        let Batch { calls, done, committed, upto } = batch;
        let outcome = match &self.fault {
            Some(fault) => Err(fault.to_error()),
            None => self.write(&calls, committed),
        };
        let outcome = outcome.map(|()| self.publish_changes(upto));
        let fault = outcome.as_ref().err().map(Failure::new);
        for done in done {
            done(fault.as_ref().map_or(Ok(()), |fault| Err(fault.to_error())));
        }
        let retired = outcome?;
        if !retired.is_empty() {
            self.spares.retire(retired);
        }
        self.request_spares();
        Ok(())
    }

    fn writes_are_large(&self) -> bool {
        self.recent_bytes >= AVERAGED_WRITES * LARGE_WRITE
    }

    fn write(&mut self, calls: &[Call], committed: Option<Bytes>) -> io::Result<()> {
        // Writes to a segment that was not prefilled are slower, so switch as soon as a prepared
        // one exists.
        if self.unzeroed && self.spares.is_ready() {
            self.advance(0)?;
        }
        for call in calls {
            match call {
                Call::Append(frames) => {
                    for entry in frames {
                        let index = entry.index;
                        let pos = PosRef { index, id: &entry.id };
                        let stored = encrypt(self.cipher.as_ref(), pos, &entry.payload);
                        let payload = match stored.map_err(io::Error::other)? {
                            Cow::Borrowed(_) => entry.payload.clone(),
                            Cow::Owned(encrypted) => encrypted.into(),
                        };
                        let location = self.put(Kind::Entry, pos, &payload)?;
                        self.marks.extent.append(index).map_err(|expected| {
                            io::Error::other(format!(
                                "entry {index} was queued, expected entry {expected}"
                            ))
                        })?;
                        self.changes.push(Change::Entry(index, location));
                    }
                }
                Call::Vote(vote) => self.mark(Kind::Vote, vote)?,
                Call::Truncate(from) => {
                    let index = *from;
                    self.put(Kind::Truncate, PosRef { index, id: &[] }, &Bytes::new())?;
                    self.marks.extent.truncate(index);
                    self.changes.push(Change::Truncate(index));
                }
                Call::Purge(pos) => {
                    self.put(Kind::Purge, PosRef { index: pos.index, id: &pos.id }, &Bytes::new())?;
                    self.marks.extent.purge(pos);
                    self.changes.push(Change::Purge(self.marks.extent.first()));
                }
            }
        }
        // Write Raft's commit position after the entries it may refer to, so that a torn write
        // cannot keep the position and lose them.
        if let Some(committed) = committed {
            self.mark(Kind::Committed, &committed)?;
        }
        self.flush(self.fsync)
    }

    fn mark(&mut self, kind: Kind, bytes: &Bytes) -> io::Result<()> {
        self.put(kind, PosRef::default(), bytes)?;
        match kind {
            Kind::Vote => self.marks.vote = Some(bytes.clone()),
            _ => self.marks.committed = Some(bytes.clone()),
        }
        Ok(())
    }

    /// Adds a frame to the buffer, moving to the next segment if it does not fit.
    fn put(
        &mut self,
        kind: Kind,
        PosRef { index, id }: PosRef<'_>,
        payload: &Bytes,
    ) -> io::Result<Location> {
        let content = Content { kind, index, id, payload };
        let size = content.size();
        if self.end() + size > self.active.size {
            self.advance(size)?;
        }
        let offset = self.end();
        let stamp = Stamp { segment: self.active.id, seq: self.seq, durable: self.durable };
        self.buffer.extend_from_slice(&frame::head(offset, stamp, content));
        self.buffer.extend_from_slice(id);
        if payload.len() < UNCOPIED_PAYLOAD {
            self.buffer.extend_from_slice(payload);
        } else {
            self.uncopied.push((self.buffer.len(), payload.clone()));
            self.uncopied_bytes += payload.len() as u64;
        }
        self.buffer.extend_from_slice(content.padding());
        self.seq += 1;
        Location::new(offset, size)
            .ok_or_else(|| io::Error::other("the segment is larger than 32 GiB"))
    }

    fn end(&self) -> u64 {
        self.offset + self.buffer.len() as u64 + self.uncopied_bytes
    }

    /// Completes the active segment and starts the next, with space for a frame of `size` bytes.
    fn advance(&mut self, size: u64) -> io::Result<()> {
        self.flush(self.fsync)?;
        self.sync_marker()?;
        failpoint::hit(Point::SegmentFull);
        let (next, zeroed) = self.spares.next(BLOCK as u64 + size)?;
        failpoint::hit(Point::SegmentBegun);
        let header = Header {
            id: next.id,
            size: next.size,
            unzeroed: !zeroed,
            first_seq: self.seq,
            marks: self.marks.clone(),
            key: self.cipher.as_ref().map(Cipher::id),
        };
        self.buffer.extend_from_slice(&header.encode());
        self.offset = 0;
        self.unzeroed = !zeroed;
        self.active = Arc::clone(&next);
        self.changes.push(Change::Segment(next));
        Ok(())
    }

    /// Writes the buffer and the payloads that belong into it, in the order of the file.
    fn write_buffer(&self) -> io::Result<()> {
        let mut offset = self.offset;
        let mut from = 0;
        for (to, payload) in &self.uncopied {
            for part in [self.buffer.get(from..*to).unwrap_or_default(), payload] {
                self.active.file.write(part, offset)?;
                offset += part.len() as u64;
            }
            from = *to;
        }
        self.active.file.write(self.buffer.get(from..).unwrap_or_default(), offset)
    }

    /// Writes what is buffered, and syncs if `sync` is set.
    fn flush(&mut self, sync: bool) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let named = |what| named(what, &self.active.path);
        // A copy-on-write file system needs new space even where a segment is reserved.
        let begun = self.spares.retry_while_full(|| {
            if sync {
                self.shared.latency.sync_begins();
            }
            failpoint::hit(Point::WalUnwritten);
            let begun = Instant::now();
            self.write_buffer().map_err(named("write"))?;
            Ok(begun)
        })?;
        let written = Instant::now();
        failpoint::hit(Point::WalWritten);
        let bytes = self.end() - self.offset;
        self.offset += bytes;
        self.spares.count_appended(bytes);
        // The cap keeps a single huge write from counting for thousands of small ones.
        let counted = bytes.min(16 * LARGE_WRITE);
        self.recent_bytes = self.recent_bytes - self.recent_bytes / AVERAGED_WRITES + counted;
        self.unsynced = !sync;
        self.buffer.clear();
        self.buffer.shrink_to(KEEP_BUFFER);
        self.uncopied.clear();
        self.uncopied_bytes = 0;
        let mut took = Duration::ZERO;
        if sync {
            self.active.file.sync().map_err(named("fsync"))?;
            took = Instant::now().duration_since(written);
            failpoint::hit(Point::WalSynced);
            self.shared.latency.sync_ended();
            self.durable = self.seq - 1;
            self.unconfirmed = true;
        }
        if let Some(observer) = &self.observer {
            observer(Synced { wrote: written.duration_since(begun), took, bytes });
        }
        Ok(())
    }

    /// Fsyncs the WAL segment if it ends in an unsynced marker frame, because the next segment's
    /// header declares all earlier frames durable.
    fn sync_marker(&mut self) -> io::Result<()> {
        if self.fsync && self.unsynced {
            self.active.file.sync().map_err(named("fsync", &self.active.path))?;
            self.unsynced = false;
        }
        Ok(())
    }

    /// Publishes the locations of written entries to readers. Returns the segments that a purge has
    /// made obsolete.
    fn publish_changes(&mut self, upto: u64) -> Vec<Arc<Segment>> {
        let mut retired = Vec::new();
        let mut state = self.shared.state.lock();
        for change in self.changes.drain(..) {
            match change {
                Change::Segment(segment) => state.map.push(segment),
                Change::Entry(index, location) => state.map.record(index, location),
                Change::Truncate(from) => state.map.truncate(from),
                Change::Purge(first) => retired.extend(state.map.retire(first)),
            }
        }
        let written = state.log.written(upto);
        drop(state);
        drop(written);
        retired
    }

    fn request_spares(&mut self) {
        let used = self.offset;
        let size = self.active.size;
        let spares = if self.writes_are_large() { 0 } else { wanted(self.unzeroed, used, size) };
        let wanted = (spares, used >= size / 4 * 3);
        if wanted != self.wanted {
            self.wanted = wanted;
            self.spares.want(wanted.0, wanted.1);
        }
    }

    /// Appends an unsynced marker frame whose `durable` field confirms the last batch.
    fn confirm(&mut self) -> io::Result<()> {
        self.unconfirmed = false;
        let marker = Content { kind: Kind::Marker, index: 0, id: &[], payload: &[] };
        if self.end() + marker.size() > self.active.size {
            return Ok(());
        }
        self.put(Kind::Marker, PosRef::default(), &Bytes::new())?;
        self.flush(false)
    }

    fn finish(&mut self, committed: Option<Bytes>) -> io::Result<()> {
        if let Some(committed) = committed {
            self.mark(Kind::Committed, &committed)?;
        }
        self.flush(self.fsync)?;
        self.publish_changes(0);
        self.confirm()?;
        if self.fsync { self.active.file.sync() } else { Ok(()) }
    }
}
