//! Room on the disks: what must be free so that nothing accepted fails for lack of it.
//!
//! The state database has to be reopened once a write has failed, and what it holds in memory must still find
//! its way to disk. So writes stop while there is room for all of that: first new ones are refused at the
//! door, and if another program fills the disk all the same, writers wait. Both end by themselves when space
//! returns; reads need none.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, open, statvfs};
use rustix::io::{Errno, retry_on_intr};
use tokio::sync::watch;

use super::filesystem_quota::{Left, Part, Quotas};

/// What stays free beside the memory buffers: a merge of tables writes about so much before it
/// frees anything, and two segments of the log fit in as well.
const MARGIN: u64 = 256 << 20;
/// On a small disk the margin is this part of it.
const SHARE: u64 = 10;
/// So many files more can be made: each flush and each merge of tables makes some, the log its segments. On a file
/// system for few files it is a part of them, as with bytes.
const FILES: u64 = 512;
/// Below this part of the margin nothing is given to the state database.
const LAST: u64 = 8;
/// How often waiting looks again.
pub(super) const STEP: Duration = Duration::from_millis(100);

/// How much room there is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Room {
    /// Nothing may be written, not even what is accepted.
    Full,
    /// Nothing new may be accepted that needs space.
    Low,
    /// Enough.
    Ample,
}

impl Room {
    fn of(code: u8) -> Self {
        match code {
            0 => Self::Full,
            1 => Self::Low,
            _ => Self::Ample,
        }
    }
}

/// Watches the disks of a data directory. Clones share it.
#[derive(Clone, Debug)]
pub struct Space {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// The first is that of the state database.
    places: Vec<Place>,
    room: AtomicU8,
    free: AtomicU64,
    /// Whether a quota grants less than the file systems have.
    quota: AtomicBool,
    buffered: AtomicU64,
    log_is_short: AtomicBool,
    log_is_stalled: watch::Sender<bool>,
    state_is_stalled: AtomicBool,
}

/// A folder on a disk, and the quotas there.
#[derive(Debug)]
struct Place {
    folder: PathBuf,
    quotas: Option<Quotas>,
}

impl Place {
    fn new(folder: PathBuf) -> Self {
        Self { quotas: Quotas::at(&folder), folder }
    }

    /// What the file system has for all, and what quotas leave of it. A disk that does not answer counts as one with
    /// room: whatever is wrong with it will show.
    fn left(&self) -> impl Iterator<Item = Left> {
        // A signal may interrupt the question.
        let disk = retry_on_intr(|| statvfs(&self.folder)).ok().map(|disk| Left {
            bytes: Part {
                free: disk.f_bavail.saturating_mul(disk.f_frsize),
                total: disk.f_blocks.saturating_mul(disk.f_frsize),
            },
            // File systems without a limit tell none.
            files: match disk.f_files {
                0 => Part { free: u64::MAX, total: u64::MAX },
                total => Part { free: disk.f_favail, total },
            },
        });
        disk.into_iter().chain(self.quotas.iter().flat_map(Quotas::left))
    }

    /// Why the disk does not grant a file what must be there for anything to be written, if it has no room for it.
    fn refusal(&self) -> Option<Errno> {
        let total = self.left().map(|left| left.bytes.total).min()?;
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        // Not every file system can do either; it will show when something is written.
        let file = open(&self.folder, flags, Mode::RUSR | Mode::WUSR).ok()?;
        let size = MARGIN.min(total / SHARE) / LAST;
        let granted = retry_on_intr(|| fallocate(&file, FallocateFlags::empty(), 0, size));
        granted.err().filter(|error| matches!(*error, Errno::NOSPC | Errno::DQUOT))
    }
}

impl Space {
    /// Watches the disk of the state database and that of the log. The folder `state` may be replaced by
    /// another one beside it.
    pub fn new(state: &Path, log: &Path) -> Self {
        let beside = state.parent().unwrap_or(state);
        Self::of(vec![Place::new(beside.to_path_buf()), Place::new(log.to_path_buf())])
    }

    /// Room without end, for tests and tools.
    pub fn unlimited() -> Self {
        Self::of(Vec::new())
    }

    fn of(places: Vec<Place>) -> Self {
        let inner = Inner {
            places,
            room: AtomicU8::new(Room::Ample as u8),
            free: AtomicU64::new(u64::MAX),
            quota: AtomicBool::new(false),
            buffered: AtomicU64::new(0),
            log_is_short: AtomicBool::new(false),
            log_is_stalled: watch::Sender::new(false),
            state_is_stalled: AtomicBool::new(false),
        };
        Self { inner: Arc::new(inner) }
    }

    /// The room there was at the last look; costs a load.
    pub fn room(&self) -> Room {
        Room::of(self.inner.room.load(Ordering::Relaxed))
    }

    /// Bytes that were free at the last look, on the disk that has less.
    pub fn free(&self) -> u64 {
        self.inner.free.load(Ordering::Relaxed)
    }

    /// Whether a quota of the user or the group left less at the last look than the file systems have free.
    pub fn is_by_quota(&self) -> bool {
        self.inner.quota.load(Ordering::Relaxed)
    }

    /// How many files more can be made on the disk of the state database.
    fn files_left(&self) -> Option<u64> {
        self.inner
            .places
            .first()?
            .left()
            .map(|left| left.files.free)
            .min()
            .filter(|free| *free < u64::MAX)
    }

    /// Whether the disks grant what must be there for anything to be written. Some limits are known by refusals alone,
    /// as those of btrfs. For a moment it takes that room from others: only for when nothing is written yet.
    pub fn grants(&self) -> bool {
        let refusal = self.inner.places.iter().find_map(Place::refusal);
        if refusal == Some(Errno::DQUOT) {
            self.inner.quota.store(true, Ordering::Relaxed);
        }
        refusal.is_none()
    }

    /// Says whether the log could not get space for its next segment.
    pub fn log_is_short(&self, short: bool) {
        self.inner.log_is_short.store(short, Ordering::Relaxed);
    }

    /// Says whether a write of the log waits for space.
    pub fn set_log_stalled(&self, stalled: bool) {
        self.inner
            .log_is_stalled
            .send_if_modified(|was| std::mem::replace(was, stalled) != stalled);
    }

    /// Follows whether a write of the log waits for space.
    pub(crate) fn log_stalls(&self) -> watch::Receiver<bool> {
        self.inner.log_is_stalled.subscribe()
    }

    /// Says whether the state database cannot be written, whatever the file system reports as free.
    pub(super) fn set_state_stalled(&self, stalled: bool) {
        self.inner.state_is_stalled.store(stalled, Ordering::Relaxed);
        self.look();
    }

    /// Whether these are the disks of a member, which waits for space where a tool gives up.
    pub(super) fn is_watched(&self) -> bool {
        !self.inner.places.is_empty()
    }

    /// Whether so many bytes more would leave enough free on the disk of the state database.
    pub fn takes(&self, bytes: u64) -> bool {
        let buffered = self.inner.buffered.load(Ordering::Relaxed);
        let mut left = self.inner.places.iter().take(1).flat_map(Place::left);
        left.all(|Left { bytes: Part { free, total }, files }| {
            let bytes = Part { free: free.saturating_sub(bytes), total };
            judge(bytes, buffered, false).min(judge_files(files, false)) == Room::Ample
        })
    }

    /// Asks the file systems.
    pub fn look(&self) -> Room {
        self.poll_disks();
        self.room()
    }

    /// As [`Self::look`], but returns what the file systems alone say: the log and the state database must not wait
    /// for each other.
    pub(super) fn poll_disks(&self) -> Room {
        let inner = &*self.inner;
        let buffered = inner.buffered.load(Ordering::Relaxed);
        let was_ample = self.room() == Room::Ample;
        let (mut room, mut least, mut by_quota) = (Room::Ample, u64::MAX, false);
        for (place, buffered) in inner.places.iter().zip([buffered, 0]) {
            for (number, Left { bytes, files }) in place.left().enumerate() {
                room = room.min(judge(bytes, buffered, was_ample));
                room = room.min(judge_files(files, was_ample));
                if bytes.free < least {
                    // The file system comes first, then the quotas on it.
                    (least, by_quota) = (bytes.free, number > 0);
                }
            }
        }
        let on_disks = room;
        if inner.log_is_short.load(Ordering::Relaxed) {
            room = room.min(Room::Low);
        }
        if *inner.log_is_stalled.borrow() || inner.state_is_stalled.load(Ordering::Relaxed) {
            room = Room::Full;
        }
        inner.free.store(least, Ordering::Relaxed);
        inner.quota.store(by_quota, Ordering::Relaxed);
        inner.room.store(room as u8, Ordering::Relaxed);
        on_disks
    }

    /// Waits until something may be written, while `buffered` bytes wait in memory for the disk.
    pub(crate) fn wait(&self, buffered: u64) {
        self.inner.buffered.store(buffered, Ordering::Relaxed);
        if self.poll_disks() > Room::Full {
            return;
        }
        let dir = self.inner.places.first().map(|place| place.folder.display().to_string());
        let files = self.files_left();
        tracing::error!(
            dir,
            free = self.free(),
            files,
            "by-quota" = self.is_by_quota(),
            "the disk is full; the state waits for space"
        );
        while self.poll_disks() == Room::Full {
            thread::park_timeout(STEP);
        }
        tracing::warn!(
            dir,
            free = self.free(),
            "there is space on the disk again; the state is written"
        );
    }
}

/// Somewhat more must become free than must stay free, so that writes do not stop and go.
fn judge(bytes: Part, buffered: u64, was_ample: bool) -> Room {
    measure(bytes.free, MARGIN.min(bytes.total / SHARE), buffered, was_ample)
}

/// The same of files: a disk with bytes to spare may have no room for one more (inodes).
fn judge_files(files: Part, was_ample: bool) -> Room {
    measure(files.free, FILES.min(files.total / SHARE), 0, was_ample)
}

fn measure(free: u64, margin: u64, buffered: u64, was_ample: bool) -> Room {
    let enough = buffered + if was_ample { margin } else { margin + margin / 8 };
    match free {
        free if free < margin / LAST => Room::Full,
        free if free < enough => Room::Low,
        _ => Room::Ample,
    }
}

/// Whether an operation failed because there was no space, and may succeed when there is.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn what_is_buffered_must_fit_and_something_must_stay_free() {
        let large = 1 << 40;
        let judge =
            |free, total, buffered, was_ample| judge(Part { free, total }, buffered, was_ample);
        assert_eq!(judge(256 * MIB, large, 0, true), Room::Ample);
        assert_eq!(judge(256 * MIB, large, MIB, true), Room::Low);
        assert_eq!(judge(257 * MIB, large, MIB, false), Room::Low);
        assert_eq!(judge(289 * MIB, large, MIB, false), Room::Ample);
        assert_eq!(judge(32 * MIB, large, 0, true), Room::Low);
        assert_eq!(judge(32 * MIB - 1, large, 0, true), Room::Full);
        assert_eq!(judge(10 * MIB, 100 * MIB, 0, true), Room::Ample);
        assert_eq!(judge(MIB, 100 * MIB, 0, true), Room::Full);
    }

    #[test]
    fn the_disk_is_still_watched_when_the_state_was_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("1");
        std::fs::create_dir(&state).unwrap();
        let space = Space::new(&state, dir.path());
        std::fs::remove_dir(&state).unwrap();
        assert!(!space.takes(u64::MAX));
    }

    #[test]
    fn a_log_without_room_for_its_next_segment_is_low() {
        let space = Space::unlimited();
        assert_eq!(space.look(), Room::Ample);
        space.log_is_short(true);
        assert_eq!((space.look(), space.room()), (Room::Low, Room::Low));
        space.log_is_short(false);
        assert_eq!(space.look(), Room::Ample);
    }
}
