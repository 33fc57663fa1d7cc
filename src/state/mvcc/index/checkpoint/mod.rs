//! Index checkpoint files, which spare a restart from reading every record.
//!
//! A file is a header with its totals, followed by blocks of keys in ascending order; each part has
//! a CRC-32C. A full checkpoint lists the whole index. Numbered increments beside it list only the
//! records above the file before. The records remain the source of truth, so a damaged file is
//! discarded, never repaired.

mod read;
#[cfg(test)]
mod tests;

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::ops::ControlFlow;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::codec::{Entry, put_entry};
use super::root::{Root, Totals};
use crate::error::CheckpointError;
use etcd_base::failpoint::{self, Point};
use etcd_base::files;
use etcd_storage::disk_space::is_full;
use etcd_storage::encryption::Cipher;
use etcd_storage::gradual_removal;

pub(crate) use read::load_chain;
#[cfg(any(test, feature = "testing"))]
pub(crate) use read::read_unchecked;
pub use read::{Chain, load};

/// The point in history that an index checkpoint reflects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// The checkpoint covers exactly the records up to this main revision.
    pub revision: i64,
    /// The newest compaction completed in the key index when the checkpoint was taken; -1 for none.
    pub compacted: i64,
}

/// A file that continues a checkpoint with the records of later revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Increment {
    /// Its position after the full checkpoint, from 1.
    pub number: usize,
    /// The revision of the file before it. No compaction may have dropped a later record.
    pub above: i64,
    pub revision: i64,
}

const FULL: [u8; 8] = *b"KEYINDEX";
const INCREMENT: [u8; 8] = *b"KEYDELTA";
const HEADER: usize = 64;
const CRC: usize = 4;
/// Block size in bytes: large enough to make the per-block header negligible.
const BLOCK: usize = 64 * 1024;
const FRAME: usize = 8;
/// Bytes written between two syncs of a checkpoint file.
const STEP: usize = 4 << 20;

#[derive(Clone, Copy, Debug, Default)]
struct Header {
    magic: [u8; 8],
    revision: i64,
    /// [`Stamp::compacted`] of a full checkpoint, [`Increment::above`] of an increment.
    floor: i64,
    totals: Totals,
}

/// The format version of a file: 4 if its blocks are encrypted. Versions 1 and 2 lack the lengths
/// of values.
fn format(cipher: Option<&Cipher>) -> u32 {
    if cipher.is_some() { 4 } else { 3 }
}

impl Header {
    /// What ties an encrypted block to its file.
    fn context(&self) -> Vec<u8> {
        [self.magic, self.revision.to_le_bytes(), self.floor.to_le_bytes()].concat()
    }

    fn encode(&self, format: u32) -> Vec<u8> {
        let Totals { live, keys, key_bytes, records } = self.totals;
        let mut header = Vec::with_capacity(HEADER);
        header.extend_from_slice(&self.magic);
        header.extend_from_slice(&format.to_le_bytes());
        header.extend_from_slice(&self.revision.to_le_bytes());
        header.extend_from_slice(&self.floor.to_le_bytes());
        for sum in [live, keys, key_bytes, records] {
            header.extend_from_slice(&sum.to_le_bytes());
        }
        header.extend_from_slice(&crc32c::crc32c(&header).to_le_bytes());
        header
    }
}

fn count(totals: &mut Totals, entry: &Entry) {
    totals.live += u64::from(entry.meta.is_some());
    totals.keys += 1;
    totals.key_bytes += entry.key.len() as u64;
    totals.records += entry.records.len() as u64;
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn increment_path(full: &Path, number: usize) -> PathBuf {
    with_suffix(full, &format!(".{number}"))
}

/// A generous estimate of the size of the file that [`write()`] produces.
pub fn size(root: &Root) -> u64 {
    let Totals { keys, key_bytes, records, .. } = root.totals;
    HEADER as u64 + key_bytes + 24 * keys + 12 * records
}

/// Atomically replaces the checkpoint at `path`, then removes its increments. Returns the old files
/// still open, so that the caller can free their space gradually. On error they are untouched.
///
/// The records must be synced first: otherwise a power cut could bring back compacted records that
/// the checkpoint no longer lists.
pub fn write(
    root: &Root,
    stamp: Stamp,
    path: &Path,
    cipher: Option<&Cipher>,
) -> Result<Vec<File>, CheckpointError> {
    let Stamp { revision, compacted: floor } = stamp;
    let header = Header { magic: FULL, revision, floor, ..Header::default() };
    let mut replaced = replace(root, header, i64::MIN, path, cipher)?;
    let increments = (1..).map(|number| increment_path(path, number));
    let increments: Vec<_> = increments.take_while(|path| path.exists()).collect();
    // Remove the last first, so that an interruption leaves no gap in the numbers. One that stays
    // is harmless, as it does not continue the new checkpoint.
    for path in increments.iter().rev() {
        let file = OpenOptions::new().write(true).open(path);
        replaced.extend(fs::remove_file(path).and(file).ok());
    }
    Ok(replaced)
}

/// As [`write()`], for an increment of the checkpoint at `path`.
pub(crate) fn write_increment(
    root: &Root,
    increment: Increment,
    path: &Path,
    cipher: Option<&Cipher>,
) -> Result<Vec<File>, CheckpointError> {
    let Increment { number, above, revision } = increment;
    let header = Header { magic: INCREMENT, revision, floor: above, ..Header::default() };
    replace(root, header, above, &increment_path(path, number), cipher)
}

/// Atomically replaces `path` with a file of the records above revision `above`.
fn replace(
    root: &Root,
    header: Header,
    above: i64,
    path: &Path,
    cipher: Option<&Cipher>,
) -> Result<Vec<File>, CheckpointError> {
    let temporary = with_suffix(path, ".tmp");
    let at = |action, path: &Path| {
        let path = path.to_owned();
        move |source| CheckpointError::Io { action, path, source }
    };
    write_file(root, header, above, &temporary, cipher).map_err(at("write", &temporary))?;
    failpoint::hit(Point::CheckpointWritten);
    let replaced = OpenOptions::new().write(true).open(path).ok();
    fs::rename(&temporary, path).map_err(at("put in place", path))?;
    failpoint::hit(Point::CheckpointRenamed);
    files::sync_dir(files::parent(path)).map_err(at("make durable", path))?;
    Ok(replaced.into_iter().collect())
}

fn write_file(
    root: &Root,
    header: Header,
    above: i64,
    path: &Path,
    cipher: Option<&Cipher>,
) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o600).open(path)?;
    let mut out = BufWriter::with_capacity(BLOCK, SyncingFile { file, unsynced: 0 });
    let room = out.write_all(&[0; HEADER]);
    let context = header.context();
    let put_block = |block: &[u8]| match cipher {
        Some(cipher) => {
            write_block(&mut out, &cipher.encrypt(&context, block).map_err(io::Error::other)?)
        }
        None => write_block(&mut out, block),
    };
    let totals = room
        .and_then(|()| write_all(root, above, put_block))
        .and_then(|totals| out.flush().map(|()| totals));
    // Dismantle the `BufWriter`, because dropping it would retry the failed write.
    let (SyncingFile { file, .. }, _) = out.into_parts();
    let written = totals
        .and_then(|totals| {
            file.write_all_at(&Header { totals, ..header }.encode(format(cipher)), 0)
        })
        .and_then(|()| file.sync_all());
    if written.as_ref().is_err_and(is_full) {
        // The disk is full, so delete the partial checkpoint now. Other errors stop the process,
        // and the next start deletes it.
        let _ = fs::remove_file(path).and_then(|()| gradual_removal::give_back(&file));
    }
    written
}

/// A file that is synced as it grows. One large sync would stall the WAL, and with it clients, for
/// 50 ms.
struct SyncingFile {
    file: File,
    unsynced: usize,
}

impl Write for SyncingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced >= STEP {
            self.file.sync_data()?;
            self.unsynced = 0;
        }
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Passes all blocks to `put_block`, and returns the totals for the header.
fn write_all(
    root: &Root,
    above: i64,
    mut put_block: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<Totals> {
    let mut block = Vec::with_capacity(2 * BLOCK);
    let mut last = Vec::new();
    let mut entry = Entry::default();
    let mut totals = Totals::default();
    let mut result = Ok(());
    root.for_each_slot(above, |key, slot| {
        entry.set_from_slot(key, slot, above);
        put_entry(&mut block, &last, &entry);
        count(&mut totals, &entry);
        std::mem::swap(&mut last, &mut entry.key);
        if block.len() >= BLOCK {
            result = put_block(&block);
            block.clear();
            last.clear();
        }
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    result?;
    if !block.is_empty() {
        put_block(&block)?;
    }
    Ok(totals)
}

fn write_block(out: &mut impl Write, block: &[u8]) -> io::Result<()> {
    let length = u32::try_from(block.len()).map_err(|_| io::ErrorKind::FileTooLarge)?;
    out.write_all(&length.to_le_bytes())?;
    out.write_all(&crc32c::crc32c(block).to_le_bytes())?;
    out.write_all(block)
}
