//! The WAL's interface to the file system, so that tests can inject a failure into any call.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::gradual_removal::is_removed;

/// The file system operations that the WAL needs.
pub trait Disk: Send + Sync {
    /// Creates or truncates a file, and opens it for reading and writing.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes created, renamed and removed names durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
}

/// The file operations that the WAL needs. Offsets are absolute, so threads share no cursor.
pub trait DiskFile: Send + Sync {
    fn size(&self) -> io::Result<u64>;
    /// Fills the buffer from `offset` on; an error if the file ends before.
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    fn write(&self, data: &[u8], offset: u64) -> io::Result<()>;
    /// Grows the file to `size` with space reserved; new bytes read as zero.
    fn allocate(&self, size: u64) -> io::Result<()>;
    /// Makes written data durable, and the size if it changed.
    fn sync(&self) -> io::Result<()>;
    /// Truncates an unlinked file to `size`, unless it has another hard link. With the default
    /// no-op the space is freed on close.
    fn shrink(&self, _size: u64) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct RealDisk;

impl Disk for RealDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);
        Ok(Arc::new(options.open(path)?))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(OpenOptions::new().read(true).write(true).open(path)?))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }
}

impl DiskFile for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn write(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(data, offset)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        match reserve(size, |from, bytes| fallocate(self, FallocateFlags::empty(), from, bytes)) {
            // Without `fallocate` support, a full disk shows at a later write instead.
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => self.set_len(size),
            done => Ok(done?),
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn shrink(&self, size: u64) -> io::Result<()> {
        if is_removed(self)? { self.set_len(size) } else { Ok(()) }
    }
}

/// Smallest allocation step; small enough to complete between two signals.
const LEAST: u64 = 64 << 10;

/// Allocates `size` bytes through `part(offset, length)`. tmpfs undoes an `fallocate` that a signal
/// interrupts, so the step is halved after each `EINTR`. Otherwise the frequent signals of CPU
/// profiling could prevent completion.
fn reserve(size: u64, mut part: impl FnMut(u64, u64) -> Result<(), Errno>) -> Result<(), Errno> {
    let mut done = 0;
    let mut step = size;
    while done < size {
        let bytes = step.min(size - done);
        match part(done, bytes) {
            Ok(()) => done += bytes,
            Err(Errno::INTR) => step = (bytes / 2).max(LEAST),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_reserved_however_often_a_signal_breaks_that_off() {
        let mut end = 0;
        let mut interrupted = 0;
        let part = |from, bytes| {
            if bytes > 1 << 20 || interrupted % 3 == 0 {
                interrupted += 1;
                return Err(Errno::INTR);
            }
            interrupted += 1;
            assert_eq!(from, end);
            end += bytes;
            Ok(())
        };
        reserve((64 << 20) + 1, part).unwrap();
        assert_eq!(end, (64 << 20) + 1);
        assert_eq!(reserve(1, |_, _| Err(Errno::NOSPC)), Err(Errno::NOSPC));
    }

    #[test]
    fn a_removed_file_that_has_another_name_keeps_what_it_holds() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        let copy = dir.path().join("copy");
        let file = RealDisk.create(&path).unwrap();
        file.allocate(8192).unwrap();
        fs::hard_link(&path, &copy).unwrap();
        RealDisk.remove(&path).unwrap();
        file.shrink(0).unwrap();
        assert_eq!(file.size().unwrap(), 8192);
        fs::remove_file(&copy).unwrap();
        file.shrink(4096).unwrap();
        assert_eq!(file.size().unwrap(), 4096);
    }
}
