//! The WAL's helper thread: prepares segments ahead and removes purged ones, so that the sync
//! thread does neither.
//!
//! A prepared segment is allocated, filled with zeros, synced and renamed. Writing into it changes
//! no file metadata, which makes fdatasync 1.4 times as fast. The zeros are written in small steps
//! with pauses, to leave disk time to the sync thread.
//!
//! Segments are never reused, because recovery recognises a torn write by its zeros. In a reused
//! segment, a torn write would look like damage to the last acknowledged write.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::{error, info, warn};

use super::disk::{Disk, DiskFile};
use super::map::Segment;
use super::prefill::{chunk_bytes, write_zeros};
use super::recover::{SPARE_UNDER_CONSTRUCTION, UNDER_CONSTRUCTION, segment_name};
use super::shared::Failure;
use super::types::{MAX_SPARES, MIN_SEGMENT};
use crate::disk_space::{is_filled_by, is_full};
use etcd_base::failpoint::{self, Point};

/// Bytes of zeros written to a new WAL segment between two syncs.
const STEP: u64 = 1 << 20;
/// Pause between the steps of zero-filling a segment; leaves the disk idle about half the time.
const PAUSE: Duration = Duration::from_millis(8);
/// Bytes of a removed segment truncated per step, about 2 ms of disk time; see
/// [`gradual_removal`](crate::gradual_removal).
const CUT: u64 = 2 << 20;
/// The interval between attempts to get space for the WAL on a full disk.
const RETRY: Duration = Duration::from_millis(100);
/// With less free space than this many segments, the WAL prepares none and grows in small ones.
/// Whole segments would take the reserve that a deletion needs, and at a different time on each member.
const SCARCE_SEGMENTS: u64 = 4;
const SMALL_PER_SEGMENT: u64 = 16;

/// How many prepared segments to keep, given how much of the active one is used. A nearly idle WAL
/// needs none.
pub(crate) fn wanted(unzeroed: bool, used: u64, size: u64) -> usize {
    if used < size / 256 {
        0
    } else if used >= size / 2 {
        MAX_SPARES
    } else {
        usize::from(unzeroed || used >= size / 8)
    }
}

#[derive(Default)]
struct State {
    ready: VecDeque<Arc<Segment>>,
    next_id: u64,
    /// A prepared segment has been assigned an ID, and its rename is not yet durable.
    publishing: bool,
    wanted: usize,
    retired: VecDeque<Arc<Segment>>,
    /// The first I/O error other than a full disk; no WAL segment is prepared or removed after it.
    fault: Option<Failure>,
    /// The WAL is being closed, so its writes no longer wait for disk space.
    closing: bool,
    stopping: bool,
}

/// The pool of prepared segments, shared by the sync thread and the helper thread.
pub(crate) struct SegmentPool {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    segment_bytes: u64,
    state: Mutex<State>,
    wake: Condvar,
    published: Condvar,
    /// Set when the active segment is nearly full, so that zeros are written without pauses.
    hurry: AtomicBool,
    /// Bytes written to the WAL since the last prefill began.
    appended: AtomicU64,
    /// Bytes written to the WAL since it was opened.
    written: AtomicU64,
    low_space: AtomicBool,
    /// Whether a WAL write is waiting for disk space.
    stalled: AtomicBool,
}

impl SegmentPool {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        dir: &Path,
        segment_bytes: u64,
        ready: Vec<Arc<Segment>>,
        next_id: u64,
    ) -> Self {
        let state = State { ready: ready.into(), next_id, ..State::default() };
        Self {
            disk,
            dir: dir.to_path_buf(),
            segment_bytes,
            state: Mutex::new(state),
            wake: Condvar::new(),
            published: Condvar::new(),
            hurry: AtomicBool::new(false),
            appended: AtomicU64::new(0),
            written: AtomicU64::new(0),
            low_space: AtomicBool::new(false),
            stalled: AtomicBool::new(false),
        }
    }

    /// Whether a needed spare segment could not be prepared for lack of space.
    pub(crate) fn low_space(&self) -> bool {
        self.low_space.load(Ordering::Relaxed)
    }

    /// Whether a WAL write is waiting for disk space.
    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed)
    }

    /// Retries `attempt` while it fails on a full disk and the WAL is open. `attempt` must not sync
    /// data that an earlier attempt wrote.
    pub(crate) fn retry_while_full<T>(
        &self,
        mut attempt: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            let error = match attempt() {
                Err(error) if is_full(&error) => error,
                result => {
                    if self.is_stalled() {
                        self.stalled.store(false, Ordering::Relaxed);
                        info!(dir = %self.dir.display(), "the Raft log is no longer waiting for disk space");
                    }
                    return result;
                }
            };
            if !self.stalled.swap(true, Ordering::Relaxed) {
                error!(%error, "the disk is full; the Raft log is waiting for space");
            }
            let mut state = self.state.lock();
            if state.closing {
                return Err(error);
            }
            let _ = self.published.wait_for(&mut state, RETRY);
        }
    }

    /// Makes a write that is waiting for disk space fail, so that the WAL can be closed.
    pub(crate) fn cancel_retries(&self) {
        self.state.lock().closing = true;
        self.published.notify_all();
    }

    /// Whether a preallocated WAL segment is ready for use.
    pub(crate) fn is_ready(&self) -> bool {
        !self.state.lock().ready.is_empty()
    }

    /// Sets how many prepared segments are needed, and whether urgently.
    pub(crate) fn want(&self, wanted: usize, hurry: bool) {
        self.hurry.store(hurry, Ordering::Relaxed);
        self.state.lock().wanted = wanted;
        self.wake.notify_one();
    }

    pub(crate) fn count_appended(&self, bytes: u64) {
        self.appended.fetch_add(bytes, Ordering::Relaxed);
        self.written.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Queues purged segments for removal, oldest first.
    pub(crate) fn retire(&self, segments: Vec<Arc<Segment>>) {
        let mut state = self.state.lock();
        if state.fault.is_none() {
            state.retired.extend(segments);
            self.wake.notify_one();
        }
    }

    /// Stops the helper thread once the queued segments are removed.
    pub(crate) fn stop(&self) {
        self.state.lock().stopping = true;
        self.wake.notify_one();
    }

    /// Returns the next segment, of at least `min` bytes, and whether it is prefilled with zeros.
    ///
    /// Takes a prepared segment, or else allocates one without zeroing it. Blocks while the disk is
    /// full.
    pub(crate) fn next(&self, min: u64) -> io::Result<(Arc<Segment>, bool)> {
        self.retry_while_full(|| self.try_next(min))
    }

    fn try_next(&self, min: u64) -> io::Result<(Arc<Segment>, bool)> {
        let mut state = self.state.lock();
        while state.publishing {
            self.published.wait(&mut state);
        }
        if let Some(spare) = state.ready.pop_front() {
            if spare.size >= min {
                return Ok((spare, true));
            }
            if let Err(error) = spare.file.allocate(min) {
                // Return the WAL segment to the pool: skipping it would leave a gap in segment IDs.
                state.ready.push_front(spare);
                return Err(error);
            }
            let path = spare.path.clone();
            let file = Arc::clone(&spare.file);
            return Ok((Arc::new(Segment { id: spare.id, path, size: min, file }), false));
        }
        // Create the WAL segment under the lock, so that segment names become durable in ID order.
        let id = state.next_id;
        let parts = if self.is_space_scarce() { SMALL_PER_SEGMENT } else { 1 };
        let size = (self.segment_bytes / parts).max(MIN_SEGMENT).max(min);
        let segment = create(self.disk.as_ref(), &self.dir, id, size, |_| Ok(()));
        if segment.as_ref().is_err_and(is_full) {
            // Free the partly allocated file; the next attempt creates a new one.
            let _ = self.disk.remove(&self.dir.join(UNDER_CONSTRUCTION));
        }
        let segment = segment.map_err(named("create a segment in", &self.dir))?;
        state.next_id += 1;
        Ok((segment, false))
    }

    fn is_space_scarce(&self) -> bool {
        is_filled_by(&self.dir, SCARCE_SEGMENTS * self.segment_bytes)
    }

    /// The main loop of the helper thread.
    pub(crate) fn run(&self) {
        let mut state = self.state.lock();
        loop {
            if !state.retired.is_empty() {
                state = self.remove_retired(state);
            } else if state.stopping {
                return;
            } else if state.ready.len() < state.wanted && state.fault.is_none() {
                drop(state);
                let made = (!self.is_space_scarce()).then(|| self.make());
                let failed = !matches!(made, Some(Ok(())));
                state = self.state.lock();
                match made {
                    Some(Err(error)) => self.note_failure(&mut state, &error),
                    Some(Ok(())) => {}
                    // The WAL does without a spare now, so the lack of one must not stop writes.
                    None => self.low_space.store(false, Ordering::Relaxed),
                }
                if failed && !state.stopping {
                    let _ = self.wake.wait_for(&mut state, RETRY);
                }
            } else {
                // No spare WAL segment is needed now, so clear an earlier lack of space for one.
                self.low_space.store(false, Ordering::Relaxed);
                self.wake.wait(&mut state);
            }
        }
    }

    /// Does the helper thread's pending work on the calling thread.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn catch_up(&self) {
        let mut state = self.state.lock();
        loop {
            if !state.retired.is_empty() {
                state = self.remove_retired(state);
            } else if state.ready.len() < state.wanted && state.fault.is_none() {
                drop(state);
                let made = self.make();
                state = self.state.lock();
                if let Err(error) = made {
                    self.note_failure(&mut state, &error);
                    return;
                }
            } else {
                return;
            }
        }
    }

    /// Removes the oldest purged segment. Removal is strictly in order, because a gap would be
    /// mistaken for a lost segment.
    fn remove_retired<'a>(&'a self, mut state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        let Some(segment) = state.retired.pop_front() else { return state };
        drop(state);
        failpoint::hit(Point::PurgeUnremoved);
        let removed = self.disk.remove(&segment.path).map_err(named("remove", &segment.path));
        failpoint::hit(Point::PurgeRemoved);
        let done = removed.and_then(|()| self.sync_dir());
        if let Err(error) = done {
            error!(%error, segment = %segment.path.display(), "cannot remove a purged log segment");
            let mut state = self.state.lock();
            state.retired.clear();
            state.fault = Some(Failure::new(&error));
            return state;
        }
        self.give_back(segment)
    }

    /// Frees an unlinked segment's space in steps, unless a reader still has it open.
    fn give_back(&self, segment: Arc<Segment>) -> MutexGuard<'_, State> {
        let held = Arc::into_inner(segment);
        let mut state = self.state.lock();
        let Some(segment) = held else { return state };
        let mut left = segment.size;
        while left > CUT && !state.stopping {
            left -= CUT;
            let shrunk = MutexGuard::unlocked(&mut state, || segment.file.shrink(left));
            if shrunk.is_err() {
                break;
            }
            let _ = self.wake.wait_for(&mut state, PAUSE);
        }
        MutexGuard::unlocked(&mut state, || drop(segment));
        state
    }

    /// Handles a failure to prepare a segment. A full disk is reported and retried; any other error
    /// ends the WAL.
    fn note_failure(&self, state: &mut State, error: &io::Error) {
        let dir = self.dir.display();
        if !is_full(error) {
            error!(%error, %dir, "cannot prepare a log segment");
            state.fault = Some(Failure::new(error));
        } else if !self.low_space.swap(true, Ordering::Relaxed) {
            warn!(%error, %dir, "cannot preallocate the next WAL segment, because the disk is \
                 full");
        }
    }

    /// The I/O error that stopped the helper thread, if any.
    pub(crate) fn fault(&self) -> Option<Failure> {
        self.state.lock().fault.clone()
    }

    fn make(&self) -> io::Result<()> {
        let tmp = self.dir.join(SPARE_UNDER_CONSTRUCTION);
        let file = self.disk.create(&tmp).map_err(named("create", &tmp))?;
        let reserved = file.allocate(self.segment_bytes).map_err(named("reserve", &tmp));
        let written = reserved.and_then(|()| self.zero(&tmp, file.as_ref()));
        match written {
            Ok(true) => self.publish(&tmp, file),
            Ok(false) => self.disk.remove(&tmp),
            Err(error) => {
                // Remove the partial segment; ignore a failure, to report the original error.
                let _ = self.disk.remove(&tmp);
                Err(error)
            }
        }
    }

    /// Fills a new segment with zeros. Returns false if the WAL was closed meanwhile.
    fn zero(&self, tmp: &Path, file: &dyn DiskFile) -> io::Result<bool> {
        let began = Instant::now();
        self.appended.store(0, Ordering::Relaxed);
        let mut offset = 0;
        while offset < self.segment_bytes {
            let end = self.segment_bytes.min(offset + STEP);
            let chunk = chunk_bytes(self.appended.load(Ordering::Relaxed), Instant::now() - began);
            write_zeros(file, offset..end, chunk).map_err(named("write", tmp))?;
            file.sync().map_err(named("fsync", tmp))?;
            offset = end;
            let mut state = self.state.lock();
            if !state.stopping && !self.hurry.load(Ordering::Relaxed) && offset < self.segment_bytes
            {
                let _ = self.wake.wait_for(&mut state, PAUSE);
            }
            if state.stopping {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn sync_dir(&self) -> io::Result<()> {
        sync_dir(self.disk.as_ref(), &self.dir)
    }

    fn publish(&self, tmp: &Path, file: Arc<dyn DiskFile>) -> io::Result<()> {
        let mut state = self.state.lock();
        state.publishing = true;
        let id = state.next_id;
        drop(state);
        let path = self.dir.join(segment_name(id));
        failpoint::hit(Point::SpareUnnamed);
        let renamed = self.disk.rename(tmp, &path).map_err(named("rename", tmp)).and_then(|()| {
            failpoint::hit(Point::SpareNamed);
            self.sync_dir()
        });
        let mut state = self.state.lock();
        state.publishing = false;
        if renamed.is_ok() {
            state.next_id += 1;
            state.ready.push_back(Arc::new(Segment { id, path, size: self.segment_bytes, file }));
            self.low_space.store(false, Ordering::Relaxed);
        }
        drop(state);
        self.published.notify_all();
        renamed
    }
}

/// Returns a `map_err` adapter that adds operation and path to an I/O error, and keeps its kind.
pub(crate) fn named(what: &'static str, path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {what} {}: {error}", path.display()))
}

/// Syncs a directory. The error's kind is erased, so that a failed fsync is never retried as a full
/// disk.
fn sync_dir(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    disk.sync_dir(dir).map_err(io::Error::other).map_err(named("fsync", dir))
}

/// Allocates a segment under a temporary name, lets `fill` write to it, and renames it durably.
pub(crate) fn create(
    disk: &dyn Disk,
    dir: &Path,
    id: u64,
    size: u64,
    fill: impl FnOnce(&dyn DiskFile) -> io::Result<()>,
) -> io::Result<Arc<Segment>> {
    let tmp = dir.join(UNDER_CONSTRUCTION);
    let file = disk.create(&tmp)?;
    file.allocate(size)?;
    fill(file.as_ref())?;
    file.sync()?;
    let path = dir.join(segment_name(id));
    failpoint::hit(Point::SegmentUnnamed);
    disk.rename(&tmp, &path)?;
    failpoint::hit(Point::SegmentNamed);
    sync_dir(disk, dir)?;
    Ok(Arc::new(Segment { id, path, size, file }))
}
