//! Temporary files for snapshots and changes that do not fit in memory.
//!
//! The blocks of a deleted file stay on the disk, so each file is encrypted with a key of its own
//! that exists only in memory.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::{fmt, process};

use parking_lot::RwLock;
use rustix::fs::{Advice, fadvise};

use super::encryption::Cipher;
use super::read_at::ReadAt;
use etcd_base::files;

/// Bytes that are encrypted together: a page of a snapshot file.
const BLOCK: usize = 4096;
const STORED_BLOCK: usize = BLOCK + Cipher::OVERHEAD;

/// An unlinked file that grows at its end and is read anywhere. Clones share it.
#[derive(Clone)]
pub struct ScratchFile(Arc<Shared>);

struct Shared {
    file: File,
    cipher: Cipher,
    end: RwLock<End>,
}

#[derive(Default)]
struct End {
    /// Whole blocks in the file.
    blocks: u64,
    /// The bytes after them, less than a block.
    tail: Vec<u8>,
}

impl End {
    fn offset(&self) -> u64 {
        self.blocks * BLOCK as u64 + self.tail.len() as u64
    }
}

impl ScratchFile {
    /// Creates an empty file on the disk of `dir`; it vanishes when the last clone is dropped.
    pub fn create(dir: &Path) -> io::Result<Self> {
        let (cipher, _) = Cipher::generate().map_err(io::Error::other)?;
        // Not `O_TMPFILE`, which CentOS 7's kernel and some file systems lack.
        let path = dir.join(format!("scratch-{}-{:016x}", process::id(), fastrand::u64(..)));
        // Root may have named a directory of its own. A new file without a name harms none.
        let file = files::as_root(|| {
            let file =
                File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
            fs::remove_file(&path).map(|()| file)
        })?;
        Ok(Self(Arc::new(Shared { file, cipher, end: RwLock::default() })))
    }

    /// Adds all of `bytes` at the end, or nothing.
    pub fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let Shared { file, cipher, end } = &*self.0;
        let mut end = end.write();
        let Some((fill, rest)) = bytes.split_at_checked(BLOCK - end.tail.len()) else {
            end.tail.extend_from_slice(bytes);
            return Ok(());
        };
        let first = [end.tail.as_slice(), fill].concat();
        let (whole, tail) = rest.as_chunks::<BLOCK>();
        let blocks = std::iter::once(first.as_slice()).chain(whole.iter().map(|it| it.as_slice()));
        let mut stored = Vec::with_capacity((whole.len() + 1) * STORED_BLOCK);
        for (number, block) in (end.blocks..).zip(blocks) {
            stored.extend(cipher.encrypt(&number.to_le_bytes(), block).map_err(io::Error::other)?);
        }
        file.write_all_at(&stored, end.blocks * STORED_BLOCK as u64)?;
        *end = End { blocks: end.blocks + whole.len() as u64 + 1, tail: tail.to_vec() };
        Ok(())
    }

    /// Fills `buffer` from `offset` on. Fails if the file ends before.
    pub fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let Shared { file, cipher, end } = &*self.0;
        let end = end.read();
        let limit = offset.saturating_add(buffer.len() as u64);
        if limit > end.offset() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let first = offset / BLOCK as u64;
        let count = limit.div_ceil(BLOCK as u64).min(end.blocks) - first;
        let mut stored = vec![0; count as usize * STORED_BLOCK];
        file.read_exact_at(&mut stored, first * STORED_BLOCK as u64)?;
        let mut skip = (offset % BLOCK as u64) as usize;
        let mut unfilled = buffer;
        // Writing to a slice takes what fits, and advances it.
        let mut copy = |block: &[u8]| {
            unfilled.write(block.get(std::mem::take(&mut skip)..).unwrap_or_default()).map(drop)
        };
        for (number, block) in (first..).zip(stored.chunks(STORED_BLOCK)) {
            copy(&cipher.decrypt(&number.to_le_bytes(), block).map_err(io::Error::other)?)?;
        }
        copy(&end.tail)
    }

    pub fn len(&self) -> u64 {
        self.0.end.read().offset()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Empties the file and gives its space back.
    pub fn clear(&self) -> io::Result<()> {
        let mut end = self.0.end.write();
        if end.blocks > 0 {
            self.0.file.set_len(0)?;
        }
        *end = End::default();
        Ok(())
    }

    /// Writes dirty pages to the disk and drops them from the page cache, so that a large file does
    /// not stall a member on the same machine.
    pub fn write_back(&self) -> io::Result<()> {
        self.0.file.sync_data()?;
        // Advice only.
        let _ = fadvise(&self.0.file, 0, None, Advice::DontNeed);
        Ok(())
    }

    /// Reads the file from its start.
    pub fn reader(&self) -> impl Read + Send + use<> {
        Cursor { file: self.clone(), offset: 0 }
    }
}

impl fmt::Debug for ScratchFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ScratchFile").field("len", &self.len()).finish_non_exhaustive()
    }
}

impl Write for ScratchFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.append(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl ReadAt for ScratchFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.len())
    }

    fn fill_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }
}

struct Cursor {
    file: ScratchFile,
    offset: u64,
}

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.len().saturating_sub(self.offset).min(buffer.len() as u64);
        self.file.read_exact_at(&mut buffer[..count as usize], self.offset)?;
        self.offset += count;
        Ok(count as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_range_of_what_was_appended_is_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let file = ScratchFile::create(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2 {
            let mut model = Vec::new();
            for size in [0, 1, BLOCK - 1, BLOCK, 7, 3 * BLOCK + 5, BLOCK - 12, 100] {
                let bytes: Vec<u8> = (0..size).map(|_| random.u8(..)).collect();
                file.append(&bytes).unwrap();
                model.extend(bytes);
                for _ in 0..50 {
                    let start = random.usize(..=model.len());
                    let mut read = vec![0; random.usize(..=model.len() - start)];
                    file.read_exact_at(&mut read, start as u64).unwrap();
                    assert!(model[start..].starts_with(&read), "{} at {start}", read.len());
                }
                assert!(file.read_exact_at(&mut [0], model.len() as u64).is_err());
                let mut whole = Vec::new();
                file.reader().read_to_end(&mut whole).unwrap();
                assert!(whole == model);
            }
            file.clear().unwrap();
            assert!(file.is_empty() && file.0.file.size().unwrap() == 0);
        }
    }

    #[test]
    fn the_disk_holds_no_plaintext_and_a_changed_byte_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = ScratchFile::create(dir.path()).unwrap();
        file.append(&b"marker".repeat(BLOCK)).unwrap();
        let mut stored = vec![0; 6 * STORED_BLOCK];
        file.0.file.read_exact_at(&mut stored, 0).unwrap();
        assert!(!stored.windows(6).any(|window| window == b"marker"));
        file.0.file.write_all_at(&[!stored[100]], 100).unwrap();
        assert!(file.read_exact_at(&mut [0], 0).is_err());
    }
}
