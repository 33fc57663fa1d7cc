//! Power-cut tests of the WAL, on a disk that loses unsynced writes.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::mem;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::{entry, id, small};
use crate::wal::disk::{Disk, DiskFile, RealDisk};
use crate::wal::stepped::Stepper;
use crate::wal::{Frame, Wal};

/// A file's synced contents, and the writes since.
struct Content {
    file: Arc<dyn DiskFile>,
    synced: Vec<u8>,
    unsynced: Vec<(u64, Vec<u8>)>,
    /// Number of unsynced writes covered by a failed fsync. As on Linux, no later fsync writes
    /// them.
    given_up: usize,
}

impl Content {
    fn keep(&mut self, offset: u64, data: &[u8]) {
        let start = usize::try_from(offset).unwrap();
        self.synced[start..start + data.len()].copy_from_slice(data);
    }
}

/// The real file system, which [`Self::cut`] resets to the synced data plus a prefix of each
/// unsynced write.
#[derive(Clone, Default)]
struct Forgetful {
    /// The simulated files by inode number, so that a file is found after a rename.
    files: Arc<Mutex<HashMap<u64, Content>>>,
    failing: Arc<AtomicBool>,
}

struct ForgetfulFile {
    disk: Forgetful,
    number: u64,
    file: Arc<dyn DiskFile>,
}

impl Forgetful {
    fn wrap(&self, path: &Path, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        let number = fs::metadata(path).unwrap().ino();
        self.files.lock().entry(number).or_insert_with(|| Content {
            file: Arc::clone(&file),
            synced: fs::read(path).unwrap(),
            unsynced: Vec::new(),
            given_up: 0,
        });
        Arc::new(ForgetfulFile { disk: self.clone(), number, file })
    }

    /// Sets whether fsync fails.
    fn fail(&self, failing: bool) {
        self.failing.store(failing, Ordering::Relaxed);
    }

    /// Simulates a power cut that keeps the first `kept` bytes of each unsynced write.
    fn cut(&self, kept: usize) {
        for content in self.files.lock().values_mut() {
            for (offset, data) in mem::take(&mut content.unsynced) {
                content.keep(offset, &data[..kept.min(data.len())]);
            }
            content.given_up = 0;
            content.file.write(&content.synced, 0).unwrap();
        }
        self.fail(false);
    }
}

impl Disk for Forgetful {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.wrap(path, RealDisk.create(path)?))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.wrap(path, RealDisk.open(path)?))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        RealDisk.list(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove(path)
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

impl ForgetfulFile {
    fn content<T>(&self, change: impl FnOnce(&mut Content) -> T) -> T {
        change(self.disk.files.lock().get_mut(&self.number).unwrap())
    }
}

impl DiskFile for ForgetfulFile {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read(buffer, offset)
    }

    fn write(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.content(|content| content.unsynced.push((offset, data.to_vec())));
        self.file.write(data, offset)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        self.content(|content| content.synced.resize(usize::try_from(size).unwrap(), 0));
        self.file.allocate(size)
    }

    fn sync(&self) -> io::Result<()> {
        let fails = self.disk.failing.load(Ordering::Relaxed);
        self.content(|content| {
            if fails {
                content.given_up = content.unsynced.len();
                return Err(io::Error::other("the power fails"));
            }
            let given_up = mem::take(&mut content.given_up);
            for (offset, data) in mem::take(&mut content.unsynced).into_iter().skip(given_up) {
                content.keep(offset, &data);
            }
            Ok(())
        })
    }
}

fn append(wal: &Wal, stepper: &mut Stepper, frame: Frame) {
    wal.append(vec![frame], |outcome| outcome.unwrap());
    assert!(stepper.begin());
    stepper.complete();
}

#[test]
fn the_marker_at_the_end_of_a_segment_is_on_disk_before_the_next_one_is_begun() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Forgetful::default();
    let open = || Wal::open_stepped(Arc::new(disk.clone()), dir.path(), small());
    let (wal, _, mut stepper) = open().unwrap();
    append(&wal, &mut stepper, entry(0, 1, 100));
    // The idle WAL writes a marker frame; the next append switches to the preallocated segment.
    stepper.confirm();
    append(&wal, &mut stepper, entry(1, 1, 100));
    assert!(dir.path().join("0000000000000002.wal").exists());
    drop((wal, stepper));
    disk.cut(0);
    let (wal, recovered, _stepper) = open().unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(recovered.last.map(|last| last.index), Some(1));
    assert_eq!(wal.read(0..2).unwrap(), [entry(0, 1, 100), entry(1, 1, 100)]);
}

#[test]
fn a_write_that_is_cut_short_leaves_no_mark_beyond_the_last_entry() {
    for kept in (0..4096).step_by(512) {
        let dir = tempfile::tempdir().unwrap();
        let disk = Forgetful::default();
        let open = || Wal::open_stepped(Arc::new(disk.clone()), dir.path(), small());
        let (wal, _, mut stepper) = open().unwrap();
        append(&wal, &mut stepper, entry(0, 1, 100));
        // The other members have committed entries that this one has not synced yet.
        wal.append((1..6).map(|index| entry(index, 1, 300)).collect(), |_| {});
        wal.save_committed(id(5, 1));
        assert!(stepper.begin());
        disk.fail(true);
        stepper.complete();
        drop((wal, stepper));
        disk.cut(kept);
        let (_, recovered, _stepper) = open().unwrap_or_else(|error| panic!("{kept}: {error}"));
        let last = recovered.last.map_or(0, |last| last.index);
        assert!(recovered.committed.is_none() || last == 5, "{kept}: entries end at {last}");
    }
}

/// The fsync fails just after a segment change, so the new header exists only in the page cache.
#[test]
fn what_a_failed_sync_has_not_written_is_written_by_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Forgetful::default();
    let open = || {
        let opened = Wal::open_stepped(Arc::new(disk.clone()), dir.path(), small());
        opened.unwrap_or_else(|error| panic!("{error}"))
    };
    let (wal, _, mut stepper) = open();
    append(&wal, &mut stepper, entry(0, 1, 100));
    disk.fail(true);
    wal.append(vec![entry(1, 1, 100)], |outcome| assert!(outcome.is_err()));
    assert!(stepper.begin());
    stepper.complete();
    drop((wal, stepper));
    disk.fail(false);

    let (wal, recovered, mut stepper) = open();
    assert_eq!(recovered.last.map(|last| last.index), Some(1));
    append(&wal, &mut stepper, entry(2, 1, 100));
    drop((wal, stepper));
    disk.cut(0);
    let (wal, _, _stepper) = open();
    assert_eq!(wal.read(0..3).unwrap(), [0, 1, 2].map(|index| entry(index, 1, 100)));
}
