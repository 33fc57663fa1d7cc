//! Reads a WAL without changing it, for `etcdutl wal`.
//!
//! The verdict is that of a starting member: the same recovery runs, on a disk that discards writes.

use std::fs::File;
use std::io;
use std::ops::{Range, RangeInclusive};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::{Disk, DiskFile, RealDisk};
use super::error::WalError;
use super::folder::{is_log_file, is_segment_used};
use super::header::{BLOCK, Header, Marks};
use super::map::{Map, Segment};
use super::scan::Replay;
use super::types::{Frame, Torn, WalOptions};
use super::window::Window;
use super::{encrypted, read, recover};
use crate::encryption::Cipher;
use etcd_base::files;

/// The result of scanning a WAL. It holds 8 bytes per entry; the entries stay on disk.
#[derive(Default)]
pub struct Inspection {
    /// The indexes of all WAL entries; in a damaged WAL, of those before the damage.
    pub entries: Range<u64>,
    /// A torn last write, which the next start will erase.
    pub torn: Option<Torn>,
    /// Why a member would refuse to start on this WAL.
    pub damage: Option<WalError>,
    map: Map,
    cipher: Option<Cipher>,
}

impl Inspection {
    /// Scans the WAL in `dir`. Damage is part of the result; only I/O errors and foreign files fail.
    pub fn with_cipher(dir: &Path, cipher: Option<Cipher>) -> Result<Self, WalError> {
        let options = WalOptions { fsync: false, ..WalOptions::default() };
        let error = match recover::recover(&DryRun, dir, &options) {
            Ok(None) => return Ok(Self::default()),
            Ok(Some(opened)) => {
                encrypted::check_keys(&opened, &[cipher.as_ref()])?;
                let entries = opened.marks.extent.live();
                let torn = opened.torn.or(opened.torn_header);
                return Ok(Self { entries, torn, damage: None, map: opened.map, cipher });
            }
            Err(error) => error,
        };
        let last = match &error {
            WalError::Damaged { segment, .. } => segment.clone(),
            WalError::Missing { id, .. } => dir.join(recover::segment_name(*id)),
            _ => return Err(error),
        };
        let mut found = Self { damage: Some(error), cipher, ..Self::default() };
        if let Some(Replay { marks, map, .. }) = replay_up_to(dir, &last)? {
            let live = marks.extent.live();
            found.entries = map.first_index().unwrap_or(live.end).max(live.start)..live.end;
            found.map = map;
        }
        Ok(found)
    }

    /// Reads the first WAL entries of `range`: one, and more while they fit into `max_bytes`.
    pub fn read(&self, range: Range<u64>, max_bytes: u64) -> Result<Vec<Frame>, WalError> {
        let range = range.start.max(self.entries.start)..range.end.min(self.entries.end);
        let mut frames = Vec::new();
        for run in read::plan(&self.map, range, read::budget(max_bytes)) {
            run.read(self.cipher.as_ref(), &mut frames)?;
        }
        Ok(frames)
    }
}

/// The segments in `dir` that follow a segment which is intact, but ends before they begin. That is
/// an older copy of the segment if its file was replaced or `may_end` accepts the index of its last
/// entry, and otherwise damage. A `chown` changes a file's times too, so they do not count if the
/// log is whole without the segment.
///
/// `may_end` gets a range of indexes, so that only the segments in question are read.
pub(crate) fn after_break(
    dir: &Path,
    may_end: impl Fn(RangeInclusive<u64>) -> bool,
) -> Result<Vec<PathBuf>, WalError> {
    let last = |marks: &Marks| marks.extent.live().end.saturating_sub(1);
    let options = WalOptions { fsync: false, ..WalOptions::default() };
    let is_whole = || recover::recover(&DryRun, dir, &options).is_ok();
    let used = recover::used(&DryRun, dir)?;
    for ((segment, header), (next, next_header)) in used.iter().zip(used.iter().skip(1)) {
        let is_replaced = is_replaced(dir, segment, next);
        if !is_replaced && !may_end(last(&header.marks)..=last(&next_header.marks)) {
            continue;
        }
        let mut replay = Replay::new(header.marks.clone(), header.first_seq);
        replay.map.push(Arc::clone(segment));
        let mut window = Window::new(segment);
        let end = replay.frames(segment, &mut window)?;
        if replay.seq != next_header.first_seq
            && window.used_end(end.offset)? == end.offset
            && replay.seq > header.first_seq
            && (may_end(last(&replay.marks)..=last(&replay.marks)) || is_replaced && !is_whole())
        {
            let mut later = DryRun.list(dir).map_err(WalError::io("list", dir))?;
            later.retain(|path| is_log_file(path) && *path >= next.path);
            later.sort();
            return Ok(later);
        }
    }
    Ok(Vec::new())
}

/// Whether the file of `segment` was created or changed later than that of `next`, which a failing
/// disk does not cause. Only prepared segments may lie between them.
fn is_replaced(dir: &Path, segment: &Segment, next: &Segment) -> bool {
    let (Ok(older), Ok(newer)) = (segment.path.metadata(), next.path.metadata()) else {
        return false;
    };
    let is_later = older.created().ok() > newer.created().ok()
        || (older.ctime(), older.ctime_nsec()) > (newer.ctime(), newer.ctime_nsec());
    let is_prepared =
        |id: u64| is_segment_used(&dir.join(recover::segment_name(id))).is_ok_and(|used| !used);
    is_later && (segment.id + 1..next.id).all(is_prepared)
}

/// Replays the segments up to and including `last`, as far as their frames are valid.
fn replay_up_to(dir: &Path, last: &Path) -> Result<Option<Replay>, WalError> {
    let mut paths = DryRun.list(dir).map_err(WalError::io("list", dir))?;
    paths.retain(|path| is_log_file(path) && path.as_path() <= last);
    paths.sort();
    let mut replay: Option<Replay> = None;
    for path in paths {
        let file = DryRun.open(&path).map_err(WalError::io("open", &path))?;
        let size = file.size().map_err(WalError::io("inspect", &path))?;
        let mut block = vec![0; BLOCK];
        let header = file.read(&mut block, 0).ok().and_then(|()| Header::decode(&block).ok());
        let is_own = |header: &Header| path.ends_with(recover::segment_name(header.id));
        let Some(Header { id, first_seq, marks, .. }) = header.filter(is_own) else { break };
        // Segments before a gap are leftovers of an interrupted purge.
        let continued = replay.take().filter(|replay| replay.seq == first_seq);
        let replay = replay.insert(continued.unwrap_or_else(|| Replay::new(marks, first_seq)));
        let segment = Arc::new(Segment { id, path, size, file });
        replay.map.push(Arc::clone(&segment));
        if replay.frames(&segment, &mut Window::new(&segment)).is_err() {
            break;
        }
    }
    Ok(replay)
}

/// The real file system, opened read-only. Every change is discarded.
struct DryRun;

struct ReadOnly(File);

impl Disk for DryRun {
    fn create(&self, _: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(ReadOnly(files::open(path)?)))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        RealDisk.list(dir)
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

impl DiskFile for ReadOnly {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        DiskFile::read(&self.0, buffer, offset)
    }

    fn write(&self, _: &[u8], _: u64) -> io::Result<()> {
        Ok(())
    }

    fn allocate(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
