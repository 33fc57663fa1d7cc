//! The write-ahead log (WAL): Raft's entries, votes and purge points, durable before they are
//! acknowledged.
//!
//! Fixed-size segment files hold checksummed frames. The sync thread writes all queued calls at
//! once, syncs once and runs their callbacks in order; a helper thread prepares segments ahead and
//! removes purged ones. New entries are readable at once, from memory.
//!
//! | file | job |
//! |---|---|
//! | `frame.rs`, `header.rs` | the encoding of a segment |
//! | `extent.rs`, `map.rs`, `log.rs` | the index range, entry locations, and unwritten entries |
//! | `shared.rs`, `writer.rs` | the queue and the sync thread |
//! | `latency.rs` | how long writes take |
//! | `segment_pool.rs`, `prefill.rs` | the helper thread |
//! | `read.rs` | reading entries of an open WAL |
//! | `recover.rs`, `scan.rs`, `window.rs` | recovery, which distinguishes torn writes from damage |
//! | `encrypted.rs` | encryption of entries, and a change of its key |
//! | `inspect.rs` | read-only recovery for tools |
//! | `disk.rs` | the interface to the file system |
//!
//! A write on a full disk waits for space. Any other I/O error, and any failed fsync, is final:
//! every queued and later call gets it, and nothing is retried.

mod disk;
mod encrypted;
mod error;
mod extent;
mod folder;
mod frame;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod header;
mod inspect;
mod latency;
mod log;
mod map;
mod prefill;
mod read;
mod recover;
mod scan;
mod segment_pool;
mod shared;
#[cfg(any(test, feature = "testing"))]
pub mod stepped;
mod types;
mod window;
mod writer;

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::damage::DamageRecord;
use super::encryption::Cipher;
use disk::{Disk, RealDisk};
pub(super) use encrypted::change_key;
pub use error::WalError;
pub(super) use folder::{is_used, remove};
pub use folder::{release_unused, segments};
pub use inspect::Inspection;
pub(super) use inspect::after_break;
pub use latency::Latency;
use log::Log;
use recover::Opened;
use segment_pool::SegmentPool;
use shared::{Call, Done, Failure, Shared, Task};
pub use types::{
    Frame, LogPos, NEW_WAL_BYTES, Observer, Positions, Recovered, Synced, Torn, WalOptions,
};
pub(crate) use types::{MAX_ID, MAX_MARK, MAX_PAYLOAD, MIN_SEGMENT};
use writer::Writer;

/// WAL segment sizes are rounded up to a multiple of this many bytes. It is part of the format,
/// independent of the machine's page size.
const SEGMENT_ALIGN: u64 = 4096;
const MAX_SEGMENT: u64 = 16 << 30;
/// Below this fsync latency, writing on the caller's thread beats handing over to the sync thread.
const FAST_SYNC: Duration = Duration::from_millis(2);

/// A handle to the WAL. Clones share it; it closes when the last clone is dropped.
#[derive(Clone)]
pub struct Wal {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    spares: Arc<SegmentPool>,
    cipher: Option<Cipher>,
    damage: DamageRecord,
    /// Used by the sync thread and by [`Wal::append_here`]. Unset in a stepped WAL.
    writer: OnceLock<Arc<Mutex<Writer>>>,
    /// Join handles of the helper thread and the sync thread, in that order.
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Wal {
    /// Opens the WAL in the existing directory `dir`, creating it if there is none. The caller must
    /// hold the data directory's lock.
    pub fn open(dir: &Path, options: WalOptions) -> Result<(Self, Recovered), WalError> {
        Self::open_on(Arc::new(RealDisk), dir, options)
    }

    fn open_on(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: WalOptions,
    ) -> Result<(Self, Recovered), WalError> {
        let idle_timeout = options.confirm_after;
        let (wal, writer, recovered) = Self::assemble(disk, dir, options)?;
        wal.start(dir, writer, idle_timeout)?;
        Ok((wal, recovered))
    }

    /// Recovers the WAL and creates its writer, without starting threads.
    fn assemble(
        disk: Arc<dyn Disk>,
        dir: &Path,
        mut options: WalOptions,
    ) -> Result<(Self, Writer, Recovered), WalError> {
        let size = options.segment_bytes.clamp(MIN_SEGMENT, MAX_SEGMENT);
        options.segment_bytes = size.next_multiple_of(SEGMENT_ALIGN);
        let found = recover::recover(disk.as_ref(), dir, &options)?;
        let mut opened = match found {
            Some(opened) => opened,
            None => recover::begin(disk.as_ref(), dir, &options)?,
        };
        encrypted::check_keys(&opened, &[options.cipher.as_ref()])?;
        let recovered = describe(&opened, options.cipher.as_ref())?;
        let map = std::mem::take(&mut opened.map);
        let log = Log::new(opened.marks.extent.clone(), recovered.last.clone());
        let shared = Arc::new(Shared::new(log, map));
        let ready = std::mem::take(&mut opened.spares);
        let next_id = ready.last().map_or(opened.active.id, |spare| spare.id) + 1;
        let spares = SegmentPool::new(disk, dir, options.segment_bytes, ready, next_id);
        let spares = Arc::new(spares);
        let writer = Writer::new(Arc::clone(&shared), Arc::clone(&spares), &options, opened);
        let wal = Self {
            inner: Arc::new(Inner {
                shared,
                spares,
                cipher: options.cipher,
                damage: options.damage,
                writer: OnceLock::new(),
                threads: Mutex::default(),
            }),
        };
        Ok((wal, writer, recovered))
    }

    fn start(
        &self,
        dir: &Path,
        writer: Writer,
        idle_timeout: Option<Duration>,
    ) -> Result<(), WalError> {
        let failed = || WalError::io("start a thread for", dir);
        let mut threads = self.inner.threads.lock();
        let spares = Arc::clone(&self.inner.spares);
        let helper = thread::Builder::new().name("wal-spare".to_owned());
        threads.push(helper.spawn(move || spares.run()).map_err(failed())?);
        let sync = thread::Builder::new().name("wal-sync".to_owned());
        let writer = Arc::clone(self.inner.writer.get_or_init(|| Arc::new(Mutex::new(writer))));
        let shared = Arc::clone(&self.inner.shared);
        threads.push(
            sync.spawn(move || writer::run(&writer, shared, idle_timeout)).map_err(failed())?,
        );
        Ok(())
    }

    /// Appends entries, which must be consecutive with the last one. They are readable on return;
    /// `done` is called once they are durable.
    pub fn append(&self, frames: Vec<Frame>, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        self.append_by(frames, Box::new(done), |shared, call, done, note| {
            shared.submit(call, done, note);
        });
    }

    /// Like [`Self::append`], but writes and syncs on the calling thread if no write is running,
    /// which saves two thread switches.
    pub fn append_here(
        &self,
        frames: Vec<Frame>,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) {
        // On a full disk the write can block for long, so leave it to the sync thread.
        let writer = self.inner.writer.get().filter(|_| !self.low_space());
        let Some(writer) = writer else { return self.append(frames, done) };
        self.append_by(frames, Box::new(done), |shared, call, done, note| {
            if let Some(batch) = shared.submit_or_take(call, done, note) {
                writer.lock().run_task(Task::Write(batch));
            }
        });
    }

    fn append_by(
        &self,
        frames: Vec<Frame>,
        done: Done,
        submit: impl FnOnce(&Shared, Call, Done, fn(&mut Log, u64, &Call) -> io::Result<()>),
    ) {
        let too_long = |f: &Frame| f.id.len() > MAX_ID || f.payload.len() > MAX_PAYLOAD;
        if let Some(frame) = frames.iter().find(|frame| too_long(frame)) {
            let id = frame.id.len();
            let payload = frame.payload.len();
            return done(invalid(format!(
                "entry {} is too long: its ID has {id} bytes and its payload has {payload} bytes",
                frame.index
            )));
        }
        submit(&self.inner.shared, Call::Append(frames), done, |log, number, call| {
            let Call::Append(frames) = call else { return Ok(()) };
            log.append(number, frames).or_else(|expected| {
                invalid(format!("the new entries are not contiguous with the Raft log, whose next index is {expected}"))
            })
        });
    }

    /// Saves a vote of at most `MAX_MARK` bytes; `done` is called when it and everything
    /// appended before it is durable.
    pub fn save_vote(&self, vote: Bytes, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        if vote.len() > MAX_MARK {
            return done(invalid(format!(
                "the Raft vote record ({} bytes) is too long to be written to the WAL",
                vote.len()
            )));
        }
        self.submit(Call::Vote(vote), Box::new(done), |_, _, _| Ok(()));
    }

    /// Saves Raft's encoded commit position (at most `MAX_MARK` bytes) with the next WAL write.
    /// Losing it in a crash is harmless.
    pub fn save_committed(&self, committed: Bytes) {
        if committed.len() <= MAX_MARK {
            self.inner.shared.save_committed(committed);
        }
    }

    /// Removes all WAL entries from `index` on; `done` is called when that is durable.
    pub fn truncate_from(&self, index: u64, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        let last = match index.checked_sub(1).map_or(Ok(None), |last| self.position(last)) {
            Ok(last) => last,
            Err(error) => return done(Err(io::Error::other(error))),
        };
        self.submit(Call::Truncate(index), Box::new(done), |log, _, _| {
            log.truncate(index, last);
            Ok(())
        });
    }

    /// Removes all entries up to and including `pos`, present or not; `done` is called once that is
    /// durable. Disk space is freed later.
    pub fn purge_to(&self, pos: LogPos, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        if pos.id.len() > MAX_ID {
            return done(invalid(format!(
                "the Raft log ID ({} bytes) is too long to be written to the WAL",
                pos.id.len()
            )));
        }
        self.submit(Call::Purge(pos), Box::new(done), |log, _, call| {
            if let Call::Purge(pos) = call {
                log.purge(pos);
            }
            Ok(())
        });
    }

    fn submit(
        &self,
        call: Call,
        done: Done,
        note: impl FnOnce(&mut Log, u64, &Call) -> io::Result<()>,
    ) {
        self.inner.shared.submit(call, done, note);
    }

    /// The entries of `range` that the WAL holds, oldest first, durable or not. Those already
    /// written are read from disk.
    pub fn read(&self, range: Range<u64>) -> Result<Vec<Frame>, WalError> {
        self.read_some(range, u64::MAX)
    }

    /// Like [`Self::read`], but limited to `max_bytes`. The first entry is returned regardless of
    /// its size.
    pub fn read_some(&self, range: Range<u64>, max_bytes: u64) -> Result<Vec<Frame>, WalError> {
        let mut fits = read::budget(max_bytes);
        let (runs, unwritten) = {
            let state = self.inner.shared.state.lock();
            let (written, unwritten) = state.log.range(&range);
            (read::plan(&state.map, written, &mut fits), unwritten)
        };
        let mut frames = Vec::new();
        for run in runs {
            run.read(self.inner.cipher.as_ref(), &mut frames).inspect_err(|error| {
                // The segment of an entry that was purged meanwhile may be gone.
                if error.is_damage() && self.positions().first <= range.start {
                    self.inner.damage.report(error);
                }
            })?;
        }
        let size = |frame: &Frame| (frame.id.len() + frame.payload.len()) as u64;
        frames.extend(unwritten.into_iter().take_while(|frame| fits(size(frame))));
        Ok(frames)
    }

    /// The index and log ID of an entry, if the WAL holds it.
    pub fn position(&self, index: u64) -> Result<Option<LogPos>, WalError> {
        let frame = self.read(index..index.saturating_add(1))?.pop();
        Ok(frame.map(|frame| LogPos { index: frame.index, id: frame.id }))
    }

    /// The range of entries that the WAL holds, durable or not.
    pub fn positions(&self) -> Positions {
        self.inner.shared.state.lock().log.positions()
    }

    pub fn latency(&self) -> &Latency {
        &self.inner.shared.latency
    }

    /// Whether the last write-and-fsync was as fast as on an idle disk.
    pub fn is_brisk(&self) -> bool {
        self.latency().last_sync() < FAST_SYNC
    }

    /// The error that ended the WAL, if any. Polled so that a disk failure between writes is
    /// noticed.
    pub fn fault(&self) -> Option<io::Error> {
        let fault = self.inner.shared.state.lock().fault.as_ref().map(Failure::to_error);
        fault.or_else(|| self.inner.spares.fault().map(|fault| fault.to_error()))
    }

    /// The bytes that were written since the WAL was opened.
    pub fn written(&self) -> u64 {
        self.inner.spares.written()
    }

    /// Whether preparing a spare segment failed because the disk is nearly full.
    pub fn low_space(&self) -> bool {
        self.inner.spares.low_space()
    }

    /// Whether a write, and all that is queued behind it, is waiting for disk space.
    pub fn is_stalled(&self) -> bool {
        self.inner.spares.is_stalled()
    }

    /// Writes and syncs what is queued and ends the log's threads; later calls fail. Returns the
    /// first error the log ever had.
    pub fn close(&self) -> io::Result<()> {
        self.inner.close()
    }
}

impl Inner {
    fn close(&self) -> io::Result<()> {
        let mut threads = self.threads.lock();
        self.shared.stop();
        self.spares.cancel_retries();
        // Do not join the current thread: a callback on the sync thread may drop the last `Wal`.
        let elsewhere = |handle: &JoinHandle<()>| handle.thread().id() != thread::current().id();
        let sync = threads.pop().filter(elsewhere).map_or(Ok(()), JoinHandle::join);
        // Stop the thread that removes purged segments last: the sync thread may hand it more.
        self.spares.stop();
        let helper = threads.pop().map_or(Ok(()), JoinHandle::join);
        if sync.and(helper).is_err() {
            return Err(io::Error::other("a thread of the Raft log panicked"));
        }
        let state = self.shared.state.lock();
        state.fault.as_ref().map_or(Ok(()), |fault| Err(fault.to_error()))
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Any error from closing the WAL has already been logged and passed to the callbacks.
        let _ = self.close();
    }
}

fn invalid(what: String) -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::InvalidInput, what))
}

/// Summarizes a recovered WAL for the consensus layer.
fn describe(opened: &Opened, cipher: Option<&Cipher>) -> Result<Recovered, WalError> {
    let extent = &opened.marks.extent;
    let mut newest = Vec::new();
    if let Some(index) = extent.live().next_back() {
        for run in read::plan(&opened.map, index..index + 1, |_| true) {
            run.read(cipher, &mut newest)?;
        }
    }
    let newest = newest.pop().map(|frame| LogPos { index: frame.index, id: frame.id });
    Ok(Recovered {
        vote: opened.marks.vote.clone(),
        committed: opened.marks.committed.clone(),
        purged: extent.purged.clone(),
        first: extent.first(),
        last: newest.or_else(|| extent.purged.clone()),
        torn: opened.torn.clone(),
    })
}

#[cfg(test)]
mod tests;
