//! Tracks free disk space, so that an accepted write does not fail for lack of it.
//!
//! After a failed write fjall must be reopened, and its memtables still have to reach the disk. So
//! writes stop while there is space for both. First new requests are refused; if another program
//! fills the disk anyway, writers wait. Both end automatically when space returns. Reads are
//! unaffected.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, open, statvfs};
use rustix::io::{Errno, retry_on_intr};
use tokio::sync::watch;

use super::filesystem_quota::{Available, Capacity, Quotas};

/// Bytes kept free in addition to the memtables and a merge: a WAL segment, and the staged changes.
const MARGIN: u64 = 32 << 20;
/// About what a fjall compaction writes before it frees anything. It cannot write more than the
/// tables hold, unless an earlier release has compressed them.
const MAX_MERGE: u64 = 224 << 20;
/// Writes to the state database stop below this many free bytes.
const MIN_FREE: u64 = 1 << 20;
/// On a small disk the free space kept in reserve is the disk's size divided by this.
const MARGIN_DIVISOR: u64 = 10;
/// But that is at least this much, or a quarter of a tiny disk. Other members accept writes for a
/// moment longer, and those must not use up the reserve.
const SMALL_DISK_MARGIN: u64 = 64 << 20;
/// Inodes kept free for fjall's tables and WAL segments. Scaled down on small file systems, like
/// the byte margin.
const FILES: u64 = 512;
/// Writes to the state database stop when the free inodes, or the free bytes of a tiny disk, are
/// below their reserve divided by this.
const FULL_DIVISOR: u64 = 8;
/// Polling interval while waiting for disk space.
pub(super) const STEP: Duration = Duration::from_millis(100);

/// The free bytes that a member with `stored` bytes of tables needs to accept writes.
pub fn reserve_for(stored: u64) -> u64 {
    MARGIN + stored.min(MAX_MERGE)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FreeSpace {
    /// The disk is so full that even accepted writes must wait.
    Full,
    /// Disk space is low, so new requests that need space are refused.
    Low,
    Ample,
}

impl FreeSpace {
    fn of(code: u8) -> Self {
        match code {
            0 => Self::Full,
            1 => Self::Low,
            _ => Self::Ample,
        }
    }
}

/// Monitors the disks of the state database and the WAL. Clones share the measurements.
#[derive(Clone, Debug)]
pub struct Space {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// The state database's volume first, then the WAL's.
    volumes: Vec<Volume>,
    room: AtomicU8,
    free: AtomicU64,
    /// Whether a disk quota, rather than the file system, limits the free space.
    quota: AtomicBool,
    buffered: AtomicU64,
    stored: AtomicU64,
    log_is_short: AtomicBool,
    log_is_stalled: watch::Sender<bool>,
    state_is_stalled: AtomicBool,
}

/// The sizes of the state database from which its need for free space follows.
#[derive(Clone, Copy, Default)]
struct Sizes {
    /// Bytes in memtables.
    buffered: u64,
    /// Bytes in tables.
    stored: u64,
}

/// A directory on a monitored disk, with the quotas of that disk.
#[derive(Debug)]
struct Volume {
    folder: PathBuf,
    quotas: Option<Quotas>,
}

impl Volume {
    fn new(folder: PathBuf) -> Self {
        Self { quotas: Quotas::at(&folder), folder }
    }

    /// The free space of the file system, followed by what each quota leaves. If `statvfs` fails
    /// the disk counts as having space; a real fault will surface on write.
    fn left(&self) -> impl Iterator<Item = Available> {
        // A signal can interrupt `statvfs`.
        let disk = retry_on_intr(|| statvfs(&self.folder)).ok().map(|disk| Available {
            bytes: capacity(disk.f_bavail, disk.f_blocks, disk.f_frsize),
            files: capacity(disk.f_favail, disk.f_files, 1),
        });
        disk.into_iter().chain(self.quotas.iter().flat_map(Quotas::left))
    }

    /// Tries to allocate the minimum space that writes need, in a temporary file. Returns `ENOSPC`
    /// or `EDQUOT` if the disk refuses.
    fn refusal(&self) -> Option<Errno> {
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        // Not every file system supports `O_TMPFILE` and `fallocate`; then the probe is skipped.
        let file = open(&self.folder, flags, Mode::RUSR | Mode::WUSR).ok()?;
        let granted = retry_on_intr(|| fallocate(&file, FallocateFlags::empty(), 0, MIN_FREE));
        granted.err().filter(|error| matches!(*error, Errno::NOSPC | Errno::DQUOT))
    }
}

/// Converts counts of blocks or inodes. A file system without a limit, such as ramfs, reports a
/// total of zero.
fn capacity(free: u64, total: u64, unit: u64) -> Capacity {
    match total.saturating_mul(unit) {
        0 => Capacity { free: u64::MAX, total: u64::MAX },
        total => Capacity { free: free.saturating_mul(unit), total },
    }
}

impl Space {
    /// Monitors the disks of the state database and the WAL. The parent of `state` is watched,
    /// because a received snapshot replaces `state` with a sibling directory.
    pub fn new(state: &Path, log: &Path) -> Self {
        let beside = state.parent().unwrap_or(state);
        Self::of(vec![Volume::new(beside.to_path_buf()), Volume::new(log.to_path_buf())])
    }

    /// Always reports ample space; for tests and offline tools.
    pub fn unlimited() -> Self {
        Self::of(Vec::new())
    }

    fn of(volumes: Vec<Volume>) -> Self {
        let inner = Inner {
            volumes,
            room: AtomicU8::new(FreeSpace::Ample as u8),
            free: AtomicU64::new(u64::MAX),
            quota: AtomicBool::new(false),
            buffered: AtomicU64::new(0),
            stored: AtomicU64::new(0),
            log_is_short: AtomicBool::new(false),
            log_is_stalled: watch::Sender::new(false),
            state_is_stalled: AtomicBool::new(false),
        };
        Self { inner: Arc::new(inner) }
    }

    /// The level of free disk space at the last [`Self::refresh`]; one atomic load.
    pub fn room(&self) -> FreeSpace {
        FreeSpace::of(self.inner.room.load(Ordering::Relaxed))
    }

    /// Free bytes on the fuller disk at the last [`Self::refresh`].
    pub fn free(&self) -> u64 {
        self.inner.free.load(Ordering::Relaxed)
    }

    /// Whether a user or group quota was the tighter limit at the last [`Self::refresh`].
    pub fn is_by_quota(&self) -> bool {
        self.inner.quota.load(Ordering::Relaxed)
    }

    /// Free inodes on the disk of the state database.
    fn files_left(&self) -> Option<u64> {
        self.inner
            .volumes
            .first()?
            .left()
            .map(|left| left.files.free)
            .min()
            .filter(|free| *free < u64::MAX)
    }

    /// Whether the disks really grant the minimum space that writes need. Some limits, such as
    /// btrfs quotas, show only as failed allocations. The probe briefly occupies that space, so
    /// call it only while nothing is being written.
    pub fn grants(&self) -> bool {
        let refusal = self.inner.volumes.iter().find_map(Volume::refusal);
        if refusal == Some(Errno::DQUOT) {
            self.inner.quota.store(true, Ordering::Relaxed);
        }
        refusal.is_none()
    }

    /// Records whether the WAL failed to allocate its next segment.
    pub fn log_is_short(&self, short: bool) {
        self.inner.log_is_short.store(short, Ordering::Relaxed);
    }

    /// Records whether a WAL write is waiting for space.
    pub fn set_log_stalled(&self, stalled: bool) {
        self.inner
            .log_is_stalled
            .send_if_modified(|was| std::mem::replace(was, stalled) != stalled);
    }

    /// Subscribes to whether a WAL write is waiting for space.
    pub fn log_stalls(&self) -> watch::Receiver<bool> {
        self.inner.log_is_stalled.subscribe()
    }

    /// Records whether the state database cannot be written, regardless of the reported free space.
    pub(super) fn set_state_stalled(&self, stalled: bool) {
        self.inner.state_is_stalled.store(stalled, Ordering::Relaxed);
        self.refresh();
    }

    /// Whether a write to the state database has failed for lack of space, and waits to be retried.
    pub fn is_state_stalled(&self) -> bool {
        self.inner.state_is_stalled.load(Ordering::Relaxed)
    }

    /// Whether free disk space is monitored, so that a full disk makes writes wait, not fail.
    pub(super) fn is_watched(&self) -> bool {
        !self.inner.volumes.is_empty()
    }

    /// Records the size of the state database's tables.
    pub(super) fn set_stored(&self, bytes: u64) {
        self.inner.stored.store(bytes, Ordering::Relaxed);
    }

    fn sizes(&self) -> Sizes {
        Sizes {
            buffered: self.inner.buffered.load(Ordering::Relaxed),
            stored: self.inner.stored.load(Ordering::Relaxed),
        }
    }

    /// Whether the disk of the state database would still have ample space after `bytes` more.
    pub fn takes(&self, bytes: u64) -> bool {
        let mut sizes = self.sizes();
        sizes.stored = sizes.stored.saturating_add(bytes);
        let mut left = self.inner.volumes.iter().take(1).flat_map(Volume::left);
        left.all(|Available { bytes: Capacity { free, total }, files }| {
            let bytes = Capacity { free: free.saturating_sub(bytes), total };
            classify(bytes, sizes, false).min(classify_inodes(files, false)) == FreeSpace::Ample
        })
    }

    /// Whether a merge may write `bytes`. While the disk has room, it must keep that room. Once
    /// writes are refused anyway, it may use the reserve, because only a merge frees space.
    pub fn admits_merge(&self, bytes: u64) -> bool {
        let needed = bytes.saturating_add(self.sizes().buffered).saturating_add(MIN_FREE);
        let mut left = self.inner.volumes.iter().take(1).flat_map(Volume::left);
        self.takes(bytes)
            || (self.refresh() == FreeSpace::Low && left.all(|left| left.bytes.free >= needed))
    }

    /// Measures the free disk space again, and returns its level: ample, low or full.
    pub fn refresh(&self) -> FreeSpace {
        self.poll_disks();
        self.room()
    }

    /// Measures free disk space like [`Self::refresh`], but the result ignores whether WAL or state
    /// database writes are stalled, so that the two never wait for each other.
    pub(super) fn poll_disks(&self) -> FreeSpace {
        let inner = &*self.inner;
        let was_ample = self.room() == FreeSpace::Ample;
        let mut room = FreeSpace::Ample;
        let mut least = u64::MAX;
        let mut by_quota = false;
        for (volume, sizes) in inner.volumes.iter().zip([self.sizes(), Sizes::default()]) {
            for (number, Available { bytes, files }) in volume.left().enumerate() {
                room = room.min(classify(bytes, sizes, was_ample));
                room = room.min(classify_inodes(files, was_ample));
                if bytes.free < least {
                    // Item 0 is the file system's free space; later items are disk quotas.
                    least = bytes.free;
                    by_quota = number > 0;
                }
            }
        }
        let on_disks = room;
        if inner.log_is_short.load(Ordering::Relaxed) {
            room = room.min(FreeSpace::Low);
        }
        if *inner.log_is_stalled.borrow() || inner.state_is_stalled.load(Ordering::Relaxed) {
            room = FreeSpace::Full;
        }
        inner.free.store(least, Ordering::Relaxed);
        inner.quota.store(by_quota, Ordering::Relaxed);
        inner.room.store(room as u8, Ordering::Relaxed);
        on_disks
    }

    /// Blocks while the disk is full. `buffered` is the size of the memtables that have yet to be
    /// flushed.
    pub fn wait(&self, buffered: u64) {
        self.inner.buffered.store(buffered, Ordering::Relaxed);
        if self.poll_disks() > FreeSpace::Full {
            return;
        }
        let dir = self.inner.volumes.first().map(|volume| volume.folder.display().to_string());
        let files = self.files_left();
        tracing::error!(
            dir,
            free = self.free(),
            files,
            "by-quota" = self.is_by_quota(),
            "the disk is full; the state database is waiting for space"
        );
        while self.poll_disks() == FreeSpace::Full {
            thread::park_timeout(STEP);
        }
        tracing::warn!(
            dir,
            free = self.free(),
            "there is space on the disk again; writes to the state database have resumed"
        );
    }
}

/// Classifies free bytes. Returning to `Ample` takes more space than staying there, so that writes
/// do not flap.
fn classify(bytes: Capacity, sizes: Sizes, was_ample: bool) -> FreeSpace {
    let max = (bytes.total / MARGIN_DIVISOR).max(SMALL_DISK_MARGIN.min(bytes.total / 4));
    let margin = reserve_for(sizes.stored).min(max);
    measure(bytes.free, margin, sizes.buffered, was_ample)
}

/// Classifies free inodes, which can run out while bytes are still free.
fn classify_inodes(files: Capacity, was_ample: bool) -> FreeSpace {
    measure(files.free, FILES.min(files.total / MARGIN_DIVISOR), 0, was_ample)
}

fn measure(free: u64, margin: u64, buffered: u64, was_ample: bool) -> FreeSpace {
    let enough = buffered + if was_ample { margin } else { margin + margin / 8 };
    match free {
        free if free < MIN_FREE.min(margin / FULL_DIVISOR) => FreeSpace::Full,
        free if free < enough => FreeSpace::Low,
        _ => FreeSpace::Ample,
    }
}

/// Whether the file system of `folder` would be full, or all but full, after `bytes` more.
pub(super) fn is_filled_by(folder: &Path, bytes: u64) -> bool {
    let volume = Volume { folder: folder.to_path_buf(), quotas: None };
    volume.left().any(|left| left.bytes.free < bytes + 4 * MIN_FREE)
}

/// Whether an I/O error is `ENOSPC` or `EDQUOT`, so that a retry may succeed later.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn what_is_buffered_must_fit_and_something_must_stay_free() {
        let large = 1 << 40;
        let classify = |free, total, buffered, was_ample| {
            classify(Capacity { free, total }, Sizes { buffered, stored: large }, was_ample)
        };
        assert_eq!(classify(256 * MIB, large, 0, true), FreeSpace::Ample);
        assert_eq!(classify(256 * MIB, large, MIB, true), FreeSpace::Low);
        assert_eq!(classify(257 * MIB, large, MIB, false), FreeSpace::Low);
        assert_eq!(classify(289 * MIB, large, MIB, false), FreeSpace::Ample);
        assert_eq!(classify(MIB, large, 0, true), FreeSpace::Low);
        assert_eq!(classify(MIB - 1, large, 0, true), FreeSpace::Full);
        for (total, reserve) in [(100, 25), (400, 64), (1000, 100)] {
            let room =
                [reserve - 1, reserve].map(|free| classify(free * MIB, total * MIB, 0, true));
            assert_eq!(room, [FreeSpace::Low, FreeSpace::Ample]);
        }
    }

    #[test]
    fn no_more_is_kept_free_for_a_merge_than_the_tables_hold() {
        let sizes = Sizes { buffered: 0, stored: 10 * MIB };
        let room = |free| classify(Capacity { free, total: 1 << 40 }, sizes, true);
        assert_eq!(room(42 * MIB), FreeSpace::Ample);
        assert_eq!(room(41 * MIB), FreeSpace::Low);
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

    /// `/proc` reports no blocks, like ramfs and `tmpfs -o size=0`.
    #[test]
    fn a_file_system_without_a_size_has_room() {
        let space = Space::new(Path::new("/proc/self"), Path::new("/proc"));
        space.wait(MIB);
        assert_eq!((space.room(), space.free()), (FreeSpace::Ample, u64::MAX));
        assert!(space.takes(MIB) && !is_filled_by(Path::new("/proc"), MIB));
    }

    #[test]
    fn a_log_without_room_for_its_next_segment_is_low() {
        let space = Space::unlimited();
        assert_eq!(space.refresh(), FreeSpace::Ample);
        space.log_is_short(true);
        assert_eq!((space.refresh(), space.room()), (FreeSpace::Low, FreeSpace::Low));
        space.log_is_short(false);
        assert_eq!(space.refresh(), FreeSpace::Ample);
    }
}
