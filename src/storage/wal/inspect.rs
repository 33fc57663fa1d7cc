//! Reads a WAL without changing it, for `etcdutl wal`.
//!
//! The verdict is that of a starting member: the same recovery runs, on a disk that discards writes.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::{Disk, DiskFile, RealDisk};
use super::error::WalError;
use super::header::{BLOCK, Header};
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

/// Replays the segments up to and including `last`, as far as their frames are valid.
fn replay_up_to(dir: &Path, last: &Path) -> Result<Option<Replay>, WalError> {
    let mut paths = DryRun.list(dir).map_err(WalError::io("list", dir))?;
    paths.retain(|path| path.extension().is_some_and(|it| it == "wal") && path.as_path() <= last);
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
